//! The machines that a context knows, and how it learns new managers. Pure.

use std::net::SocketAddr;

use model::engine_api::program::ManagerList;
use serde::{Deserialize, Serialize};

use super::endpoint::DaemonAddress;
use super::ssh::SshAddress;

/// Further managers in a response are ignored.
const MANAGERS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KnownMachines {
    /// ID of the context's cluster, or empty before the first response. Keeps commands away from a machine that has
    /// moved to another cluster.
    #[serde(rename = "ClusterID", skip_serializing_if = "String::is_empty")]
    pub cluster_id: String,
    /// The manager that has responded last comes first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<KnownMachine>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KnownMachine {
    pub host: String,
    /// Node ID of the machine, or empty until the machine has responded.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The address of a worker is only kept for its promotion.
    pub is_manager: bool,
}

impl KnownMachines {
    pub fn at(hosts: impl IntoIterator<Item = String>) -> Self {
        let machine = |host| KnownMachine { host, node_id: String::new(), is_manager: true };
        Self { cluster_id: String::new(), machines: hosts.into_iter().map(machine).collect() }
    }

    pub fn managers(&self) -> Vec<&str> {
        self.machines
            .iter()
            .filter(|machine| machine.is_manager)
            .map(|machine| machine.host.as_str())
            .collect()
    }

    pub fn is_same_cluster(&self, list: &ManagerList) -> bool {
        self.cluster_id.is_empty() || self.cluster_id == list.cluster_id
    }

    /// Adds a machine at the end, and removes other entries for its address or its node.
    pub fn add(&mut self, new: KnownMachine) {
        self.machines.retain(|old| old.host != new.host && old.node_id != new.node_id);
        self.machines.push(new);
    }

    /// Applies the response of the manager at `used`. New managers get its protocol, user and port.
    pub fn learn(&mut self, used: &DaemonAddress, list: &ManagerList) {
        self.cluster_id.clone_from(&list.cluster_id);
        for machine in self.machines.iter_mut().filter(|machine| !machine.node_id.is_empty()) {
            machine.is_manager = list.addresses.contains_key(&machine.node_id);
        }
        self.add(KnownMachine { host: used.to_string(), node_id: list.node_id.clone(), is_manager: true });
        self.machines.rotate_right(1);
        for (node_id, advertised) in list.addresses.iter().take(MANAGERS_MAX) {
            let Ok(advertised) = advertised.parse::<SocketAddr>() else { continue };
            let host = advertised.ip().to_string();
            let address = match used {
                DaemonAddress::Tcp(_, port) => DaemonAddress::Tcp(host, *port),
                DaemonAddress::Ssh(used) => DaemonAddress::Ssh(SshAddress { host, ..used.clone() }),
                DaemonAddress::Socket(_) => continue,
            };
            if address != *used && self.machines.iter().all(|machine| machine.node_id != *node_id) {
                self.add(KnownMachine {
                    host: address.to_string(),
                    node_id: node_id.clone(),
                    is_manager: true,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first manager has responded.
    fn response(managers: &[u8]) -> ManagerList {
        let addresses =
            managers.iter().map(|node| (node.to_string(), format!("10.0.0.{node}:2377"))).collect();
        ManagerList { cluster_id: "c".into(), node_id: managers[0].to_string(), has_leader: true, addresses }
    }

    #[test]
    fn context_follows_the_managers_and_keeps_the_addresses_of_the_user() {
        let mut known = KnownMachines::at(["ssh://a@one:2".into()]);
        known.add(KnownMachine { host: "ssh://two".into(), node_id: "2".into(), is_manager: false });
        #[rustfmt::skip]
        let steps: [(_, &[u8], &[_]); 4] = [ // responding address, managers, addresses afterwards
            ("ssh://a@one:2", &[1],       &["ssh://a@one:2"]),
            ("ssh://a@one:2", &[1, 2, 3], &["ssh://a@one:2", "ssh://two", "ssh://a@10.0.0.3:2"]),
            ("ssh://two",     &[2, 1],    &["ssh://two", "ssh://a@one:2"]),
            ("tcp://two:9",   &[2, 4],    &["tcp://two:9", "tcp://10.0.0.4:9"]),
        ];
        for (used, managers, expected) in steps {
            known.learn(&used.parse().unwrap(), &response(managers));
            assert_eq!(known.managers(), expected);
        }
        assert!(!known.is_same_cluster(&ManagerList { cluster_id: "other".into(), ..response(&[1]) }));
    }
}
