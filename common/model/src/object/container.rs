//! What a task runs: an image or a program, and all settings for its start.
//!
//! All runtimes use the same type. Each runtime reports the settings that it does not support.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::words::words;
use super::{PayloadId, PayloadKind};
use crate::policy::{Labels, Policy};
use crate::wire::codec::is_default;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Image reference. Empty for a process task.
    pub image: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// Command that replaces the entrypoint of the image. For a process task, the program to run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub command: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub args: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname: String,
    /// Environment variables in the form `NAME=value`. The values can contain templates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub env: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub dir: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub user: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub privileges: Option<Privileges>,
    /// Runs a small init process as the first process in the container. `None` means the default of the Docker Engine.
    #[serde(default, skip_serializing_if = "is_default")]
    pub init: Option<bool>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub tty: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub open_stdin: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_only: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub mounts: Vec<Mount>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub stop_signal: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub stop_grace_period: Option<Duration>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub health: Option<HealthCheck>,
    /// Additional entries for `/etc/hosts`, in the form `IP name…`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hosts: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub dns: Option<DnsConfig>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub secrets: Vec<FileReference>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub configs: Vec<FileReference>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub isolation: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sysctls: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub capabilities_add: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub capabilities_drop: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ulimits: Vec<Ulimit>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub oom_score_adj: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub extra: ContainerExtensions,
}

