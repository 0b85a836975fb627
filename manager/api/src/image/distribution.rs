//! Pins images that exist in this manager's Docker Engine.
//!
//! Clients request the digest of an image before they create a service, so that all nodes run the same version. For an
//! image that was built on this manager, no registry has a digest. Its ID is used instead, and nodes then receive the
//! image from the cluster. The store contains the content of the image in addition to the spec of the service, so that
//! nodes with another image store can check it, too.

use std::time::Duration;

use control::boundary::image_references;
use http_body_util::BodyExt;
use hyper::header::HeaderName;
use hyper::{Method, Request};
use model::engine_api::image::{
    CONFIGURATION_TYPE, EngineImage, ImageDescriptor, ImageDistribution, ImagePlatform,
};
use model::limits::ENGINE_DOCUMENT_TIME_MAX;
use model::object::image::{ImageContent, digest_of, format_digest};
use model::object::node::Platform;
use model::object::service::RuntimeKind;
use model::object::{AccessRole, TaskSpec};
use model::time::Timestamp;
use serde_json::Value;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::name::ImageName;
use super::newest_build::{NewestBuild, newest_build};
use crate::access::references::refuse;
use crate::container::forward::forward_to_engine;
use crate::context::{ApiCall, ApiContext};
use crate::engine::image_content::image_content;
use crate::engine::remote::image_path;
use crate::http::body::empty_body;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// When a client requests the digest of an image that was built on a manager, this manager first asks the registry, and
/// waits at most this time. If the registry returns no digest, which is the usual case, the manager returns the ID of
/// its local image instead.
const IMAGE_REGISTRY_WAIT: Duration = Duration::from_secs(3);
/// When a service is created or updated, the manager looks up its image in the local Docker Engine, so that the service
/// can use the ID of an image that no registry has. The lookup takes at most this time.
const IMAGE_PIN_WAIT: Duration = Duration::from_secs(1);
/// Like `IMAGE_READ_TIME_MAX`, but while a client waits for the response to a request such as `service create`. If the
/// time is not sufficient and the client has sent a digest, a manager reads the image when the first node needs it.
const IMAGE_PIN_READ_TIME_MAX: Duration = Duration::from_secs(15);
/// Like `IMAGE_REGISTRY_WAIT`, but for an image for which the local Docker Engine lists a digest. Such an image may
/// come from a registry, so the registry gets more time. Docker's command line waits 10 s.
const IMAGE_NEWEST_DIGEST_WAIT: Duration = Duration::from_secs(7);

const REGISTRY_AUTH: HeaderName = HeaderName::from_static("x-registry-auth");

/// Handles `GET /distribution/{image}/json`, which returns the digest of an image. If no registry has the image,
/// returns its ID in this manager's Docker Engine instead. Only `swarm` gets this ID. Docker's clients would take it for a
/// digest and change the name of the image, so they get Docker's error. The manager then pins the image (`find_content`).
pub(crate) async fn distribution(context: &ApiContext, call: ApiCall) -> ApiResult {
    let is_admin = call.role() == AccessRole::Admin;
    let [_, image @ .., _] = call.target.segments.as_slice() else {
        return Err(ApiError::not_found("page not found"));
    };
    let image = image.join("/");
    check_image(context, &image)?;
    let response = if call.is_from_swarm() {
        describe_image(context, call, image).await?
    } else {
        forward_to_engine(context, call).await?
    };
    // A registry can redirect the engine to any address of this node, and the engine's error contains the response.
    if is_admin || response.status().is_success() {
        Ok(response)
    } else {
        Err(ApiError::new(response.status(), "the registry has not described the image"))
    }
}

