//! `GET /swarm/x/images`: lists the images of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, stream};
use hyper::{Method, StatusCode};
use model::engine_api::image::{ClusterImage, ClusterImages, EngineImage, UnavailableNode};
use model::limits::IMAGE_CALLS_MAX;
use model::object::image::PROTECTED_REPOSITORY;
use model::object::registry::without_tag;
use model::object::{NodeId, NodeState};
use store::Tables;
use system::shutdown::BackgroundTasks;

use crate::context::{ApiCall, ApiContext};
use crate::engine::remote;
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Images of one node.
pub(super) struct NodeImages {
    pub node: NodeId,
    pub hostname: String,
    pub images: Vec<EngineImage>,
}

pub(crate) async fn list(context: &ApiContext, _: ApiCall) -> ApiResult {
    let (nodes, unavailable) = images_of_all_nodes(context).await?;
    response::json(&ClusterImages { images: merge(nodes), unavailable })
}

/// Requests the images of all nodes. Nodes without a Docker Engine are omitted.
pub(super) async fn images_of_all_nodes(
    context: &ApiContext,
) -> Result<(Vec<NodeImages>, Vec<UnavailableNode>), ApiError> {
    let control = context.control()?;
    let tables = control.local_tables();
    let nodes: Vec<NodeId> = tables.nodes.iter().map(|node| node.id).collect();
    let requests =
        nodes.into_iter().map(|node| images_of(control.clone(), &tables, node, &context.tasks).boxed());
    let responses: Vec<_> = stream::iter(requests).buffered(IMAGE_CALLS_MAX).collect().await;
    let mut found = Vec::new();
    let mut unavailable = Vec::new();
    for response in responses.into_iter().flatten() {
        match response {
            Ok(images) => found.push(images),
            Err(node) => unavailable.push(node),
        }
    }
    Ok((found, unavailable))
}

/// Requests the images of one node. Returns `None` if the node has no Docker Engine.
async fn images_of(
    control: Arc<dyn ClusterControl>,
    tables: &Tables,
    node: NodeId,
    tasks: &BackgroundTasks,
) -> Option<Result<NodeImages, UnavailableNode>> {
    let hostname = tables.hostname_or_id(node);
    if tables.nodes.get(node).is_some_and(|node| node.status.state == NodeState::Down) {
        return Some(Err(UnavailableNode { hostname, reason: "the node is down".into() }));
    }
    match remote::call(control.open_engine(node), Method::GET, "/images/json", tasks).await {
        Ok(images) => Some(Ok(NodeImages { node, hostname, images })),
        Err(error) if error.is(StatusCode::NOT_IMPLEMENTED) => None,
        Err(error) => Some(Err(UnavailableNode { hostname, reason: error.to_string() })),
    }
}

/// Returns the names of an image with their tags. Omits `<none>:<none>`, which older engines list for an image without
/// a name, and the tags that only protect such an image.
pub(super) fn names(image: &EngineImage) -> impl Iterator<Item = &String> {
    image
        .repo_tags
        .iter()
        .filter(|name| !name.starts_with("<none>") && without_tag(name) != PROTECTED_REPOSITORY)
}

/// Combines the images with the same ID, and sorts them by name. Images without a name come last.
fn merge(nodes: Vec<NodeImages>) -> Vec<ClusterImage> {
    let mut merged: BTreeMap<String, (BTreeSet<String>, u64, BTreeSet<String>)> = BTreeMap::new();
    for NodeImages { hostname, images, .. } in nodes {
        for image in images {
            let (all_names, size, hosts) = merged.entry(image.id.clone()).or_default();
            all_names.extend(names(&image).cloned());
            *size = image.size.max(*size);
            hosts.insert(hostname.clone());
        }
    }
    let mut images: Vec<ClusterImage> = merged
        .into_iter()
        .map(|(id, (names, size, nodes))| ClusterImage {
            id,
            names: names.into_iter().collect(),
            size,
            nodes: nodes.into_iter().collect(),
        })
        .collect();
    images.sort_by(|left, right| {
        let key = |image: &ClusterImage| (image.names.is_empty(), image.names.clone());
        key(left).cmp(&key(right))
    });
    images
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_with_the_same_id_are_combined() {
        let image = |id: &str, names: &[&str], size| EngineImage {
            id: id.into(),
            repo_tags: names.iter().map(|name| (*name).into()).collect(),
            size,
            ..EngineImage::default()
        };
        let node =
            |number, images| NodeImages { node: NodeId(number), hostname: format!("n{number}"), images };
        let merged = merge(vec![
            node(1, vec![image("b", &["shop:1"], 10), image("a", &["<none>:<none>"], 1)]),
            node(2, vec![image("b", &[], 12), image("c", &["base:1", "base:2"], 5)]),
        ]);
        let shown: Vec<String> = merged
            .iter()
            .map(|image| format!("{} {:?} {} {:?}", image.id, image.names, image.size, image.nodes))
            .collect();
        let expected =
            [r#"c ["base:1", "base:2"] 5 ["n2"]"#, r#"b ["shop:1"] 12 ["n1", "n2"]"#, r#"a [] 1 ["n1"]"#];
        assert_eq!(shown, expected);
    }
}
