//! Remembers which images Swarm has fetched or built on this node.
//!
//! The engine cannot add a label to an existing image, so the records are in a file. An image without a record is never
//! removed. The loss of the file therefore only wastes space.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;

use model::error_chain::Report;
use model::object::image::image_key;
use model::time::Clock;
use model::wire::codec;
use system::clock::SystemClock;
use system::disk;
use tokio::sync::Notify;
use tracing::warn;

use super::retention::ImageRecord;

const FILE_KIND: &str = "image-records";

/// Records by the ID of their image.
pub type RecordsById = BTreeMap<String, ImageRecord>;

#[derive(Default)]
pub struct ImageRecords {
    file: Option<PathBuf>,
    records: Mutex<RecordsById>,
    /// Notified when the node gets an image, because a new image usually makes an old one unnecessary.
    pub added: Notify,
}

/// Why Swarm has fetched or built an image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ImagePurpose {
    StoredSpec,
    LaterDeployment,
}

impl ImageRecords {
    /// Without a file, the records are only kept in memory.
    pub fn load(file: Option<PathBuf>) -> Self {
        let stored = file.as_ref().and_then(|file| {
            disk::load(file, FILE_KIND).unwrap_or_else(|error| {
                warn!(error = %Report(&error), "could not read the records of images, keeping all existing images");
                None
            })
        });
        let mut records: RecordsById =
            stored.and_then(|(_, bytes)| codec::decode(&bytes).ok()).unwrap_or_default();
        records.values_mut().for_each(|record| record.used_at = SystemClock.monotonic());
        Self { file, records: Mutex::new(records), added: Notify::new() }
    }

    pub fn get(&self, id: &str) -> Option<ImageRecord> {
        self.records.lock().expect("no holder panics").get(id).cloned()
    }

    /// Records that Swarm has provided the image `id` under these references. If the image is not new in the engine, and
    /// has no record, it belongs to a user.
    pub fn add(&self, id: &str, is_new: bool, references: &[&str], purpose: ImagePurpose) {
        if !is_new && self.get(id).is_none() {
            return;
        }
        self.edit(|records| {
            let record = records.entry(id.into()).or_default();
            record.is_owned |= is_new;
            record.keys.extend(references.iter().map(|reference| image_key(reference)));
            record.was_needed = purpose == ImagePurpose::StoredSpec;
            record.history = None;
            record.used_at = SystemClock.monotonic();
        });
        self.added.notify_one();
    }

    /// Changes the records, and stores them if the change affects the file.
    pub fn edit(&self, change: impl FnOnce(&mut RecordsById)) {
        let mut records = self.records.lock().expect("no holder panics");
        let before = codec::encode(&*records);
        change(&mut records);
        let after = codec::encode(&*records);
        if let Some(file) = self.file.as_ref().filter(|_| after != before)
            && let Err(error) = disk::save(file, FILE_KIND, 1, &after)
        {
            warn!(error = %Report(&error), "could not store the records of images");
        }
    }
}
