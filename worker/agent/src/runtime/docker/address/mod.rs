//! Gives a container its addresses on cluster networks, so that its programs can send them to other tasks.
//!
//! The engine only assigns an address on the node's bridge, which is useless on other nodes. The daemon adds the cluster
//! addresses in the container's network namespace, where they end: rules in the namespace translate them, so the node
//! only sees the bridge address. Nothing of this needs a running daemon.
//!
//! A label of the container lists its addresses. A task's container is suspended during its start, so that its first
//! command already sees them. Containers that users start get them as soon as the engine reports the start. If this
//! fails, the container continues with its bridge address only.
//!
//! - `scripts`: creates the commands and rules for the namespace. `process`: finds and suspends the container's process.
//! - `sources`: keeps the container from using the bridge address of another one.

use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use bollard::models::ContainerInspectResponse;
use model::limits::ENGINE_CALL_TIME_MAX;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

pub use self::process::container_processes;
use self::process::{ContainerProcess, Suspension, starting_processes};
use self::scripts::BridgeLink;
use super::connected::ConnectedContainer;
use super::engine::{EngineCallKind, EngineClient};
use super::names;
use crate::machine::nft;
use crate::runtime::{ClusterAddress, RunError};

mod process;
mod scripts;
pub mod sources;

/// Interval at which a starting container is checked for its network. The engine runs the first command some tens of
/// milliseconds after it has connected the network, and has no way to wait there.
const START_POLL_PERIOD: Duration = Duration::from_millis(2);
/// Maximum time to wait until the engine has written the bridge address of a container into its `/etc/hosts`.
const HOSTS_ENTRY_WAIT: Duration = Duration::from_secs(2);
/// A larger `/etc/hosts` stays unchanged. Containers can write to this file.
const HOSTS_BYTES_MAX: u64 = 1 << 20;

/// The cluster addresses of one container.
pub struct ContainerAddresses {
    container: String,
    /// Empty if the container is on no cluster network with IPv4 addresses.
    addresses: Vec<ClusterAddress>,
    /// Address of the node on the bridge.
    gateway: Ipv4Addr,
    may_reach_metadata: bool,
    dns: DnsPath,
    /// `true` if the addresses can change while the container runs.
    is_connected: bool,
}

/// The servers that receive the DNS queries of a container.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DnsPath {
    /// For tasks.
    Node,
    /// For containers that users create on cluster networks. They can join networks of the engine at any time.
    EngineThenNode,
    /// For containers that users connect later. Their DNS servers cannot be changed, so the engine does not know the node.
    NodeThenEngine,
}

impl ContainerAddresses {
    /// Reads the addresses of a container. Returns `None` if `gateway`, the address of the node's bridge, is not IPv4.
    pub fn of(found: &ContainerInspectResponse, gateway: IpAddr) -> Option<Self> {
        let IpAddr::V4(gateway) = gateway else { return None };
        let labels = found.config.as_ref()?.labels.as_ref()?;
        let nameservers = found.host_config.as_ref().and_then(|host| host.dns.as_deref());
        let asks_node = names::is_task(labels) && nameservers.unwrap_or_default() == [gateway.to_string()];
        Some(Self {
            container: found.id.clone()?,
            addresses: names::cluster_addresses(labels),
            gateway,
            may_reach_metadata: names::may_reach_metadata(labels),
            dns: if asks_node { DnsPath::Node } else { DnsPath::EngineThenNode },
            is_connected: false,
        })
    }

    /// Uses the addresses of `docker network connect` instead of those in the labels of the container.
    pub fn of_connected(self, ConnectedContainer { addresses, relays_dns, .. }: ConnectedContainer) -> Self {
        let dns = if relays_dns { DnsPath::NodeThenEngine } else { DnsPath::EngineThenNode };
        Self { addresses, dns, is_connected: true, ..self }
    }

