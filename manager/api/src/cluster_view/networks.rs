//! Shows the cluster networks of containers. Pure.
//!
//! The Docker Engine connects all containers that are on cluster networks to a single network of their node. The name of
//! this network, and the addresses on it, are only valid on that node. Programs such as reverse proxies need the names
//! and addresses that are valid in the whole cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::object::{Network, NodeId, TaskId};
use serde_json::{Map, Value, json};
use store::Tables;

use crate::cluster_view::merge::list_mut;
use crate::node_engines::NodeDocument;

/// The containers of a node that are on cluster networks, by their IDs.
type NetworksByContainer<'a> = BTreeMap<&'a str, Vec<ContainerNetwork<'a>>>;

/// A container on a cluster network.
struct ContainerNetwork<'a> {
    network: &'a Network,
    /// The task or attachment that the address belongs to.
    task: TaskId,
    address: IpAddr,
    aliases: &'a [String],
}

/// Replaces the networks of all containers in the responses of nodes. `member` is the member of the JSON responses that
/// contains the list. `None` means that the response itself is the list.
pub(super) fn replace_in_lists(tables: &Tables, nodes: &mut [NodeDocument], member: Option<&str>) {
    for node in nodes {
        let known = networks_on_node(tables, node.node);
        for container in list_mut(&mut node.document, member).into_iter().flatten() {
            replace(&known, container);
        }
    }
}

/// Replaces the networks in the description of a container on `node`.
pub(super) fn replace_in_container(tables: &Tables, node: NodeId, container: &mut Value) {
    replace(&networks_on_node(tables, node), container);
}

fn networks_on_node(tables: &Tables, node: NodeId) -> NetworksByContainer<'_> {
    let mut known = NetworksByContainer::new();
    for task in tables.tasks_on_node(node) {
        let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
        let attached = spec.into_iter().flat_map(|spec| &spec.task.networks);
        let networks = attached.filter_map(|attached| {
            let id = attached.network()?;
            let (_, address) = task.addresses.as_deref()?.iter().find(|(network, _)| *network == id)?;
            let network = tables.networks.get(id)?;
            let aliases = &attached.aliases;
            Some(ContainerNetwork { network, task: task.id, address: *address, aliases })
        });
        if let Some(container) = &task.status.container {
            known.insert(&container.id, networks.collect());
        }
    }
    for one in tables.attachments_on_node(node) {
        let networks = one.networks.iter().filter_map(|attached| {
            let network = tables.networks.get(attached.network)?;
            let aliases = &attached.aliases;
            Some(ContainerNetwork { network, task: one.id, address: attached.address, aliases })
        });
        if let Some(container) = &one.status.container {
            known.insert(&container.id, networks.collect());
        }
    }
    known
}

fn replace(known: &NetworksByContainer<'_>, container: &mut Value) {
    let networks = container["Id"].as_str().and_then(|id| known.get(id));
    let Some(networks @ [first, ..]) = networks.map(Vec::as_slice) else { return };
    let Some(shown) = container.pointer_mut("/NetworkSettings/Networks").and_then(Value::as_object_mut)
    else {
        return;
    };
    // As in Docker, a container only has addresses while it is running.
    let has_address =
        shown.values().any(|network| network["IPAddress"].as_str().is_some_and(|ip| !ip.is_empty()));
    *shown = networks
        .iter()
        .map(|one| (one.network.spec.name.clone(), endpoint(one, has_address)))
        .collect::<Map<_, _>>();
    if let Some(mode) = container.pointer_mut("/HostConfig/NetworkMode") {
        *mode = first.network.spec.name.as_str().into();
    }
}

/// Describes a container on a network in the format of the Docker Engine.
fn endpoint(one: &ContainerNetwork<'_>, has_address: bool) -> Value {
    let ContainerNetwork { network, task, address, aliases } = one;
    let subnet = network.subnets.iter().find(|subnet| subnet.subnet.contains(*address));
    let length = subnet.map_or(0, |subnet| subnet.subnet.length());
    let shown = |is_family: bool| {
        if has_address && is_family { (address.to_string(), length) } else { (String::new(), 0) }
    };
    let v4 = shown(address.is_ipv4());
    let v6 = shown(address.is_ipv6());
    json!({
        "IPAMConfig": null,
        "Links": null,
        "Aliases": aliases,
        "DriverOpts": null,
        "NetworkID": network.id.to_string(),
        "EndpointID": task.to_string(),
        "MacAddress": "",
        "Gateway": "",
        "IPAddress": v4.0,
        "IPPrefixLen": v4.1,
        "IPv6Gateway": "",
        "GlobalIPv6Address": v6.0,
        "GlobalIPv6PrefixLen": v6.1,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::network::{NetworkSpec, Subnet};
    use model::object::service::NetworkAttachment;
    use model::object::task::ContainerStatus;
    use model::object::{NetworkId, Service, ServiceId, ServiceSpec, Task, TaskSlot, TaskState};
    use model::time::Timestamp;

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
            "HostConfig": { "NetworkMode": "swarm-1" },
            "NetworkSettings": { "Networks": { "swarm-1": { "IPAddress": address } } },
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
