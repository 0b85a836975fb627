//! Finds out which data this node has: for one volume or folder, and for all volumes.

use std::path::PathBuf;

use common::object::LocalData;
use common::object::data_stamp::{DataInventory, DataStamp, ExpectedData, FoundData};
use common::random::{Random, SystemRandom};
use common::transport::TransportStream;
use common::wire::volumes::VolumeReport;

use super::exchange::{OrderResult, VolumeExchange, blocking, refused, report};
use super::folder::VolumeFolder;
use super::stamp;
use crate::runtime::docker::NamedVolumes;

/// Maximum size of the inventory, which is part of the node's description. Further volumes are left out.
const INVENTORY_BYTES_MAX: usize = 24 << 10;
/// Bytes that each volume adds to the inventory in addition to its name, rounded up.
const INVENTORY_ENTRY_BYTES: usize = 64;

/// The result of inspecting a volume or folder on this node's disk.
pub struct InspectedData {
    pub found: FoundData,
    /// `None` if the daemon cannot access the data.
    folder: Option<PathBuf>,
}

impl InspectedData {
    pub async fn of(engine: &NamedVolumes, data: &LocalData) -> OrderResult<Self> {
        let without_folder = |found| Ok(Self { found, folder: None });
        let folder = match data {
            LocalData::Folder(path) => PathBuf::from(path),
            LocalData::Volume(name) => match engine.find(name).await? {
                None => return without_folder(FoundData::Missing),
                // The engine can see another file system than the daemon.
                Some(volume) if !volume.is_plain || !volume.folder.exists() => {
                    return without_folder(FoundData::Unverifiable);
                }
                Some(volume) if (VolumeFolder { data: volume.folder.clone() }).is_being_replaced() => {
                    return Err(refused("its content is being replaced"));
                }
                Some(volume) => volume.folder,
            },
            LocalData::Project(_) | LocalData::Anonymous(_) => {
                return without_folder(FoundData::Unverifiable);
            }
        };
        Self::of_folder(folder).await
    }

    pub async fn of_folder(folder: PathBuf) -> OrderResult<Self> {
        let path = folder.clone();
        Ok(Self { found: blocking(move || stamp::find(&path)).await?, folder: Some(folder) })
    }

    /// Marks accepted data as being in use, and returns its stamp. Returns `None` if the data cannot have a stamp.
    pub async fn take_into_use(&self, expected: &ExpectedData) -> OrderResult<Option<DataStamp>> {
        let (Some(folder), expected) = (self.folder.clone(), *expected) else { return Ok(None) };
        let next = move |found| expected.stamp_for_use(found, SystemRandom.next_u64());
        Ok(blocking(move || stamp::update(&folder, next)).await?)
    }
}

impl VolumeExchange {
    /// Returns the stamps of all volumes, or `None` if the engine does not respond.
    pub async fn inventory(&self) -> Option<DataInventory> {
        let mut volumes = self.engine.list_all().await.ok()?;
        volumes.sort_by(|one, other| one.name.cmp(&other.name));
        let read = blocking(move || {
            let mut inventory = DataInventory { is_complete: true, ..DataInventory::default() };
            let mut bytes = 0;
            for volume in volumes.into_iter().filter(|volume| volume.is_plain) {
                match stamp::find(&volume.folder) {
                    Ok(FoundData::Stamped(stamp)) if bytes < INVENTORY_BYTES_MAX => {
                        bytes += volume.name.len() + INVENTORY_ENTRY_BYTES;
                        inventory.volumes.insert(volume.name, stamp);
                    }
                    Ok(FoundData::Missing | FoundData::Unstamped) => {}
                    Ok(FoundData::Stamped(_) | FoundData::Unverifiable) | Err(_) => {
                        inventory.is_complete = false
                    }
                }
            }
            Ok(inventory)
        });
        read.await.ok()
    }

    /// Reports the data. With `adopts`, content without a stamp gets a new identity first.
    pub(super) async fn inspect(
        &self,
        data: &LocalData,
        adopts: bool,
        order: &mut TransportStream,
    ) -> OrderResult {
        let inspected = InspectedData::of(&self.engine, data).await?;
        let found = match inspected.found {
            FoundData::Unstamped if adopts => {
                let stamp = inspected.take_into_use(&ExpectedData::default()).await?;
                stamp.map_or(FoundData::Unverifiable, FoundData::Stamped)
            }
            found => found,
        };
        report(&mut order.send, &VolumeReport::Found(found)).await
    }
}
