//! Invariant: when the cluster is idle, the mesh of every node contains all published services, all services on the
//! networks of its tasks, and their serving tasks. A connection through any node can therefore reach any serving task.
//! The mesh contains no ended tasks and no other services.

use std::collections::BTreeSet;

use model::object::ports::PublishMode;
use model::object::{NetworkId, NodeId, ServiceId, TaskId};
use store::Tables;
use traffic::table::MeshTable;

type MeshEntries = BTreeSet<(ServiceId, Option<TaskId>)>;

/// Checks the mesh of a node at the end of a simulation, when the cluster is idle.
pub fn check(tables: &Tables, node: NodeId, known: &MeshTable) -> Result<(), String> {
    let of_service = |service: ServiceId, tasks: Vec<TaskId>| {
        [(service, None)].into_iter().chain(tasks.into_iter().map(move |task| (service, Some(task))))
    };
    let here = tables.tasks_on_node(node).filter(|task| task.is_on_node());
    let networks: BTreeSet<NetworkId> =
        here.flat_map(|task| task.addresses.iter().flatten().map(|(network, _)| *network)).collect();
    let concerns = tables.services.iter().filter(|service| {
        let is_published = service.ports.iter().any(|port| port.mode == PublishMode::Ingress);
        let is_near = service.spec().task.cluster_networks().any(|network| networks.contains(&network));
        !service.removed && (is_published || is_near)
    });
    let expected: MeshEntries = concerns
        .flat_map(|service| {
            let tasks = tables.tasks_of_service(service.id);
            let serving = tasks.filter(|task| task.is_serving() && task.should_run());
            of_service(service.id, serving.map(|task| task.id).collect())
        })
        .collect();
    let known: MeshEntries = known
        .services()
        .flat_map(|known| {
            let serving = known.endpoints.iter().filter(|endpoint| endpoint.is_serving());
            of_service(known.service.id, serving.map(|endpoint| endpoint.task).collect())
        })
        .collect();
    if known == expected {
        return Ok(());
    }
    let (more, less): (Vec<_>, Vec<_>) =
        (known.difference(&expected).collect(), expected.difference(&known).collect());
    Err(format!("the mesh of node {node} has unexpected entries {more:?} and lacks {less:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::ports::PortConfig;
    use model::object::{Service, ServiceSpec};
    use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

    #[test]
    fn missing_service_is_detected() {
        let store = ClusterStore::new();
        let mut service = Service::new(ServiceId(1), ServiceSpec::default(), Default::default());
        service.ports = vec![PortConfig { target: 80, published: 8080, ..PortConfig::default() }];
        let changes = vec![ProposedChange::Service(ObjectWrite::create(service))];
        store.apply(1, Proposal { id: 1, at: Default::default(), changes }).unwrap();
        let nothing = MeshTable::default();
        assert!(check(&store.snapshot(), NodeId(1), &nothing).unwrap_err().contains("lacks"));
        assert!(check(&ClusterStore::new().snapshot(), NodeId(1), &nothing).is_ok());
    }
}