    /// Runs `start`, which starts the container, and adds the addresses before the container's first command. `register`
    /// gets the bridge address at the same time.
    pub async fn add_during(
        &self,
        engine: &EngineClient,
        start: impl Future<Output = Result<(), RunError>>,
        register: impl FnOnce(IpAddr),
    ) -> Result<(), RunError> {
        // Compute the path of the container's hosts file. The engine only selects the path during the start, when it
        // does not respond to an inspection of the container.
        let hosts = engine_folder(engine).await?.join("containers").join(&self.container).join("hosts");
        let (starting, mut has_ended) = oneshot::channel::<()>();
        let start = async {
            let _starting = starting;
            start.await
        };
        let mut bridge_address = None;
        let register = |address| {
            bridge_address = Some(address);
            register(address);
        };
        let suspension = Suspension::prepare();
        let add = async {
            let mut attempt = 0;
            while timeout(START_POLL_PERIOD, &mut has_ended).await.is_err() {
                attempt += 1;
                let processes = starting_processes(&self.container, attempt);
                if let Some(process) = ContainerProcess::find(processes, self.gateway) {
                    let _suspension = suspension.and_then(|suspension| suspension.begin(&process));
                    return self.add(&process, &hosts, register).await;
                }
            }
        };
        tokio::join!(start, add).0?;
        // The members of a group mount the file that is now at this path, and that still has the bridge address.
        if let (Some(IpAddr::V4(old)), Some(first)) = (bridge_address, self.addresses.first())
            && let Err(error) = replace_host_address(&hosts, old, first.address, HostsPath::Keep)
        {
            warn!(container.id = self.container, %error, "could not change hosts file for group members");
        }
        Ok(())
    }

    async fn add(&self, process: &ContainerProcess, hosts: &Path, register: impl FnOnce(IpAddr)) {
        let add = async {
            let routes = process.run(&["ip", "-json", "-4", "route"], "").await?;
            let link = BridgeLink::parse(&routes, self.gateway).context("no route to the node")?;
            register(link.address.into());
            if let Err(error) = sources::restrict(process, &link, self.may_reach_metadata).await {
                warn!(
                    container.id = self.container,
                    error = format!("{error:#}"),
                    "could not restrict container to its own address"
                );
            }
            // A task without cluster addresses still needs the rules for DNS.
            let needs_only_dns = self.dns == DnsPath::Node && self.addresses.is_empty();
            if link.has_exactly(&self.addresses) && !needs_only_dns {
                return Ok(());
            }
            // The rules come first, because the node ignores packets from cluster addresses.
            let mut rules = scripts::rules(&link, &self.addresses, nft::late_responses().await);
            let relays_dns = self.dns == DnsPath::NodeThenEngine && !self.addresses.is_empty();
            if self.dns == DnsPath::Node || relays_dns {
                rules += &scripts::direct_dns_rules(&link);
            }
            if relays_dns {
                let ports = process.engine_dns_ports().context("the engine's DNS server does not listen")?;
                let setting = format!("echo 1 >/proc/sys/net/ipv4/conf/{}/route_localnet", link.interface);
                process.run(&["sh", "-c", &setting], "").await?;
                rules += &scripts::dns_relay_rules(&link, ports);
            }
            process.run(&["nft", "-f", "-"], &rules).await?;
            let mut commands = scripts::commands(&link, &self.addresses);
            let asks_node_first = self.dns != DnsPath::EngineThenNode;
            commands.extend(asks_node_first.then(|| scripts::direct_dns_command(&link)));
            process.run(&["ip", "-batch", "-"], &commands).await?;
            // Retry until the address in the hosts file is replaced, because the engine may still be writing that file.
            let old = link.outdated(&self.addresses).next().unwrap_or(link.address);
            let new = self.addresses.first().map_or(link.address, |first| first.address);
            let path = if self.is_connected { HostsPath::Keep } else { HostsPath::Detach };
            let replace = async {
                while !replace_host_address(hosts, old, new, path)? {
                    tokio::time::sleep(START_POLL_PERIOD).await;
                }
                Ok(())
            };
            let replaced: io::Result<()> =
                timeout(HOSTS_ENTRY_WAIT, replace).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
            replaced.with_context(|| format!("cannot change {}", hosts.display()))
        };
        if let Err(error) = add.await {
            warn!(
                container.id = self.container,
                error = format!("{error:#}"),
                "could not add cluster addresses to container"
            );
        }
    }
}

