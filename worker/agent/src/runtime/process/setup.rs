//! Converts a task's spec to a [`ProcessLaunch`], which contains everything that the task's supervisor needs. Checks
//! the settings and resolves names.
//!
//! No setting is ignored silently: if a process task does not support it, the task is rejected with an error that names
//! the setting.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use model::limits::PROCESS_STOP_GRACE;
use model::object::TaskSpec;
use model::object::container::{ContainerExtensions, ContainerSpec, DriverConfig, HealthCheck, Privileges};
use model::object::ports::PortConfig;
use model::object::resources::GenericStock;

use super::cgroup::{CgroupPlan, TaskCgroup};
use super::folder::{ProcessLaunch, TaskFolder};
use super::log::LogBounds;
use super::program::Program;
use super::user::{self, TaskUser};
use super::{signal, ulimit};
use crate::runtime::{TaskSetup, dns_config};

/// Maximum size of one log file of a process task if its service does not set one. A full file is rotated.
const PROCESS_LOG_FILE_BYTES: u64 = 10 << 20;
/// Number of log files that are kept for a process task if its service does not set this number. The oldest file is
/// deleted first.
const PROCESS_LOG_FILES: u32 = 3;

/// Default value of `PATH` for process tasks.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the environment variable that identifies all processes of a task, even if they leave its session.
pub fn marker(task: &str) -> (String, String) {
    ("SWARM_TASK_ID".into(), task.into())
}

/// Environment variable with the task's own loopback address. The node looks for the task's ports at this address
/// first, so several tasks of a node can listen on the same port.
pub const ADDRESS: &str = "SWARM_TASK_ADDRESS";

