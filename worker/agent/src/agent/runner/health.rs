//! Runs the health checks over HTTP and TCP, which need neither a program in the task nor the engine.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending};
use model::object::TaskState;
use model::object::container::ReadyCheck;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::TaskRunner;
use crate::ready;
use crate::runtime::TaskHealth;
use crate::runtime::health::HealthChecks;
use crate::task::order::DesiredTask;

/// Pause after the runtime has not returned the addresses of a task. This is no failure of the task.
const ADDRESSES_RETRY: Duration = Duration::from_secs(1);

pub(super) struct ProbedHealth {
    pub current: TaskHealth,
    /// Outlives each `watch`, so that other changes of the task do not reset the checks.
    progress: Arc<Mutex<ProbeProgress>>,
}

struct ProbeProgress {
    checks: HealthChecks,
    /// When the task was first seen running.
    started_at: Option<Instant>,
    next_at: Instant,
}

impl ProbedHealth {
    /// Returns `None` if the task has no such check.
    pub fn of(desired: &DesiredTask, state: TaskState) -> Option<Self> {
        desired.spec.service_labels.policy().health.probe()?;
        // A task in the state `Running` has already passed a health check, so it starts as healthy.
        let current = if state == TaskState::Running { TaskHealth::Healthy } else { TaskHealth::Starting };
        let settings = desired.spec.task.container.health.clone().unwrap_or_default();
        let checks = HealthChecks::new(&settings, current.clone());
        let progress = ProbeProgress { checks, started_at: None, next_at: Instant::now() };
        Some(Self { current, progress: Arc::new(Mutex::new(progress)) })
    }
}

impl TaskRunner {
    /// Checks the running task until its health changes. Never returns if the task has no such check.
    pub(super) fn wait_for_health(&self) -> BoxFuture<'static, TaskHealth> {
        let probe = self.desired.spec.service_labels.policy().health.probe();
        let (Some(health), Some(probe), Some(runtime)) = (&self.health, probe, self.runtime.clone()) else {
            return pending().boxed();
        };
        let known = health.current.clone();
        let progress = health.progress.clone();
        let probe = probe.clone();
        let shared = self.shared.clone();
        let task = self.task;
        Box::pin(async move {
            let mut progress = progress.lock().await;
            let started_at = *progress.started_at.get_or_insert_with(Instant::now);
            let check = ReadyCheck { probe, interval: Duration::ZERO, timeout: progress.checks.timeout() };
            // The addresses only change together with the observed state of the task, which ends this future.
            let addresses = loop {
                match runtime.addresses(task).await {
                    Ok(addresses) => break addresses,
                    Err(_) => sleep(ADDRESSES_RETRY).await,
                }
            };
            while *progress.checks.health() == known {
                sleep_until(progress.next_at).await;
                let age = started_at.elapsed();
                let result =
                    ready::check(&*runtime, shared.port_owners(), task, Some(&addresses), &check).await;
                progress.checks.record(age, result.map_err(anyhow::Error::from));
                progress.next_at = Instant::now() + progress.checks.pause(started_at.elapsed());
            }
            progress.checks.health().clone()
        })
    }
}
