//! Lists the cluster networks of the containers on this node, so that a worker can show them without a manager.

use model::object::TaskId;
use model::object::container_networks::{CONNECTED_CONTAINER_LABEL, ContainerNetwork, NetworkedContainer};
use model::object::service::RuntimeKind;
use model::wire::assignment::{AssignedNetwork, AssignedSpec};
use traffic::table::MeshTable;

use super::AgentHandle;

impl AgentHandle {
    /// Returns no containers until a manager has sent the assignments, because the journal contains no addresses.
    pub fn networked_containers(&self) -> Vec<NetworkedContainer> {
        let table = self.shared.table();
        let containers = table.entries.iter().filter_map(|(task, entry)| {
            let (_, spec) = table.assigned.task(*task)?;
            let seen = entry.status.borrow().container.as_ref().map(|container| container.id.clone());
            let on_network = |network| container_network(*task, spec, network, table.assigned.mesh());
            let is_attachment = spec.task.runtime == RuntimeKind::Attachment;
            let connected =
                spec.task.container.labels.get(CONNECTED_CONTAINER_LABEL).filter(|_| is_attachment);
            Some(NetworkedContainer {
                task: *task,
                container: connected.cloned().or(seen),
                networks: spec.networks.iter().filter_map(on_network).collect(),
            })
        });
        containers.collect()
    }
}

fn container_network(
    task: TaskId,
    spec: &AssignedSpec,
    network: &AssignedNetwork,
    mesh: &MeshTable,
) -> Option<ContainerNetwork> {
    let known = mesh.service(spec.service)?;
    let routed = known.service.networks.iter().find(|routed| routed.network == network.network)?;
    let (_, address) = known.endpoint(task)?.addresses.iter().find(|(id, _)| *id == network.network)?;
    Some(ContainerNetwork {
        id: network.network,
        name: routed.network_name.clone(),
        subnets: network.subnets.clone(),
        is_internal: network.internal,
        address: *address,
        aliases: routed.aliases.clone(),
    })
}
