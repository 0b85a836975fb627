//! Finds the newest image that a stack has deployed under a name, among the images that no registry has. Pure.
//!
//! Only the engine that has built an image knows its name. Other managers lack the name, or have an older build under it.

use std::sync::Arc;

use model::object::image::{digest_of, image_key};
use model::object::{Service, ServiceSpec, StackRevision};
use model::time::Timestamp;
use store::Tables;

pub struct NewestBuild<'a> {
    /// A service that runs the image.
    pub spec: &'a ServiceSpec,
    /// When the image has received the name. An image that an engine has tagged later is newer.
    pub named_at: Timestamp,
    /// `true` if the stack has built the image itself. Otherwise, the containerd image store may have pulled it.
    pub is_built: bool,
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
        let is_built = revisions.iter().any(|revision| revision.release.built_images.contains(image));
        let revision = if is_built { last_build(&revisions, &key) } else { first_use(&revisions, service) }?;
        Some(NewestBuild { spec: service.spec(), named_at: revision.meta.created_at, is_built })
    });
    builds.max_by_key(|build| build.named_at)
}

/// Returns the revision that has last built another image with this name, or else the oldest revision. A failed build
/// counts, too: it has taken the name in the engine of its manager.
fn last_build<'a>(revisions: &[&'a Arc<StackRevision>], key: &str) -> Option<&'a Arc<StackRevision>> {
    let is_same = |[before, after]: &&[&Arc<StackRevision>; 2]| build_of(before, key) == build_of(after, key);
    let unchanged = revisions.array_windows().rev().take_while(is_same).count();
    revisions.iter().nth_back(unchanged).copied()
}

/// For an image from `docker build`, returns the first revision that has used it. A rollback thus does not make the old
/// image newer than the build that the user will deploy again.
///
/// Ignores stacks in the sandbox. Operators can change their services, and would choose the images of other stacks.
fn first_use<'a>(revisions: &[&'a Arc<StackRevision>], service: &Service) -> Option<&'a Arc<StackRevision>> {
    let task = &service.spec().task;
    let is_pinned_by_id = digest_of(&task.container.image)? == task.image_content.as_ref()?.id();
    if !is_pinned_by_id || service.sandboxed_stack().is_some() {
        return None;
    }
    let has_image = |spec: &Arc<ServiceSpec>| spec.task.container.image == task.container.image;
    revisions.iter().find(|revision| revision.services.iter().any(has_image)).copied()
}

fn build_of<'a>(revision: &'a StackRevision, key: &str) -> Option<&'a String> {
    revision
        .release
        .built_images
        .iter()
        .find(|image| image.split('@').next().is_some_and(|name| image_key(name) == key))
}
