//! Settings of a service that can give its tasks root access to their nodes, and who may use them. Pure.
//!
//! Operators decide what runs in the cluster, but do not administer its machines. With one bind mount, they could do
//! both. These settings therefore need the role `admin`, unless an admin has set `ClusterSpec::privileged_operators`.
//!
//! Not here: the role that each request needs (`routes`). Containers that are created directly through the Docker
//! Engine need no check, because only admins may use the engine.

use std::net::IpAddr;
use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use common::object::container::{
    ContainerExtensions, ContainerSpec, DnsConfig, DriverConfig, Mount, MountKind, Privileges, Seccomp,
};
use common::object::labels::{OPERATORS_LABEL, OperatorAccess, operator_access};
use common::object::project::ProjectFolderName;
use common::object::service::RuntimeKind;
use common::object::{AccessRole, Network, Payload, ServiceMode, ServiceSpec, Task, TaskSpec};

use crate::http::error::ApiError;
use crate::lookup::needed_specs;

/// Capabilities that Docker gives to each container by default. They are not privileged: adding one of them only
/// reverts a part of `--cap-drop`.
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

/// A setting that only admins may use, and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PrivilegedSetting {
    field: &'static str,
    reason: &'static str,
}

/// Checks whether a caller with this role may write these changes.
///
/// If an admin has given a service a privileged setting, an operator may still remove, scale and restart the service,
/// and change its update options. Other changes could replace the privileged program, or change its input or its
/// behaviour.
///
/// Also records in each spec of a service whether it has privileged settings, and sets `rollback_forbidden` in each
/// earlier spec that the caller may not set. If the update fails, the automatic rollback skips these specs, because an
/// admin may have replaced them for a reason.
pub fn authorize(role: AccessRole, tables: &Tables, changes: &mut [ProposedChange]) -> Result<(), ApiError> {
    let is_limited = is_limited(role, tables);
    changes.iter_mut().try_for_each(|change| match change {
        ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            let current = tables.services.get(next.id).map(|current| &**current.spec());
            let check = |spec: &ServiceSpec| {
                check_grant(role, current, spec)?;
                if is_limited { check_spec(current, spec) } else { Ok(()) }
            };
            check(next.spec())?;
            let next = Arc::make_mut(next);
            next.current.privileged = privileged_setting(&next.current.spec.task).is_some();
            for version in next.earlier.values_mut() {
                version.privileged = privileged_setting(&version.spec.task).is_some();
                version.rollback_forbidden = check(&version.spec).is_err();
            }
            Ok(())
        }
        ProposedChange::Payload(ObjectWrite::Update { value, .. }) if is_limited => {
            check_payload(tables, value).and_then(|()| check_route_secret(tables, value))
        }
        ProposedChange::Payload(ObjectWrite::Create(value)) if is_limited => {
            check_route_secret(tables, value)
        }
        ProposedChange::Network(write) if is_limited => check_network(tables, write),
        ProposedChange::Service(ObjectWrite::Remove { .. })
        | ProposedChange::Payload(_)
        | ProposedChange::Cluster(_)
        | ProposedChange::Node(_)
        | ProposedChange::Task(_)
        | ProposedChange::Network(_)
        | ProposedChange::StackRevision(_)
        | ProposedChange::VolumeCopy(_)
        | ProposedChange::TrialRecord(_)
        | ProposedChange::Attachment(_) => Ok(()),
    })
}

/// Checks whether a caller with this role may connect to all ports of a task. Ports that the service does not publish,
/// such as those of a proxy for the Docker Engine, can give the same access as the task's privileged setting.
pub fn authorize_connection(role: AccessRole, tables: &Tables, task: &Task) -> Result<(), ApiError> {
    if !is_limited(role, tables) {
        return Ok(());
    }
    let service = tables.services.get(task.service);
    let Some(spec) = service.and_then(|service| service.spec_at(task.spec)) else {
        return Err(ApiError::not_found(format!("the spec of task {} was removed", task.id)));
    };
    match privileged_setting(&spec.task) {
        None => Ok(()),
        Some(PrivilegedSetting { field, reason }) => Err(forbidden(format!(
            "service {} uses {field}, so connections to its ports need the role admin: {reason}",
            spec.name
        ))),
    }
}

