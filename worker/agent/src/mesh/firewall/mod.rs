//! Finds out with real packets whether a firewall of this node blocks published ports or the tasks, whichever program
//! manages it.
//!
//! - `ports`: sends packets to the published ports from outside. `tasks`: sends packets between the node and its containers.
//! - `packets`: creates the packets. `trace`: records how far a packet gets. `restrictions`: finds the ports with an allow-list or a rate limit.
//! - `engine_rules`: notices deleted rules of the engine. `advice`: the texts of the problems.
//!
//! Not here: the rule that lets tasks pass (`runtime::docker::isolation`). Published ports follow the firewall.

mod advice;
mod engine_rules;
mod packets;
mod ports;
mod restrictions;
mod tasks;
mod trace;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::ports::{PortConfig, PortProtocol};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;
use traffic::orders::ListenerId;
use traffic::table::PublishedPort;

use self::advice::KnownFirewall;
use self::engine_rules::EngineRules;
use self::ports::{ClosedPorts, PortProbe};
use super::MeshState;
use super::listeners::ListenerFiles;
use crate::machine::Bridge;
use crate::machine::ruleset::RulesetWatch;

/// Pause between two checks, unless the listeners change.
const CHECK_PERIOD: Duration = Duration::from_secs(20);
/// Minimum pause between two checks. It grows with the number of ports, so that many new ports share one check.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(300);
const CHECK_PAUSE_PER_PORT: Duration = Duration::from_millis(1);

/// What has passed the current rules of the firewall, and needs no further test.
#[derive(Default)]
struct PassedTests {
    published: BTreeSet<PublishedPort>,
    of_containers: BTreeSet<SocketAddrV4>,
    has_read_engine_rules: bool,
}

/// Checks the firewall until the mesh stops. `address` is the address at which other nodes reach this one.
pub(super) async fn follow(inner: Arc<MeshState>, address: IpAddr, bridge: watch::Receiver<Option<Bridge>>) {
    // A node at a loopback address belongs to a lab, and has no clients on other machines.
    if !nix::unistd::geteuid().is_root() || address.is_loopback() {
        return;
    }
    let mut listeners = inner.listeners.subscribe();
    let mut probe = None;
    let mut ruleset = RulesetWatch::default();
    let mut passed = PassedTests::default();
    let mut engine_rules = EngineRules::default();
    loop {
        if ruleset.may_have_changed() {
            passed = PassedTests::default();
        }
        if engine_rules == EngineRules::Deleted || !passed.has_read_engine_rules {
            passed.has_read_engine_rules = true;
            engine_rules = engine_rules.after(&restrictions::read_rules().await);
        }
        let mut published = published_ports(&listeners.borrow_and_update());
        let of_tasks = inner.agent.host_ports();
        let opening =
            |own: &PortConfig| PublishedPort { protocol: own.protocol, port: own.published, address: None };
        published.extend(of_tasks.iter().map(opening));
        published.retain(|port| port.protocol != PortProtocol::Sctp);
        let closed = closed_ports(&inner, &mut probe, address, &published, &mut passed.published)
            .await
            .unwrap_or_else(|error| {
                debug!(error = format!("{error:#}"), "could not check the firewall for published ports");
                ClosedPorts::new()
            });
        let firewall = KnownFirewall::detect();
        let problems = closed.into_iter().map(|(port, packet)| firewall.closed_port(port, packet, &of_tasks));
        let of_engine = engine_rules.problem().filter(|_| runs_containers(&inner));
        let mut problems = Vec::from_iter(of_engine.into_iter().chain(problems));
        let of_containers = tasks::container_ports(&inner);
        let unreachable = tasks::find_unreachable(&(&of_containers - &passed.of_containers));
        passed.of_containers = if unreachable.is_none() { of_containers } else { BTreeSet::new() };
        problems.splice(..0, unreachable.map(|port| firewall.unreachable_container(port)));
        let bridge = bridge.borrow().clone();
        if let Some(bridge) = bridge
            && tasks::are_blocked(&inner, &bridge).await
        {
            let text = format!(
                "tasks cannot reach services, because a firewall blocks them. Permit all input from the interface {}",
                bridge.interface
            );
            problems.insert(0, NodeProblem { kind: NodeProblemKind::Mesh, text });
        }
        inner.problems.set_firewall(problems);
        sleep(CHECK_PAUSE_MIN + CHECK_PAUSE_PER_PORT * published.len() as u32).await;
        let _ = timeout(CHECK_PERIOD, listeners.changed()).await; // check again even without a change
    }
}

fn runs_containers(inner: &MeshState) -> bool {
    inner.agent.running_processes().iter().any(|process| process.is_container)
}

fn published_ports(listeners: &ListenerFiles) -> BTreeSet<PublishedPort> {
    listeners
        .keys()
        .filter_map(ListenerId::published)
        .filter(|port| port.address.is_none_or(|address| address.is_ipv4() && !address.is_loopback()))
        .collect()
}

/// Tests the ports that are not in `passed`, and adds the open ones. Keeps the probe only while there are published ports.
async fn closed_ports(
    inner: &MeshState,
    probe: &mut Option<PortProbe>,
    address: IpAddr,
    published: &BTreeSet<PublishedPort>,
    passed: &mut BTreeSet<PublishedPort>,
) -> anyhow::Result<ClosedPorts> {
    passed.retain(|port| published.contains(port));
    let untested = published - passed;
    let kept = probe.take().filter(|_| !published.is_empty());
    if untested.is_empty() {
        *probe = kept;
        return Ok(ClosedPorts::new());
    }
    let mut open = match kept {
        Some(open) => open,
        None => PortProbe::create(inner.node).await?,
    };
    let closed = open.closed_ports(address, &untested).await?;
    passed.extend(untested.into_iter().filter(|port| !closed.contains_key(port)));
    *probe = Some(open);
    Ok(closed)
}
