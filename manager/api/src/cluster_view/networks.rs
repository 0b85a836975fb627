//! Finds the cluster networks of the containers of any node in the store. Pure.

use std::net::IpAddr;

use model::object::container_networks::{ContainerNetwork, NetworkedContainer};
use model::object::{NetworkId, NodeId};
use serde_json::Value;
use store::Tables;

use crate::cluster_view::merge::list_mut;
use crate::container::shown_networks::replace;
use crate::node_engines::NodeDocument;

/// Replaces the networks of all containers in the responses of nodes. `member` is the member of the JSON responses that
/// contains the list. `None` means that the response itself is the list.
pub(super) fn replace_in_lists(tables: &Tables, nodes: &mut [NodeDocument], member: Option<&str>) {
    for node in nodes {
        let known = containers_on_node(tables, node.node);
        for container in list_mut(&mut node.document, member).into_iter().flatten() {
            replace(&known, container);
        }
    }
}

/// Replaces the networks in the description of a container on `node`.
pub(super) fn replace_in_container(tables: &Tables, node: NodeId, container: &mut Value) {
    replace(&containers_on_node(tables, node), container);
}

fn containers_on_node(tables: &Tables, node: NodeId) -> Vec<NetworkedContainer> {
    let tasks = tables.tasks_on_node(node).map(|task| {
        let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
        let attached = spec.into_iter().flat_map(|spec| &spec.task.networks);
        let networks = attached.filter_map(|attached| {
            let id = attached.network()?;
            let (_, address) = task.addresses.as_deref()?.iter().find(|(network, _)| *network == id)?;
            container_network(tables, id, *address, &attached.aliases)
        });
        let container = task.status.container.as_ref().map(|container| container.id.clone());
        NetworkedContainer { task: task.id, container, networks: networks.collect() }
    });
    let of_users = tables.attachments_on_node(node).map(|one| {
        let networks = one.networks.iter();
        let networks = networks
            .filter_map(|there| container_network(tables, there.network, there.address, &there.aliases));
        NetworkedContainer {
            task: one.id,
            container: one.container_id().map(Into::into),
            networks: networks.collect(),
        }
    });
    tasks.chain(of_users).collect()
}

fn container_network(
    tables: &Tables,
    id: NetworkId,
    address: IpAddr,
    aliases: &[String],
) -> Option<ContainerNetwork> {
    let network = tables.networks.get(id)?;
    Some(ContainerNetwork {
        id,
        name: network.spec.name.clone(),
        subnets: network.subnets.iter().map(|subnet| subnet.subnet).collect(),
        is_internal: network.spec.internal,
        address,
        aliases: aliases.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use model::object::network::{NetworkSpec, Subnet};
    use model::object::service::NetworkAttachment;
    use model::object::task::ContainerStatus;
    use model::object::{Network, TaskId};
    use model::object::{Service, ServiceId, ServiceSpec, Task, TaskSlot, TaskState};
    use model::time::Timestamp;

    use serde_json::json;

    use super::*;

    const NODE: NodeId = NodeId(1);
    const FRONT: NetworkId = NetworkId(7);

    fn tables() -> Tables {
        let mut tables = Tables::default();
        let subnet = Subnet {
            subnet: "10.0.1.0/24".parse().unwrap(),
            range: None,
            gateway: [10, 0, 1, 1].into(),
            reserved: BTreeMap::new(),
        };
        let spec = NetworkSpec { name: "front".into(), ..NetworkSpec::default() };
        tables.set(FRONT, Some(Arc::new(Network::new(FRONT, spec, vec![subnet]))));
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let target = FRONT.to_string();
        spec.task.networks =
            vec![NetworkAttachment { target, aliases: vec!["www".into()], ..NetworkAttachment::default() }];
        let service = Service::new(ServiceId(1), spec, Timestamp(1));
        let mut task =
            Task::new(TaskId(3), service.id, TaskSlot::Number(1), service.current.number, TaskState::Running);
        task.node = Some(NODE);
        task.addresses = Some([(FRONT, [10, 0, 1, 5].into())].into());
        task.status.container =
            Some(Box::new(ContainerStatus { id: "a".into(), ..ContainerStatus::default() }));
        tables.set(service.id, Some(Arc::new(service)));
        tables.set(task.id, Some(Arc::new(task)));
        tables
    }

    fn container(id: &str, address: &str) -> Value {
        json!({
            "Id": id,
            "HostConfig": { "NetworkMode": "zz-swarm-1" },
            "NetworkSettings": { "Networks": { "zz-swarm-1": { "IPAddress": address } } },
        })
    }

    #[test]
    fn containers_have_the_networks_of_their_tasks() {
        let tables = tables();
        for (address, expected) in [("172.18.0.2", ("10.0.1.5", 24)), ("", ("", 0))] {
            let mut shown = container("a", address);
            replace_in_container(&tables, NODE, &mut shown);
            assert_eq!(shown["HostConfig"]["NetworkMode"], "front");
            let networks = shown["NetworkSettings"]["Networks"].as_object().unwrap();
            let front = &networks["front"];
            assert_eq!(
                (networks.len(), &front["Aliases"], &front["NetworkID"]),
                (1, &json!(["www"]), &json!(FRONT.to_string()))
            );
            assert_eq!(
                (&front["IPAddress"], &front["IPPrefixLen"]),
                (&json!(expected.0), &json!(expected.1))
            );
        }
    }

    #[test]
    fn other_containers_are_not_changed() {
        let tables = tables();
        let list =
            json!([container("b", "172.18.0.2"), "not a container", { "Id": "a", "NetworkSettings": null }]);
        let other_node = json!([container("a", "172.18.0.2")]);
        let node = |node, document: &Value| NodeDocument {
            node,
            hostname: String::new(),
            document: document.clone(),
        };
        let mut nodes = [node(NODE, &list), node(NodeId(2), &other_node)];
        replace_in_lists(&tables, &mut nodes, None);
        assert_eq!((&nodes[0].document, &nodes[1].document), (&list, &other_node));
    }
}