/// Handles `POST /swarm/x/images/volumes?image=NAME`, which returns the paths that an image declares as volumes. A stack treats
/// these paths as data, whoever deploys it. With `pull=true`, a missing image is pulled first.
pub(crate) async fn declared_volumes(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let image = call.query().get("image").to_owned();
    check_image(context, &image)?;
    // Also look the image up by its digest alone, which is the image ID if the image comes from no registry.
    let digest = digest_of(&image).map(|digest| format_digest(&digest));
    let inspect = async || {
        for name in [&image].into_iter().chain(&digest) {
            if let Ok(found) =
                context.engine.get_json::<Value>(&format!("/images/{}/json", image_path(name))).await
            {
                return Some(found);
            }
        }
        None
    };
    let mut found = inspect().await;
    if found.is_none() && digest.is_some() && call.query().flag("pull") {
        call.target.raw = format!("/images/create?fromImage={}", image_path(&image));
        let mut pull = Request::new(empty_body());
        *pull.method_mut() = Method::POST;
        pull.headers_mut()
            .extend(call.headers().get(REGISTRY_AUTH).map(|auth| (REGISTRY_AUTH, auth.clone())));
        let mut progress = context.engine.forward(&call.target, pull, call.connection).await?.into_body();
        while let Some(Ok(_)) = progress.frame().await {}
        found = inspect().await;
    }
    let found = found.ok_or_else(|| ApiError::not_found("this manager does not have the image"))?;
    response::json(&Vec::from_iter(
        found["Config"]["Volumes"].as_object().into_iter().flat_map(|paths| paths.keys()),
    ))
}

/// Rejects an image that the stacks of a limited caller may not run.
fn check_image(context: &ApiContext, image: &str) -> Result<(), ApiError> {
    let Some(limit) = &context.limit else { return Ok(()) };
    if image.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(ApiError::invalid("invalid reference format"));
    }
    let tables = context.control()?.store().snapshot();
    let view = limit.view(&tables);
    let mut needed = image_references(&tables, image, |stack| view.owns(Some(stack)));
    needed.retain(|reference| !reference.kind.is_some_and(|kind| view.is_shared(kind, &reference.name)));
    refuse(Some("STACK"), &needed.into_iter().collect())
}

async fn describe_image(context: &ApiContext, call: ApiCall, image: String) -> ApiResult {
    let local = unregistered_image(context, &image, ENGINE_DOCUMENT_TIME_MAX).await;
    let later = later_build(context, &image).await;
    let later = later.and_then(|(task, is_built)| Some((built_image(task)?, is_built)));
    // An image for which the engine lists no digest does not come from a registry. The containerd image store lists
    // digests for all images.
    let local = local.map(|local| {
        let is_built = local.repo_digests.is_empty();
        (local, is_built)
    });
    let Some((local, is_built)) = later.or(local) else {
        return forward_to_engine(context, call).await;
    };
    let wait = if is_built { IMAGE_REGISTRY_WAIT } else { IMAGE_NEWEST_DIGEST_WAIT };
    match timeout(wait, forward_to_engine(context, call)).await {
        Ok(Ok(response)) if response.status().is_success() => Ok(response),
        _ => {
            debug!(%image, id = local.id, "image without a registry pinned by its ID");
            response::json(&described(local))
        }
    }
}

/// Returns the spec of a task that runs the newest build with this image name, and `NewestBuild::is_built`. Returns `None`
/// if a user has tagged another image with the name after that build.
async fn later_build(context: &ApiContext, image: &str) -> Option<(TaskSpec, bool)> {
    let tables = context.control().ok()?.store().snapshot();
    let NewestBuild { spec, named_at, is_built } = newest_build(&tables, image)?;
    if let Ok(local) = context.engine.get_json::<Value>(&format!("/images/{}/json", image_path(image))).await
    {
        // After `docker load`, the engine can report the year 1, which is no valid time. The loaded image then wins.
        let tagged_at = local["Metadata"]["LastTagTime"].as_str().and_then(Timestamp::from_rfc3339);
        let is_same = local["Id"].as_str().is_some_and(|id| spec.task.container.image.ends_with(id));
        tagged_at.filter(|at| *at < named_at && !is_same)?;
    }
    Some((spec.task.clone(), is_built))
}

fn built_image(task: TaskSpec) -> Option<EngineImage> {
    let id = format_digest(&digest_of(&task.container.image)?);
    let Platform { architecture, os } = task.placement.platforms.into_iter().next()?;
    Some(EngineImage { id, architecture, os, ..EngineImage::default() })
}

