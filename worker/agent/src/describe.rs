//! Describes this machine to the managers: hostname, platform and resources. The caller provides the part about the
//! container engine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use model::object::data_stamp::DataInventory;
use model::object::node::{EngineDescription, NodeResources, NodeTlsInfo};
use model::object::resources::GenericStock;
use model::object::{Cidr, FeatureLevel, NodeDescription};
use model::program;
use system::platform;
use traffic::bridges::is_interface_of_node;

/// Maximum number of folders with network file systems that a node reports.
const NETWORK_FOLDERS_MAX: usize = 64;
const ROUTED_SUBNETS_MAX: usize = 64;

/// The parts of a node's description that [`describe`] cannot determine itself.
#[derive(Clone, Debug, Default)]
pub struct ProvidedDescription {
    /// Hostname to report instead of the machine's hostname.
    pub hostname: Option<String>,
    /// Feature level that this node has stored on its disk.
    pub level: FeatureLevel,
    pub engine: EngineDescription,
    pub tls: NodeTlsInfo,
    pub runtimes: Vec<String>,
    /// Generic resources of this node that tasks can reserve, by kind.
    pub generic: BTreeMap<String, GenericStock>,
}

/// Returns the description of this machine with its current resources.
pub fn describe(provided: ProvidedDescription) -> NodeDescription {
    NodeDescription {
        hostname: provided.hostname.unwrap_or_else(hostname),
        swarm_version: program::version().into(),
        level_max: program::level_max(),
        level: provided.level,
        platform: platform::of_this_machine(),
        resources: NodeResources {
            nano_cpus: nano_cpus(),
            memory_bytes: memory_bytes(),
            generic: provided.generic,
        },
        engine: provided.engine,
        tls: provided.tls,
        runtimes: provided.runtimes,
        problems: Vec::new(),
        network_folders: mounted_network_folders(),
        routed_subnets: routed_subnets(&std::fs::read_to_string("/proc/net/route").unwrap_or_default()),
        inventory: DataInventory::default(),
        reverted_raft_id: None,
        entry: Default::default(),
        boot: None,
    }
}

/// Returns the machine's hostname, or `localhost` if it cannot be determined.
pub fn hostname() -> String {
    nix::unistd::gethostname()
        .ok()
        .and_then(|name| name.into_string().ok())
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".into())
}

fn nano_cpus() -> i64 {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    i64::try_from(cpus).unwrap_or(1).saturating_mul(1_000_000_000)
}

/// Returns the memory of the machine, or 0 if it is unknown.
pub(crate) fn memory_bytes() -> i64 {
    std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| memory_total(&text)).unwrap_or_default()
}

/// Returns the subnets in the text of `/proc/net/route`, except for default routes and the bridges of containers.
fn routed_subnets(text: &str) -> Vec<Cidr> {
    let subnet = |line: &str| {
        let [interface, destination, _, _, _, _, _, mask, ..] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let is_bridge =
            interface == "docker0" || interface.starts_with("br-") || is_interface_of_node(interface);
        let address = Ipv4Addr::from(u32::from_str_radix(destination, 16).ok()?.to_ne_bytes());
        let length = u32::from_str_radix(mask, 16).ok()?.count_ones() as u8;
        // VPNs replace the default route with two routes of length 1.
        Cidr::around(address.into(), length).filter(|_| length >= 8 && !is_bridge)
    };
    text.lines().filter_map(subnet).collect::<BTreeSet<_>>().into_iter().take(ROUTED_SUBNETS_MAX).collect()
}

pub(crate) fn mounted_network_folders() -> Vec<String> {
    std::fs::read_to_string("/proc/self/mountinfo").map_or_else(|_| Vec::new(), |text| network_folders(&text))
}

/// Returns the folders with network file systems from the text of `/proc/self/mountinfo`, sorted.
fn network_folders(text: &str) -> Vec<String> {
    const SHARED: [&str; 14] = [
        "9p",
        "afs",
        "beegfs",
        "ceph",
        "cifs",
        "fuse.ceph",
        "fuse.glusterfs",
        "fuse.rclone",
        "fuse.s3fs",
        "fuse.sshfs",
        "lustre",
        "nfs",
        "nfs4",
        "smb3",
    ];
    let mounts = text.lines().filter_map(|line| {
        let (mount, source) = line.split_once(" - ")?;
        let kind = source.split(' ').next()?;
        let folder = mount.split(' ').nth(4)?;
        // The kernel writes a space in a path as an octal number.
        SHARED.contains(&kind).then(|| folder.replace("\\040", " "))
    });
    let mut folders: Vec<String> = mounts.take(NETWORK_FOLDERS_MAX).collect();
    folders.sort();
    folders.dedup();
    folders
}

/// Parses `MemTotal` from the text of `/proc/meminfo`. Returns bytes.
fn memory_total(text: &str) -> Option<i64> {
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix("kB")?.trim().parse::<i64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_describes_itself() {
        let description = describe(ProvidedDescription::default());
        assert!(!description.hostname.is_empty());
        let kernel = std::process::Command::new("uname").arg("-m").output().unwrap().stdout;
        assert_eq!(description.platform.architecture, String::from_utf8(kernel).unwrap().trim());
        assert!(description.resources.nano_cpus >= 1_000_000_000);
        assert!(description.resources.memory_bytes > 1 << 20);
        let named = describe(ProvidedDescription {
            hostname: Some("lab-1".into()),
            ..ProvidedDescription::default()
        });
        assert_eq!(named.hostname, "lab-1");
    }

    #[test]
    fn network_file_systems_are_found() {
        let text = "22 1 0:20 / / rw shared:1 - ext4 /dev/vda rw\n\
                    40 22 0:50 / /mnt/our\\040data rw,relatime shared:9 - nfs4 server:/x rw,vers=4.2\n\
                    41 22 0:51 / /srv rw - fuse.glusterfs a:/v rw\n\
                    bad line";
        assert_eq!(network_folders(text), ["/mnt/our data", "/srv"]);
    }

    #[test]
    fn memory_is_read_from_the_kernels_words() {
        assert_eq!(memory_total("MemTotal:       24654292 kB\nMemFree: 1 kB\n"), Some(24_654_292 * 1024));
        for odd in ["", "MemTotal: lots", "MemTotal: 9223372036854775807 kB"] {
            assert_eq!(memory_total(odd), None, "{odd}");
        }
    }

    #[test]
    fn routes_to_other_machines_are_reported() {
        let text = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
            eth0    00000000 010200C0 0003 0 0 0 00000000 0 0 0
            docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0 0 0
            wg0     0002000A 00000000 0001 0 0 0 00FFFFFF 0 0 0";
        assert_eq!(routed_subnets(text), ["10.0.2.0/24".parse().unwrap()]);
    }
}
