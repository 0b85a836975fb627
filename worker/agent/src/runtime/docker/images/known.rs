//! Finds the layers that the engine already has, so that other nodes do not send them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bollard::models::ImageInspect;
use bollard::query_parameters::ListImagesOptions;
use model::engine_api::image::is_snapshotter;
use model::limits::ENGINE_CALL_TIME_MAX;
use model::object::image::{ImageDigest, parse_digest};
use model::object::registry::without_tag;

use super::layers::chain_ids;
use super::reference::find_image;
use crate::runtime::docker::engine::{EngineCallError, EngineCallKind, EngineClient};

/// Before a node requests an image from another node, it lists the layers of its local images, so that these layers are
/// not sent again. This is the maximum number of local images that it inspects for the list.
const IMAGES_INSPECTED_MAX: usize = 100;
/// Maximum number of known layers in a request for an image. Further layers are sent again.
const IMAGE_KNOWN_LAYERS_MAX: usize = 10_000;

/// Returns the chain IDs of layers on this node that the image `name` may contain.
///
/// Only a limited number of images is inspected: first other versions of the same image, then the newest images,
/// because these are the most likely ones to have common layers.
pub async fn known_layers(engine: &EngineClient, name: &str) -> Result<Vec<ImageDigest>, EngineCallError> {
    let list = engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
        client.list_images(None::<ListImagesOptions>).await
    });
    let mut images = list.await?;
    let repository = without_tag(name);
    let is_other = |names: &[String]| !names.iter().any(|name| without_tag(name) == repository);
    images.sort_by_key(|image| (is_other(&image.repo_tags), Reverse(image.created)));
    let mut known = BTreeSet::new();
    for image in images.iter().take(IMAGES_INSPECTED_MAX) {
        let Some(image) = find_image(engine, &image.id).await? else { continue }; // removed in the meantime
        // Do not report the layers of images in the containerd image store as known. Other nodes omit known layers from
        // the archive, but this store can only load an archive with the compressed data of all layers.
        if image.descriptor.is_none()
            && !image.graph_driver.as_ref().is_some_and(|driver| is_snapshotter(&driver.name))
        {
            known.extend(chain_ids(&layers_of(&image)));
        }
        if known.len() > IMAGE_KNOWN_LAYERS_MAX {
            break;
        }
    }
    Ok(known.into_iter().take(IMAGE_KNOWN_LAYERS_MAX).collect())
}

/// Returns the digests of an image's layers, from bottom to top. Returns an empty list if one of them is invalid.
pub fn layers_of(image: &ImageInspect) -> Vec<ImageDigest> {
    let layers = image.root_fs.as_ref().and_then(|root| root.layers.as_deref()).unwrap_or_default();
    layers.iter().map(|layer| parse_digest(layer)).collect::<Option<_>>().unwrap_or_default()
}
