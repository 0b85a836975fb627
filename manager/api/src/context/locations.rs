//! Stores the nodes of the containers that `cluster.sock` has listed recently, so that a request with a container ID
//! does not require a query to all nodes.
//!
//! Only IDs are remembered: a name can move to another container.

use std::collections::BTreeMap;
use std::sync::Mutex;

use model::object::NodeId;

use crate::container_id::is_container_id;

/// Maximum number of containers for which a manager caches the node, for requests on `cluster.sock`. For other
/// containers, the manager queries the nodes again.
const CLUSTER_VIEW_CONTAINERS_MAX: usize = 100_000;

/// Nodes of the containers that were listed recently.
#[derive(Default)]
pub(crate) struct ContainerLocations {
    /// Node of each container ID. `None` if several nodes have reported the same ID. `find` then returns no node, so
    /// that a node cannot take over a container of another node by reporting its ID.
    nodes: Mutex<BTreeMap<String, Option<NodeId>>>,
}

impl ContainerLocations {
    /// Adds the nodes of containers, whose IDs must be complete, to the stored ones. When
    /// `CLUSTER_VIEW_CONTAINERS_MAX` containers are stored, `find` returns `None` for all of them, and the next call of
    /// `remember` first removes them.
    pub fn remember<'a>(&self, containers: impl Iterator<Item = (NodeId, &'a str)>) {
        let mut nodes = self.nodes.lock().expect("no holder panics");
        if nodes.len() >= CLUSTER_VIEW_CONTAINERS_MAX {
            nodes.clear();
        }
        for (owner, id) in containers {
            if nodes.len() >= CLUSTER_VIEW_CONTAINERS_MAX {
                return;
            }
            let node = nodes.entry(id.to_owned()).or_insert(Some(owner));
            *node = node.filter(|node| *node == owner);
        }
    }

    /// Returns the node and the complete ID of a container. `name` is a container ID, or at least its first 12
    /// characters. Returns `None` if the node is not known, so that the caller must query all nodes.
    pub fn find(&self, name: &str) -> Option<(NodeId, String)> {
        if !is_container_id(name) {
            return None;
        }
        let nodes = self.nodes.lock().expect("no holder panics");
        if nodes.len() >= CLUSTER_VIEW_CONTAINERS_MAX {
            return None; // the list can be incomplete, so a match can be the wrong container
        }
        let mut matches = nodes.range(name.to_owned()..).take_while(|(id, _)| id.starts_with(name));
        let (id, node) = matches.next()?;
        if matches.next().is_some() { None } else { Some(((*node)?, id.clone())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    #[test]
    fn only_unambiguous_ids_are_remembered() {
        let locations = ContainerLocations::default();
        let (a, b, c) =
            ("a".repeat(64), format!("{:0<64}", "abcabcabcabc1"), format!("{:0<64}", "abcabcabcabc2"));
        locations.remember([(ONE, &*a), (ONE, &*b), (TWO, &*c)].into_iter());
        #[rustfmt::skip]
        let cases = [ // name, expected node
            (a.as_str(),      Some(ONE)),
            (&a[..12],        Some(ONE)),
            (&c,              Some(TWO)),
            (&a[..11],        None), // can be a name
            ("abcabcabcabc",  None), // matches two containers
            ("db",            None),
            ("ffffffffffff",  None),
        ];
        for (name, expected) in cases {
            assert_eq!(locations.find(name).map(|(node, _)| node), expected, "{name}");
        }
        locations.remember([(TWO, &*a)].into_iter());
        assert_eq!(locations.find(&a), None, "two nodes claim the container");
        locations.remember([(ONE, &*a)].into_iter());
        assert_eq!(locations.find(&a), None);
    }

    #[test]
    fn long_list_of_one_node_does_not_hide_the_containers_of_others() {
        let locations = ContainerLocations::default();
        let (real, similar) = ("a".repeat(64), format!("{:b<64}", "a".repeat(12)));
        let others: Vec<String> =
            (0..CLUSTER_VIEW_CONTAINERS_MAX).map(|number| format!("{number:064}")).collect();
        let long = [&similar].into_iter().chain(&others).map(|id| (ONE, id.as_str()));
        locations.remember(long.chain([(TWO, real.as_str())]));
        assert_eq!(locations.find(&real[..12]), None, "the list is incomplete");
        locations.remember([(TWO, real.as_str())].into_iter());
        assert_eq!(locations.find(&real[..12]), Some((TWO, real.clone())));
    }
}