/// Returns `true` if callers with this role may not use privileged settings. Only admins may use them, unless
/// `privileged_operators` is set in the cluster's settings.
pub fn is_limited(role: AccessRole, tables: &Tables) -> bool {
    let allowed = tables.cluster().is_some_and(|cluster| cluster.spec.privileged_operators);
    role < AccessRole::Admin && !allowed
}

/// Rejects a new program whose tasks would have a higher role on their socket than the caller.
fn check_grant(role: AccessRole, current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    match next.task.container.granted_role() {
        Some(granted) if granted > role && !current.is_some_and(|current| runs_the_same(current, next)) => {
            Err(ApiError::needs_role(format!(
                "granting the role {granted} to tasks needs the role {granted}. Use --grant {role}, or ask an admin"
            )))
        }
        Some(_) | None => Ok(()),
    }
}

fn check_spec(current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    if let Some(PrivilegedSetting { field, reason }) =
        node_program_setting(current.map(|current| &current.task), &next.task)
    {
        return Err(forbidden(format!("{field} needs the role admin: {reason}")));
    }
    let Some(PrivilegedSetting { field, reason }) = privileged_setting(&next.task) else { return Ok(()) };
    match current {
        Some(current) if runs_the_same(current, next) => Ok(()),
        Some(current) if privileged_setting(&current.task).is_some() => {
            let service = format!("service {}", next.name);
            let message = format!(
                "{service} uses {field}, so every change except scaling and restarting needs the role admin: {reason}"
            );
            Err(forbidden(message).with_subject(service))
        }
        Some(_) | None => Err(forbidden(format!("{field} needs the role admin: {reason}"))),
    }
}

/// Rejects a new version of a secret or config that a privileged service uses, because the new data could be a script
/// or settings of the privileged program. Only called for callers who may not use privileged settings.
fn check_payload(tables: &Tables, next: &Payload) -> Result<(), ApiError> {
    if !is_rotated(tables, next) {
        return Ok(());
    }
    for service in tables.services.iter().filter(|service| !service.removed) {
        let specs = needed_specs(tables, service);
        let tasks = specs.iter().filter_map(|number| service.spec_at(*number)).map(|spec| &spec.task);
        let mut using = tasks.filter(|task| {
            task.container.references().any(|(_, reference)| reference.payload() == Some(next.id))
        });
        if let Some(PrivilegedSetting { field, reason }) = using.find_map(privileged_setting) {
            return Err(forbidden(format!(
                "service {} uses {} {} together with {field}, so a new version needs the role admin: {reason}",
                service.name(),
                next.kind,
                next.spec.name
            )));
        }
    }
    Ok(())
}

/// Rejects a new value for the passwords or the certificate of a privileged service's route. Labels refer to secrets by
/// name, so a new secret counts as well.
fn check_route_secret(tables: &Tables, next: &Payload) -> Result<(), ApiError> {
    let is_new = tables.payloads.get(next.id).is_none() || is_rotated(tables, next);
    let mut privileged =
        tables.services.iter().filter(|service| is_new && !service.removed && service.current.privileged);
    match privileged.find(|service| cluster_state::http::secret_names(service).contains(&next.spec.name)) {
        None => Ok(()),
        Some(service) => Err(forbidden(format!(
            "{} protects a route of the privileged service {}, so its value needs the role admin",
            next.spec.name,
            service.name()
        ))),
    }
}

/// Returns `true` if the write adds a new version to a stored secret or config.
pub(super) fn is_rotated(tables: &Tables, next: &Payload) -> bool {
    tables.payloads.get(next.id).is_some_and(|current| current.newest().number != next.newest().number)
}

/// Rejects a change of the label that decides whether operators may use a network, and the removal of a network that
/// they may not use. Otherwise, they could replace it with a network of the same name that they may use.
fn check_network(tables: &Tables, write: &ObjectWrite<Network>) -> Result<(), ApiError> {
    let label = |network: &Network| network.spec.labels.get(OPERATORS_LABEL).cloned();
    let current = tables.networks.get(write.id());
    let action = match write {
        ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. } => (label(next)
            != current.and_then(|current| label(current)))
        .then(|| format!("setting the label {OPERATORS_LABEL} of network {}", next.spec.name)),
        ObjectWrite::Remove { .. } => current
            .filter(|current| operator_access(&current.spec.labels) == Some(OperatorAccess::Deny))
            .map(|current| format!("removing network {}, which only admins may use,", current.spec.name)),
    };
    action.map_or(Ok(()), |action| Err(forbidden(format!("{action} needs the role admin"))))
}

