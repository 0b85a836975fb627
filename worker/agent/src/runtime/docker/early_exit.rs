//! Notices that the program of a container has exited before a busy engine reports it. Until this report, the task would
//! count as working.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use model::object::task::ContainerStatus;

use super::container_processes;
use crate::runtime::{ObservedTask, TaskHealth};

const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// Number of checks after a change of a container. They cover the default time in which a new task is monitored.
const CHECKS_MAX: u32 = 10;

/// `true` as soon as the processes of one container were found. A daemon in a container cannot see any.
static SEES_PROCESSES: AtomicBool = AtomicBool::new(false);

/// Sets the health of a running task to `Exited` if its container has no process any more. Changes nothing if the daemon
/// could overlook the processes: before it has found any, or if the control group has a custom parent.
pub fn check(found: &ContainerInspectResponse, mut observed: ObservedTask) -> ObservedTask {
    let parent = found.host_config.as_ref().and_then(|host| host.cgroup_parent.as_deref());
    if let ObservedTask::Running { container, health, .. } = &mut observed {
        let has_process = !container_processes(&container.id, Some(container.pid)).is_empty();
        let is_visible =
            SEES_PROCESSES.fetch_or(has_process, Ordering::Relaxed) && parent.is_none_or(str::is_empty);
        if is_visible && !has_process {
            *health = TaskHealth::Exited;
        }
    }
    observed
}

/// Returns `true` if the daemon can see the processes of containers, and this container has none.
pub fn has_lost_processes(container: &ContainerStatus) -> bool {
    SEES_PROCESSES.load(Ordering::Relaxed)
        && container_processes(&container.id, Some(container.pid)).is_empty()
}

/// Returns if the processes of a running task disappear within `CHECKS_MAX` checks. Otherwise, never returns.
pub async fn wait(observed: &ObservedTask) {
    if let ObservedTask::Running { container, .. } = observed {
        let has_process = || !container_processes(&container.id, Some(container.pid)).is_empty();
        let checks = if has_process() { CHECKS_MAX } else { 0 };
        for _ in 0..checks {
            tokio::time::sleep(CHECK_PERIOD).await;
            if !has_process() {
                return;
            }
        }
    }
    std::future::pending().await
}
