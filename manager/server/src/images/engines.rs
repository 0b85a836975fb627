//! Finds an image in the Docker Engines of the managers.
//!
//! An image reference can contain the digest of a registry's manifest, and engines with different image stores have
//! different IDs for the same image. Only the engine of a manager may translate these digests. If a worker could do this,
//! it could make other nodes run any image.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use api::image_content;
use api::node_engine::{self, NodeEngineError};
use futures_util::FutureExt;
use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use model::engine_api::image::EngineImage;
use model::limits::IMAGE_DIGESTS_MAX;
use model::object::image::{ImageContent, ImageDigest, digest_of, format_digest};
use model::object::{NodeId, NodeState};
use tokio::sync::Mutex;
use transport::StreamKind;

use super::distribute::ImageNodes;

/// Time in which a manager can read an image from a Docker Engine with the containerd image store, to find the digest of
/// its configuration. The engine reads about 1 GB per second.
const IMAGE_READ_TIME_MAX: Duration = Duration::from_secs(60);

/// An image, its platform, and the managers that have it.
pub struct FoundImage {
    pub content: ImageContent,
    pub os: String,
    pub architecture: String,
    /// Managers whose engines have the image.
    pub managers: Vec<NodeId>,
}

/// Content of images that the store does not contain, by their ID in the engine of a manager. Finding out the content can
/// require reading the whole image.
pub type ContentCache = Mutex<BTreeMap<String, ImageContent>>;

/// Finds the image with the reference `image`. `stored` is its content, if the store contains it. Otherwise, uses the
/// content in the engine of a manager, and prefers the engine of this manager. Returns the reason if no manager has the
/// image.
pub async fn find(
    nodes: &dyn ImageNodes,
    image: &str,
    stored: Option<ImageContent>,
    cache: &ContentCache,
) -> anyhow::Result<FoundImage> {
    let tables = nodes.tables();
    let others = tables.managers().filter(|node| node.status.state != NodeState::Down).map(|node| node.id);
    let others = others.filter(|id| *id != nodes.me());
    let managers: Vec<NodeId> = [nodes.me()].into_iter().chain(others).collect();
    let mut ids = Vec::from_iter(digest_of(image));
    ids.extend(stored.iter().flat_map(|content| [content.id(), content.config]));
    ids.dedup();
    let inspected =
        join_all(managers.iter().copied().map(|manager| inspect(nodes, manager, image, &ids).boxed())).await;
    let found: Vec<(NodeId, EngineImage)> =
        managers.into_iter().zip(inspected).filter_map(|(manager, found)| Some((manager, found?))).collect();
    let content = match (stored, found.first()) {
        (Some(content), _) => content,
        (None, Some((manager, image))) => content_of(nodes, *manager, image, cache).await?,
        (None, None) => bail!("no manager has this image"),
    };
    let (os, architecture) = match found.first() {
        Some((_, image)) => (image.os.clone(), image.architecture.clone()),
        None => Default::default(),
    };
    let managers = found.into_iter().map(|(manager, _)| manager).collect();
    Ok(FoundImage { content, os, architecture, managers })
}

async fn content_of(
    nodes: &dyn ImageNodes,
    manager: NodeId,
    image: &EngineImage,
    cache: &ContentCache,
) -> anyhow::Result<ImageContent> {
    // Many nodes can request the same image at the same time. The lock ensures that it is read only once.
    let mut cache = cache.lock().await;
    if let Some(content) = cache.get(&image.id) {
        return Ok(*content);
    }
    let path = format!("/images/{}/get", node_engine::image_path(&image.id));
    let opening = nodes.open(manager, StreamKind::Engine);
    let export = node_engine::open(opening, Method::GET, &path, nodes.background());
    let content = image_content(image, export, IMAGE_READ_TIME_MAX).await?;
    if cache.len() >= IMAGE_DIGESTS_MAX {
        cache.pop_first();
    }
    cache.insert(image.id.clone(), content);
    Ok(content)
}

/// Inspects an image in the engine of a manager. First tries the whole reference, and then the IDs that the image can
/// have. Returns `None` if the manager has no such image or does not respond.
async fn inspect(
    nodes: &dyn ImageNodes,
    manager: NodeId,
    image: &str,
    ids: &[ImageDigest],
) -> Option<EngineImage> {
    match inspect_name(nodes, manager, image).await {
        Ok(found) => return Some(found),
        Err(error) if error.is(StatusCode::NOT_FOUND) => {}
        Err(_) => return None,
    }
    for id in ids.iter().map(format_digest) {
        if let Ok(found) = inspect_name(nodes, manager, &id).await
            && found.id == id
        {
            return Some(found);
        }
    }
    None
}

async fn inspect_name(
    nodes: &dyn ImageNodes,
    manager: NodeId,
    name: &str,
) -> Result<EngineImage, NodeEngineError> {
    let path = format!("/images/{}/json?manifests=1", node_engine::image_path(name));
    node_engine::call(nodes.open(manager, StreamKind::Engine), Method::GET, &path, nodes.background()).await
}
