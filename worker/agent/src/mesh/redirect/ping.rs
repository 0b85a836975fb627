//! Determines the addresses that tasks can `ping`: those of the services and ready tasks on their own networks.
//!
//! The mesh does not forward echo requests. Kernel rules redirect them to the caller's node, which responds itself. The
//! node rejects requests to all other cluster addresses in the same way, whether they are in use or not.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use model::object::{NetworkId, TaskId};
use model::wire::assignment::AssignedNetwork;
use model::wire::mesh::EndpointState;
use tokio::sync::watch;
use tokio::time::sleep;
use traffic::table::MeshTable;

use super::rules::PingGroup;

/// How long changes of endpoints are collected before the rules are replaced. A large cluster changes all the time.
const PING_UPDATE_DELAY: Duration = Duration::from_millis(500);

/// The addresses that respond to `ping` on each network.
#[derive(Debug, PartialEq, Eq)]
pub struct PingTargets(BTreeMap<NetworkId, BTreeSet<Ipv4Addr>>);

impl PingTargets {
    pub fn of(table: &MeshTable) -> Self {
        let mut targets: BTreeMap<NetworkId, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for known in table.services() {
            let vips = known.service.networks.iter().filter_map(|there| Some((there.network, there.vip?)));
            let started = known.endpoints.iter().filter(|endpoint| endpoint.state != EndpointState::Starting);
            for (network, address) in vips.chain(started.flat_map(|endpoint| endpoint.addresses.clone())) {
                if let IpAddr::V4(address) = address {
                    targets.entry(network).or_default().insert(address);
                }
            }
        }
        Self(targets)
    }

    /// Returns a group for each network of `callers`, which are tasks of this node with their local addresses.
    pub fn groups(
        &self,
        callers: &[(IpAddr, TaskId)],
        networks: &BTreeMap<TaskId, Vec<AssignedNetwork>>,
    ) -> Vec<PingGroup> {
        let mut members: BTreeMap<NetworkId, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for (address, task) in callers {
            let (IpAddr::V4(address), Some(networks)) = (address, networks.get(task)) else { continue };
            for assigned in networks {
                members.entry(assigned.network).or_default().insert(*address);
            }
        }
        let targets = |network| self.0.get(&network).cloned().unwrap_or_default();
        members
            .into_iter()
            .map(|(network, callers)| PingGroup { callers, targets: targets(network) })
            .collect()
    }

    /// Waits until `table` has other targets.
    pub async fn wait_until_outdated(&self, mut table: watch::Receiver<Arc<MeshTable>>) {
        loop {
            sleep(PING_UPDATE_DELAY).await;
            let current = table.borrow_and_update().clone();
            if Self::of(&current) != *self {
                return;
            }
            if table.changed().await.is_err() {
                std::future::pending::<()>().await; // the agent has stopped, and the mesh is about to stop
            }
        }
    }
}
