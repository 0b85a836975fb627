//! Bin packing: fills the fullest suitable node first, so that other nodes stay empty.

use model::object::scaling::replicas;
use model::object::{Cluster, Service};
use model::policy::placement::PlacementStrategy;
use store::Tables;

use super::PlacementState;
use super::needs::Needs;

pub fn default_strategy(cluster: Option<&Cluster>) -> PlacementStrategy {
    cluster.and_then(|cluster| cluster.spec.labels.policy().placement.strategy).unwrap_or_default()
}

/// Returns how many tasks of the service one node gets before other nodes are preferred, or `None` if the service is spread.
/// This is half of the replicas, so that the others survive the loss of the node.
///
/// Tasks without reservations are always spread, because they would never fill their first node.
pub(super) fn packed_tasks(default: PlacementStrategy, service: &Service, needs: &Needs) -> Option<u32> {
    let is_packed = (needs.nano_cpus > 0 || needs.memory_bytes > 0)
        && service.spec().policy().placement.strategy.unwrap_or(default) == PlacementStrategy::Binpack;
    let half =
        || replicas(service.spec()).and_then(|replicas| u32::try_from(replicas.div_ceil(2).max(1)).ok());
    is_packed.then(|| half().unwrap_or(u32::MAX))
}

impl PlacementState {
    /// Returns the result of `packed_tasks` for a new task of the service.
    pub fn packed_tasks(&self, tables: &Tables, service: &Service) -> Option<u32> {
        packed_tasks(self.strategy, service, &Needs::of_new_task(tables, service))
    }
}
