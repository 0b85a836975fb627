//! Which images belong to a backup of the cluster, and when a target no longer needs them.

use std::collections::BTreeMap;
use std::time::Duration;

use model::identity::token::to_hex;
use model::object::backup_name::{BackupContent, BackupName};
use model::object::image::{ImageContent, digest_of};
use model::time::Timestamp;
use store::Tables;

/// Minimum time for which a target keeps an image that no service uses, so that recent backups stay complete.
const UNUSED_IMAGE_DAYS: u32 = 7;

/// An image of a current service that no registry has.
pub struct BuiltImage<'a> {
    pub name: &'a str,
    pub content: ImageContent,
}

/// Returns the images by the text that their files have as `BackupName::user`.
pub fn built_images(tables: &Tables) -> BTreeMap<String, BuiltImage<'_>> {
    let tasks = tables.services.iter().filter(|service| !service.removed).map(|service| &service.spec().task);
    let built = tasks.filter_map(|task| {
        let content =
            task.image_content.filter(|content| digest_of(&task.image_reference()) == Some(content.id()))?;
        let name = task.container.image.split('@').next().unwrap_or_default();
        Some((to_hex(&content.config), BuiltImage { name, content }))
    });
    built.collect()
}

/// Returns the files of the images of the cluster that has written the backup `state`.
pub fn stored_images<'a>(
    state: &BackupName,
    stored: &'a [(BackupName, u64)],
) -> BTreeMap<&'a str, &'a (BackupName, u64)> {
    let own = stored
        .iter()
        .filter(|(name, _)| name.content == BackupContent::Image && name.history == state.history);
    own.map(|file| (file.0.user.as_str(), file)).collect()
}

/// Returns `true` if an image that has been unused since this time can be deleted.
pub fn has_expired(unused_since: Timestamp, keep_days: u32, now: Timestamp) -> bool {
    now.since(unused_since) >= Duration::from_secs(86_400) * keep_days.max(UNUSED_IMAGE_DAYS)
}