/// Settings that Docker's services do not have, although their users often request them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerExtensions {
    #[serde(default, skip_serializing_if = "is_default")]
    pub privileged: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub devices: Vec<DeviceMapping>,
    /// GPUs for the container, as in `docker run --gpus`: `all`, a number, or `device=…`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gpus: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub shm_bytes: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub security_options: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub cgroup_parent: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub cpuset_cpus: String,
    /// Uses the process namespace of the node, as in `docker run --pid host`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_pid: bool,
    /// Uses the IPC namespace of the node, as in `docker run --ipc host`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_ipc: bool,
    /// Ports such as `80/tcp` that the container lists in addition to those of its image. Proxies read them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exposed_ports: Vec<String>,
    /// Name of a runtime of the Docker Engine, as in `docker run --runtime`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub oci_runtime: String,
    /// Check that decides when the task can accept connections. It is independent of the health check.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ready: Option<ReadyCheck>,
    /// Command that runs in the task before the stop signal is sent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pre_stop: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceMapping {
    pub host: String,
    pub container: String,
    /// Permitted access to the device: a combination of `r`, `w` and `m`.
    pub permissions: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Privileges {
    pub no_new_privileges: bool,
    pub selinux: Option<Selinux>,
    /// Seccomp mode: `default`, `unconfined`, or `custom` with a profile.
    pub seccomp: Option<Seccomp>,
    /// AppArmor mode: `default` or `disabled`.
    pub apparmor_mode: Option<String>,
    /// Credential spec for Windows. Docker containers ignore it, and process tasks reject it. It counts as a privileged
    /// setting.
    pub credential_spec: Option<CredentialSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selinux {
    pub disable: bool,
    pub user: String,
    pub role: String,
    pub kind: String,
    pub level: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seccomp {
    pub mode: String,
    #[serde(with = "serde_bytes")]
    pub profile: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialSpec {
    pub config: String,
    pub file: String,
    pub registry: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub kind: MountKind,
    pub source: String,
    pub target: String,
    pub read_only: bool,
    pub consistency: String,
    pub bind: Option<BindOptions>,
    pub volume: Option<VolumeOptions>,
    pub tmpfs: Option<TmpfsOptions>,
    pub image_subpath: Option<String>,
}

impl Mount {
    /// Returns the policy of the labels in the volume options.
    pub fn policy(&self) -> Option<&Policy> {
        Some(self.volume.as_ref()?.labels.policy())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MountKind {
    Bind,
    #[default]
    Volume,
    Tmpfs,
    NamedPipe,
    Cluster,
    Image,
    /// Files of a Compose project that travel with their stack (module `project`).
    Project,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindOptions {
    pub propagation: String,
    pub non_recursive: bool,
    pub create_mountpoint: bool,
    pub read_only_non_recursive: bool,
    pub read_only_force_recursive: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOptions {
    pub no_copy: bool,
    pub labels: Labels,
    pub driver: Option<DriverConfig>,
    pub subpath: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TmpfsOptions {
    pub size_bytes: i64,
    pub mode: u32,
    pub options: Vec<Vec<String>>,
}

/// A driver and its options, such as a volume driver, a log driver or a secret driver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverConfig {
    pub name: String,
    pub options: BTreeMap<String, String>,
}

/// Health check of a task. An unhealthy task is stopped and counts as failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// Command of the check: `["NONE"]`, `["CMD", program, args…]` or `["CMD-SHELL", line]`. If empty, the health check
    /// of the image applies.
    pub test: Vec<String>,
    /// Time between two checks. In this field and all following fields, zero means the value in the image, or else
    /// Docker's default.
    pub interval: Duration,
    pub timeout: Duration,
    pub start_period: Duration,
    pub start_interval: Duration,
    pub retries: u32,
}

/// Check that decides when a task can accept connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyCheck {
    pub probe: ReadyProbe,
    /// Time between two checks. Zero means 1 s, also for `timeout`.
    pub interval: Duration,
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadyProbe {
    Command(Vec<String>),
    /// HTTP request. The task is ready if the status of the response is below 400.
    Http {
        port: u16,
        path: String,
    },
    Tcp {
        port: u16,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsConfig {
    pub nameservers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

/// Reference to a secret or config that the task receives as a file, or to a secret for a variable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileReference {
    pub id: String,
    pub name: String,
    /// Path of the file in the task, or `env:NAME` for a variable. `None` if the task does not receive the value, as for
    /// a credential spec.
    pub target: Option<String>,
    pub uid: String,
    pub gid: String,
    pub mode: u32,
    /// Version of the secret or config. In a request, 0 means the version that the service already uses, or else the
    /// newest version.
    pub version: u64,
    /// `true` if the client set `version`. Otherwise, the API omits the version, because clients compare the references
    /// that they sent with those in responses.
    pub version_is_set: bool,
    /// If set, the file follows the newest version while the task runs. The task receives this signal after each
    /// change, or no signal if the text is empty. If `None`, a new version requires an update of the service, which
    /// creates new tasks.
    pub refresh: Option<String>,
}

/// Returns the name of the variable if the target of a secret has the form `env:NAME`.
///
/// The name is part of the target, because Docker's clients drop unknown fields when they update a service.
pub fn target_variable(target: &str) -> Option<&str> {
    target.strip_prefix("env:")
}

impl FileReference {
    /// Returns the ID of the secret or config, or `None` if `id` is not a valid ID.
    pub fn payload(&self) -> Option<PayloadId> {
        self.id.parse().ok()
    }

    /// Returns the ID of the secret or config that the node of the task needs, and the required version. The version is
    /// `None` if the task uses the newest one. Returns `None` if the task does not receive a file, as for a credential
    /// spec for Windows.
    pub fn required_payload(&self) -> Option<(PayloadId, Option<u64>)> {
        self.target.as_ref()?;
        let follows = self.version == 0 || self.refresh.is_some();
        Some((self.payload()?, (!follows).then_some(self.version)))
    }
}

impl ContainerSpec {
    /// Returns all references to secrets and configs, including duplicates.
    pub fn references(&self) -> impl Iterator<Item = (PayloadKind, &FileReference)> {
        let secrets = self.secrets.iter().map(|reference| (PayloadKind::Secret, reference));
        secrets.chain(self.configs.iter().map(|reference| (PayloadKind::Config, reference)))
    }

    /// Returns the same references as `references`, but mutable.
    pub fn references_mut(&mut self) -> impl Iterator<Item = (PayloadKind, &mut FileReference)> {
        let secrets = self.secrets.iter_mut().map(|reference| (PayloadKind::Secret, reference));
        secrets.chain(self.configs.iter_mut().map(|reference| (PayloadKind::Config, reference)))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    pub name: String,
    pub soft: i64,
    pub hard: i64,
}

words!(
    MountKind,
    "mount type",
    "bind, volume, tmpfs, npipe, cluster or image",
    Bind = "bind",
    Volume = "volume",
    Tmpfs = "tmpfs",
    NamedPipe = "npipe",
    Cluster = "cluster",
    Image = "image",
    Project = "project",
);
