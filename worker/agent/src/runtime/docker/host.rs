//! Converts the part of a task's spec that concerns the node: resources, devices, networks and ports of the container.
//!
//! Pure.

use std::collections::HashMap;
use std::net::IpAddr;

use bollard::models::{
    self, DeviceRequest, HostConfig, HostConfigIsolationEnum, HostConfigLogConfig, PortBinding, PortMap,
    ResourcesUlimits,
};
use model::object::container::{ContainerSpec, DeviceMapping, Privileges};
use model::object::ports::PortConfig;
use model::object::resources::Requirements;

use super::container::{some_list, some_text};
use super::mounts::{mounts, tmpfs_options};
use super::{names, sandbox};
use crate::runtime::files::FileMount;
use crate::runtime::{RunError, TaskSetup, dns_config};

/// Smallest memory reservation that engines accept. A smaller reservation of a service is not sent, because the engine
/// would reject the container.
const MEMORY_RESERVATION_BYTES_MIN: i64 = 6 << 20;

pub fn host(
    setup: &TaskSetup,
    files: &[FileMount],
    resolver: Option<IpAddr>,
) -> Result<HostConfig, RunError> {
    let spec = &setup.spec.container;
    let extra = &spec.extra;
    let mode = network_mode(setup)?;
    let dns = dns_config::container_dns(spec.dns.as_ref(), resolver);
    let tmpfs = spec.mounts.iter().filter_map(|mount| Some((mount.target.clone(), tmpfs_options(mount)?)));
    let mut config = HostConfig {
        tmpfs: some_map(&tmpfs.collect()),
        port_bindings: (mode != HOST_NETWORK)
            .then(|| bindings(&setup.ports))
            .filter(|ports| !ports.is_empty()),
        network_mode: Some(mode),
        mounts: Some(mounts(&spec.mounts, files, setup.node)?).filter(|mounts| !mounts.is_empty()),
        log_config: setup.spec.log_driver.as_ref().map(|driver| HostConfigLogConfig {
            typ: some_text(&driver.name),
            config: Some(driver.options.clone().into_iter().collect()),
        }),
        init: spec.init,
        readonly_rootfs: Some(spec.read_only),
        group_add: some_list(&spec.groups),
        cap_add: some_list(&spec.capabilities_add),
        cap_drop: some_list(&sandbox::dropped_capabilities(setup)),
        sysctls: some_map(&spec.sysctls),
        dns: some_list(&dns.nameservers),
        dns_search: some_list(&dns.search),
        dns_options: some_list(&dns.options),
        extra_hosts: some_list(&extra_hosts(&spec.hosts)),
        isolation: isolation(&spec.isolation)?,
        security_opt: some_list(&security_options(spec)?),
        oom_score_adj: (spec.oom_score_adj != 0).then_some(spec.oom_score_adj),
        privileged: Some(extra.privileged),
        devices: Some(extra.devices.iter().map(device).collect::<Vec<_>>())
            .filter(|devices| !devices.is_empty()),
        device_requests: gpus(&extra.gpus)?.map(|request| vec![request]),
        shm_size: (extra.shm_bytes > 0).then_some(extra.shm_bytes),
        cgroup_parent: some_text(&extra.cgroup_parent),
        cpuset_cpus: some_text(&extra.cpuset_cpus),
        pid_mode: extra.host_pid.then(|| "host".into()),
        ipc_mode: extra.host_ipc.then(|| "host".into()),
        runtime: some_text(&extra.oci_runtime),
        ulimits: ulimits(spec),
        ..HostConfig::default()
    };
    set_resources(&mut config, &setup.spec.resources);
    Ok(config)
}

const HOST_NETWORK: &str = "host";

