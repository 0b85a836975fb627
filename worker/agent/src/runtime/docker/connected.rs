//! Records the attachments of containers that users have connected to cluster networks after their creation.
//!
//! Other containers have this information in their labels, which cannot change. The record is on the disk, so that a restarted
//! daemon finds the containers without a manager.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use model::error_chain::Report;
use model::object::TaskId;
use model::wire::codec;
use serde::{Deserialize, Serialize};
use system::disk;

use crate::runtime::{ClusterAddress, RunError};

const FILE_KIND: &str = "connected-containers";

pub struct ConnectedContainers {
    file: PathBuf,
    records: Mutex<BTreeMap<TaskId, ConnectedContainer>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ConnectedContainer {
    pub id: String,
    pub addresses: Vec<ClusterAddress>,
    /// `true` if the engine's DNS server in the container does not forward queries to the node.
    pub relays_dns: bool,
}

impl ConnectedContainers {
    pub fn load(file: PathBuf) -> Self {
        let stored =
            disk::load(&file, FILE_KIND).ok().flatten().and_then(|(_, bytes)| codec::decode(&bytes).ok());
        Self { file, records: Mutex::new(stored.unwrap_or_default()) }
    }

    pub fn get(&self, task: TaskId) -> Option<ConnectedContainer> {
        self.records().get(&task).cloned()
    }

    pub fn is_empty(&self) -> bool {
        self.records().is_empty()
    }

    pub fn task_of(&self, container: &str) -> Option<TaskId> {
        self.records().iter().find(|(_, record)| record.id == container).map(|(task, _)| *task)
    }

    /// Replaces the earlier record of the same container. Blocks until the record is on the disk.
    pub fn insert(&self, task: TaskId, record: ConnectedContainer) -> Result<(), RunError> {
        let mut records = self.records();
        records.retain(|_, earlier| earlier.id != record.id);
        records.insert(task, record);
        disk::save(&self.file, FILE_KIND, 1, &codec::encode(&*records)).map_err(|error| {
            RunError::Fatal(format!("cannot record the networks of the container: {}", Report(&error)).into())
        })
    }

    /// The next `insert` also removes the record from the disk. Until then, it is harmless, because task IDs never repeat.
    pub fn remove(&self, task: TaskId) {
        self.records().remove(&task);
    }

    fn records(&self) -> MutexGuard<'_, BTreeMap<TaskId, ConnectedContainer>> {
        self.records.lock().expect("no holder panics")
    }
}
