//! Finds out which data a volume or folder of this node contains.

use std::io;
use std::path::PathBuf;

use model::object::LocalData;
use model::object::data_stamp::{DataStamp, ExpectedData, FoundData};
use model::random::{Random, SystemRandom};

use super::{EngineCallError, NamedVolumes};
use crate::folder::volume_folder::VolumeFolder;
use crate::folder::{blocking, stamp};

#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    #[error(transparent)]
    Engine(#[from] EngineCallError),
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error("its content is being replaced")]
    BeingReplaced,
}

/// The result of inspecting a volume or folder on this node's disk.
pub struct InspectedData {
    pub found: FoundData,
    /// `None` if the daemon cannot access the data.
    folder: Option<PathBuf>,
}

impl InspectedData {
    pub async fn of(engine: &NamedVolumes, data: &LocalData) -> Result<Self, InspectError> {
        let without_folder = |found| Ok(Self { found, folder: None });
        let folder = match data {
            LocalData::Folder(path) => PathBuf::from(path),
            LocalData::Volume(name) => match engine.find(name).await? {
                None => return without_folder(FoundData::Missing),
                // A volume's folder that the daemon cannot find may still exist, because the engine can
                // see another file system.
                Some(volume) if !volume.is_plain || !volume.folder.exists() => {
                    return without_folder(FoundData::Unverifiable);
                }
                Some(volume) if (VolumeFolder { data: volume.folder.clone() }).is_being_replaced() => {
                    return Err(InspectError::BeingReplaced);
                }
                Some(volume) => volume.folder,
            },
            LocalData::Project(_) | LocalData::Anonymous(_) => {
                return without_folder(FoundData::Unverifiable);
            }
        };
        Self::of_folder(folder).await
    }

    pub async fn of_folder(folder: PathBuf) -> Result<Self, InspectError> {
        let path = folder.clone();
        Ok(Self { found: blocking(move || stamp::find(&path)).await?, folder: Some(folder) })
    }

    /// Returns `true` if `old` has content, and this data has none of its entries. A test for empty data would not do:
    /// a volume that was mounted in a parent folder contains the mount point of `old`.
    pub async fn lacks_content_of(&self, old: &Self) -> Result<bool, InspectError> {
        let Some(old) = old.folder.clone().filter(|_| old.found == FoundData::Unstamped) else {
            return Ok(false);
        };
        let Some(own) = self.folder.clone() else { return Ok(self.found == FoundData::Missing) };
        let compare = move || {
            let mut entries = std::fs::read_dir(old)?.flatten();
            Ok(entries.all(|entry| own.join(entry.file_name()).symlink_metadata().is_err()))
        };
        Ok(blocking(compare).await?)
    }

    /// Marks accepted data as being in use, and returns its stamp. Returns `None` if the data cannot have a stamp.
    /// Without `slot`, the stamp keeps its slot.
    pub async fn take_into_use(
        &self,
        expected: &ExpectedData,
        slot: Option<u64>,
    ) -> Result<Option<DataStamp>, InspectError> {
        let (Some(folder), expected) = (self.folder.clone(), *expected) else { return Ok(None) };
        let next = move |found| {
            let stamp = expected.stamp_for_use(found, SystemRandom.next_u64());
            DataStamp { slot: slot.unwrap_or(stamp.slot), ..stamp }
        };
        Ok(blocking(move || stamp::update(&folder, next)).await?)
    }
}
