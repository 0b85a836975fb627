//! Decides what a node does with one of its images: protect it, remove it, or leave it alone.
//!
//! Pure. A node only removes an image that Swarm has fetched or built, that has no name of a user, and that managers with
//! complete information do not need.
//!
//! Not here: which images the cluster needs (`images` of the manager's state).

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::image::{PROTECTED_REPOSITORY, image_key};
use model::time::Monotonic;
use model::wire::images::{ImagePlan, StoreHistory};
use serde::{Deserialize, Serialize};

/// How long an image stays after it was built, copied or last needed, because a deployment may follow.
const UNUSED_GRACE: Duration = Duration::from_secs(3_600);
/// Like `UNUSED_GRACE`, for an image that was never deployed, if the disk has little free space.
const UNDEPLOYED_GRACE_MIN: Duration = Duration::from_secs(600);

/// What a node remembers about an image that Swarm has fetched, built or protected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRecord {
    /// `true` if Swarm has fetched or built the image.
    pub is_owned: bool,
    /// The `image_key` of the names that Swarm has given the image, and of its digests in other engines.
    pub keys: BTreeSet<String>,
    /// `false` while the image waits for its first deployment.
    pub was_needed: bool,
    /// The history in the last plan that needed the image, or else in the first plan. Only plans with this history remove it.
    pub history: Option<StoreHistory>,
    /// When the image was last fetched, built or needed. A restart of the daemon renews the grace period.
    #[serde(skip)]
    pub used_at: Monotonic,
}

/// An image as the engine lists it.
#[derive(Clone, Debug, Default)]
pub struct ListedImage {
    pub id: String,
    /// Names with tags, without those in `protections`.
    pub names: Vec<String>,
    /// The tags with which this node protects the image.
    pub protections: Vec<String>,
    /// Names with the digests of registries.
    pub digests: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageAction {
    Keep,
    /// Adds a tag, because `docker image prune` removes images without one.
    Protect,
    /// Removes this tag, but not the image.
    Unprotect,
    Remove,
}

impl ListedImage {
    /// `own_prefix` is the start of the tags with which this node protects images.
    pub fn new(id: String, mut tags: Vec<String>, mut digests: Vec<String>, own_prefix: &str) -> Self {
        // Older engines list `<none>` for a missing name. The containerd image store lists a digest for each tag.
        tags.retain(|tag| !tag.starts_with("<none>"));
        digests.retain(|digest| !matches!(digest.split('@').next(), Some("<none>" | PROTECTED_REPOSITORY)));
        let (protections, names) = tags.into_iter().partition(|tag| tag.starts_with(own_prefix));
        Self { id, names, protections, digests }
    }

    /// Returns the keys of all references that can mean this image.
    pub fn keys(&self, record: Option<&ImageRecord>) -> Vec<String> {
        let listed = [&self.id].into_iter().chain(&self.names).chain(&self.digests);
        // Use only the digests from the record, because a recorded name may belong to a newer image now.
        let recorded = record.iter().flat_map(|record| &record.keys).filter(|key| key.starts_with("sha256:"));
        listed.chain(recorded).map(|reference| image_key(reference)).collect()
    }

