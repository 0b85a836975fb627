//! The managers of a context while a command runs: which one is selected, and what the command has learned about them.

use std::sync::{Mutex, MutexGuard};

use model::engine_api::program::ManagerList;

use super::access_line::{ACCESS_VARIABLE, AccessLine};
use super::endpoint::{DaemonEndpoint, TlsFiles};
use super::machines::KnownMachines;
use super::store::{ContextStore, StoredContext};

#[derive(Debug, Default)]
pub struct ContextManagers {
    pub name: String,
    tls: TlsFiles,
    known: Mutex<KnownMachines>,
    selected: Mutex<Option<DaemonEndpoint>>,
}

impl ContextManagers {
    pub fn of(stored: &StoredContext) -> Self {
        Self {
            name: stored.meta.name.clone(),
            tls: stored.tls_files(),
            known: Mutex::new(stored.machines()),
            selected: Mutex::default(),
        }
    }

    /// Returns the context of `SWARM_ACCESS`, which only exists in memory.
    pub fn from_environment() -> anyhow::Result<Self> {
        let line = AccessLine::from_environment()?;
        line.client()?;
        Ok(Self {
            name: ACCESS_VARIABLE.into(),
            known: Mutex::new(KnownMachines::at(line.managers)),
            ..Self::default()
        })
    }

    /// Returns the managers in the order in which to try them.
    pub fn managers(&self) -> Vec<DaemonEndpoint> {
        let endpoint = |host: &str| DaemonEndpoint::at(&host.parse().ok()?, &self.tls).ok();
        self.known().managers().into_iter().filter_map(endpoint).collect()
    }

    pub fn selected(&self) -> Option<DaemonEndpoint> {
        self.selected.lock().expect("no holder panics").clone()
    }

    pub fn select(&self, endpoint: &DaemonEndpoint) -> DaemonEndpoint {
        self.selected.lock().expect("no holder panics").insert(endpoint.clone()).clone()
    }

    pub fn deselect(&self) {
        *self.selected.lock().expect("no holder panics") = None;
    }

    pub fn is_same_cluster(&self, list: &ManagerList) -> bool {
        self.known().is_same_cluster(list)
    }

    /// A machine that has moved to another cluster still accepts the login over SSH, but not the certificate for TLS.
    pub fn needs_cluster_id_from(&self, endpoint: &DaemonEndpoint) -> bool {
        matches!(endpoint, DaemonEndpoint::Ssh(_)) && !self.known().cluster_id.is_empty()
    }

    pub fn learn(&self, from: &DaemonEndpoint, list: &ManagerList) {
        let address = from.to_string().parse().expect("the endpoint was created from an address");
        // Ignore a failure to save the list of managers, so that commands also work with a read-only context.
        let _ = self.update(|known| known.learn(&address, list));
    }

    /// Changes the context for this command and on disk, where another command can have changed it, too.
    pub fn update(&self, change: impl Fn(&mut KnownMachines)) -> anyhow::Result<()> {
        change(&mut self.known());
        if self.name == ACCESS_VARIABLE {
            return Ok(());
        }
        let cluster_id = self.known().cluster_id.clone();
        ContextStore::of_this_user().update_machines(&self.name, |stored| {
            if stored.cluster_id.is_empty() || stored.cluster_id == cluster_id {
                change(stored);
            }
        })
    }

    fn known(&self) -> MutexGuard<'_, KnownMachines> {
        self.known.lock().expect("no holder panics")
    }
}
