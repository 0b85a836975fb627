//! Finds the image that a name means after a stack has built it. Pure.
//!
//! Only the engine that has built an image knows its name. Other managers lack the name, or have an older build under it.

use model::object::image::{digest_of, image_key};
use model::object::{ServiceSpec, StackRevision};
use model::time::Timestamp;
use store::Tables;

pub struct NewestBuild<'a> {
    /// A service that runs the image.
    pub spec: &'a ServiceSpec,
    /// When a deployment has given the name to this image. The earliest time if that revision is no longer stored.
    pub named_at: Timestamp,
}

/// Ignores the builds of operators, who could otherwise replace the images of other stacks.
pub fn newest_build<'a>(tables: &'a Tables, name: &str) -> Option<NewestBuild<'a>> {
    let key = image_key(name);
    let services = tables.services.iter().filter(|service| !service.removed);
    let builds = services.filter_map(|service| {
        let image = &service.spec().task.container.image;
        image.split_once('@').filter(|(tagged, _)| image_key(tagged) == key && digest_of(name).is_none())?;
        let has_built = |revision: &StackRevision| {
            !revision.is_of_operator && revision.release.built_images.contains(image)
        };
        let revisions = tables.revisions_of_stack(service.owner.as_deref()?);
        let first = revisions.iter().rev().take_while(|revision| has_built(revision)).last()?;
        let is_known = first.number == 1 || revisions.iter().any(|other| other.number + 1 == first.number);
        let named_at = if is_known { first.meta.created_at } else { Timestamp::default() };
        Some(NewestBuild { spec: service.spec(), named_at })
    });
    builds.max_by_key(|build| build.named_at)
}