/// Returns the content of a task's image in this manager's engine, so that all nodes run the same version.
///
/// Returns `None` if the manager does not have the image, or if the reference has no digest and the image may come from a
/// registry. Nodes then pull the newest version.
pub(crate) async fn find_content(context: &ApiContext, task: &TaskSpec) -> Option<ImageContent> {
    let image = task.container.image.as_str();
    if task.runtime != RuntimeKind::Container || image.is_empty() || !context.engine.is_configured() {
        return None;
    }
    if let Some((built, _)) = later_build(context, image).await {
        return built.image_content;
    }
    context.image_lookups.get(image, content_in_engine(context, image)).await
}

async fn content_in_engine(context: &ApiContext, image: &str) -> Option<ImageContent> {
    let local = match unregistered_image(context, image, IMAGE_PIN_WAIT).await {
        None if image.contains('@') => local_image(context, image, IMAGE_PIN_WAIT).await?,
        local => local?,
    };
    let path = format!("/images/{}/get", image_path(&local.id));
    let export = context.engine.get(&path, ENGINE_DOCUMENT_TIME_MAX);
    let content = image_content(&local, export, IMAGE_PIN_READ_TIME_MAX).await;
    content.inspect_err(|error| warn!(image, error = format!("{error:#}"), "image not pinned")).ok()
}

/// Returns an image of this manager's engine if no registry is known to have it. Returns `None` if the engine does not
/// respond within `time_max`.
async fn unregistered_image(context: &ApiContext, image: &str, time_max: Duration) -> Option<EngineImage> {
    let name = ImageName::parse(image);
    // If the reference has a digest, look up the digest alone: the engine would only find the complete reference if the
    // digest came from a registry.
    let found = local_image(context, name.digest.unwrap_or(image), time_max).await?;
    is_unregistered(&found, &name).then_some(found)
}

async fn local_image(context: &ApiContext, image: &str, time_max: Duration) -> Option<EngineImage> {
    let path = format!("/images/{}/json?manifests=1", image_path(image));
    context.engine.get_json_within(time_max, &path).await.ok()
}

/// Returns `true` if the engine lists no digest from a registry for this name of the image.
///
/// Digests for other names of the image are ignored. They exist, for example, after `docker tag nginx shop`. A digest
/// that equals the image's ID is also ignored, because the containerd image store lists it even for images without a
/// registry.
fn is_unregistered(image: &EngineImage, name: &ImageName<'_>) -> bool {
    if image.id.is_empty() {
        return false;
    }
    if let Some(digest) = name.digest {
        return image.id == digest;
    }
    let digests = image.repo_digests.iter().map(|digest| ImageName::parse(digest));
    let mut own = digests.filter(|digest| digest.repository == name.repository);
    own.all(|known| known.digest == Some(&image.id))
}

fn described(image: EngineImage) -> ImageDistribution {
    let descriptor =
        ImageDescriptor { media_type: CONFIGURATION_TYPE.into(), digest: image.id, size: image.size };
    let platform = ImagePlatform { architecture: image.architecture, os: image.os };
    ImageDistribution { descriptor, platforms: vec![platform] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_that_no_registry_knows_are_pinned_by_id() {
        #[rustfmt::skip]
        let cases = [ // reference, digests of the image with the ID `sha256:ab`, pinned
            ("shop:1",               &[][..],                                      true),
            ("shop",                 &["nginx@sha256:cd"],                         true),
            ("shop",                 &["shop@sha256:ab"],                          true),
            ("shop",                 &["shop@sha256:cd"],                          false),
            ("docker.io/library/shop", &["shop@sha256:cd"],                        false),
            ("r:5000/shop",          &["shop@sha256:cd"],                          true),
            ("shop:1@sha256:ab",     &["shop@sha256:cd"],                          true),
            ("shop:1@sha256:cd",     &[],                                          false),
        ];
        for (reference, digests, expected) in cases {
            let repo_digests = digests.iter().map(|digest| (*digest).into()).collect();
            let image = EngineImage { id: "sha256:ab".into(), repo_digests, ..EngineImage::default() };
            assert_eq!(is_unregistered(&image, &ImageName::parse(reference)), expected, "{reference}");
        }
        assert!(!is_unregistered(&EngineImage::default(), &ImageName::parse("shop")));
    }
}
