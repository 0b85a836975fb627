//! Shows the cluster networks in the description of a container. Pure.
//!
//! The Docker Engine connects all containers that are on cluster networks to a single network of their node. The name of
//! this network, and the addresses on it, are only valid on that node. Programs such as reverse proxies need the names
//! and addresses that are valid in the whole cluster.

use model::object::TaskId;
use model::object::container_networks::{
    ATTACHMENT_LABEL, ContainerNetwork, NAMESERVERS_LABEL, NODE_NETWORK_PREFIX, NetworkedContainer,
    TASK_ID_LABEL,
};
use serde_json::{Value, json};

/// Replaces the node's network in an entry of a list, or in the result of an inspection. `known` are the containers of its node.
pub(crate) fn replace(known: &[NetworkedContainer], container: &mut Value) {
    let Some(found) = find(known, container) else { return };
    let Some(shown) = container.pointer_mut("/NetworkSettings/Networks").and_then(Value::as_object_mut)
    else {
        return;
    };
    let Some(name) = shown.keys().find(|name| name.starts_with(NODE_NETWORK_PREFIX)).cloned() else { return };
    // A task without cluster networks is on the node's network for its published ports.
    if found.networks.is_empty() && shown.len() == 1 {
        return;
    }
    let of_node = shown.remove(&name).unwrap_or_default();
    // As in Docker, a container only has addresses while it is running.
    let has_address = of_node["IPAddress"].as_str().is_some_and(|ip| !ip.is_empty());
    shown.extend(found.networks.iter().map(|one| (one.name.clone(), endpoint(found.task, one, has_address))));
    if let Some(mode) = container.pointer_mut("/HostConfig/NetworkMode").filter(|mode| **mode == name)
        && let Some(first) = found.networks.first()
    {
        *mode = first.name.as_str().into();
    }
}

/// Shows the DNS servers that the user has set. `container` is an entry of a list, or the result of an inspection.
pub(crate) fn restore_nameservers(container: &mut Value) {
    for path in ["/Labels", "/Config/Labels"] {
        let labels = container.pointer_mut(path).and_then(Value::as_object_mut);
        let Some(Value::String(own)) = labels.and_then(|labels| labels.remove(NAMESERVERS_LABEL)) else {
            continue;
        };
        if let Some(shown) = container.pointer_mut("/HostConfig/Dns") {
            *shown = serde_json::from_str(&own).unwrap_or_default();
        }
    }
}

/// The labels identify a container whose ID is not known yet. A proxy inspects a container at the moment of its start.
fn find<'a>(known: &'a [NetworkedContainer], container: &Value) -> Option<&'a NetworkedContainer> {
    let id = container["Id"].as_str()?;
    let labels = container.get("Labels").unwrap_or(&container["Config"]["Labels"]);
    let label = labels[TASK_ID_LABEL].as_str().or(labels[ATTACHMENT_LABEL].as_str());
    let task: Option<TaskId> = label.and_then(|task| task.parse().ok());
    known.iter().find(|one| one.container.as_deref() == Some(id) || Some(one.task) == task)
}

/// Describes a container on a network in the format of the Docker Engine.
fn endpoint(task: TaskId, network: &ContainerNetwork, has_address: bool) -> Value {
    let ContainerNetwork { id, subnets, address, aliases, .. } = network;
    let length = subnets.iter().find(|subnet| subnet.contains(*address)).map_or(0, |subnet| subnet.length());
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
        "NetworkID": id.to_string(),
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
