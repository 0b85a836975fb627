//! Finds out which data this node has: for one volume or folder, and for all volumes.

use model::object::LocalData;
use model::object::data_stamp::{DataInventory, ExpectedData, FoundData};
use model::wire::volumes::VolumeReport;
use transport::TransportStream;

use super::exchange::{OrderResult, VolumeExchange, report};
use crate::folder::{blocking, stamp};
use crate::runtime::docker::inspected_data::InspectedData;

/// Maximum size of the inventory, which is part of the node's description. Further volumes are left out.
const INVENTORY_BYTES_MAX: usize = 24 << 10;
/// Space that remains for volumes without a stamp, such as those of Docker Compose, even in a full inventory.
const UNSTAMPED_BYTES_MIN: usize = 8 << 10;
/// Bytes that each volume adds to the inventory in addition to its name, rounded up.
const INVENTORY_ENTRY_BYTES: usize = 72;

impl VolumeExchange {
    /// Returns the stamps of all volumes, or `None` if the engine does not respond.
    pub async fn inventory(&self) -> Option<DataInventory> {
        let mut volumes = self.engine.list_all().await.ok()?;
        // Operators can create any number of volumes, which must not displace the volumes of admins.
        volumes.sort_by_cached_key(|volume| {
            (volume.is_of_sandbox() || volume.is_anonymous(), volume.name.clone())
        });
        let read = blocking(move || {
            let mut inventory = DataInventory { is_complete: true, ..DataInventory::default() };
            let mut bytes = 0;
            let mut unstamped = Vec::new();
            for volume in volumes.into_iter().filter(|volume| volume.is_plain) {
                match stamp::find(&volume.folder) {
                    Ok(FoundData::Stamped(stamp)) if bytes < INVENTORY_BYTES_MAX => {
                        bytes += volume.name.len() + INVENTORY_ENTRY_BYTES;
                        inventory.volumes.insert(volume.name, stamp);
                    }
                    Ok(FoundData::Unstamped) if !volume.is_anonymous() => unstamped.push(volume.name),
                    Ok(FoundData::Missing | FoundData::Unstamped) => {}
                    Ok(FoundData::Stamped(_) | FoundData::Unverifiable) | Err(_) => {
                        inventory.is_complete = false
                    }
                }
            }
            bytes = bytes.min(INVENTORY_BYTES_MAX - UNSTAMPED_BYTES_MIN);
            inventory.unstamped.extend(unstamped.into_iter().take_while(|name| {
                bytes += name.len() + INVENTORY_ENTRY_BYTES;
                bytes < INVENTORY_BYTES_MAX
            }));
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
                let stamp = inspected.take_into_use(&ExpectedData::default(), None).await?;
                stamp.map_or(FoundData::Unverifiable, FoundData::Stamped)
            }
            found => found,
        };
        if found == FoundData::Unstamped {
            self.inventory_changes.notify_one();
        }
        report(&mut order.send, &VolumeReport::Found(found)).await
    }
}
