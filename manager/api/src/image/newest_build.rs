//! Finds the image that a name means after a stack has built it. Pure.
//!
//! Only the engine that has built an image knows its name. Other managers lack the name, or have an older build under it.

use std::sync::Arc;

use model::object::image::{digest_of, image_key};
use model::object::{ServiceSpec, StackRevision};
use model::time::Timestamp;
use store::Tables;

pub struct NewestBuild<'a> {
    /// A service that runs the image.
    pub spec: &'a ServiceSpec,
    /// When the stack has last deployed another build with the name, or else the time of its oldest stored revision.
    pub named_at: Timestamp,
}

/// Ignores the builds of operators, who could otherwise replace the images of other stacks.
pub fn newest_build<'a>(tables: &'a Tables, name: &str) -> Option<NewestBuild<'a>> {
    let key = image_key(name);
    let services = tables.services.iter().filter(|service| !service.removed);
    let builds = services.filter_map(|service| {
        let image = &service.spec().task.container.image;
        image.split_once('@').filter(|(tagged, _)| image_key(tagged) == key && digest_of(name).is_none())?;
        let mut revisions = tables.revisions_of_stack(service.owner.as_deref()?);
        revisions.retain(|revision| !revision.is_of_operator);
        revisions.iter().find(|revision| revision.release.built_images.contains(image))?;
        // A failed build counts, too: it has taken the name in the engine of its manager.
        let is_same = |pair: &&[&Arc<StackRevision>]| build_of(pair[0], &key) == build_of(pair[1], &key);
        let unchanged = revisions.windows(2).rev().take_while(is_same).count();
        Some(NewestBuild {
            spec: service.spec(),
            named_at: revisions.iter().nth_back(unchanged)?.meta.created_at,
        })
    });
    builds.max_by_key(|build| build.named_at)
}

fn build_of<'a>(revision: &'a StackRevision, key: &str) -> Option<&'a String> {
    revision
        .release
        .built_images
        .iter()
        .find(|image| image.split('@').next().is_some_and(|name| image_key(name) == key))
}
