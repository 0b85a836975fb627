//! Limits how many steps, such as container starts, run in parallel on one runtime: enough to keep the Docker Engine
//! busy, but not enough to overload it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::limits::{START_PARALLEL_MAX, STOP_PARALLEL_MAX};
use model::object::sandbox::TaskSandbox;
use tokio::sync::Semaphore;

/// Maximum number of tasks of one runtime that are in preparation, including those that wait for an image.
const PREPARE_PARALLEL_MAX: usize = 64;
/// Maximum number of concurrent queries to one runtime for the state of a task.
const LOOK_PARALLEL_MAX: usize = 16;
/// Time after which the preparation, stop or removal of a task no longer counts towards the limits on concurrent steps.
/// It then probably waits for a registry or for the task itself, so the next step can start.
const STEP_SLOT_TIME_MAX: Duration = Duration::from_secs(2);
/// An operator can make a start hang, so its stack, and all such stacks together, only get a part of `START_PARALLEL_MAX`.
const STACK_STARTS_MAX: usize = 3;
const SANDBOXED_STARTS_MAX: usize = 6;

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
    sandboxed_starts: Semaphore,
    starts_of_stacks: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Default for StepPermits {
    fn default() -> Self {
        Self {
            look: Semaphore::new(LOOK_PARALLEL_MAX),
            prepare: Semaphore::new(PREPARE_PARALLEL_MAX),
            start: Semaphore::new(START_PARALLEL_MAX),
            stop: Semaphore::new(STOP_PARALLEL_MAX),
            sandboxed_starts: Semaphore::new(SANDBOXED_STARTS_MAX),
            starts_of_stacks: Mutex::default(),
        }
    }
}

impl StepPermits {
    /// Waits until a task may start, and then runs `work`.
    pub async fn with_start_permit<T>(
        &self,
        sandbox: Option<&TaskSandbox>,
        work: impl Future<Output = T>,
    ) -> T {
        let of_stack = sandbox.map(|sandbox| self.starts_of(&sandbox.stack));
        let _permits = match &of_stack {
            Some(of_stack) => Some((of_stack.acquire().await, self.sandboxed_starts.acquire().await)),
            None => None,
        };
        let _permit = self.start.acquire().await;
        work.await
    }

    fn starts_of(&self, stack: &str) -> Arc<Semaphore> {
        let mut stacks = self.starts_of_stacks.lock().expect("no holder panics");
        stacks.retain(|_, permits| Arc::strong_count(permits) > 1);
        stacks.entry(stack.into()).or_insert_with(|| Arc::new(Semaphore::new(STACK_STARTS_MAX))).clone()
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn hanging_starts_of_operators_leave_permits_for_others() {
        let permits = StepPermits::default();
        let stacks =
            ["a", "b", "c"].map(|stack| TaskSandbox { stack: stack.into(), ..TaskSandbox::default() });
        let may_start = |sandbox| permits.with_start_permit(sandbox, async {}).now_or_never().is_some();
        let mut hanging = Vec::new();
        for (stack, is_free) in stacks.iter().zip([true, true, false]) {
            assert_eq!(may_start(Some(stack)), is_free);
            for _ in 0..START_PARALLEL_MAX {
                let mut start =
                    Box::pin(permits.with_start_permit(Some(stack), std::future::pending::<()>()));
                assert!(start.as_mut().now_or_never().is_none());
                hanging.push(start);
            }
        }
        assert!(may_start(None));
    }
}
