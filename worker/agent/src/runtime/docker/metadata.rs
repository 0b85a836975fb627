//! Keeps containers in the sandbox from reaching the metadata service of a cloud, which can contain the join token.
//!
//! The rules block all containers at the node's bridge, so they apply from the first packet. `address::sources` exempts a
//! container by adding the node's end of its link to a group. Unlike an address, this link never passes to another container.

use crate::machine::nft;
use crate::runtime::{RunError, TaskSetup};

/// Group of the interfaces of exempt containers, and the mark of their packets to a metadata service.
pub const EXEMPT_GROUP: u32 = 0x5357_0000;

/// Most clouds use link-local addresses. The others belong to Alibaba, Azure and Oracle.
const IPV4_ADDRESSES: &str = "169.254.0.0/16, 100.100.100.200, 168.63.129.16, 192.0.0.192";
/// AWS, Google, Linode, Oracle and Scaleway. The kernel never forwards to link-local addresses of IPv6.
const IPV6_ADDRESSES: &str =
    "fd00:ec2::/64, fd20:ce::254, fd00:a9fe:a9fe::1, fd00:c1::a9fe:a9fe, fd00:42::42";

pub fn is_blocked(setup: &TaskSetup) -> bool {
    setup.sandbox.as_ref().is_some_and(|sandbox| !sandbox.may_reach_metadata)
}

/// Fails if the task needs the rules, and they cannot be created. A daemon without root cannot isolate containers at all.
pub async fn require(setup: &TaskSetup, bridge: &str) -> Result<(), RunError> {
    if !is_blocked(setup) || !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    let failed =
        |error| RunError::Fatal(format!("cannot block the metadata service of the cloud: {error:#}").into());
    apply(bridge).await.map_err(failed)
}

pub async fn apply(bridge: &str) -> anyhow::Result<()> {
    nft::replace_tables(&rules(bridge)).await
}

pub async fn remove(bridge: &str) {
    let _ = nft::apply(&delete_tables(bridge)).await; // the rules have no effect without the bridge
}

/// Only the family `bridge` sees the link of a container, but on some kernels, it cannot match the name of the bridge.
/// Packets are dropped instead of rejected, so that a container that is exempted after its start only has to repeat them.
fn rules(bridge: &str) -> String {
    let table = table(bridge);
    format!(
        r#"table bridge {table} {{
chain exempt {{ type filter hook prerouting priority -290; policy accept;
iifgroup {EXEMPT_GROUP} ip daddr {{ {IPV4_ADDRESSES} }} meta mark set {EXEMPT_GROUP}
}}
}}
table inet {table} {{
chain metadata {{ type filter hook forward priority -10; policy accept;
iifname != "{bridge}" accept
meta mark {EXEMPT_GROUP} accept
ct direction reply accept
meta l4proto {{ tcp, udp }} th dport 53 accept
ip daddr {{ {IPV4_ADDRESSES} }} drop
ip6 daddr {{ {IPV6_ADDRESSES} }} drop
}}
}}
"#
    )
}

fn delete_tables(bridge: &str) -> String {
    ["bridge", "inet"].map(|family| nft::delete_table(family, &table(bridge))).concat()
}

fn table(bridge: &str) -> String {
    format!("swarm-metadata-{bridge}")
}