/// Checks a task and returns how to run it. `ports` and `address` are already assigned. `plan` contains the task's
/// control groups, and `files` the folders of its secrets and configs.
pub fn launch(
    setup: &TaskSetup,
    folder: &TaskFolder,
    (ports, address): (Vec<PortConfig>, Ipv4Addr),
    plan: CgroupPlan,
    files: &[(&'static str, PathBuf)],
) -> anyhow::Result<ProcessLaunch> {
    let spec = &setup.spec.container;
    let refused = unsupported_settings(&setup.spec);
    if !refused.is_empty() {
        bail!("process tasks do not support: {}", refused.join(", "));
    }
    let command = [spec.command.as_slice(), &spec.args].concat();
    if command.first().is_none_or(String::is_empty) {
        bail!("a process task needs a command: the program to run");
    }
    if !spec.dir.is_empty() && !Path::new(&spec.dir).is_absolute() {
        bail!("the working folder '{}' is not an absolute path", spec.dir);
    }
    let owner = user::find(&spec.user, &spec.groups)?;
    let (bare, limiting): (Vec<&TaskCgroup>, Vec<&TaskCgroup>) =
        plan.groups.iter().partition(|group| group.has_no_limits());
    Ok(ProcessLaunch {
        service: setup.service,
        program: Program {
            command,
            env: environment(setup, &owner, (&ports, address), files),
            folder: (!spec.dir.is_empty()).then(|| spec.dir.clone().into()),
            work: folder.work(),
            identity: owner.identity,
            ulimits: spec.ulimits.iter().map(ulimit::checked).collect::<Result<_, _>>()?,
            groups: limiting.into_iter().map(TaskCgroup::procs_file).collect(),
            identifying_group: bare.first().map(|group| group.procs_file()),
            oom_score_adj: spec.oom_score_adj,
            no_new_privileges: spec.privileges.as_ref().is_some_and(|wanted| wanted.no_new_privileges),
        },
        groups: plan.groups,
        log: log_bounds(setup.spec.log_driver.as_ref())?,
        stop_signal: signal::parse(&spec.stop_signal)? as i32,
        stop_grace: spec.stop_grace_period.unwrap_or(PROCESS_STOP_GRACE),
        ports,
        health: health(spec.health.as_ref())?,
        is_attached: setup.spec.cluster_networks().next().is_some(),
        has_secret_variables: !setup.variables.is_empty(),
    })
}

/// Returns the requested settings that process tasks do not support. The patterns list every field, so that the
/// compiler reports each new field here.
fn unsupported_settings(spec: &TaskSpec) -> Vec<&'static str> {
    let ContainerSpec {
        image,
        labels: _, // only metadata
        command: _,
        args: _,
        hostname,
        env: _,
        dir: _,
        user: _,
        groups: _,
        privileges,
        init: _, // the supervisor always reaps processes, as an init process does
        tty,
        open_stdin,
        read_only,
        mounts,
        stop_signal: _,
        stop_grace_period: _,
        health: _,
        hosts,
        dns,
        secrets: _, // provided as files in folders of the task
        configs: _,
        isolation,
        sysctls,
        capabilities_add,
        capabilities_drop,
        ulimits: _,
        oom_score_adj: _,
        extra,
    } = &spec.container;
    let ContainerExtensions {
        privileged,
        devices,
        gpus,
        shm_bytes,
        security_options,
        cgroup_parent,
        cpuset_cpus,
        host_pid: _, // always the case
        host_ipc: _, // always the case
        exposed_ports: _,
        oci_runtime,
        ready: _,    // checked by the daemon
        pre_stop: _, // run by the daemon
    } = extra;
    let Privileges { no_new_privileges: _, selinux, seccomp, apparmor_mode, credential_spec } =
        &privileges.clone().unwrap_or_default();
    // Process tasks always run without confinement, so specs that disable confinement are accepted.
    let confined = |mode: &str| !matches!(mode, "unconfined" | "disabled");
    let settings = [
        (!image.is_empty(), "image"),
        (!hostname.is_empty(), "custom hostname"),
        (*tty, "terminal"),
        (*open_stdin, "standard input"),
        (*read_only, "read-only root"),
        (!mounts.is_empty(), "mounts"),
        (!hosts.is_empty(), "custom hosts file"),
        (dns.is_some(), "custom DNS settings"),
        (!matches!(isolation.as_str(), "" | "default"), "isolation"),
        (!sysctls.is_empty(), "sysctls"),
        (!capabilities_add.is_empty(), "added capabilities"),
        (!capabilities_drop.is_empty(), "dropped capabilities"),
        (*privileged, "privileged mode"),
        (!devices.is_empty(), "devices"),
        (!gpus.is_empty(), "GPUs"),
        (*shm_bytes != 0, "size of /dev/shm"),
        (!security_options.is_empty(), "security options"),
        (!cgroup_parent.is_empty(), "cgroup parent"),
        (!cpuset_cpus.is_empty(), "set of CPUs"),
        (!oci_runtime.is_empty(), "container runtime"),
        (selinux.as_ref().is_some_and(|selinux| !selinux.disable), "SELinux label"),
        (seccomp.as_ref().is_some_and(|seccomp| confined(&seccomp.mode)), "seccomp profile"),
        (apparmor_mode.as_deref().is_some_and(confined), "AppArmor profile"),
        (credential_spec.is_some(), "credential spec"),
        (spec.networks.iter().any(|network| network.network().is_none()), "networks"),
    ];
    settings.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name).collect()
}

