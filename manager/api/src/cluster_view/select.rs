//! Finds containers in the responses of nodes. Pure.

use hyper::StatusCode;
use model::object::NodeId;
use serde_json::Value;

use crate::container_id::{ID_LENGTH, is_container_id};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::node_engines::NodeDocument;

/// Minimum length from which a hexadecimal text is treated as the possible start of a container ID. A shorter text,
/// such as `db`, is probably a name.
const ID_START_LENGTH_MIN: usize = 4;

/// Returns the node and the complete ID of each container in the container lists that nodes have returned.
pub(super) fn listed(lists: &[NodeDocument]) -> impl Iterator<Item = (NodeId, &str)> {
    lists.iter().flat_map(|list| {
        let containers = list.document.as_array().into_iter().flatten();
        containers.filter_map(complete_id).map(|id| (list.node, id))
    })
}

/// Returns the ID of a container in the response of a node, or `None` if it is not a complete ID.
fn complete_id(container: &Value) -> Option<&str> {
    container["Id"].as_str().filter(|id| id.len() == ID_LENGTH && is_container_id(id))
}

fn is_id_start(text: &str) -> bool {
    text.len() >= ID_START_LENGTH_MIN && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// How a request refers to a container. As in Docker, the first kind that matches decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReferenceKind {
    Id,
    Name,
    IdPrefix,
}

/// Selects the container that `name` refers to among the containers that nodes have found for it: at most one for each
/// node. Returns its node and complete ID, or an error if there is none, or if the name is ambiguous.
///
/// A name that can also be the start of an ID has no precedence over IDs. Otherwise, a node could take over a container
/// of another node by giving this name to its own container.
///
/// `me` is this node. If other nodes report a container of this node, they share its Docker Engine or report a false ID.
/// In both cases, this node is selected.
pub(super) fn select(
    name: &str,
    me: Option<NodeId>,
    found: &[NodeDocument],
) -> Result<(NodeId, String), ApiError> {
    let kind = |id: &str, container: &Value| match container["Name"].as_str() {
        _ if id == name => ReferenceKind::Id,
        Some(full_name)
            if !is_id_start(name) && full_name.trim_start_matches('/') == name.trim_start_matches('/') =>
        {
            ReferenceKind::Name
        }
        _ => ReferenceKind::IdPrefix,
    };
    let mut matches: Vec<(ReferenceKind, &NodeDocument, &str)> = found
        .iter()
        .filter_map(|node| {
            let id = complete_id(&node.document)?;
            Some((kind(id, &node.document), node, id))
        })
        .collect();
    let best = matches.iter().map(|(kind, ..)| *kind).min();
    matches.retain(|(kind, ..)| Some(*kind) == best);
    if let Some((_, _, own)) = matches.iter().find(|(_, node, _)| Some(node.node) == me).copied() {
        matches.retain(|(_, node, id)| Some(node.node) == me || *id != own);
    }
    match matches.as_slice() {
        [] => Err(ApiError::no_such_container(shortened(name))),
        [(_, node, id)] => Ok((node.node, (*id).to_owned())),
        several => {
            let containers: Vec<String> = several
                .iter()
                .map(|(_, node, id)| format!("{} on {}", id.get(..12).unwrap_or(id), node.hostname))
                .collect();
            let message = format!(
                "several nodes have a container {}: use its ID instead ({})",
                shortened(name),
                containers.join(", ")
            );
            Err(ApiError::new(StatusCode::CONFLICT, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    fn found(node: NodeId, document: Value) -> NodeDocument {
        NodeDocument { node, hostname: format!("host-{}", node.0), document }
    }

    #[test]
    fn containers_are_selected_as_in_docker() {
        let container = |node, id: &str, name: &str| found(node, json!({ "Id": id, "Name": name }));
        let (a, b) = ("dba".repeat(21) + "0", "dbb".repeat(21) + "0");
        #[rustfmt::skip]
        let cases = [ // name, containers that the nodes have found, expected result
            ("db",       vec![],                                                       Err("No such container: db".to_owned())),
            ("db",       vec![container(ONE, &a, "/db")],                              Ok((ONE, a.clone()))),
            ("/db",      vec![container(ONE, &a, "/db")],                              Ok((ONE, a.clone()))),
            // `db` is too short to count as the start of an ID, so the container with this name takes precedence.
            ("db",       vec![container(ONE, &a, "/x"), container(TWO, &b, "/db")],    Ok((TWO, b.clone()))),
            ("dbad",     vec![container(ONE, &a, "/x"), container(TWO, &b, "/dbad")],  Err("several nodes have a container dbad: use its ID instead (dbadbadbadba on host-1, dbbdbbdbbdbb on host-2)".into())),
            (a.as_str(), vec![container(ONE, &a, "/x"), container(TWO, &b, &a)],       Ok((ONE, a.clone()))),
            // A container is ignored if the node has reported an incomplete ID for it.
            ("db",       vec![container(ONE, "db", "/db"), container(TWO, &b, "/db")], Ok((TWO, b.clone()))),
            ("db",       vec![container(ONE, "db", "/db")],                            Err("No such container: db".into())),
            ("db",       vec![container(ONE, &a, "/db"), container(TWO, &b, "/db")],   Err("several nodes have a container db: use its ID instead (dbadbadbadba on host-1, dbbdbbdbbdbb on host-2)".into())),
            ("db",       vec![container(ONE, &a, "/x"), container(TWO, &b, "/y")],     Err("several nodes have a container db: use its ID instead (dbadbadbadba on host-1, dbbdbbdbbdbb on host-2)".into())),
            ("db",       vec![found(ONE, json!(["invalid"])), found(TWO, json!(null))], Err("No such container: db".into())),
        ];
        for (name, containers, expected) in cases {
            assert_eq!(select(name, None, &containers).map_err(|error| error.message), expected, "{name}");
        }
    }

    #[test]
    fn container_of_a_shared_engine_is_selected_on_this_node() {
        let id = "a".repeat(64);
        let nodes = [ONE, TWO].map(|node| found(node, json!({ "Id": id, "Name": "/db" })));
        for name in ["db", id.as_str()] {
            assert_eq!(select(name, Some(TWO), &nodes), Ok((TWO, id.clone())));
            assert!(select(name, Some(NodeId(3)), &nodes).is_err(), "one of the nodes can report a false ID");
        }
    }
}
