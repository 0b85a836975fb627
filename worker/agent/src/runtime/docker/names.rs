//! Labels that identify the containers and the network of a node.
//!
//! The labels have the same names as Docker's, so that existing tools work. Several daemons can share one engine: each
//! object belongs to the node whose ID is in its label.

use std::collections::{BTreeMap, HashMap};

use model::object::container_networks::{
    ATTACHMENT_LABEL as ATTACHMENT, NODE_NETWORK_PREFIX, TASK_ID_LABEL as TASK_ID,
};
use model::object::stack::STACK_LABEL;
use model::object::{NodeId, TaskId};

use super::{metadata, sandbox};
use crate::runtime::{ClusterAddress, TaskSetup};

const TASK: &str = "com.docker.swarm.task";
const TASK_NAME: &str = "com.docker.swarm.task.name";
const NODE_ID: &str = "com.docker.swarm.node.id";
const SERVICE_ID: &str = "com.docker.swarm.service.id";
const SERVICE_NAME: &str = "com.docker.swarm.service.name";
/// Tools such as Traefik recognize the replicas of a service by these two labels. Docker Compose does not take such a
/// container for its own, because further labels are missing.
const COMPOSE_PROJECT: &str = "com.docker.compose.project";
const COMPOSE_SERVICE: &str = "com.docker.compose.service";
/// Label of containers on cluster networks: their addresses on these networks.
const ADDRESSES: &str = "swarm.addresses";
/// Label of a volume with the stack whose sandboxed task has created the volume.
pub const VOLUME_OWNER_LABEL: &str = "swarm.volume.owner";
/// Label of containers that must not reach the metadata service of a cloud.
const METADATA_BLOCKED: &str = "swarm.metadata-blocked";

/// Returns the labels of a task's container: the labels of the spec, overridden by the labels that identify the task.
pub fn labels(setup: &TaskSetup) -> HashMap<String, String> {
    let mut labels: HashMap<String, String> =
        setup.spec.container.labels.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    if let Some(stack) = labels.get(STACK_LABEL).cloned() {
        let service = setup.service_name.strip_prefix(&format!("{stack}_")).unwrap_or(&setup.service_name);
        labels.entry(COMPOSE_SERVICE.into()).or_insert(service.into());
        labels.entry(COMPOSE_PROJECT.into()).or_insert(stack);
    }
    labels.extend([
        (TASK.into(), String::new()),
        (TASK_ID.into(), setup.task.to_string()),
        (TASK_NAME.into(), setup.name.clone()),
        (NODE_ID.into(), setup.node.to_string()),
        (SERVICE_ID.into(), setup.service.to_string()),
        (SERVICE_NAME.into(), setup.service_name.clone()),
    ]);
    labels.extend(sandbox::joins_node_network(setup).then(|| address_label(setup)));
    labels.extend(metadata::is_blocked(setup).then(|| (METADATA_BLOCKED.into(), String::new())));
    labels
}

pub fn is_task(labels: &HashMap<String, String>) -> bool {
    labels.contains_key(TASK_ID)
}

pub fn may_reach_metadata(labels: &HashMap<String, String>) -> bool {
    !labels.contains_key(METADATA_BLOCKED)
}

/// Returns the label that lists the cluster addresses of a task.
pub fn address_label(setup: &TaskSetup) -> (String, String) {
    (ADDRESSES.into(), serde_json::to_string(&setup.addresses).expect("addresses are valid JSON"))
}

/// Returns the cluster addresses of a container with these labels.
pub fn cluster_addresses(labels: &HashMap<String, String>) -> Vec<ClusterAddress> {
    labels.get(ADDRESSES).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Returns the name of the engine's network that all containers of this node join if they are on cluster networks.
pub fn network_name(node: NodeId) -> String {
    format!("{NODE_NETWORK_PREFIX}{node}")
}

/// Returns the label that marks the network and the volumes of a node: the node ID.
pub fn node_labels(node: NodeId) -> HashMap<String, String> {
    HashMap::from([(NODE_ID.into(), node.to_string())])
}

/// Returns the task that a container with these labels runs, or `None` if the container does not run a task of `node`.
pub fn task_of(labels: Option<&HashMap<String, String>>, node: NodeId) -> Option<TaskId> {
    let labels = labels?;
    let of_node = labels.get(NODE_ID)?.parse::<NodeId>().ok()? == node;
    let task = labels.get(TASK_ID)?.parse().ok()?;
    of_node.then_some(task)
}

/// Returns the labels that connect a user's container with the task that represents it.
pub fn attachment_labels(node: NodeId, task: TaskId) -> BTreeMap<String, String> {
    [(NODE_ID.into(), node.to_string()), (ATTACHMENT.into(), task.to_string())].into()
}

/// Returns the task to notify about events of a container with these labels. The container may run the task, or may be
/// a user's container that the task represents.
pub fn watching_task(labels: Option<&HashMap<String, String>>, node: NodeId) -> Option<TaskId> {
    let attached = || {
        let labels = labels?;
        let of_node = labels.get(NODE_ID)?.parse::<NodeId>().ok()? == node;
        labels.get(ATTACHMENT)?.parse().ok().filter(|_| of_node)
    };
    task_of(labels, node).or_else(attached)
}

pub fn attachment_filter(node: NodeId, task: TaskId) -> HashMap<String, Vec<String>> {
    let labels = attachment_labels(node, task).into_iter().map(|(name, value)| format!("{name}={value}"));
    HashMap::from([("label".into(), labels.collect())])
}

/// Returns a filter that selects the containers of the same service and node as a container with these labels.
pub fn service_filter(labels: &HashMap<String, String>) -> HashMap<String, Vec<String>> {
    let label = |name| format!("{name}={}", labels.get(name).map_or("", String::as_str));
    HashMap::from([("label".into(), vec![label(NODE_ID), label(SERVICE_ID)])])
}

/// Returns `true` if the tasks of two containers of a service have the same slot. Only the last part of their names then
/// differs, which is the ID of the task.
pub fn is_same_slot(one: &HashMap<String, String>, other: &HashMap<String, String>) -> bool {
    let slot = |labels: &HashMap<String, String>| Some(labels.get(TASK_NAME)?.rsplit_once('.')?.0.to_owned());
    slot(one).is_some_and(|name| Some(name) == slot(other))
}

/// Returns a filter for lists and events that selects all containers of a node, or only the container of one task.
pub fn filter(node: NodeId, task: Option<TaskId>) -> HashMap<String, Vec<String>> {
    let mut wanted = vec![format!("{NODE_ID}={node}")];
    wanted.extend(task.map(|task| format!("{TASK_ID}={task}")));
    HashMap::from([("label".into(), wanted)])
}

/// Returns the part of a filter that selects the containers of all tasks, also those of other nodes with the same engine.
pub fn task_filter() -> (String, Vec<String>) {
    ("label".into(), vec![TASK_ID.into()])
}