/// Returns the network of the Docker Engine that the container joins. If the task is on cluster networks, this is
/// always the network that the daemon has created for such containers of this node. In any other network, the container
/// could reach containers that it shares no cluster network with, and service names would not resolve.
fn network_mode(setup: &TaskSetup) -> Result<String, RunError> {
    let networks = &setup.spec.networks;
    let refused = |name: &str| {
        RunError::Fatal(
            format!("network {name}: containers can only join the networks bridge, host or none").into(),
        )
    };
    let own = networks.iter().filter(|network| network.network().is_none());
    let mut modes = own.map(|network| network.target.as_str());
    if setup.spec.cluster_networks().next().is_some() {
        return match modes.next() {
            None => Ok(names::network_name(setup.node)),
            Some(other) => Err(RunError::Fatal(format!(
                "a container cannot be on cluster networks and in network {other} of its node: remove one \
                 of them from the service"
            ).into())),
        };
    }
    if sandbox::joins_node_network(setup) {
        return Ok(names::network_name(setup.node));
    }
    let first = modes.next().unwrap_or("default");
    let unknown = std::iter::once(first)
        .chain(modes.clone())
        .find(|mode| !["default", "bridge", "none", HOST_NETWORK].contains(mode));
    match (unknown, modes.find(|mode| *mode != first)) {
        (Some(name), _) => Err(refused(name)),
        (None, Some(other)) => {
            Err(RunError::Fatal(format!("a container cannot be in both networks {first} and {other}").into()))
        }
        (None, None) => Ok(first.into()),
    }
}

/// Returns the engine's name for a container's port, such as `80/tcp`.
pub fn port_name(port: &PortConfig) -> String {
    format!("{}/{}", port.target, port.protocol)
}

fn bindings(ports: &[PortConfig]) -> PortMap {
    let mut bindings = PortMap::new();
    for port in ports {
        // Without a port number, the engine selects a free port.
        let number = (port.published != 0).then(|| port.published.to_string());
        let binding = PortBinding { host_ip: None, host_port: Some(number.unwrap_or_default()) };
        bindings.entry(port_name(port)).or_default().get_or_insert_default().push(binding);
    }
    bindings
}

/// Converts lines in the format `IP name name…` to the engine's format `name:IP`.
fn extra_hosts(lines: &[String]) -> Vec<String> {
    let of_line = |line: &String| {
        let mut words = line.split_whitespace().map(String::from);
        let address = words.next().unwrap_or_default();
        words.map(move |name| format!("{name}:{address}")).collect::<Vec<_>>()
    };
    lines.iter().flat_map(of_line).collect()
}

fn isolation(word: &str) -> Result<Option<HostConfigIsolationEnum>, RunError> {
    if word.is_empty() {
        return Ok(None);
    }
    word.parse().map(Some).map_err(|_| {
        RunError::Fatal(format!("invalid isolation '{word}': use default, process or hyperv").into())
    })
}

fn security_options(spec: &ContainerSpec) -> Result<Vec<String>, RunError> {
    let mut options = match &spec.privileges {
        Some(privileges) => of_privileges(privileges)?,
        None => Vec::new(),
    };
    options.extend(spec.extra.security_options.iter().cloned());
    Ok(options)
}

fn of_privileges(privileges: &Privileges) -> Result<Vec<String>, RunError> {
    let mut options = Vec::new();
    if privileges.no_new_privileges {
        options.push("no-new-privileges=true".into());
    }
    if let Some(selinux) = &privileges.selinux {
        if selinux.disable {
            options.push("label=disable".into());
        }
        let parts = [
            ("user", &selinux.user),
            ("role", &selinux.role),
            ("type", &selinux.kind),
            ("level", &selinux.level),
        ];
        let labels = parts.iter().filter(|(_, value)| !value.is_empty());
        options.extend(labels.map(|(name, value)| format!("label={name}:{value}")));
    }
    if let Some(seccomp) = &privileges.seccomp {
        match seccomp.mode.as_str() {
            "" | "default" => {}
            "unconfined" => options.push("seccomp=unconfined".into()),
            "custom" => options.push(format!("seccomp={}", String::from_utf8_lossy(&seccomp.profile))),
            other => {
                return Err(RunError::Fatal(
                    format!("invalid seccomp mode '{other}': use default, unconfined or custom").into(),
                ));
            }
        }
    }
    match privileges.apparmor_mode.as_deref() {
        None | Some("" | "default") => {}
        Some("disabled") => options.push("apparmor=unconfined".into()),
        Some(other) => {
            return Err(RunError::Fatal(
                format!("invalid AppArmor mode '{other}': use default or disabled").into(),
            ));
        }
    }
    Ok(options)
}

