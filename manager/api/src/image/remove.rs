//! `DELETE /swarm/x/images/{name}`: removes an image from all nodes where no container uses it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, stream};
use hyper::Method;
use model::engine_api::image::{EngineImage, ImageRemoval, RemovedImagePart};
use model::limits::IMAGE_CALLS_MAX;
use model::object::NodeId;
use system::shutdown::BackgroundTasks;

use super::list::{NodeImages, images_of_all_nodes, names};
use super::name::ImageName;
use crate::context::{ApiCall, ApiContext};
use crate::engine::remote::{self, image_path};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};

/// Minimum length of an abbreviated image ID. Docker displays this length.
const ID_PREFIX_LENGTH_MIN: usize = 12;

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let (nodes, unavailable) = images_of_all_nodes(context).await?;
    let managers = control.local_tables().managers().map(|node| node.id).collect();
    let found = references(&nodes, &managers, &call.name);
    if found.is_empty() {
        let image = shortened(&call.name);
        let silent: Vec<String> = unavailable.into_iter().map(|node| node.hostname).collect();
        let mut message = format!("No such image: {image}");
        if !silent.is_empty() {
            message += &format!(". These nodes did not respond: {}", silent.join(", "));
        }
        return Err(ApiError::not_found(message));
    }
    let found: Vec<(NodeId, String, String)> =
        found.into_iter().map(|(node, reference)| (node.node, node.hostname.clone(), reference)).collect();
    let requests = found.into_iter().map(|(node, hostname, reference)| {
        remove_from(control.clone(), node, hostname, reference, &context.tasks).boxed()
    });
    let mut removals: Vec<ImageRemoval> = stream::iter(requests).buffered(IMAGE_CALLS_MAX).collect().await;
    removals.extend(unavailable.into_iter().map(|node| ImageRemoval {
        hostname: node.hostname,
        removed: false,
        reason: node.reason,
    }));
    response::json(&removals)
}

/// Removes an image from one node. The engine refuses this while a container uses the image.
async fn remove_from(
    control: Arc<dyn ClusterControl>,
    node: NodeId,
    hostname: String,
    reference: String,
    tasks: &BackgroundTasks,
) -> ImageRemoval {
    let path = format!("/images/{}", image_path(&reference));
    let removed: Result<Vec<RemovedImagePart>, _> =
        remote::call(control.open_engine(node), Method::DELETE, &path, tasks).await;
    let reason = removed.as_ref().err().map(ToString::to_string).unwrap_or_default();
    ImageRemoval { hostname, removed: removed.is_ok(), reason }
}

/// Returns the nodes that have the image `text`, and the reference by which each of them removes it: the name if the
/// node knows the image by this name, and the ID if `text` is an ID or if the image has no name on the node. An image
/// that a node has received from another node has no name.
///
/// Only the image lists of managers determine which IDs belong to a name. Otherwise, a worker could give the name to
/// any image, and other nodes would remove this image.
fn references<'n>(
    nodes: &'n [NodeImages],
    managers: &BTreeSet<NodeId>,
    text: &str,
) -> Vec<(&'n NodeImages, String)> {
    let name = ImageName::parse(text).tagged();
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    let is_id = digits.len() >= ID_PREFIX_LENGTH_MIN && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let has_name = |image: &EngineImage| names(image).any(|own| *own == name);
    let has_id = |image: &EngineImage| {
        is_id && image.id.strip_prefix("sha256:").is_some_and(|id| id.starts_with(digits))
    };
    let images = || nodes.iter().flat_map(|node| node.images.iter().map(move |image| (node, image)));
    let by_name: Vec<_> = images().filter(|(_, image)| has_name(image)).collect();
    let ids: BTreeSet<&str> = by_name
        .iter()
        .filter(|(node, _)| managers.contains(&node.node))
        .map(|(_, image)| image.id.as_str())
        .collect();
    let reference = |image: &EngineImage| {
        if by_name.is_empty() {
            return has_id(image).then(|| image.id.clone());
        }
        if has_name(image) {
            Some(name.clone())
        } else {
            // Older engines list the digest `<none>@<none>` for an image without one.
            let has_digest = image.repo_digests.iter().any(|digest| !digest.starts_with("<none>"));
            let is_nameless = names(image).next().is_none() && !has_digest;
            (is_nameless && ids.contains(image.id.as_str())).then(|| image.id.clone())
        }
    };
    images().filter_map(|(node, image)| Some((node, reference(image)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_is_found_by_name_and_id() {
        let (id, other) = (format!("sha256:{}", "ab".repeat(32)), format!("sha256:{}", "cd".repeat(32)));
        let node = |number, id: &str, names: &[&str]| NodeImages {
            node: NodeId(number),
            hostname: String::new(),
            images: vec![EngineImage {
                id: id.into(),
                repo_tags: names.iter().map(|name| (*name).into()).collect(),
                repo_digests: names
                    .iter()
                    .filter(|name| name.starts_with("<none>"))
                    .map(|_| "<none>@<none>".into())
                    .collect(),
                ..EngineImage::default()
            }],
        };
        let nodes = [
            node(1, &id, &["shop:latest", "shop:1"]),
            node(2, &id, &["<none>:<none>"]),
            node(3, &id, &["own:1"]),
            node(4, &other, &["shop:1"]),
            node(5, &other, &["base:1"]),
            node(6, &other, &[]),
        ];
        let managers = [1, 3].map(NodeId).into();
        let (id, other) = (id.as_str(), other.as_str());
        #[rustfmt::skip]
        let cases: [(&str, &[(u128, &str)]); 8] = [
            ("shop",          &[(1, "shop:latest"), (2, id)]),
            ("shop:1",        &[(1, "shop:1"), (2, id), (4, "shop:1")]),
            ("docker.io/library/own:1", &[(2, id), (3, "own:1")]),
            ("base:1",        &[(5, "base:1")]), // a worker cannot name the image of node 6
            (&id[7..19],      &[(1, id), (2, id), (3, id)]),
            (other,           &[(4, other), (5, other), (6, other)]),
            (&id[7..18],      &[]),
            ("shop:2",        &[]),
        ];
        for (text, expected) in cases {
            let found = references(&nodes, &managers, text);
            let found: Vec<(u128, &str)> =
                found.iter().map(|(node, name)| (node.node.0, name.as_str())).collect();
            assert_eq!(found, expected, "{text}");
        }
    }
}
