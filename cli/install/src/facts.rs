//! Examines this machine for `checks`, and changes nothing.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use nix::sys::statvfs::statvfs;

use crate::checks::{AddressKind, MachineFacts};
use crate::{firewall, layout, machine, packages, ports};

/// Includes the start of an engine that systemd starts at the first connection.
const ENGINE_WAIT: Duration = Duration::from_secs(60);

/// The daemon of a member of a cluster uses the port itself.
pub fn examine(is_member: bool, advertised: Option<String>) -> anyhow::Result<MachineFacts> {
    let mut free_bytes = Vec::new();
    for folder in ["/var/lib", "/usr/local"] {
        let disk = statvfs(folder)?;
        free_bytes.push((folder, u128::from(disk.blocks_available()) * u128::from(disk.fragment_size())));
    }
    let controllers = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    let has_controller = |name: &&str| {
        controllers.split_whitespace().any(|listed| listed == *name)
            || Path::new("/sys/fs/cgroup").join(name).exists()
    };
    Ok(MachineFacts {
        kernel: nix::sys::utsname::uname()?.release().to_string_lossy().into(),
        has_systemd: layout::has_systemd(),
        missing_controllers: ["cpu", "memory", "pids"]
            .into_iter()
            .filter(|name| !has_controller(name))
            .collect(),
        free_bytes,
        engine_is_stopped: machine::has_program("dockerd") && !engine_responds(),
        port_is_taken: !is_member && ports::is_taken(),
        missing_packages: packages::missing(),
        can_install_packages: packages::can_install(),
        closed_ports: firewall::closed_ports(),
        user_without_access: layout::user_without_access(),
        advertised: advertised.map(|text| (text.clone(), address_kind(&text))),
        taken_web_ports: ports::taken_web_ports(),
    })
}

/// Returns the address of this machine that a value of `--advertise-addr` names. For an interface, prefers IPv4.
pub fn own_address(text: &str) -> Option<IpAddr> {
    let named =
        text.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| text.parse::<IpAddr>()).ok();
    let interface = text.split(':').next().unwrap_or_default();
    let addresses = nix::ifaddrs::getifaddrs().ok()?.filter_map(|entry| {
        let storage = entry.address?;
        let v4 = storage.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        let v6 =
            storage.as_sockaddr_in6().map(|address| address.ip()).filter(|ip| !ip.is_unicast_link_local());
        v4.or(v6.map(IpAddr::V6)).filter(|ip| named == Some(*ip) || entry.interface_name == interface)
    });
    addresses.min_by_key(IpAddr::is_ipv6)
}

fn address_kind(text: &str) -> AddressKind {
    let interface = text.split(':').next().unwrap_or_default();
    match text.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| text.parse::<IpAddr>()) {
        Ok(ip) if ip.is_loopback() || ip.is_unspecified() => AddressKind::Unusable,
        Ok(ip) if UdpSocket::bind((ip, 0)).is_ok() => AddressKind::Own,
        Ok(_) => AddressKind::Foreign,
        Err(_) if interface != "lo" && nix::net::if_::if_nametoindex(interface).is_ok() => AddressKind::Own,
        Err(_) => AddressKind::Unusable,
    }
}

pub(crate) fn engine_responds() -> bool {
    let ping = || -> io::Result<bool> {
        let mut stream = UnixStream::connect("/var/run/docker.sock")?;
        stream.set_read_timeout(Some(ENGINE_WAIT))?;
        stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;
        let mut status = [0; b"HTTP/1.0 200".len()];
        stream.read_exact(&mut status)?;
        Ok(status.ends_with(b"200"))
    };
    ping().unwrap_or(false)
}