fn forbidden(reason: String) -> ApiError {
    let message = format!(
        "{reason}. Ask an admin to do this, or to allow it to all operators with `swarm update --privileged-operators`"
    );
    ApiError::needs_role(message)
}

/// Returns `true` if both specs run the same program with the same settings. Ignores the number of tasks, the update
/// and rollback options, `--force` and the registry credentials.
pub(super) fn runs_the_same(current: &ServiceSpec, next: &ServiceSpec) -> bool {
    let program = |spec: &ServiceSpec| ServiceSpec {
        mode: ServiceMode::default(),
        update: None,
        rollback: None,
        task: TaskSpec { force_update: 0, registry_auth: None, ..spec.task.clone() },
        ..spec.clone()
    };
    program(current) == program(next)
}

/// Returns the first new setting, if any, with which programs of the node connect to an address or write a text that the
/// caller chooses. These programs run as root in the network of the node, and reach services that only the node may use.
///
/// In contrast to privileged settings, such a setting does not give the task any access. If an admin has set it,
/// operators may therefore change everything else, and connect to the task.
fn node_program_setting(current: Option<&TaskSpec>, next: &TaskSpec) -> Option<PrivilegedSetting> {
    let logs_to_new_target = current.is_none_or(|current| current.log_driver != next.log_driver)
        && next.log_driver.as_ref().is_some_and(|driver| !logs_locally(driver));
    let has_new_dns = current.is_none_or(|current| current.container.dns != next.container.dns)
        && next.container.dns.as_ref().is_some_and(has_local_nameserver);
    #[rustfmt::skip]
    let rules = [
        (logs_to_new_target, "TaskTemplate.LogDriver",  "log drivers and options with an address, a path or control characters give access to programs that only the node itself may use"),
        (has_new_dns,        "ContainerSpec.DNSConfig", "a DNS server on a loopback address is a program that only the node itself may use"),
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

/// Returns `true` if tasks with this spec can get root access to their nodes.
pub fn is_privileged(task: &TaskSpec) -> bool {
    privileged_setting(task).is_some()
}

/// Returns the first privileged setting of a task, if any. Lists all fields of the spec, so that a new field does not
/// compile until it is classified here.
fn privileged_setting(task: &TaskSpec) -> Option<PrivilegedSetting> {
    let TaskSpec {
        runtime,
        container,
        resources: _,
        restart: _,
        placement: _,
        networks,
        log_driver: _, // see `node_program_setting`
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
        user,
        groups,
        privileges,
        init: _,
        tty: _,
        open_stdin: _,
        read_only: _,
        mounts,
        stop_signal: _,
        stop_grace_period: _,
        health: _, // runs in the task, as its user
        hosts: _,
        dns: _, // see `node_program_setting`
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
        oci_runtime,
        ready: _,    // runs in the task, as its user
        pre_stop: _, // runs in the task, as its user
    } = extra;
    let adds_capabilities = !capabilities_add.iter().all(|name| is_default_capability(name));
    let has_options = !security_options.iter().all(|option| is_restriction(option));
    let weakens = privileges.as_ref().is_some_and(weakens_isolation);
    let on_host_network = networks.iter().any(|own| own.target == "host");
    let can_be_root = *runtime == RuntimeKind::Process && !(is_nobody(user) && groups.is_empty());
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
        (!oci_runtime.is_empty(),       "ContainerSpec.OciRuntime",    "another runtime can weaken the isolation from the node"),
        (on_host_network,               "TaskTemplate.Networks",       "the host network gives access to services that only the node itself may use"),
        (can_be_root,                   "ContainerSpec.User",          "a process task can become root unless it runs as the user nobody"),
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
        MountKind::Project => ProjectFolderName::of_mount(mount).is_some_and(|name| name.is_privileged),
        MountKind::Tmpfs | MountKind::Image => false,
    }
}

fn is_default_capability(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    DEFAULT_CAPABILITIES.contains(&name.strip_prefix("CAP_").unwrap_or(&name))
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

/// Returns `true` if the process runs as the unprivileged user `nobody`. An empty user means the user of the daemon,
/// which is root on most nodes. Any other account can belong to a group with root access, such as `docker` or `sudo`,
/// and only the node knows its groups.
fn is_nobody(user: &str) -> bool {
    matches!(user, "nobody" | "65534" | "65534:65534")
}

#[cfg(test)]
#[path = "privileges_test.rs"]
mod tests;
