//! Remembers the ports that another program had when a service wanted them.
//!
//! Without this record, the node would take such a port as soon as the program restarts, and would receive the connections
//! of its clients. The node only tries again for another service, or after `swarm service update --force`. The record is
//! on the disk, because the daemon can start before the program after a reboot.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Mutex;

use model::error_chain::Report;
use model::object::ServiceId;
use model::object::ports::PortProtocol;
use model::wire::codec;
use serde::{Deserialize, Serialize};
use system::disk;
use tracing::warn;

const FILE_KIND: &str = "foreign-ports";

/// The services that want a port, each with the number of its forced updates.
pub type PortUsers = BTreeSet<(ServiceId, u64)>;

pub struct ForeignPorts {
    file: PathBuf,
    known: Mutex<BTreeMap<(PortProtocol, u16), ForeignPort>>,
}

#[derive(Serialize, Deserialize)]
struct ForeignPort {
    /// The program, such as `nginx (pid 812)`.
    holder: String,
    refused: PortUsers,
}

impl ForeignPorts {
    /// Reads the record. Without a usable one, each port is tried once more.
    pub fn load(file: PathBuf) -> Self {
        let stored = disk::load(&file, FILE_KIND).unwrap_or_else(|error| {
            warn!(error = %Report(&error), "could not read the ports of other programs");
            None
        });
        let known = stored.and_then(|(_, bytes)| codec::decode(&bytes).ok());
        Self { file, known: Mutex::new(known.unwrap_or_default()) }
    }

    /// Returns the program that had the port, if each of the services has already tried to get the port.
    pub fn holder(&self, port: (PortProtocol, u16), users: &PortUsers) -> Option<String> {
        let known = self.known.lock().expect("no holder panics");
        known.get(&port).filter(|known| users.is_subset(&known.refused)).map(|known| known.holder.clone())
    }

    /// Records that the services did not get the port. Blocks until the record is on the disk.
    pub fn refuse(&self, port: (PortProtocol, u16), users: &PortUsers, holder: String) {
        let mut known = self.known.lock().expect("no holder panics");
        let mut refused = known.remove(&port).map(|known| known.refused).unwrap_or_default();
        refused.retain(|(service, _)| users.iter().all(|(other, _)| other != service));
        refused.extend(users);
        known.insert(port, ForeignPort { holder, refused });
        if let Err(error) = disk::save(&self.file, FILE_KIND, 1, &codec::encode(&*known)) {
            warn!(error = %Report(&error), "could not store the ports of other programs");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_only_tried_again_for_a_new_deployment() {
        let folder = tempfile::tempdir().unwrap();
        let (file, port) = (folder.path().join("ports"), (PortProtocol::Tcp, 22));
        let users =
            |users: &[(u128, u64)]| users.iter().map(|(id, forced)| (ServiceId(*id), *forced)).collect();
        ForeignPorts::load(file.clone()).refuse(port, &users(&[(1, 0), (2, 0)]), "sshd".into());

        let restarted = ForeignPorts::load(file);
        let is_refused = |wanted| restarted.holder(port, &users(wanted)).is_some();
        assert!(is_refused(&[(1, 0), (2, 0)]) && is_refused(&[(2, 0)]));
        assert!(!is_refused(&[(1, 1), (2, 0)]) && !is_refused(&[(3, 0)]));
        assert_eq!(restarted.holder((PortProtocol::Udp, 22), &users(&[(1, 0)])), None);
    }
}
