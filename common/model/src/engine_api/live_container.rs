//! Responses about a task that is a process without a container, for `docker inspect`, `top`, `stats`, `wait` and `cp`.
//! They contain only those of Docker's members that also apply to a process. For containers, the Docker Engine creates
//! these responses.

use std::collections::BTreeMap;

use serde::Serialize;

/// Response to `GET /containers/{id}/json` for a task that is a process without a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerInspect {
    pub id: String,
    pub name: String,
    pub created: String,
    pub path: String,
    pub args: Vec<String>,
    pub state: ContainerState,
    pub image: String,
    pub platform: String,
    pub restart_count: u32,
    pub host_config: ContainerHostConfig,
    pub config: ContainerConfig,
    pub mounts: Vec<String>,
    pub network_settings: ContainerNetworkSettings,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerState {
    pub status: String,
    pub running: bool,
    pub paused: bool,
    pub restarting: bool,
    pub dead: bool,
    pub pid: i64,
    pub exit_code: i64,
    pub error: String,
    pub started_at: String,
    pub finished_at: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerHostConfig {
    pub network_mode: String,
    pub memory: i64,
    pub nano_cpus: i64,
    pub pids_limit: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerConfig {
    pub hostname: String,
    pub user: String,
    pub tty: bool,
    pub open_stdin: bool,
    pub env: Vec<String>,
    pub cmd: Vec<String>,
    pub image: String,
    pub working_dir: String,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerNetworkSettings {
    /// Ports that the task publishes on its own node. The key is the port of the process, such as `80/tcp`.
    pub ports: BTreeMap<String, Vec<PortBinding>>,
    pub networks: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortBinding {
    pub host_ip: String,
    pub host_port: String,
}

/// Response to `GET /containers/{id}/top` for a task that is a process without a container: a table of its processes.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerTop {
    pub titles: Vec<String>,
    pub processes: Vec<Vec<String>>,
}

/// Response to `POST /containers/{id}/wait` for a task that is a process without a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerWait {
    pub status_code: i64,
}

/// One measurement in the response to `GET /containers/{id}/stats`, for a task that is a process without a container.
/// CPU times are in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ContainerStats {
    pub id: String,
    pub name: String,
    pub read: String,
    pub preread: String,
    pub pids_stats: PidsStats,
    pub cpu_stats: CpuStats,
    /// The previous measurement. Clients compute the CPU usage from the difference.
    pub precpu_stats: CpuStats,
    pub memory_stats: MemoryStats,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct PidsStats {
    pub current: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct CpuStats {
    pub cpu_usage: CpuUsage,
    pub system_cpu_usage: u64,
    pub online_cpus: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct CpuUsage {
    pub total_usage: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct MemoryStats {
    pub usage: u64,
    pub limit: u64,
    pub stats: BTreeMap<String, u64>,
}

/// Header in responses for `/containers/{id}/archive` that describes the requested file as base64-encoded JSON
/// (`PathStat`).
pub const PATH_STAT_HEADER: &str = "X-Docker-Container-Path-Stat";

/// In Docker's protocol, a lost connection looks like the end of a command's output. With this header, a client requests
/// `END_MARK` after the complete output. The node that adds the mark repeats the header in its response.
pub const END_MARK_HEADER: &str = "swarm-end-mark";
/// An empty frame of standard output, with letters in its unused bytes.
pub const END_MARK: [u8; 8] = *b"\x01END\0\0\0\0";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PathStat {
    pub name: String,
    pub size: u64,
    /// Type and permissions in the format of Go's `os.FileMode`.
    pub mode: u32,
    pub mtime: String,
    pub link_target: String,
}
