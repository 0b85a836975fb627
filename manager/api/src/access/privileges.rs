//! Settings of a service that can give its tasks root access to their nodes, and who may use them. Pure.
//!
//! Operators decide what runs in the cluster, but do not administer its machines. With one bind mount, they could do
//! both. These settings therefore need the role `admin`.
//!
//! Not here: the check of proposals (`proposal`), and the role that each request needs (`routes`). Containers that are
//! created directly through the Docker Engine need no check, because only admins may use the engine.

use std::time::Duration;

use std::net::IpAddr;

use model::object::container::{
    ContainerExtensions, ContainerSpec, DnsConfig, DriverConfig, Mount, MountKind, Privileges, Seccomp,
};
use model::object::sandbox::{DROPPED_CAPABILITIES, adds_capability, capability_name};
use model::object::service::RuntimeKind;
use model::object::{AccessRole, TaskSpec};

/// Capabilities that Docker gives to each container by default. They are not privileged, but containers of operators lack
/// those in `DROPPED_CAPABILITIES`, unless an admin adds them.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Log drivers that keep the output of a task on its node. All others send it to an address.
const LOCAL_LOG_DRIVERS: [&str; 6] = ["", "journald", "json-file", "local", "none", "syslog"];

/// Options of log drivers that contain neither an address nor a path.
const LOG_OPTIONS: [&str; 10] = [
    "compress",
    "env",
    "env-regex",
    "labels",
    "labels-regex",
    "max-buffer-size",
    "max-file",
    "max-size",
    "mode",
    "tag",
];

/// Fields that a template in a log option may contain. Their values contain no control characters.
const LOG_TEMPLATE_FIELDS: [&str; 7] =
    [".DaemonName", ".FullID", ".ID", ".ImageFullID", ".ImageID", ".ImageName", ".Name"];

const OPERATOR_STOP_GRACE_MAX: Duration = Duration::from_secs(15 * 60);

/// A setting that only admins may use, and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PrivilegedSetting {
    pub field: &'static str,
    pub reason: &'static str,
}

/// Returns the first new setting, if any, that only admins may choose, although it is not privileged. With most of them,
/// programs of the node connect to an address or write a text. These programs run as root in the network of the node, and
/// reach services that only the node may use.
///
/// Such a setting does not give the task access to its node. If an admin has set it, operators may therefore change
/// everything else, and connect to the task.
pub(super) fn new_admin_setting(current: Option<&TaskSpec>, next: &TaskSpec) -> Option<PrivilegedSetting> {
    let logs_to_new_target = current.is_none_or(|current| current.log_driver != next.log_driver)
        && next.log_driver.as_ref().is_some_and(|driver| !logs_locally(driver));
    let has_new_dns = current.is_none_or(|current| current.container.dns != next.container.dns)
        && next.container.dns.as_ref().is_some_and(has_local_nameserver);
    let has_new_capability = DROPPED_CAPABILITIES.iter().any(|name| {
        adds_capability(&next.container, name)
            && !current.is_some_and(|current| adds_capability(&current.container, name))
    });
    let current_grace = current.and_then(|current| current.container.stop_grace_period);
    let stops_later = next.container.stop_grace_period > current_grace.max(Some(OPERATOR_STOP_GRACE_MAX));
    #[rustfmt::skip]
    let rules = [
        (logs_to_new_target, "TaskTemplate.LogDriver",  "log drivers and options with an address, a path or control characters give access to programs that only the node itself may use"),
        (has_new_dns,        "ContainerSpec.DNSConfig", "a DNS server on a loopback address is a program that only the node itself may use"),
        (has_new_capability, "ContainerSpec.CapabilityAdd", "MKNOD creates device files, and NET_RAW sends forged packets"),
        (stops_later,        "ContainerSpec.StopGracePeriod", "with more than 15 minutes, a task would keep running long after an admin has removed it"),
    ];
    first_setting(rules)
}

fn first_setting<const RULES: usize>(
    rules: [(bool, &'static str, &'static str); RULES],
) -> Option<PrivilegedSetting> {
    let first = rules.into_iter().find(|(applies, ..)| *applies);
    first.map(|(_, field, reason)| PrivilegedSetting { field, reason })
}

/// Returns `true` if the log stays on the node and no option contains an address, a path or control characters.
fn logs_locally(driver: &DriverConfig) -> bool {
    LOCAL_LOG_DRIVERS.contains(&driver.name.as_str())
        && driver.options.iter().all(|(option, value)| {
            LOG_OPTIONS.contains(&option.as_str())
                && !value.contains(char::is_control)
                && has_simple_templates(value)
        })
}

/// Returns `true` if all templates in the text only insert a known field. Other templates can create control characters,
/// for example with `{{"\n"}}`.
fn has_simple_templates(text: &str) -> bool {
    text.split("{{").skip(1).all(|template| {
        let field = template.split_once("}}").map(|(field, _)| field.trim());
        field.is_some_and(|field| LOG_TEMPLATE_FIELDS.contains(&field))
    })
}

/// Returns `true` if a DNS server has a loopback address. The DNS server of the node forwards the queries of a task, so
/// this address belongs to the node and not to the task.
fn has_local_nameserver(dns: &DnsConfig) -> bool {
    let addresses = dns.nameservers.iter().filter_map(|address| address.parse::<IpAddr>().ok());
    addresses
        .map(|address| address.to_canonical())
        .any(|address| address.is_loopback() || address.is_unspecified())
}

