//! Decides whether this node restarts an ended task by itself, because no leader responds (G17). Pure.
//!
//! The task keeps its identity, so the managers have nothing to reconcile when they return.
//!
//! Not here: finding out that there is no leader, and checking the data of the task (`runner::end`).

use std::time::Duration;

use model::limits::RESTART_DELAY_RESET;
use model::object::LocalData;
use model::object::container::{Mount, MountKind};
use model::object::lease::leased_data;
use model::object::lifecycle::{RestartCondition, RestartPolicy};
use model::object::service::RuntimeKind;
use model::time::Monotonic;

use super::order::DesiredTask;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskEnd {
    Completed,
    Failed,
    Interrupted,
}

/// The restarts of one task by this daemon. Only the managers know the earlier restarts of its slot.
#[derive(Default)]
pub struct LocalRestarts {
    /// `None` until this daemon has seen the task run. After a reboot, its data may have been recovered on another node.
    running_since: Option<Monotonic>,
    /// Times of the restarts that count towards the maximum of the policy.
    attempts: Vec<Monotonic>,
    failures_in_a_row: u32,
}

impl LocalRestarts {
    pub fn record_running(&mut self, now: Monotonic) {
        self.running_since.get_or_insert(now);
    }

    /// Returns the delay before the restart, or `None` if the policy forbids it.
    pub fn delay(&mut self, policy: &RestartPolicy, end: TaskEnd, now: Monotonic) -> Option<Duration> {
        if now.since(self.running_since?) >= RESTART_DELAY_RESET || end != TaskEnd::Failed {
            self.failures_in_a_row = 0;
        }
        self.attempts.retain(|at| {
            policy.attempts_max() > 0 && (policy.window().is_zero() || now.since(*at) < policy.window())
        });
        let is_exhausted = (1..=self.attempts.len() as u64).contains(&policy.attempts_max());
        match (policy.condition(), end) {
            (RestartCondition::None, _) | (RestartCondition::OnFailure, TaskEnd::Completed) => None,
            (_, TaskEnd::Interrupted) => Some(Duration::ZERO),
            _ => (!is_exhausted).then(|| policy.pause(self.failures_in_a_row.saturating_add(1), false)),
        }
    }

    pub fn record_restart(&mut self, end: TaskEnd, now: Monotonic) {
        self.running_since = Some(now);
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        self.attempts.extend((end != TaskEnd::Interrupted).then_some(now));
    }
}

/// Returns `true` if only a leader can know whether the task may start again. `network_folders` returns the mounted network
/// file systems of this node.
///
/// A move or a restore of files first tells its tasks to stop. A lease expires within seconds without a leader.
pub fn needs_leader(task: &DesiredTask, network_folders: impl Fn() -> Vec<String>) -> bool {
    let spec = &task.spec.task;
    task.must_end()
        || task.assigned.job_iteration.is_some()
        || spec.runtime == RuntimeKind::Attachment
        || !leased_data(&spec.container, &task.spec.service_labels).is_empty()
        || spec.container.mounts.iter().any(|mount| writes_to_shared_storage(mount, &network_folders))
}

fn writes_to_shared_storage(mount: &Mount, network_folders: impl Fn() -> Vec<String>) -> bool {
    match LocalData::of_mount(mount) {
        _ if mount.read_only => false,
        Some(data) => data.is_inside(&network_folders()),
        None => mount.kind == MountKind::Volume && !mount.source.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use model::object::container::{DriverConfig, VolumeOptions};

    use super::*;

    #[test]
    fn delays_follow_the_restart_policy() {
        use RestartCondition::{Any, OnFailure};
        #[rustfmt::skip]
        let cases = [ // condition, maximum of attempts, end, seconds of each run, seconds before each restart
            (Any,                    0, TaskEnd::Failed,      1,  vec![5, 10, 20]),
            (Any,                    0, TaskEnd::Failed,      60, vec![5, 5, 5]),
            (Any,                    0, TaskEnd::Completed,   1,  vec![5, 5, 5]),
            (OnFailure,              2, TaskEnd::Failed,      60, vec![5, 5]),
            (OnFailure,              2, TaskEnd::Interrupted, 1,  vec![0, 0, 0]),
            (OnFailure,              0, TaskEnd::Completed,   1,  vec![]),
            (RestartCondition::None, 0, TaskEnd::Interrupted, 1,  vec![]),
        ];
        for (condition, attempts_max, end, life, expected) in cases {
            let policy = RestartPolicy {
                condition: Some(condition),
                attempts_max: Some(attempts_max),
                ..Default::default()
            };
            let mut restarts = LocalRestarts::default();
            assert_eq!(
                restarts.delay(&policy, end, Monotonic::default()),
                None,
                "the task ran before a reboot"
            );
            restarts.record_running(Monotonic::default());
            let delays = (1..=3).map_while(|run| {
                let now = Monotonic(Duration::from_secs(run * life));
                let delay = restarts.delay(&policy, end, now)?;
                restarts.record_restart(end, now);
                Some(delay.as_secs())
            });
            assert_eq!(Vec::from_iter(delays), expected, "{policy:?} {end:?}");
        }
    }

    #[test]
    fn plugins_and_network_folders_are_shared_storage() {
        #[rustfmt::skip]
        let cases = [ // kind, source, driver, read-only, writes to shared storage
            (MountKind::Volume, "data",      "local",  false, false),
            (MountKind::Volume, "data",      "rclone", false, true),
            (MountKind::Bind,   "/srv/data", "",       false, false),
            (MountKind::Bind,   "/nfs/data", "",       false, true),
            (MountKind::Bind,   "/nfs/data", "",       true,  false),
        ];
        for (kind, source, driver, read_only, expected) in cases {
            let driver = Some(DriverConfig { name: driver.into(), ..Default::default() });
            let volume = Some(VolumeOptions { driver, ..Default::default() });
            let mount = Mount { kind, source: source.into(), read_only, volume, ..Mount::default() };
            assert_eq!(writes_to_shared_storage(&mount, || vec!["/nfs".into()]), expected, "{mount:?}");
        }
    }
}
