//! Resolves the images of a stack: requests their digests, so that all nodes run the same version, and adds the
//! credentials for their registries.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use model::engine_api::service::{Service, ServiceSpec};
use model::engine_api::stack::StackService;
use model::limits::IMAGE_LOOK_UPS_MAX;
use model::object::sensitive::Sensitive;
use model::object::stack::STACK_IMAGE_LABEL;

use super::member_filter;
use crate::client::ApiClient;
use crate::command::service::lookups::{self, PinnedImage};
use crate::command::service::registry_auth;
use crate::parse::filter::with_filters;

#[derive(Clone, Debug, clap::Args)]
pub struct StackImageFlags {
    /// Query the registry to resolve image digest and supported platforms
    #[arg(long, value_enum, value_name = "WHEN", default_value = "always")]
    pub resolve_image: ResolveImage,

    /// Send registry authentication details to swarm agents
    #[arg(long)]
    pub with_registry_auth: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ResolveImage {
    /// At each deployment, so that a tag such as `latest` is updated
    Always,
    /// Only for new services, and for services with another image in the Compose file
    Changed,
    /// Each node selects the version of a tag itself
    Never,
}

pub struct ResolvedImage {
    registry_auth: Option<String>,
    pub pinned: Option<PinnedImage>,
}

/// Requests the digests of the images that `flags` selects, each image only once, and sets them in the specs of the
/// services. Also sets the platforms and the registry credentials. Returns a warning about images for which the registry has
/// provided no digest. The services in `built` keep the digests of their built images.
pub async fn resolve(
    client: &ApiClient,
    stack: &str,
    flags: &StackImageFlags,
    services: &mut [StackService],
    built: &BTreeSet<String>,
) -> anyhow::Result<Option<String>> {
    let mut unchanged = match flags.resolve_image {
        ResolveImage::Always => BTreeSet::new(),
        ResolveImage::Changed => services_with_same_image(client, stack, services).await?,
        ResolveImage::Never => services.iter().map(|service| service.spec.name.clone()).collect(),
    };
    unchanged.extend(built.iter().cloned());
    // Maps each image to `true` if its digest must be requested from the registry. For the other images, only the
    // registry credentials are loaded.
    let mut images: BTreeMap<String, bool> = BTreeMap::new();
    for StackService { spec, .. } in &*services {
        *images.entry(image_of(spec).to_owned()).or_default() |= !unchanged.contains(&spec.name);
    }
    images.remove("");
    let look_ups = images.iter().map(async |(image, queries_registry)| {
        let found = look_up(client, image, *queries_registry, flags.with_registry_auth).await?;
        anyhow::Ok((image.clone(), found))
    });
    let resolved: BTreeMap<String, ResolvedImage> =
        stream::iter(look_ups).buffer_unordered(IMAGE_LOOK_UPS_MAX).try_collect().await?;
    images.retain(|image, queries_registry| *queries_registry && resolved[image].pinned.is_none());
    let missing = Vec::from_iter(images.into_keys()).join(", ");
    for StackService { spec, registry_auth } in services {
        let Some(resolved) = resolved.get(image_of(spec)) else { continue };
        *registry_auth = resolved.registry_auth.clone().map(Sensitive::new);
        if let Some(pinned) = &resolved.pinned
            && !unchanged.contains(&spec.name)
        {
            pin(spec, pinned);
        }
    }
    Ok((!missing.is_empty()).then(|| {
        format!("warning: no digest from the registry, so nodes may run different versions: {missing}")
    }))
}

pub async fn look_up(
    client: &ApiClient,
    image: &str,
    queries_registry: bool,
    with_registry_auth: bool,
) -> anyhow::Result<ResolvedImage> {
    let registry_auth = if with_registry_auth { Some(registry_auth::for_image(image).await?) } else { None };
    let pinned =
        if queries_registry { lookups::find(client, image, registry_auth.as_deref()).await? } else { None };
    Ok(ResolvedImage { registry_auth, pinned })
}

pub fn image_of(spec: &ServiceSpec) -> &str {
    spec.task_template.container_spec.as_ref().map_or("", |container| &container.image)
}

/// Sets the digest of the image. Also sets the platforms of the image, unless the Compose file selects a platform.
pub fn pin(spec: &mut ServiceSpec, pinned: &PinnedImage) {
    let placement = spec.task_template.placement.as_ref();
    let own = placement.map(|placement| placement.platforms.clone()).unwrap_or_default();
    lookups::put_pinned(spec, pinned);
    if !own.is_empty() {
        spec.task_template.placement.get_or_insert_default().platforms = own;
    }
}

/// Returns the names of the services whose image reference in the Compose file has not changed since the last
/// deployment. These services keep the digest of their image.
async fn services_with_same_image(
    client: &ApiClient,
    stack: &str,
    services: &[StackService],
) -> anyhow::Result<BTreeSet<String>> {
    let current: Vec<Service> = client.get(&with_filters("/services", &[member_filter(stack)])).await?;
    let written = |spec: &ServiceSpec| (spec.name.clone(), spec.labels.get(STACK_IMAGE_LABEL).cloned());
    let current: BTreeSet<_> = current.iter().map(|service| written(&service.spec)).collect();
    let same =
        services.iter().map(|service| written(&service.spec)).filter(|written| current.contains(written));
    Ok(same.map(|(name, _)| name).collect())
}
