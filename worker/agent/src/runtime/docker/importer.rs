//! Calls to the engine for the container in which a dump is imported.
//!
//! Not here: the steps of an import (`volume::import`).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use model::limits::{ENGINE_CALL_TIME_MAX, ENGINE_STEP_TIME_MAX};
use model::object::TaskId;
use model::object::ports::PortProtocol;
use model::object::volume::is_anonymous;
use tokio::time::{Instant, sleep};
use traffic::socket_table;

use super::engine::{EngineCallError, EngineCallKind, NOT_FOUND};
use super::{NamedVolumes, container_processes};

/// How long an import waits for a port. The program may be configured to open none, so the import then begins anyway.
const LISTENER_WAIT: Duration = Duration::from_secs(120);
const LISTENER_POLL_PERIOD: Duration = Duration::from_millis(500);
/// Exit code of a container after SIGKILL.
const KILLED: i64 = 137;

pub enum ImporterEnd {
    /// `volumes` contains the folders of the anonymous volumes, by their path in the container.
    Stopped {
        volumes: BTreeMap<PathBuf, PathBuf>,
    },
    EndedEarly,
    /// The program did not end within its grace period.
    Killed,
}

impl NamedVolumes {
    /// Waits until the program accepts connections from outside, if its image exposes ports. Images of databases first
    /// prepare an empty volume with a temporary server, which only local clients reach, and which passes most health checks.
    pub async fn wait_for_listener(&self, task: TaskId) -> Result<(), EngineCallError> {
        let deadline = Instant::now() + LISTENER_WAIT;
        while Instant::now() < deadline {
            let found = self.inspect_task(task).await?;
            let has_ports =
                found.config.and_then(|config| config.exposed_ports).is_some_and(|ports| !ports.is_empty());
            let processes =
                container_processes(&found.id.unwrap_or_default(), found.state.and_then(|state| state.pid));
            let Some(&process) = processes.first().filter(|_| has_ports) else { break };
            if !socket_table::open_ports(process.into(), PortProtocol::Tcp, false).is_empty() {
                break;
            }
            sleep(LISTENER_POLL_PERIOD).await;
        }
        Ok(())
    }

    /// Stops the container with its own signal and grace period.
    pub async fn stop_importer(&self, task: TaskId) -> Result<ImporterEnd, EngineCallError> {
        let found = self.inspect_task(task).await?;
        if found.state.and_then(|state| state.running) != Some(true) {
            return Ok(ImporterEnd::EndedEarly);
        }
        let id = found.id.unwrap_or_default();
        let config = found.config.unwrap_or_default();
        let grace = Duration::from_secs(config.stop_timeout.unwrap_or_default().unsigned_abs());
        let stop = async |client: bollard::Docker| client.stop_container(&id, None).await;
        self.engine.call(EngineCallKind::Stop, grace.saturating_add(ENGINE_STEP_TIME_MAX), stop).await?;

        let state = self.inspect_task(task).await?.state.unwrap_or_default();
        let signal = config.stop_signal.unwrap_or_default().to_uppercase();
        let needs_shutdown = !["KILL", "SIGKILL", "9"].contains(&signal.as_str());
        if state.running != Some(false) || needs_shutdown && state.exit_code == Some(KILLED) {
            return Ok(ImporterEnd::Killed);
        }
        let mounts = found.mounts.into_iter().flatten();
        let anonymous = mounts.filter(|mount| mount.name.as_deref().is_some_and(is_anonymous));
        let volumes = anonymous.filter_map(|mount| Some((mount.destination?.into(), mount.source?.into())));
        Ok(ImporterEnd::Stopped { volumes: volumes.collect() })
    }

    async fn inspect_task(&self, task: TaskId) -> Result<ContainerInspectResponse, EngineCallError> {
        let missing =
            || EngineCallError::Refused { status: NOT_FOUND, message: "the task has no container".into() };
        let id = self.task_container(task).await?.ok_or_else(missing)?;
        let inspect = async |client: bollard::Docker| client.inspect_container(&id, None).await;
        self.engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, inspect).await
    }
}
