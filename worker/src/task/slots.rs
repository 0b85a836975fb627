//! Limits how many steps, such as container starts, run in parallel on one runtime: enough to keep the Docker Engine
//! busy, but not enough to overload it.

use std::time::Duration;

use model::limits::{START_PARALLEL_MAX, STOP_PARALLEL_MAX};
use tokio::sync::Semaphore;

/// Maximum number of tasks of one runtime that are in preparation, including those that wait for an image.
const PREPARE_PARALLEL_MAX: usize = 64;
/// Maximum number of concurrent queries to one runtime for the state of a task.
const LOOK_PARALLEL_MAX: usize = 16;
/// Time after which the preparation, stop or removal of a task no longer counts towards the limits on concurrent steps.
/// It then probably waits for a registry or for the task itself, so the next step can start.
const STEP_SLOT_TIME_MAX: Duration = Duration::from_secs(2);

/// Permits for the steps of all tasks on one runtime. Steps that wait for a permit get it in the order of their
/// requests.
#[derive(Debug)]
pub struct StepPermits {
    pub look: Semaphore,
    pub prepare: Semaphore,
    /// Permits for starting and preparing tasks, because both load the machine. A preparation also needs a permit from
    /// `prepare`. It holds the one from `start` for at most `STEP_SLOT_TIME_MAX`, because a longer preparation usually
    /// waits for a registry.
    pub start: Semaphore,
    pub stop: Semaphore,
}

impl Default for StepPermits {
    fn default() -> Self {
        Self {
            look: Semaphore::new(LOOK_PARALLEL_MAX),
            prepare: Semaphore::new(PREPARE_PARALLEL_MAX),
            start: Semaphore::new(START_PARALLEL_MAX),
            stop: Semaphore::new(STOP_PARALLEL_MAX),
        }
    }
}

/// Waits for a permit, then runs `work` and holds the permit until `work` is complete.
pub async fn with_permit<T>(slots: &Semaphore, work: impl Future<Output = T>) -> T {
    let _slot = slots.acquire().await.expect("the semaphore is never closed");
    work.await
}

/// Waits for a permit, then runs `work`, but holds the permit for at most `STEP_SLOT_TIME_MAX`. A step that takes
/// longer usually waits for a registry or for the task itself and does not load this machine.
pub async fn with_temporary_permit<T>(slots: &Semaphore, work: impl Future<Output = T>) -> T {
    let slot = slots.acquire().await.expect("the semaphore is never closed");
    let mut work = std::pin::pin!(work);
    match tokio::time::timeout(STEP_SLOT_TIME_MAX, &mut work).await {
        Ok(done) => done,
        Err(_) => {
            drop(slot);
            work.await
        }
    }
}