/// Adds the cluster addresses to a running container in the engine's network `network`, unless it has them. Also
/// restricts the container to its own address, which fails during the start if its control group has an unusual parent.
pub async fn add_missing(
    found: &ContainerInspectResponse,
    network: &str,
    connected: Option<ConnectedContainer>,
) {
    let missing = || {
        let link = found.network_settings.as_ref()?.networks.as_ref()?.get(network)?;
        let mut wanted = ContainerAddresses::of(found, link.gateway.as_ref()?.parse().ok()?)?;
        if let Some(record) = connected {
            wanted = wanted.of_connected(record);
        }
        let processes = container_processes(&wanted.container, found.state.as_ref()?.pid);
        let process = ContainerProcess::find(processes, wanted.gateway)?;
        (wanted.is_connected || !process.has_cluster_routes).then_some((wanted, process))
    };
    if let Some((wanted, process)) = missing() {
        wanted.add(&process, Path::new(found.hosts_path.as_deref().unwrap_or_default()), drop).await;
    }
}

/// Returns the folder in which the engine stores its data.
async fn engine_folder(engine: &EngineClient) -> Result<&PathBuf, RunError> {
    let query = async || {
        let call = async |client: bollard::Docker| client.info().await;
        let info = engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, call).await?;
        Ok(PathBuf::from(info.docker_root_dir.unwrap_or_default()))
    };
    engine.folder.get_or_try_init(query).await
}

/// What happens to the path of a hosts file when the file is changed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HostsPath {
    /// The path gets a copy of the old file. Since version 26, the engine writes to the path again just before the first
    /// command, which must not change the mounted file.
    Detach,
    Keep,
}

/// Changes the address of the container's hostname. Writes in place, because the file is mounted into the container.
/// Returns `false` if the file has no entry for the container yet.
fn replace_host_address(hosts: &Path, old: Ipv4Addr, new: Ipv4Addr, path: HostsPath) -> io::Result<bool> {
    let file = match File::options().read(true).write(true).open(hosts) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true), // the user has mounted another file
        file => file?,
    };
    let text = io::read_to_string((&file).take(HOSTS_BYTES_MAX))?;
    if text.len() as u64 == HOSTS_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let old = format!("\n{old}\t");
    let new = format!("\n{new}\t");
    if !text.contains(&old) {
        return Ok(text.contains(&new));
    }
    if path == HostsPath::Detach {
        let copy = hosts.with_extension("copy");
        std::fs::copy(hosts, &copy)?;
        std::fs::rename(copy, hosts)?;
    }
    let text = text.replace(&old, &new);
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounted_hosts_file_keeps_the_cluster_address_if_the_engine_writes_again() {
        let folder = tempfile::tempdir().unwrap();
        let (hosts, mounted) = (folder.path().join("hosts"), folder.path().join("mounted"));
        let replace =
            |path| replace_host_address(&hosts, [172, 18, 0, 20].into(), [10, 0, 0, 3].into(), path).unwrap();
        std::fs::write(&hosts, "127.0.0.1\tlocalhost\n").unwrap();
        std::fs::hard_link(&hosts, &mounted).unwrap();
        assert!(!replace(HostsPath::Detach), "the engine has not written the entry yet");

        let of_engine = "127.0.0.1\tlocalhost\n172.18.0.20\tweb\n";
        std::fs::write(&hosts, of_engine).unwrap();
        assert!(replace(HostsPath::Detach));
        std::fs::write(&hosts, of_engine).unwrap();
        assert_eq!(std::fs::read_to_string(mounted).unwrap(), "127.0.0.1\tlocalhost\n10.0.0.3\tweb\n");
        assert!(replace(HostsPath::Keep));
        assert!(std::fs::read_to_string(&hosts).unwrap().contains("10.0.0.3"), "members mount this file");
    }
}