    pub fn is_needed(&self, record: Option<&ImageRecord>, plan: &ImagePlan) -> bool {
        self.keys(record).iter().any(|key| plan.needed.contains(key))
    }
}

impl ImageRecord {
    pub fn note_plan(&mut self, history: StoreHistory, is_needed: bool, now: Monotonic) {
        if is_needed {
            self.was_needed = true;
            self.used_at = now;
        }
        if is_needed || self.history.is_none() {
            self.history = Some(history);
        }
    }
}

pub fn action(
    image: &ListedImage,
    record: Option<&ImageRecord>,
    plan: &ImagePlan,
    is_disk_low: bool,
    now: Monotonic,
) -> ImageAction {
    if image.is_needed(record, plan) {
        let has_tag = !image.names.is_empty() || !image.protections.is_empty();
        return if has_tag { ImageAction::Keep } else { ImageAction::Protect };
    }
    // After a restore, the managers do not know the later deployments, which a user may repeat.
    let Some(record) = record.filter(|record| record.history == Some(plan.history)) else {
        return ImageAction::Keep;
    };
    if !record.is_owned || image.names.iter().any(|name| !record.keys.contains(&image_key(name))) {
        return if image.protections.is_empty() { ImageAction::Keep } else { ImageAction::Unprotect };
    }
    // Without a name or a digest of a registry, no new deployment refers to the image.
    let is_superseded = image.names.is_empty() && image.digests.is_empty();
    let grace = match record.was_needed {
        true if is_superseded || is_disk_low => Duration::ZERO,
        false if is_disk_low => UNDEPLOYED_GRACE_MIN,
        true | false => UNUSED_GRACE,
    };
    if now.since(record.used_at) >= grace { ImageAction::Remove } else { ImageAction::Keep }
}

#[cfg(test)]
mod tests {
    use model::object::ClusterId;
    use model::object::image::format_digest;

    use super::ImageAction::{Keep, Protect, Remove, Unprotect};
    use super::*;

    #[test]
    fn only_unneeded_images_of_swarm_are_removed() {
        let history = |restored_by| StoreHistory { cluster: ClusterId(1), restored_by };
        let (id, elsewhere) = (format_digest(&[1; 32]), format_digest(&[2; 32]));
        let keys = ["shop:1".into(), elsewhere.clone()].into();
        let new = ImageRecord { is_owned: true, keys, history: Some(history(0)), ..ImageRecord::default() };
        let deployed = ImageRecord { was_needed: true, ..new.clone() };
        let of_user = ImageRecord { is_owned: false, ..deployed.clone() };
        let restored = ImageRecord { history: Some(history(7)), ..deployed.clone() };
        let pulled = format!("shop@{}", format_digest(&[3; 32]));
        #[rustfmt::skip]
        let cases = [ // references, record, needed key, disk is low, minutes without use, action
            ("",                None,            &*id,       false, 0,   Protect),
            ("<none>:<none>",   Some(&deployed), &elsewhere, true,  0,   Protect),
            ("keep:1",          Some(&deployed), &id,        true,  0,   Keep),
            ("shop:1",          Some(&deployed), "shop:1",   true,  0,   Keep),
            ("",                Some(&deployed), "shop:1",   false, 0,   Remove),
            ("keep:1",          Some(&deployed), "",         false, 0,   Remove),
            ("shop:1",          Some(&deployed), "",         false, 59,  Keep),
            (&pulled,           Some(&deployed), "",         false, 59,  Keep),
            ("shop:1",          Some(&deployed), "",         false, 60,  Remove),
            ("shop:1",          Some(&deployed), "",         true,  0,   Remove),
            ("",                Some(&new),      "",         false, 59,  Keep),
            ("shop:1",          Some(&new),      "",         true,  9,   Keep),
            ("shop:1",          Some(&new),      "",         true,  10,  Remove),
            ("",                None,            "",         true,  999, Keep),
            ("keep:1",          Some(&of_user),  "",         true,  999, Unprotect),
            ("shop:1 mine:1",   Some(&deployed), "",         true,  999, Keep),
            ("keep:1 mine:1",   Some(&deployed), "",         true,  999, Unprotect),
            ("keep:1",          Some(&restored), "",         true,  999, Keep),
        ];
        for (references, record, needed, is_disk_low, minutes, expected) in cases {
            let (digests, tags) =
                references.split_whitespace().map(String::from).partition(|it| it.contains('@'));
            let image = ListedImage::new(id.clone(), tags, digests, "keep:");
            let needed = [needed.into()].into();
            let plan = ImagePlan { history: history(0), needed, copies: Vec::new(), pause: Duration::ZERO };
            let now = Monotonic(Duration::from_secs(60 * minutes));
            assert_eq!(action(&image, record, &plan, is_disk_low, now), expected, "{references} {record:?}");
        }
    }
}
