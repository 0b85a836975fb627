//! Manages the node's own network in the Docker Engine: one bridge per node, for all containers on cluster networks.
//!
//! On this bridge, a container can reach the node and external networks, but no other containers, which may belong to
//! other cluster networks. Connections between containers go through the routing mesh, which knows which of them share
//! a cluster network.
//!
//! The network is created for the first container and removed with the last one, because an engine has only a few
//! subnets for networks. The daemon keeps no record of the network: after a restart, it finds the existing network by
//! its name.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;

use bollard::models::{NetworkCreateRequest, NetworkInspect};
use model::limits::{ENGINE_CALL_TIME_MAX, ENGINE_STEP_TIME_MAX, ENGINE_SURVEY_PERIOD};
use model::object::NodeId;
use nix::sys::socket::{getsockopt, sockopt};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tracing::{debug, info, warn};
use traffic::bridges::INTERFACE_PREFIX;

use super::address::sources;
use super::container_list::list_filtered;
use super::engine::{EngineCallError, EngineCallKind, EngineClient, NOT_FOUND};
use super::{isolation, metadata, names};
use crate::machine::ruleset::RulesetWatch;
use crate::machine::{Bridge, alias_route};
use crate::runtime::RunError;

const INTERFACE: &str = "com.docker.network.bridge.name";
/// Engine option that controls whether the containers of a network can reach each other directly.
const DIRECT: &str = "com.docker.network.bridge.enable_icc";
const MTU: &str = "com.docker.network.driver.mtu";
const MTU_DEFAULT: i32 = 1_500;

pub struct NodeNetwork {
    engine: Arc<EngineClient>,
    node: NodeId,
    /// Locked while the network is inspected, created or removed. Contains the last error from isolating the
    /// containers, so that the same error is not logged again.
    turn: Mutex<Option<String>>,
    /// Each container that is being created holds a clone. The network is not removed while clones exist.
    awaited: Arc<()>,
    current_bridge: watch::Sender<Option<Bridge>>,
}

/// Prevents the removal of this node's bridge network until this value is dropped, even if no container uses the
/// network.
pub struct NetworkHold {
    /// Address of the node on the bridge.
    pub address: IpAddr,
    pub interface: String,
    _awaited: Arc<()>,
}

impl NodeNetwork {
    pub fn of(node: NodeId, engine: Arc<EngineClient>) -> Self {
        Self {
            engine,
            node,
            turn: Mutex::default(),
            awaited: Arc::default(),
            current_bridge: watch::Sender::default(),
        }
    }

    /// Returns a receiver for the current state of the bridge. `None` means that the bridge network does not exist, or
    /// that the engine was not queried yet.
    pub fn subscribe(&self) -> watch::Receiver<Option<Bridge>> {
        self.current_bridge.subscribe()
    }

    /// Creates this node's bridge network if it does not exist. The network is not removed until the returned value is
    /// dropped, so that a new container can join it.
    pub async fn hold(&self) -> Result<NetworkHold, RunError> {
        let mut turn = self.turn.lock().await;
        let is_known = self.current_bridge.borrow().is_some();
        let bridge = match self.find().await? {
            Some(bridge) => bridge,
            None => {
                self.make().await.map_err(|error| self.refused(error))?;
                let was_removed =
                    || RunError::Temporary(format!("network {} was removed again", self.name()).into());
                self.find().await?.ok_or_else(was_removed)?
            }
        };
        if !is_known {
            self.isolate_containers(&bridge, &mut turn).await;
            add_alias_route(&bridge).await;
        }
        Ok(NetworkHold {
            address: bridge.address,
            interface: bridge.interface,
            _awaited: self.awaited.clone(),
        })
    }

    /// Removes this node's bridge network if no container uses it. Called when a container was removed or could not be
    /// created.
    pub async fn remove_if_unused(&self) {
        let _turn = self.turn.lock().await;
        if self.current_bridge.borrow().is_some() {
            self.remove_unused().await;
        }
    }

    /// Regularly checks whether the Docker Engine still has this node's bridge network, removes the network if no
    /// container uses it, and renews the firewall rule that isolates its containers. Also does this as soon as
    /// `returned` reports that the engine is available again. Ends when the node stops.
    pub async fn follow(&self, mut returned: watch::Receiver<()>) {
        let mut ruleset = RulesetWatch::default();
        loop {
            returned.mark_unchanged();
            let mut turn = self.turn.lock().await;
            // If the engine is unavailable, the network still exists, so do not report that it was removed.
            if let Ok(Some(bridge)) = self.find().await {
                self.remove_unused().await;
                if self.current_bridge.borrow().is_some() {
                    // Programs that load other firewall rules may delete the rules of this node.
                    if (ruleset.may_have_changed() || turn.is_some())
                        && !self.isolate_containers(&bridge, &mut turn).await
                    {
                        ruleset.record_failure();
                    }
                    add_alias_route(&bridge).await;
                }
            }
            drop(turn);
            if let Ok(Err(_)) = timeout(ENGINE_SURVEY_PERIOD, returned.changed()).await {
                return;
            }
        }
    }

