//! Decides whether a machine can be a node, and which changes need the consent of the user. Pure.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::ports::NODE_PORT;

/// Minimum Linux version: the kernel of the oldest distributions that have glibc 2.28.
const KERNEL_MIN: [u32; 2] = [4, 18];
const FREE_MIB_MIN: u128 = 1024;

#[derive(Clone, Debug, Default)]
pub struct MachineFacts {
    pub kernel: String,
    pub has_systemd: bool,
    pub missing_controllers: Vec<&'static str>,
    pub free_bytes: Vec<(&'static str, u128)>,
    pub engine_is_stopped: bool,
    pub port_is_taken: bool,
    pub missing_packages: Vec<&'static str>,
    pub can_install_packages: bool,
    pub closed_ports: Option<(&'static str, Vec<&'static str>)>,
    pub user_without_access: Option<String>,
    /// The value of `--advertise-addr`, if the user has given one.
    pub advertised: Option<(String, AddressKind)>,
    pub taken_web_ports: Vec<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressKind {
    /// An address or an interface of this machine.
    Own,
    /// An address that does not belong to this machine, such as the address of a NAT router.
    Foreign,
    Unusable,
}

/// Output of `swarm machine check`. Clients of other versions read it, so only add fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineReport {
    /// Reasons against the installation, each with its remedy.
    pub problems: Vec<String>,
    /// What the installation would change in addition to Swarm's own files.
    pub changes: Vec<String>,
    pub version: String,
    /// Node ID of the machine, or empty if the machine is in no cluster.
    pub node_id: String,
    pub is_manager: bool,
    /// The advertised address if the machine has it. Otherwise, the address from which the machine reaches the managers.
    pub address: Option<IpAddr>,
}

impl MachineFacts {
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let numbers = self.kernel.split(['.', '-']).map_while(|number| number.parse::<u32>().ok());
        if numbers.lt(KERNEL_MIN) {
            let [major, minor] = KERNEL_MIN;
            problems
                .push(format!("Linux {} is too old. Install Linux {major}.{minor} or newer", self.kernel));
        }
        if !self.has_systemd {
            problems.push(
                "systemd is not running. Start `swarm daemon` with your service manager instead".into(),
            );
        }
        for name in &self.missing_controllers {
            problems.push(format!(
                "the cgroup controller {name} is off. Add cgroup_enable={name} to the kernel's command line, and reboot"
            ));
        }
        for (folder, bytes) in self.free_bytes.iter().filter(|(_, bytes)| bytes >> 20 < FREE_MIB_MIN) {
            let free = bytes >> 20;
            problems.push(format!(
                "{folder} has only {free} MiB of free space. Free at least {FREE_MIB_MIN} MiB"
            ));
        }
        if let Some((text, AddressKind::Unusable)) = &self.advertised {
            problems.push(format!(
                "other machines cannot connect to {text}. Choose an address from `ip address`"
            ));
        }
        if self.engine_is_stopped {
            problems.push("Docker does not respond. Start it with `systemctl enable --now docker`".into());
        }
        if self.port_is_taken {
            problems.push(format!(
                "port {NODE_PORT} is in use. Find the program with `ss -tulpn`. If it is Docker's Swarm mode, see \
                 `swarm help migrating`"
            ));
        }
        if !self.missing_packages.is_empty() && !self.can_install_packages {
            problems.push(format!("packages are missing. Install {}", self.missing_packages.join(", ")));
        }
        problems
    }

    pub fn changes(&self) -> Vec<String> {
        let mut changes = Vec::new();
        if !self.missing_packages.is_empty() {
            changes.push(format!("install {} from the distribution", self.missing_packages.join(", ")));
        }
        if let Some((firewall, ports)) = &self.closed_ports {
            changes.push(format!("open the ports {} with {firewall}", ports.join(", ")));
        }
        if let Some((text, AddressKind::Foreign)) = &self.advertised {
            changes.push(format!("advertise {text}, although this machine does not have this address"));
        }
        for port in &self.taken_web_ports {
            changes.push(format!("serve no domains on port {port}, because another program uses this port"));
        }
        if let Some(user) = &self.user_without_access {
            changes
                .push(format!("add {user} to the group swarm, which gives root access without a password"));
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_names_its_remedy() {
        let good =
            || MachineFacts { kernel: "4.18.0-553.el8".into(), has_systemd: true, ..Default::default() };
        let unknown = Some(("eth9".into(), AddressKind::Unusable));
        let no_docker = MachineFacts { missing_packages: vec!["docker.io"], ..good() };
        #[rustfmt::skip]
        let cases = [
            (MachineFacts { kernel: "4.9.0-19".into(), ..good() },               "Install Linux 4.18"),
            (MachineFacts { has_systemd: false, ..good() },                      "Start `swarm daemon`"),
            (MachineFacts { missing_controllers: vec!["memory"], ..good() },     "cgroup_enable=memory"),
            (MachineFacts { free_bytes: vec![("/var/lib", 5 << 20)], ..good() }, "Free at least"),
            (MachineFacts { engine_is_stopped: true, ..good() },                 "enable --now docker"),
            (MachineFacts { port_is_taken: true, ..good() },                     "ss -tulpn"),
            (MachineFacts { advertised: unknown, ..good() },                     "from `ip address`"),
            (no_docker.clone(),                                                  "Install docker.io"),
        ];
        for (facts, remedy) in cases {
            let problems = facts.problems();
            assert!(matches!(&problems[..], [problem] if problem.contains(remedy)), "{problems:?}");
        }
        let offered = MachineFacts { can_install_packages: true, ..no_docker };
        assert!(offered.problems().is_empty() && good().changes().is_empty());
        assert_eq!(offered.changes(), ["install docker.io from the distribution"]);
        let advertised = Some(("192.0.2.1".into(), AddressKind::Foreign));
        assert_eq!(MachineFacts { advertised, taken_web_ports: vec![443], ..good() }.changes().len(), 2);
    }
}
