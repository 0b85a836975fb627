//! Handlers for `docker inspect` and `docker top` of process tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::live_container::{
    ContainerConfig, ContainerHostConfig, ContainerInspect, ContainerNetworkSettings, ContainerState,
    ContainerTop, PortBinding,
};
use model::object::{TaskState, TaskStatus};
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;
use system::process_tasks::{ProcessTask, TaskProcess};

use super::{ProcessCall, ProcessTaskServer, api_error};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Time that Docker shows if something has not happened yet.
const NEVER: &str = "0001-01-01T00:00:00Z";
/// Columns of `ps -ef`, which `docker top` shows.
const TITLES: [&str; 8] = ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"];

impl ProcessTaskServer {
    pub(super) async fn inspect(&self, task: &ProcessTask) -> ApiResult {
        let status = task.status.borrow().clone();
        // The status does not contain the start time of the task, so use the start time of its first process.
        let pid = status.container.as_ref().map_or(0, |container| container.pid);
        let processes = self.tasks.processes(task.id).await.unwrap_or_default();
        let first = processes.iter().find(|process| i64::from(process.pid) == pid);
        response::json(&describe(task, &status, first.map(|process| process.started)))
    }

    pub(super) async fn top(&self, call: &ProcessCall) -> ApiResult {
        let options = call.target.query.get("ps_args");
        if !matches!(options, "" | "-ef") {
            return Err(ApiError::invalid(format!(
                "process tasks do not support options of `ps`. Use `docker exec {} ps {options}`",
                super::short_name(&call.task)
            )));
        }
        let processes =
            self.tasks.processes(call.task.id).await.map_err(|error| api_error(&call.task, error))?;
        let now = SystemClock.now();
        response::json(&ContainerTop {
            titles: TITLES.map(Into::into).into(),
            processes: processes.iter().map(|process| row(process, now)).collect(),
        })
    }
}

fn describe(task: &ProcessTask, status: &TaskStatus, started: Option<Timestamp>) -> ContainerInspect {
    let spec = &task.spec.container;
    let command = [spec.command.as_slice(), &spec.args].concat();
    let is_running = status.state == TaskState::Running;
    let container = status.container.as_deref();
    let started = started.map_or_else(|| NEVER.into(), Timestamp::to_rfc3339);
    let word = match status.state {
        TaskState::Running => "running",
        state if state.is_final() => "exited",
        _ => "created",
    };
    let labels = [
        ("com.docker.swarm.node.id", task.node.to_string()),
        ("com.docker.swarm.service.id", task.service.to_string()),
        ("com.docker.swarm.service.name", task.service_name.clone()),
        ("com.docker.swarm.task", String::new()),
        ("com.docker.swarm.task.id", task.id.to_string()),
        ("com.docker.swarm.task.name", task.name.clone()),
    ];
    let labels = labels.map(|(name, value)| (name.to_owned(), value));
    let limits = &task.spec.resources.limits;
    ContainerInspect {
        id: task.id.to_string(),
        name: format!("/{}", task.name),
        created: started.clone(),
        path: command.first().cloned().unwrap_or_default(),
        args: command.iter().skip(1).cloned().collect(),
        state: ContainerState {
            status: word.into(),
            running: is_running,
            pid: if is_running { container.map_or(0, |container| container.pid) } else { 0 },
            exit_code: container.and_then(|container| container.exit_code).unwrap_or_default(),
            error: status.error.to_string(),
            started_at: started,
            finished_at: if word == "exited" { status.at.to_rfc3339() } else { NEVER.into() },
            ..ContainerState::default()
        },
        platform: std::env::consts::OS.into(),
        host_config: ContainerHostConfig {
            network_mode: "host".into(),
            memory: limits.memory_bytes,
            nano_cpus: limits.nano_cpus,
            pids_limit: limits.pids,
        },
        config: ContainerConfig {
            hostname: task.hostname.clone(),
            user: spec.user.clone(),
            env: spec.env.clone(),
            cmd: command,
            working_dir: spec.dir.clone(),
            labels: spec.labels.clone().into_iter().chain(labels).collect(),
            ..ContainerConfig::default()
        },
        network_settings: ContainerNetworkSettings { ports: ports(status), networks: BTreeMap::new() },
        ..ContainerInspect::default()
    }
}

/// Returns the ports that the task publishes on its own node.
fn ports(status: &TaskStatus) -> BTreeMap<String, Vec<PortBinding>> {
    let mut ports: BTreeMap<String, Vec<PortBinding>> = BTreeMap::new();
    for port in status.ports.iter().flatten() {
        let binding = PortBinding { host_ip: "0.0.0.0".into(), host_port: port.published.to_string() };
        ports.entry(format!("{}/{}", port.target, port.protocol)).or_default().push(binding);
    }
    ports
}

/// Returns the fields of a process in the order of `TITLES`.
fn row(process: &TaskProcess, now: Timestamp) -> Vec<String> {
    let age = now.since(process.started);
    let load = process.processor_time.as_secs_f64() / age.as_secs_f64().max(0.001) * 100.0;
    vec![
        process.user.clone(),
        process.pid.to_string(),
        process.parent.to_string(),
        format!("{:.0}", load.floor()),
        start_time(process.started, age),
        process.terminal.clone().unwrap_or_else(|| "?".into()),
        processor_time(process.processor_time),
        process.command.clone(),
    ]
}

/// Formats the start time like `ps`: the time of day, or the date if the process is older than a day. In UTC.
fn start_time(started: Timestamp, age: Duration) -> String {
    let text = started.to_rfc3339(); // 2026-11-20T08:00:00Z
    let range = if age < Duration::from_secs(24 * 60 * 60) { 11..16 } else { 5..10 };
    text.get(range).unwrap_or_default().into()
}

fn processor_time(used: Duration) -> String {
    let seconds = used.as_secs();
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_shown_like_in_ps() {
        let started = Timestamp::from_rfc3339("2026-11-20T08:09:00Z").expect("a valid time");
        let process = TaskProcess {
            pid: 12,
            parent: 7,
            user: "web".into(),
            started,
            processor_time: Duration::from_secs(3725),
            terminal: None,
            command: "sleep 1000".into(),
        };
        let after = |seconds| row(&process, started.plus(Duration::from_secs(seconds)));
        assert_eq!(after(7450), ["web", "12", "7", "50", "08:09", "?", "01:02:05", "sleep 1000"]);
        assert_eq!(after(90_000)[3..5], ["4", "11-20"]);
        assert_eq!(after(0).len(), TITLES.len());
    }
}