fn device(device: &DeviceMapping) -> models::DeviceMapping {
    let container = if device.container.is_empty() { &device.host } else { &device.container };
    let permissions = if device.permissions.is_empty() { "rwm" } else { &device.permissions };
    models::DeviceMapping {
        path_on_host: Some(device.host.clone()),
        path_in_container: Some(container.clone()),
        cgroup_permissions: Some(permissions.into()),
    }
}

/// Parses the value of `docker run --gpus`: `all`, `2`, `device=0,1`, `count=1,driver=nvidia` or
/// `"device=0,1",capabilities=utility`. Returns `None` if the value is empty.
fn gpus(text: &str) -> Result<Option<DeviceRequest>, RunError> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = || RunError::Fatal(format!("invalid GPUs '{text}': use all, a number, or device=…").into());
    let count = |value: &str| match value {
        "all" => Ok(-1),
        number => number.parse::<u32>().map(i64::from).map_err(|_| invalid()),
    };
    let mut request = DeviceRequest::default();
    let mut capabilities = vec!["gpu".to_string()];
    let mut key = "";
    for field in text.split(',').map(|field| field.trim().trim_matches('"')) {
        // A field without `=` is another value of the preceding option, such as `1` in `device=0,1`.
        let value = match field.split_once('=') {
            Some((name, value)) => {
                key = name;
                value
            }
            None => field,
        };
        match key {
            "" | "count" => request.count = Some(count(value)?),
            "device" => request.device_ids.get_or_insert_default().push(value.into()),
            "driver" => request.driver = Some(value.into()),
            "capabilities" => capabilities.push(value.into()),
            _ => return Err(invalid()),
        }
    }
    if request.device_ids.is_none() {
        request.count = request.count.or(Some(-1));
    }
    request.capabilities = Some(vec![capabilities]);
    Ok(Some(request))
}

fn ulimits(spec: &ContainerSpec) -> Option<Vec<ResourcesUlimits>> {
    let limit = |limit: &model::object::container::Ulimit| ResourcesUlimits {
        name: Some(limit.name.clone()),
        soft: Some(limit.soft),
        hard: Some(limit.hard),
    };
    Some(spec.ulimits.iter().map(limit).collect::<Vec<_>>()).filter(|limits| !limits.is_empty())
}

fn set_resources(config: &mut HostConfig, resources: &Requirements) {
    let if_positive = |amount: i64| (amount > 0).then_some(amount);
    let limits = &resources.limits;
    let kept = &resources.reservations;
    config.nano_cpus = if_positive(limits.nano_cpus);
    config.memory = if_positive(limits.memory_bytes);
    config.pids_limit = if_positive(limits.pids);
    // The scheduler has already used the reservation to select the node. The engine gets it, too, because the kernel
    // reclaims reserved memory last. Engines reject a reservation above the memory limit.
    let below_limit = config.memory.map_or(kept.memory_bytes, |limit| kept.memory_bytes.min(limit));
    config.memory_reservation =
        if_positive(below_limit).filter(|bytes| *bytes >= MEMORY_RESERVATION_BYTES_MIN);
    // The engine expects the sum of memory and swap.
    config.memory_swap = resources.swap_bytes.map(|swap| match swap {
        -1 => -1,
        swap => limits.memory_bytes.saturating_add(swap),
    });
    config.memory_swappiness = resources.memory_swappiness;
}

fn some_map(map: &std::collections::BTreeMap<String, String>) -> Option<HashMap<String, String>> {
    (!map.is_empty()).then(|| map.clone().into_iter().collect())
}
