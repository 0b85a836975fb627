//! Merges the responses of several Docker Engines into one response. Pure.
//!
//! Unknown JSON members are copied, so that clients receive everything that the engines report.

use std::collections::{BTreeMap, BTreeSet};

use model::object::NodeId;
use serde_json::{Map, Value, json};

use crate::node_engines::NodeDocument;

/// Labels that `cluster.sock` adds to containers and volumes.
pub(super) const NODE_ID_LABEL: &str = "swarm.node.id";
pub(super) const NODE_HOSTNAME_LABEL: &str = "swarm.node.hostname";

/// Label with which a node marks the containers of its tasks.
const TASK_NODE_LABEL: &str = "com.docker.swarm.node.id";

/// Numbers in the response to `/info` that are added up for the whole cluster.
const INFO_TOTALS: [&str; 5] =
    ["Containers", "ContainersRunning", "ContainersPaused", "ContainersStopped", "Images"];

impl NodeDocument {
    /// Takes the list `member` out of this response, and adds the ID and the hostname of the node that sent the
    /// response to the labels of each object in the list. If `member` is `None`, the response itself is the list.
    fn take_labelled(&mut self, member: Option<&str>) -> Vec<Value> {
        let mut items = take_list(&mut self.document, member);
        items.retain(Value::is_object);
        for item in items.iter_mut().filter_map(Value::as_object_mut) {
            add_node_labels(item, self.node, &self.hostname);
        }
        items
    }
}

/// Adds the ID and the hostname of a node to the labels of a container or volume. `object` is the JSON object that
/// contains `Labels`.
pub(super) fn add_node_labels(object: &mut Map<String, Value>, node: NodeId, hostname: &str) {
    let labels = object.entry("Labels").or_insert(Value::Null);
    if !labels.is_object() {
        *labels = json!({});
    }
    labels[NODE_ID_LABEL] = node.to_string().into();
    labels[NODE_HOSTNAME_LABEL] = hostname.into();
}

/// Removes repeated containers. Nodes that share one Docker Engine all report the same containers. Each container stays
/// in the list of the node that its label `com.docker.swarm.node.id` names. If it has no such label, or if that node
/// has not reported it, it stays in the first list.
///
/// A node can report a false label. If several nodes each report their own ID in the label of the same container, it
/// therefore stays in the lists of all these nodes.
///
/// `member` is the member of the JSON responses that contains the list. `None` means that the response itself is the
/// list.
pub(super) fn remove_repeated_containers(nodes: &mut [NodeDocument], member: Option<&str>) {
    let is_claimed = |node: NodeId, container: &Value| {
        container["Labels"][TASK_NODE_LABEL].as_str().is_some_and(|label| label.parse() == Ok(node))
    };
    let id = |container: &Value| container["Id"].as_str().map(str::to_owned);
    let mut claimed = BTreeSet::new();
    for node in nodes.iter_mut() {
        let Some(containers) = list_mut(&mut node.document, member) else { continue };
        claimed.extend(containers.iter().filter(|container| is_claimed(node.node, container)).filter_map(id));
    }
    let mut listed = BTreeSet::new();
    for node in nodes {
        let Some(containers) = list_mut(&mut node.document, member) else { continue };
        containers.retain(|container| {
            let is_first = |id| !claimed.contains(&id) && listed.insert(id);
            is_claimed(node.node, container) || id(container).is_none_or(is_first)
        });
    }
}

/// Merges lists of containers, newest first. `limit` applies to the merged list.
pub(super) fn containers(nodes: Vec<NodeDocument>, limit: Option<usize>) -> Vec<Value> {
    let mut all: Vec<Value> = nodes.into_iter().flat_map(|mut node| node.take_labelled(None)).collect();
    sort_newest_first(&mut all);
    all.truncate(limit.unwrap_or(usize::MAX));
    all
}

/// Merges lists of images. An image that several nodes have appears once, with the tags of all nodes.
pub(super) fn images(nodes: Vec<NodeDocument>) -> Vec<Value> {
    merge_images(nodes.into_iter().map(|mut node| take_list(&mut node.document, None)))
}