/// Returns the complete environment of a task. Variables of the service override the defaults, except for the task's
/// ID, its address, and the folders of its secrets and configs.
fn environment(
    setup: &TaskSetup,
    owner: &TaskUser,
    (ports, address): (&[PortConfig], Ipv4Addr),
    files: &[(&'static str, PathBuf)],
) -> Vec<(String, String)> {
    let mut env: BTreeMap<String, String> = BTreeMap::new();
    env.insert("PATH".into(), PATH.into());
    env.insert("HOME".into(), owner.home.clone());
    env.insert("USER".into(), owner.name.clone());
    env.insert("HOSTNAME".into(), setup.node_hostname.clone());
    for port in ports {
        env.insert(format!("SWARM_PORT_{}", port.target), port.published.to_string());
    }
    if setup.spec.cluster_networks().next().is_some() {
        env.extend([dns_config::resolver_variable(address.into())]);
    }
    for grant in &setup.granted {
        let amount = match &grant.stock {
            GenericStock::Count(amount) => amount.to_string(),
            GenericStock::Named(names) => names.iter().cloned().collect::<Vec<_>>().join(","),
        };
        env.insert(format!("DOCKER_RESOURCE_{}", grant.kind.to_uppercase()), amount);
    }
    for entry in &setup.spec.container.env {
        match entry.split_once('=') {
            Some((name, value)) => env.insert(name.into(), value.into()),
            None => env.remove(entry),
        };
    }
    for (name, folder) in files {
        env.insert(name.to_string(), folder.to_string_lossy().into_owned());
    }
    env.insert(ADDRESS.into(), address.to_string());
    let (name, value) = marker(&setup.task.to_string());
    env.insert(name, value);
    env.into_iter().collect()
}

/// Returns the limits of the task's log, or `None` if its output is discarded. The daemon stores the logs of process
/// tasks itself, so only the names of Docker's simple log drivers and their size options are supported.
fn log_bounds(driver: Option<&DriverConfig>) -> anyhow::Result<Option<LogBounds>> {
    let mut bounds = LogBounds { file_bytes: PROCESS_LOG_FILE_BYTES, files: PROCESS_LOG_FILES };
    let Some(driver) = driver else { return Ok(Some(bounds)) };
    match driver.name.as_str() {
        "" | "local" | "json-file" => {}
        "none" => return Ok(None),
        other => bail!("process tasks do not support the log driver '{other}'"),
    }
    for (name, value) in &driver.options {
        let wrong = || format!("log option {name}: invalid value '{value}'");
        match name.as_str() {
            "max-size" => {
                let bytes = model::size::parse(value).ok().filter(|bytes| *bytes > 0);
                bounds.file_bytes = bytes.with_context(wrong)?.unsigned_abs();
            }
            "max-file" => {
                bounds.files = value.parse().ok().filter(|files| *files > 0).with_context(wrong)?;
            }
            other => bail!("process tasks do not support the log option '{other}'"),
        }
    }
    Ok(Some(bounds))
}

fn health(check: Option<&HealthCheck>) -> anyhow::Result<Option<HealthCheck>> {
    let Some(check) = check else { return Ok(None) };
    match check.test.first().map(String::as_str) {
        None | Some("NONE") => Ok(None),
        Some("CMD") if check.test.len() > 1 => Ok(Some(check.clone())),
        Some("CMD-SHELL") if check.test.len() == 2 => Ok(Some(check.clone())),
        Some(_) => {
            Err(anyhow!("health check must be [CMD, program, …] or [CMD-SHELL, line], not {:?}", check.test))
        }
    }
}

#[cfg(test)]
pub mod tests {
    use std::sync::Arc;

    use model::object::container::{self, Mount};
    use model::object::ports::{PortProtocol, PublishMode};
    use model::object::resources::GenericGrant;
    use model::object::service::NetworkAttachment;
    use model::object::{NetworkId, NodeId, ServiceId, TaskId, TaskSlot};

    use super::*;
    use crate::runtime::Predecessor;

    fn task(container: ContainerSpec) -> TaskSetup {
        TaskSetup {
            spec_number: 1,
            task: TaskId(7),
            service: ServiceId(1),
            service_name: "web".into(),
            service_labels: Default::default(),
            slot: TaskSlot::Number(1),
            predecessor: Predecessor::MayRun,
            name: "web.1.x".into(),
            node: NodeId(1),
            node_hostname: "here".into(),
            spec: Arc::new(TaskSpec { container, ..TaskSpec::default() }),
            ports: Vec::new(),
            granted: Vec::new(),
            files: Vec::new(),
            variables: Default::default(),
            addresses: Vec::new(),
            data: Vec::new(),
            sandbox: None,
            group: None,
        }
    }

    fn launched(setup: &TaskSetup) -> anyhow::Result<ProcessLaunch> {
        let files = [("SWARM_SECRETS_DIR", "/run/x/secrets".into())];
        let given = (setup.ports.clone(), Ipv4Addr::new(127, 128, 0, 1));
        launch(setup, &TaskFolder::new("/tasks/x".into()), given, CgroupPlan::default(), &files)
    }

    fn runs(change: impl FnOnce(&mut ContainerSpec)) -> anyhow::Result<ProcessLaunch> {
        let mut container = ContainerSpec { command: vec!["run".into()], ..ContainerSpec::default() };
        change(&mut container);
        launched(&task(container))
    }

    #[test]
    fn unsupported_settings_are_rejected() {
        let error = runs(|spec| {
            spec.mounts.push(Mount::default());
            spec.image = "nginx".into();
            spec.sysctls.insert("a".into(), "b".into());
            spec.extra.gpus = "all".into();
        });
        assert_eq!(
            error.unwrap_err().to_string(),
            "process tasks do not support: image, mounts, sysctls, GPUs"
        );
        assert!(runs(|spec| drop(spec.labels.insert("a".into(), "b".into()))).is_ok());
    }

    #[test]
    fn invalid_settings_are_rejected_before_start() {
        let ulimit = container::Ulimit { name: "wishes".into(), soft: 1, hard: 1 };
        let cases: [(&str, anyhow::Result<ProcessLaunch>); 6] = [
            ("needs a command", runs(|spec| spec.command.clear())),
            ("not an absolute path", runs(|spec| spec.dir = "here".into())),
            ("user 'nosuchuser' does not exist", runs(|spec| spec.user = "nosuchuser".into())),
            ("invalid stop signal", runs(|spec| spec.stop_signal = "SIGWISH".into())),
            ("unknown ulimit", runs(|spec| spec.ulimits.push(ulimit))),
            (
                "health check must be",
                runs(|spec| {
                    spec.health = Some(HealthCheck { test: vec!["true".into()], ..HealthCheck::default() })
                }),
            ),
        ];
        for (part, result) in cases {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn environment_is_complete_and_protected() {
        let mut setup = task(ContainerSpec {
            command: vec!["run".into()],
            env: vec![
                "HOME=/elsewhere".into(),
                "EMPTY=".into(),
                "USER".into(),
                "SWARM_TASK_ID=forged".into(),
                "SWARM_TASK_ADDRESS=0.0.0.0".into(),
            ],
            ..ContainerSpec::default()
        });
        setup.granted = vec![
            GenericGrant { kind: "gpu".into(), stock: GenericStock::Named(["a".into(), "b".into()].into()) },
            GenericGrant { kind: "ssd".into(), stock: GenericStock::Count(2) },
        ];
        setup.ports = vec![PortConfig {
            name: String::new(),
            protocol: PortProtocol::Tcp,
            target: 80,
            published: 8080,
            mode: PublishMode::Host,
        }];
        let env = launched(&setup).unwrap().program.env;
        let lines: Vec<String> = env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let expected = [
            "DOCKER_RESOURCE_GPU=a,b",
            "DOCKER_RESOURCE_SSD=2",
            "EMPTY=",
            "HOME=/elsewhere",
            "HOSTNAME=here",
            &format!("PATH={PATH}"),
            "SWARM_PORT_80=8080",
            "SWARM_SECRETS_DIR=/run/x/secrets",
            "SWARM_TASK_ADDRESS=127.128.0.1",
            "SWARM_TASK_ID=0000000000000000000000007",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn attached_task_gets_dns_server_address() {
        let mut setup = task(ContainerSpec { command: vec!["run".into()], ..ContainerSpec::default() });
        let network = |target: String| NetworkAttachment { target, ..NetworkAttachment::default() };
        let on_one = vec![network(NetworkId(5).to_string())];
        for (networks, expected) in [(Vec::new(), None), (on_one, Some("127.128.0.1:1053"))] {
            Arc::make_mut(&mut setup.spec).networks = networks;
            let launch = launched(&setup).unwrap();
            let given = launch.program.env.iter().find(|(name, _)| name == "SWARM_DNS");
            assert_eq!(given.map(|(_, value)| value.as_str()), expected);
            assert_eq!(launch.is_attached, expected.is_some());
        }
    }

    #[test]
    fn log_options_set_size_limits() {
        let driver = |name: &str, options: &[(&str, &str)]| {
            let options = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            log_bounds(Some(&DriverConfig { name: name.into(), options }))
                .map_err(|error| format!("{error:#}"))
        };
        let bounds = |file_bytes, files| Ok(Some(LogBounds { file_bytes, files }));
        assert_eq!(Ok(log_bounds(None).unwrap()), bounds(PROCESS_LOG_FILE_BYTES, PROCESS_LOG_FILES));
        assert_eq!(driver("none", &[]), Ok(None));
        assert_eq!(driver("json-file", &[("max-size", "64k"), ("max-file", "5")]), bounds(64 << 10, 5));
        for (name, options) in [
            ("syslog", &[][..]),
            ("local", &[("max-size", "0")]),
            ("local", &[("max-size", "99999999999999g")]),
            ("local", &[("max-size", "é")]),
            ("local", &[("max-file", "many")]),
            ("local", &[("tag", "x")]),
        ] {
            assert!(driver(name, options).is_err(), "{name} {options:?}");
        }
    }
}
