//! Which images belong to a backup of the cluster, and when a target no longer needs them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::identity::token::to_hex;
use model::object::backup_name::{BackupContent, BackupName};
use model::object::image::{ImageContent, digest_of};
use model::object::service::{Service, ServiceSpecVersion};
use model::time::Timestamp;
use store::Tables;

/// Minimum time for which a target keeps an image that no service uses, so that recent backups stay complete.
const UNUSED_IMAGE_DAYS: u32 = 7;

/// An image of a current service that no registry has.
pub struct BuiltImage<'a> {
    pub name: &'a str,
    pub content: ImageContent,
}

/// Returns the images by the digests of their configurations.
pub fn built_images(tables: &Tables) -> BTreeMap<String, BuiltImage<'_>> {
    let services = tables.services.iter().filter(|service| !service.removed);
    images_of(services.flat_map(|service| needed_versions(tables, service)))
}

/// Returns the images of the previous versions. A target only has such an image if an earlier backup has stored it.
pub fn previous_images(tables: &Tables) -> BTreeMap<String, BuiltImage<'_>> {
    let services = tables.services.iter().filter(|service| !service.removed);
    images_of(services.filter_map(|service| service.version_at(service.previous?)))
}

fn images_of<'a>(versions: impl Iterator<Item = &'a ServiceSpecVersion>) -> BTreeMap<String, BuiltImage<'a>> {
    let built = versions.filter_map(|version| {
        let task = &version.spec.task;
        let content =
            task.image_content.filter(|content| digest_of(&task.image_reference()) == Some(content.id()))?;
        let name = task.container.image.split('@').next().unwrap_or_default();
        Some((to_hex(&content.config), BuiltImage { name, content }))
    });
    built.collect()
}

/// Returns the current version, the versions that tasks still run, and the target of an automatic rollback.
fn needed_versions<'a>(
    tables: &Tables,
    service: &'a Service,
) -> impl Iterator<Item = &'a ServiceSpecVersion> {
    let tasks = tables.tasks_of_service(service.id).filter(|task| task.should_run());
    let mut numbers: BTreeSet<u64> = tasks.map(|task| task.spec).chain([service.current.number]).collect();
    numbers.extend(
        service.last_working_version().filter(|_| !service.current.worked).map(|version| version.number),
    );
    numbers.into_iter().filter_map(|number| service.version_at(number))
}

/// Returns the name for the file of an image. It contains the size, so that a listing reveals a truncated file.
pub fn file_name(state: &BackupName, digest: &str, size: u64) -> BackupName {
    BackupName { content: BackupContent::Image, user: format!("{digest}.{size}"), ..state.clone() }
}

/// Returns the complete files of the images of the cluster that has written the backup `state`, by their digests.
pub fn stored_images<'a>(
    state: &BackupName,
    stored: &'a [(BackupName, u64)],
) -> BTreeMap<&'a str, &'a (BackupName, u64)> {
    let own = stored
        .iter()
        .filter(|(name, _)| name.content == BackupContent::Image && name.is_of_same_cluster(state));
    own.filter_map(|file @ (name, size)| Some((name.user.strip_suffix(&format!(".{size}"))?, file))).collect()
}

/// Returns `true` if an image that has been unused since this time can be deleted.
pub fn has_expired(unused_since: Timestamp, keep_days: u32, now: Timestamp) -> bool {
    now.since(unused_since) >= Duration::from_secs(86_400) * keep_days.max(UNUSED_IMAGE_DAYS)
}
