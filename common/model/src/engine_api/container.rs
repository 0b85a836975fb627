//! `ContainerSpec` of a service: what a task runs, and with which settings.
//!
//! Durations are in nanoseconds. Members that Docker's API does not have are marked as extensions.

use std::collections::BTreeMap;

use super::document::document;

document! {
    pub struct ContainerSpec {
        when_set:
        pub image: String,
        pub labels: BTreeMap<String, String>,
        /// Command that replaces the entrypoint of the image.
        pub command: Vec<String>,
        pub args: Vec<String>,
        pub hostname: String,
        pub env: Vec<String>,
        pub dir: String,
        pub user: String,
        pub groups: Vec<String>,
        pub privileges: Option<Privileges>,
        pub init: Option<bool>,
        pub stop_signal: String,
        /// Always set in responses. Docker omits `false`, and Ansible then detects a difference in each run.
        #[serde(rename = "TTY")]
        pub tty: Option<bool>,
        pub open_stdin: bool,
        /// Always set in responses, like `tty`.
        pub read_only: Option<bool>,
        pub mounts: Vec<Mount>,
        pub stop_grace_period: Option<i64>,
        #[serde(rename = "Healthcheck")]
        pub health_check: Option<HealthCheck>,
        /// Additional entries for `/etc/hosts`, in the form `IP name…`.
        pub hosts: Vec<String>,
        #[serde(rename = "DNSConfig")]
        pub dns_config: Option<DnsConfig>,
        pub secrets: Vec<SecretReference>,
        pub configs: Vec<ConfigReference>,
        pub isolation: String,
        pub sysctls: BTreeMap<String, String>,
        pub capability_add: Vec<String>,
        pub capability_drop: Vec<String>,
        pub ulimits: Vec<Ulimit>,
        pub oom_score_adj: i64,
        /// Runs the container with extended privileges. This member and all members below it are extensions to Docker's
        /// API.
        pub privileged: bool,
        pub devices: Vec<Device>,
        /// GPUs for the container, as in `docker run --gpus`.
        pub gpus: String,
        /// Size of `/dev/shm` in bytes.
        pub shm_size: i64,
        pub security_opt: Vec<String>,
        pub cgroup_parent: String,
        pub cpuset_cpus: String,
        /// Uses the process namespace of the node.
        pub host_pid: bool,
        /// Uses the IPC namespace of the node.
        pub host_ipc: bool,
        /// Ports such as `80/tcp`, as in `docker run --expose`.
        pub exposed_ports: Vec<String>,
        /// Name of a runtime of the Docker Engine, as in `docker run --runtime`.
        pub oci_runtime: String,
        pub ready_check: Option<ReadyCheck>,
        /// Command that runs in the task before its stop signal is sent.
        pub pre_stop: Vec<String>,
    }

    pub struct Device {
        when_set:
        pub path_on_host: String,
        pub path_in_container: String,
        pub cgroup_permissions: String,
    }

    /// Extension to Docker's API: checks when a task can accept connections. Exactly one of `test`, `http` and `tcp` is
    /// set.
    pub struct ReadyCheck {
        when_set:
        /// Command that checks in the task whether the task can accept connections: a program and its arguments.
        pub test: Vec<String>,
        pub http: Option<HttpProbe>,
        pub tcp: Option<TcpProbe>,
        pub interval: i64,
        pub timeout: i64,
    }

    pub struct HttpProbe {
        when_set:
        pub port: i64,
        pub path: String,
    }

    pub struct TcpProbe {
        when_set:
        pub port: i64,
    }

    pub struct Privileges {
        always:
        pub credential_spec: Option<CredentialSpec>,
        #[serde(rename = "SELinuxContext")]
        pub selinux_context: Option<SelinuxContext>,

        when_set:
        pub seccomp: Option<Seccomp>,
        pub app_armor: Option<AppArmor>,
        pub no_new_privileges: bool,
    }

    pub struct CredentialSpec {
        always:
        pub config: String,
        pub file: String,
        pub registry: String,
    }

    pub struct SelinuxContext {
        always:
        pub disable: bool,
        pub user: String,
        pub role: String,
        #[serde(rename = "Type")]
        pub kind: String,
        pub level: String,
    }

    pub struct Seccomp {
        when_set:
        pub mode: String,
        /// Seccomp profile in JSON, base64-encoded.
        pub profile: String,
    }

    pub struct AppArmor {
        when_set:
        pub mode: String,
    }

    pub struct Mount {
        when_set:
        #[serde(rename = "Type")]
        pub kind: String,
        pub source: String,
        pub target: String,
        pub read_only: bool,
        pub consistency: String,
        pub bind_options: Option<BindOptions>,
        pub volume_options: Option<VolumeOptions>,
        pub image_options: Option<ImageOptions>,
        pub tmpfs_options: Option<TmpfsOptions>,
    }

    pub struct BindOptions {
        when_set:
        pub propagation: String,
        pub non_recursive: bool,
        pub create_mountpoint: bool,
        pub read_only_non_recursive: bool,
        pub read_only_force_recursive: bool,
    }

    pub struct VolumeOptions {
        when_set:
        pub no_copy: bool,
        pub labels: BTreeMap<String, String>,
        pub subpath: String,
        pub driver_config: Option<Driver>,
    }

    pub struct ImageOptions {
        when_set:
        pub subpath: String,
    }

    pub struct TmpfsOptions {
        when_set:
        pub size_bytes: i64,
        pub mode: u32,
        pub options: Vec<Vec<String>>,
    }

    /// A driver and its options, such as a volume driver, a log driver or a secret driver.
    pub struct Driver {
        when_set:
        pub name: String,
        pub options: BTreeMap<String, String>,
    }

    pub struct HealthCheck {
        when_set:
        pub test: Vec<String>,
        pub interval: i64,
        pub timeout: i64,
        pub start_period: i64,
        pub start_interval: i64,
        pub retries: i64,
    }

    pub struct DnsConfig {
        when_set:
        pub nameservers: Vec<String>,
        pub search: Vec<String>,
        pub options: Vec<String>,
    }

    pub struct SecretReference {
        always:
        pub file: Option<FileTarget>,
        #[serde(rename = "SecretID")]
        pub secret_id: String,
        pub secret_name: String,

        when_set:
        /// Extension to Docker's API: version of the secret that the task receives. With 0, the service keeps the
        /// version that it already uses, or uses the newest version if the secret is new to it. If `refresh` is set,
        /// the task always receives the newest version.
        pub version: u64,
        /// Extension to Docker's API: if set, running tasks get the new content of the file when the secret gets a new
        /// version. The value is the signal that a task then receives, or an empty text for no signal.
        pub refresh: Option<String>,
    }

    pub struct ConfigReference {
        always:
        #[serde(rename = "ConfigID")]
        pub config_id: String,
        pub config_name: String,

        when_set:
        /// Extension to Docker's API: version of the config that the task receives. With 0, the service keeps the
        /// version that it already uses, or uses the newest version if the config is new to it. If `refresh` is set,
        /// the task always receives the newest version.
        pub version: u64,
        /// Extension to Docker's API: if set, running tasks get the new content of the file when the config gets a new
        /// version. The value is the signal that a task then receives, or an empty text for no signal.
        pub refresh: Option<String>,
        pub file: Option<FileTarget>,
        /// Set if the config is not a file in the task, but is used by a credential spec.
        pub runtime: Option<RuntimeTarget>,
    }

    pub struct FileTarget {
        always:
        pub name: String,
        #[serde(rename = "UID")]
        pub uid: String,
        #[serde(rename = "GID")]
        pub gid: String,
        pub mode: u32,
    }

    pub struct RuntimeTarget {}

    pub struct Ulimit {
        always:
        pub name: String,
        pub hard: i64,
        pub soft: i64,
    }
}