    async fn find(&self) -> Result<Option<Bridge>, RunError> {
        let name = self.name();
        let call = async |client: bollard::Docker| client.inspect_network(&name, None).await;
        let found = match self.engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, call).await {
            Ok(found) => Some(bridge(&found).ok_or_else(|| no_address(&name))?),
            Err(error) if error.has_status(NOT_FOUND) => None,
            Err(error) => return Err(error.into()),
        };
        self.set_bridge(found.clone());
        Ok(found)
    }

    async fn make(&self) -> Result<(), EngineCallError> {
        let options = [(INTERFACE, interface(self.node)), (DIRECT, "false".into())];
        let mtu = small_mtu().map(|mtu| (MTU, mtu.to_string()));
        let request = NetworkCreateRequest {
            name: self.name(),
            driver: Some("bridge".into()),
            options: Some(options.into_iter().chain(mtu).map(|(name, value)| (name.into(), value)).collect()),
            labels: Some(names::node_labels(self.node)),
            ..NetworkCreateRequest::default()
        };
        let call = async |client: bollard::Docker| client.create_network(request).await;
        self.engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, call).await?;
        info!(network = self.name(), "created container network");
        Ok(())
    }

    /// Returns `false` if some rules could not be applied.
    async fn isolate_containers(&self, bridge: &Bridge, last_problem: &mut Option<String>) -> bool {
        let problem =
            isolation::apply(&self.table(), &bridge.interface).await.err().map(|error| format!("{error:#}"));
        let mut is_complete = problem.is_none();
        for (rules, result) in [
            ("addresses of containers", sources::renew(&bridge.interface).await),
            ("metadata service", metadata::apply(&bridge.interface).await),
            ("input of the mesh", isolation::open_firewall(&bridge.interface).await),
        ] {
            if let Err(error) = result {
                debug!(
                    interface = bridge.interface,
                    rules,
                    error = format!("{error:#}"),
                    "could not renew rules"
                );
                is_complete = false;
            }
        }
        if let Some(error) = problem.as_ref().filter(|_| problem != *last_problem) {
            warn!(
                interface = bridge.interface,
                error,
                "could not isolate containers from each other: do not run the docker engine with --iptables=false"
            );
        }
        *last_problem = problem;
        is_complete
    }

    /// Removes this node's bridge network, unless a container uses it or is being created for it. The caller must hold
    /// the lock `turn`. If the removal fails, `follow` tries again.
    async fn remove_unused(&self) {
        if Arc::strong_count(&self.awaited) > 1 {
            return;
        }
        if let Err(error) = self.remove().await {
            warn!(network = self.name(), %error, "could not remove unused container network");
        }
    }

    /// Removes this node's bridge network, and the firewall rule that isolates its containers. Does nothing if the
    /// network has containers.
    pub async fn remove(&self) -> Result<(), EngineCallError> {
        let name = self.name();
        // List all containers of the network. The engine's description of a network contains only the running ones.
        let filters = HashMap::from([("network".into(), vec![name.clone()])]);
        if !list_filtered(&self.engine, filters).await?.is_empty() {
            return Ok(());
        }
        let call = async |client: bollard::Docker| client.remove_network(&name).await;
        match self.engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, call).await {
            Ok(()) => info!(network = name, "removed unused container network"),
            Err(error) if error.has_status(NOT_FOUND) => {}
            Err(error) => return Err(error),
        }
        isolation::remove(&self.table()).await;
        isolation::close_firewall(&interface(self.node)).await;
        metadata::remove(&interface(self.node)).await;
        sources::remove(&interface(self.node)).await;
        self.set_bridge(None);
        Ok(())
    }

    fn set_bridge(&self, found: Option<Bridge>) {
        self.current_bridge.send_if_modified(|current| {
            let differs = *current != found;
            *current = found;
            differs
        });
    }

    fn name(&self) -> String {
        names::network_name(self.node)
    }

    /// Returns the name of the tables in the packet filter. The mesh uses the same name.
    fn table(&self) -> String {
        format!("swarm-{}", self.node)
    }

    fn refused(&self, error: EngineCallError) -> RunError {
        let what = |words: &str| {
            format!("cannot create network {} for containers on cluster networks: {words}", self.name())
        };
        RunError::from(error).describe(what)
    }
}

