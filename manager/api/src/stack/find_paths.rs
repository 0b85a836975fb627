//! Queries the nodes for the paths that the services of a stack mount.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use model::object::node::NodeProblemKind;
use model::object::service::RuntimeKind;
use model::object::{Node, NodeId, NodeState, ServiceSpec};
use model::wire::volumes::{PathContent, VolumeOrder, VolumeReport};
use store::Tables;
use tokio::time::timeout;
use volume_io::NodeOrder;

use super::host_paths::{FoundPaths, host_paths};
use crate::host::ClusterControl;

/// How long a node can take to respond. After this time, it is unknown which paths the node has.
const FIND_WAIT: Duration = Duration::from_secs(10);

/// Returns which of the mounted paths each node with containers has. Sends no request if there are no such paths.
pub async fn find_paths(control: &dyn ClusterControl, tables: &Tables, specs: &[ServiceSpec]) -> FoundPaths {
    let paths = Vec::from_iter(specs.iter().flat_map(host_paths).collect::<BTreeSet<_>>());
    let nodes = tables.nodes.iter().filter(|node| !paths.is_empty() && has_engine(node));
    let queries: Vec<_> = nodes.map(|node| query(control, node, &paths)).collect();
    join_all(queries).await.into_iter().collect()
}

async fn query(
    control: &dyn ClusterControl,
    node: &Node,
    paths: &[String],
) -> (NodeId, Option<BTreeMap<String, PathContent>>) {
    if node.status.state == NodeState::Down {
        return (node.id, None);
    }
    let order = VolumeOrder::FindPaths { paths: paths.to_vec() };
    let report = timeout(FIND_WAIT, async { NodeOrder::send(control, node.id, &order).await?.next().await });
    let Ok(Ok(VolumeReport::Paths(contents))) = report.await else { return (node.id, None) };
    let found = paths.iter().cloned().zip(contents).filter(|(_, content)| *content != PathContent::Missing);
    (node.id, Some(found.collect()))
}

/// Returns `true` if the node runs containers, or would if its engine responded.
pub fn has_engine(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|description| {
        description.runtimes.iter().any(|runtime| runtime == RuntimeKind::Container.node_runtime())
            || description.problems.iter().any(|problem| problem.kind == NodeProblemKind::Engine)
    })
}