/// Returns the first privileged setting of a task, if any. Lists all fields of the spec, so that a new field does not
/// compile until it is classified here.
pub(super) fn privileged_setting(task: &TaskSpec) -> Option<PrivilegedSetting> {
    let TaskSpec {
        runtime,
        container,
        resources: _,
        restart: _,
        placement: _,
        networks,
        log_driver: _, // see `new_admin_setting`
        force_update: _,
        registry_auth: _,
        image_content: _, // set by managers
        trial: _,
    } = task;
    let ContainerSpec {
        image: _,
        labels: _,
        command: _,
        args: _,
        hostname: _,
        env: _,
        dir: _,
        user: _,
        groups: _,
        privileges,
        init: _,
        tty: _,
        open_stdin: _,
        read_only: _,
        mounts,
        stop_signal: _,
        stop_grace_period: _, // see `new_admin_setting`
        health: _,            // runs in the task, as its user
        hosts: _,
        dns: _, // see `new_admin_setting`
        secrets: _,
        configs: _,
        isolation: _, // applies to Windows only
        sysctls: _,   // the engine accepts only sysctls of the container's own namespaces
        capabilities_add,
        capabilities_drop: _,
        ulimits: _,       // can exhaust a node, but not take it over
        oom_score_adj: _, // can exhaust a node, but not take it over
        extra,
    } = container;
    let ContainerExtensions {
        privileged,
        devices,
        gpus,
        shm_bytes: _,
        security_options,
        cgroup_parent,
        cpuset_cpus: _,
        host_pid,
        host_ipc,
        exposed_ports: _,
        oci_runtime,
        ready: _,    // runs in the task, as its user
        pre_stop: _, // runs in the task, as its user
    } = extra;
    let adds_capabilities = !capabilities_add.iter().all(|name| is_default_capability(name));
    let has_options = !security_options.iter().all(|option| is_restriction(option));
    let weakens = privileges.as_ref().is_some_and(weakens_isolation);
    let on_host_network = networks.iter().any(|own| own.target == "host");
    let is_process = *runtime == RuntimeKind::Process;
    #[rustfmt::skip]
    let rules = [
        (mounts.iter().any(opens_host), "ContainerSpec.Mounts",        "a bind mount, or a volume driver with options, gives access to files of the node"),
        (*privileged,                   "ContainerSpec.Privileged",    "privileged mode gives full access to the node"),
        (!devices.is_empty(),           "ContainerSpec.Devices",       "a device is a part of the node"),
        (!gpus.is_empty(),              "ContainerSpec.Gpus",          "a device is a part of the node"),
        (adds_capabilities,             "ContainerSpec.CapabilityAdd", "capabilities that Docker does not give by default can give access to the node"),
        (weakens,                       "ContainerSpec.Privileges",    "other security profiles than the default ones weaken the isolation from the node"),
        (has_options,                   "ContainerSpec.SecurityOpt",   "security options can weaken the isolation from the node"),
        (!cgroup_parent.is_empty(),     "ContainerSpec.CgroupParent",  "another control group can belong to the node"),
        (*host_pid,                     "ContainerSpec.HostPid",       "the process namespace of the node gives access to its processes"),
        (*host_ipc,                     "ContainerSpec.HostIpc",       "the IPC namespace of the node gives access to the shared memory of its processes"),
        (!oci_runtime.is_empty(),       "ContainerSpec.OciRuntime",    "another runtime can weaken the isolation from the node"),
        (on_host_network,               "TaskTemplate.Networks",       "the host network gives access to services that only the node itself may use"),
        (is_process,                    "TaskTemplate.Runtime",        "a process task shares the network, the devices and the processes of its node"),
    ];
    first_setting(rules)
}

/// Returns `true` if the mount can give access to files of the node. Options of a volume driver can specify any path or
/// disk, for example `type=none,o=bind,device=/etc`.
fn opens_host(mount: &Mount) -> bool {
    match mount.kind {
        MountKind::Bind if mount.granted_role().is_some_and(|role| role < AccessRole::Admin) => false,
        MountKind::Bind | MountKind::NamedPipe | MountKind::Cluster => true,
        MountKind::Volume => {
            let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
            driver.is_some_and(|driver| {
                !matches!(driver.name.as_str(), "" | "local") || !driver.options.is_empty()
            })
        }
        MountKind::Project | MountKind::Tmpfs | MountKind::Image => false,
    }
}

fn is_default_capability(name: &str) -> bool {
    DEFAULT_CAPABILITIES.contains(&capability_name(name).as_str())
}

fn weakens_isolation(privileges: &Privileges) -> bool {
    let Privileges { no_new_privileges: _, selinux, seccomp, apparmor_mode, credential_spec } = privileges;
    let is_default = |mode: &str| matches!(mode, "" | "default");
    selinux.as_ref().is_some_and(|selinux| *selinux != Default::default())
        || seccomp.as_ref().is_some_and(|Seccomp { mode, .. }| !is_default(mode))
        || apparmor_mode.as_deref().is_some_and(|mode| !is_default(mode))
        || credential_spec.is_some()
}

fn is_restriction(option: &str) -> bool {
    matches!(option, "no-new-privileges" | "no-new-privileges=true" | "no-new-privileges:true")
}