/// Merges lists of volumes, sorted by name. Volumes of different nodes have different content, so each one is kept,
/// even if their names are the same.
pub(super) fn volumes(mut nodes: Vec<NodeDocument>) -> Value {
    let warnings: Vec<Value> =
        nodes.iter_mut().flat_map(|node| take_list(&mut node.document, Some("Warnings"))).collect();
    let mut all: Vec<Value> = nodes.iter_mut().flat_map(|node| node.take_labelled(Some("Volumes"))).collect();
    all.sort_by(|one, other| one["Name"].as_str().cmp(&other["Name"].as_str()));
    json!({ "Volumes": all, "Warnings": warnings })
}

/// Merges the disk usage of all nodes.
pub(super) fn disk_usage(mut nodes: Vec<NodeDocument>) -> Value {
    remove_repeated_containers(&mut nodes, Some("Containers"));
    let total = |nodes: &[NodeDocument], member: &str| -> i64 {
        let sizes = nodes.iter().filter_map(|node| node.document[member].as_i64());
        sizes.fold(0, i64::saturating_add)
    };
    let layers = total(&nodes, "LayersSize");
    let builder = total(&nodes, "BuilderSize");
    let images = merge_images(nodes.iter_mut().map(|node| take_list(&mut node.document, Some("Images"))));
    let mut labelled = |member| -> Vec<Value> {
        nodes.iter_mut().flat_map(|node| node.take_labelled(Some(member))).collect()
    };
    let mut containers = labelled("Containers");
    let volumes = labelled("Volumes");
    sort_newest_first(&mut containers);
    let cache: Vec<Value> =
        nodes.iter_mut().flat_map(|node| take_list(&mut node.document, Some("BuildCache"))).collect();
    json!({
        "LayersSize": layers,
        "BuilderSize": builder,
        "Images": images,
        "Containers": containers,
        "Volumes": volumes,
        "BuildCache": cache,
    })
}

/// Replaces the numbers in this node's `/info` response by those of the whole cluster. Containers and images of an
/// engine that several nodes share count once.
pub(super) fn info(own: &mut Map<String, Value>, nodes: &[NodeDocument], processors: i64, memory_bytes: i64) {
    // An engine's ID alone is not unique: copied machines, and several engines on one machine, can have the same ID.
    // Also compare the hostname and the data folder.
    let engine = |node: &&NodeDocument| {
        ["ID", "Name", "DockerRootDir"].map(|member| node.document[member].as_str().map(str::to_owned))
    };
    let mut counted = BTreeSet::new();
    let is_new = |node: &&NodeDocument| node.document["ID"].is_null() || counted.insert(engine(node));
    let engines: Vec<&NodeDocument> = nodes.iter().filter(is_new).collect();
    for member in INFO_TOTALS {
        let counts = engines.iter().filter_map(|node| node.document[member].as_u64());
        own.insert(member.into(), counts.fold(0, u64::saturating_add).into());
    }
    own.insert("NCPU".into(), processors.into());
    own.insert("MemTotal".into(), memory_bytes.into());
}

/// Takes a list out of a document: its member `member`, or the whole document if `member` is `None`. Returns an empty
/// list if the document has no such list.
fn take_list(document: &mut Value, member: Option<&str>) -> Vec<Value> {
    list_mut(document, member).map(std::mem::take).unwrap_or_default()
}

pub(super) fn list_mut<'a>(document: &'a mut Value, member: Option<&str>) -> Option<&'a mut Vec<Value>> {
    match member {
        Some(member) => document.get_mut(member)?.as_array_mut(),
        None => document.as_array_mut(),
    }
}

fn sort_newest_first(items: &mut [Value]) {
    items.sort_by_key(|item| std::cmp::Reverse(item["Created"].as_i64().unwrap_or_default()));
}