/// Returns the MTU of the default route if it is smaller than usual, as in some clouds and VPNs. Otherwise, containers ask servers
/// for packets that do not fit, and their downloads hang.
fn small_mtu() -> Option<i32> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((Ipv4Addr::new(203, 0, 113, 1), 9)).ok()?; // only selects the route, and sends nothing
    getsockopt(&socket, sockopt::IpMtu).ok().filter(|mtu| *mtu < MTU_DEFAULT)
}

async fn add_alias_route(Bridge { interface, .. }: &Bridge) {
    if let Err(error) = alias_route::add_route(interface).await {
        debug!(interface, error = format!("{error:#}"), "could not add route for the addresses of callers");
    }
}

/// Returns the name of the node's bridge interface. It contains the short node ID that users see in lists. Linux limits
/// interface names to 15 characters.
fn interface(node: NodeId) -> String {
    format!("{INTERFACE_PREFIX}{}", node.short())
}

fn no_address(name: &str) -> RunError {
    RunError::Fatal(
        format!(
            "network {name} of the Docker Engine has no IPv4 address. Remove it, so that it is created again."
        )
        .into(),
    )
}

fn bridge(found: &NetworkInspect) -> Option<Bridge> {
    let mut subnets = found.ipam.iter().flat_map(|ipam| &ipam.config).flatten();
    let (address, subnet) = subnets.find_map(|subnet| {
        let address = own_address(subnet.gateway.as_deref(), subnet.subnet.as_deref())?;
        Some((address, subnet.subnet.as_deref()))
    })?;
    let subnet = subnet.and_then(|subnet| subnet.parse().ok());
    let named = found.options.as_ref().and_then(|options| options.get(INTERFACE)).cloned();
    // Name that the engine gives to the bridge interface if the options of the network contain no name.
    let usual = || format!("br-{}", found.id.as_deref().unwrap_or_default().get(..12).unwrap_or_default());
    Some(Bridge { interface: named.unwrap_or_else(usual), address, subnet })
}

/// Returns the address of the node on the bridge, which is the gateway of the network. If the engine does not report
/// the gateway, returns the first address of the subnet, which the engine uses by default.
fn own_address(gateway: Option<&str>, subnet: Option<&str>) -> Option<IpAddr> {
    let reported = gateway.and_then(|text| text.split('/').next()?.parse::<Ipv4Addr>().ok());
    let first = || {
        let network: Ipv4Addr = subnet?.split_once('/')?.0.parse().ok()?;
        Some(Ipv4Addr::from(u32::from(network).checked_add(1)?))
    };
    reported.or_else(first).map(IpAddr::V4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use traffic::bridges::is_interface_of_node;

    #[test]
    fn node_address_is_that_of_the_gateway() {
        #[rustfmt::skip]
        let cases = [ // columns: gateway, subnet, expected address
            (Some("172.17.0.9"),    Some("172.17.0.0/16"), Some("172.17.0.9")),
            (Some("172.17.0.9/16"), Some("172.17.0.0/16"), Some("172.17.0.9")),
            (None,                  Some("172.17.0.0/16"), Some("172.17.0.1")),
            (Some("fe80::1"),       Some("fe80::/64"),     None),
            (None,                  None,                  None),
        ];
        for (gateway, subnet, ours) in cases {
            let found = own_address(gateway, subnet);
            assert_eq!(found, ours.map(|text| text.parse().unwrap()), "{gateway:?} {subnet:?}");
        }
    }

    #[test]
    fn interface_name_contains_node_id() {
        let node = NodeId(u128::MAX);
        assert!(interface(node).len() <= 15);
        assert!(is_interface_of_node(&interface(node)));
        assert!(!is_interface_of_node("swp1"), "this is the name of a switch port");
        let found = |options: serde_json::Value| {
            let ipam = serde_json::json!({"Config": [{"Subnet": "fd00::/64"}, {"Subnet": "172.18.0.0/16"}]});
            let found = serde_json::json!({"Id": "0123456789abcdef", "IPAM": ipam, "Options": options});
            bridge(&serde_json::from_value(found).unwrap()).unwrap()
        };
        let ours = found(serde_json::json!({INTERFACE: interface(node)}));
        let subnet = "172.18.0.0/16".parse().ok();
        assert_eq!(ours, Bridge { interface: interface(node), address: [172, 18, 0, 1].into(), subnet });
        assert_eq!(found(serde_json::json!({})).interface, "br-0123456789ab");
    }
}