fn merge_images(lists: impl Iterator<Item = Vec<Value>>) -> Vec<Value> {
    let mut merged: BTreeMap<String, Value> = BTreeMap::new();
    for image in lists.flatten().filter(Value::is_object) {
        let id = image["Id"].as_str().unwrap_or_default().to_owned();
        match merged.get_mut(&id) {
            Some(known) => merge_image(known, &image),
            None => drop(merged.insert(id, image)),
        }
    }
    let mut all: Vec<Value> = merged.into_values().collect();
    sort_newest_first(&mut all);
    all
}

fn merge_image(known: &mut Value, other: &Value) {
    for member in ["RepoTags", "RepoDigests"] {
        let lists = [&known[member], &other[member]];
        let mut names: Vec<Value> =
            lists.into_iter().filter_map(Value::as_array).flatten().cloned().collect();
        names.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
        names.dedup();
        // Old API versions list `<none>:<none>` for an image without a tag.
        let is_name = |name: &Value| name.as_str().is_some_and(|name| !name.starts_with("<none>"));
        if names.iter().any(is_name) {
            names.retain(is_name);
        }
        known[member] = names.into();
    }
    // The number of containers is -1 if the engine has not counted them. Only add up numbers that were counted.
    if let (Some(one @ 0..), Some(more @ 0..)) = (known["Containers"].as_i64(), other["Containers"].as_i64())
    {
        known["Containers"] = one.saturating_add(more).into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u128, document: Value) -> NodeDocument {
        NodeDocument { node: NodeId(number), hostname: format!("host-{number}"), document }
    }

    #[test]
    fn merged_containers_are_sorted_labelled_and_limited() {
        let nodes = || {
            vec![
                node(
                    1,
                    json!([{ "Id": "a", "Created": 5, "Labels": { "x": "y" } }, { "Id": "b", "Created": 1 }]),
                ),
                node(2, json!([{ "Id": "c", "Created": 3, "Labels": null }])),
                node(3, json!({ "message": "not a list" })),
                node(4, json!(["not a container"])),
            ]
        };
        #[rustfmt::skip]
        let cases = [ // limit, IDs of the listed containers
            (None,    vec!["a", "c", "b"]),
            (Some(2), vec!["a", "c"]),
            (Some(0), vec![]),
        ];
        for (limit, expected) in cases {
            let merged = containers(nodes(), limit);
            let ids: Vec<&str> = merged.iter().filter_map(|container| container["Id"].as_str()).collect();
            assert_eq!(ids, expected, "{limit:?}");
        }
        let merged = containers(nodes(), None);
        assert_eq!(
            merged[0]["Labels"],
            json!({ "x": "y", NODE_ID_LABEL: NodeId(1).to_string(), NODE_HOSTNAME_LABEL: "host-1" })
        );
        assert_eq!(merged[1]["Labels"][NODE_HOSTNAME_LABEL], "host-2");
    }

    #[test]
    fn containers_of_a_shared_engine_are_listed_once() {
        let list = |labels: &[Option<u128>]| -> Value {
            let labels = labels.iter().map(|node| node.map(|node| NodeId(node).to_string()));
            labels.map(|node| json!({ "Id": "a", "Labels": { TASK_NODE_LABEL: node } })).collect()
        };
        #[rustfmt::skip]
        let cases = [ // nodes in the labels of the container on nodes 1 and 2, nodes that list it afterwards
            ([None,    None],    vec![1]),
            ([Some(1), Some(1)], vec![1]),
            ([Some(2), Some(2)], vec![2]),
            ([Some(3), Some(3)], vec![1]), // node 3 does not respond
            ([None,    Some(2)], vec![2]),
            ([Some(1), Some(2)], vec![1, 2]),
        ];
        for (labels, expected) in cases {
            let mut nodes = [node(1, list(&labels[..1])), node(2, list(&labels[1..])), node(3, json!({}))];
            remove_repeated_containers(&mut nodes, None);
            let is_listed =
                |node: &&NodeDocument| node.document.as_array().is_some_and(|list| !list.is_empty());
            let listed: Vec<u128> = nodes.iter().filter(is_listed).map(|node| node.node.0).collect();
            assert_eq!(listed, expected, "{labels:?}");
        }
    }

    #[test]
    fn an_image_of_several_nodes_is_listed_once() {
        let image = |id: &str, tags: Value, containers: i64| json!({ "Id": id, "RepoTags": tags, "Containers": containers });
        #[rustfmt::skip]
        let cases = [ // tags and containers on the first node, on the second node, and merged
            ((json!(["a:1"]),           1),  (json!(["a:1", "b:1"]),   2), (json!(["a:1", "b:1"]), 3)),
            ((json!(["<none>:<none>"]), -1), (json!(["b:1"]),         -1), (json!(["b:1"]),       -1)),
            ((json!(["<none>:<none>"]), 0),  (json!(["<none>:<none>"]), 0), (json!(["<none>:<none>"]), 0)),
            ((json!(null),              1),  (json!([]),              -1), (json!([]),             1)),
        ];
        for (one, other, merged) in cases {
            let nodes = vec![
                node(1, json!([image("x", one.0.clone(), one.1)])),
                node(2, json!([image("y", json!([]), 0), image("x", other.0, other.1)])),
                node(3, json!(["not an image", "not an image", null])),
            ];
            let all = images(nodes);
            assert_eq!(all.len(), 2);
            let found = all.iter().find(|image| image["Id"] == "x").expect("the image is listed");
            assert_eq!(
                (&found["RepoTags"], found["Containers"].as_i64()),
                (&merged.0, Some(merged.1)),
                "{one:?}"
            );
        }
    }

    #[test]
    fn volumes_with_the_same_name_are_kept() {
        let merged = volumes(vec![
            node(
                1,
                json!({ "Volumes": [{ "Name": "data", "Labels": null }, { "Name": "a" }], "Warnings": null }),
            ),
            node(2, json!({ "Volumes": [{ "Name": "data" }], "Warnings": ["slow"] })),
        ]);
        let shown = |volume: &Value| format!("{} {}", volume["Name"], volume["Labels"][NODE_HOSTNAME_LABEL]);
        let volumes: Vec<String> = merged["Volumes"].as_array().expect("a list").iter().map(shown).collect();
        assert_eq!(volumes, [r#""a" "host-1""#, r#""data" "host-1""#, r#""data" "host-2""#]);
        assert_eq!(merged["Warnings"], json!(["slow"]));
    }

    #[test]
    fn numbers_of_all_nodes_are_added_up() {
        let nodes = [
            node(1, json!({ "ID": "one", "Containers": 2, "Images": 3 })),
            node(2, json!({ "ID": "two", "Containers": 5, "Images": "x" })),
            node(3, json!({ "ID": "one", "Containers": 2, "Images": 3 })),
        ];
        let mut own = Map::from_iter([("Name".into(), "host-1".into()), ("Containers".into(), 2.into())]);
        info(&mut own, &nodes, 6, 100);
        let own = Value::Object(own);
        assert_eq!((&own["Containers"], &own["Images"], &own["NCPU"]), (&json!(7), &json!(3), &json!(6)));
        assert_eq!((&own["MemTotal"], &own["Name"]), (&json!(100), &json!("host-1")));

        let usage = |size: i64, id: &str| {
            let image = json!({ "Id": "x", "RepoTags": [id], "Containers": 1 });
            json!({ "LayersSize": size, "Images": [image], "Containers": [{ "Id": id }], "Volumes": null, "BuildCache": [1] })
        };
        let merged = disk_usage(vec![node(1, usage(10, "a")), node(2, usage(i64::MAX, "b"))]);
        assert_eq!(merged["LayersSize"], i64::MAX);
        assert_eq!(
            merged["Images"],
            json!([{ "Id": "x", "RepoTags": ["a", "b"], "RepoDigests": [], "Containers": 2 }])
        );
        assert_eq!(merged["Containers"].as_array().map(Vec::len), Some(2));
        assert_eq!((&merged["Volumes"], &merged["BuildCache"]), (&json!([]), &json!([1, 1])));
    }
}
