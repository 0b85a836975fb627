//! Task states that workers report: keeps the newest report per task, and writes it if the state transition is valid.
//! Workers report attached containers like tasks.
//!
//! Pure. A report is kept until the store contains it, because a proposal can fail. The session identifies the
//! reporting node, and a node can only report tasks that are assigned to it.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{NodeId, ServiceId, Task, TaskId, TaskSlot, TaskState, TaskStatus};
use model::time::Timestamp;
use model::wire::assignment::TaskReport;
use model::wire::codec;

use super::attachment;
use crate::services::pass::PlanningPass;
use crate::services::replace::suspicion;

/// Length to which managers cut the message, the error, the container ID and the port names in the status of a
/// task.
const TASK_TEXT_BYTES_MAX: usize = 1024;
/// Maximum number of host ports that managers store for one task.
const TASK_PORTS_MAX: usize = 256;
/// Maximum size of the stamps and anonymous volumes of one task. Managers ignore larger reports of them.
const TASK_DATA_BYTES_MAX: usize = 32 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct PendingReports {
    received: BTreeMap<(TaskId, NodeId), TaskStatus>,
    /// Reports that the next pass must write: new ones, and those whose proposal has failed.
    fresh: BTreeSet<(TaskId, NodeId)>,
}

impl PendingReports {
    pub fn is_empty(&self) -> bool {
        self.fresh.is_empty()
    }

    pub fn receive(&mut self, node: NodeId, report: TaskReport) {
        let key = (report.task, node);
        let status = bounded(report.status);
        if self.received.get(&key).is_some_and(|before| before.state.advance(status.state).is_err()) {
            return;
        }
        self.received.insert(key, status);
        self.fresh.insert(key);
    }

    /// Deletes the report about a task if it contains nothing new compared with the stored status.
    pub fn written(&mut self, task: TaskId, node: NodeId, stored: &TaskStatus) {
        let key = (task, node);
        let received = self.received.get(&key);
        if received.is_some_and(|status| merged(stored, status, Timestamp::default()).is_none()) {
            self.received.remove(&key);
            self.fresh.remove(&key);
        }
    }

    /// Schedules the reports about a task for the next pass, because a proposal with this task has failed.
    pub fn retry(&mut self, task: TaskId) {
        self.fresh.extend(self.about(task));
    }

    /// Deletes the reports about a deleted task. `written` is not sufficient: if one proposal contained both the end
    /// and the deletion of the task, the store never contained the final state.
    pub fn removed(&mut self, task: TaskId) {
        for key in self.about(task) {
            self.received.remove(&key);
            self.fresh.remove(&key);
        }
    }

    fn about(&self, task: TaskId) -> Vec<(TaskId, NodeId)> {
        let keys = (task, NodeId(u128::MIN))..=(task, NodeId(u128::MAX));
        self.received.range(keys).map(|(key, _)| *key).collect()
    }

    /// Returns the tasks for which reports are kept.
    pub fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.received.keys().map(|(task, _)| *task)
    }

    pub fn retry_all(&mut self) {
        self.fresh.extend(self.received.keys());
    }

    /// Writes new reports into the draft. Returns the slots to check: those in which a task has ended, and every slot
    /// with a report if `is_followed` returns `true` for the service. These are services with an update or job in
    /// progress, which can continue as soon as a task is running.
    pub fn write(
        &mut self,
        pass: &mut PlanningPass,
        is_followed: impl Fn(ServiceId) -> bool,
    ) -> BTreeSet<(ServiceId, TaskSlot)> {
        let mut concerned = BTreeSet::new();
        for key in std::mem::take(&mut self.fresh) {
            let (id, node) = key;
            let Some(status) = self.received.get(&key) else { continue };
            let tables = pass.tables();
            let task = tables.tasks.get(id).filter(|task| task.node == Some(node)).cloned();
            let attachment = tables.attachments.get(id).filter(|attachment| attachment.node == node).cloned();
            let stored = task.as_ref().map(|task| &task.status);
            let stored = stored.or(attachment.as_ref().map(|attachment| &attachment.status));
            let Some(next) = stored.and_then(|stored| merged(stored, status, pass.now)) else {
                self.received.remove(&key);
                continue;
            };
            if let Some(attachment) = attachment {
                attachment::reported(pass, &attachment, next);
                continue;
            }
            let has_started = |state| state >= TaskState::Starting && state != TaskState::Rejected;
            let before = task.as_ref().map_or(TaskState::Running, |task| task.status.state);
            let has_new_data = task.as_ref().is_some_and(|task| task.status.data != next.data);
            // A task can be shut down before it had a container or a process.
            let is_cancelled = next.state == TaskState::Shutdown && next.container.is_none();
            if (!has_started(before) && has_started(next.state) && !is_cancelled)
                || has_new_data
                || next.changed_files.is_some()
            {
                pass.started.push(id);
            }
            let impaired = task.as_ref().filter(|task| task.status.is_impaired != next.is_impaired);
            pass.whole_services.extend(impaired.map(|task| task.service));
            if let Some(task) = impaired.filter(|_| !next.is_impaired && next.ready) {
                suspicion::engine_returned(pass, task);
            }
            let ends_suspicion = |task: &Task| {
                next.ready
                    && pass.tables().tasks_of_slot(task.service, task.slot).any(|other| other.is_suspected)
            };
            if let Some(task) = task.filter(|task| {
                next.state.is_final()
                    || is_followed(task.service)
                    || ends_suspicion(task)
                    || task.status.route != next.route
            }) {
                concerned.insert((task.service, task.slot));
            }
            pass.draft.edit_task(id, |task| {
                task.status = next;
                task.record_milestones();
            });
        }
        concerned
    }
}

/// Returns the status of a task after a report. Returns `None` if the report contains nothing new or would move the
/// task back to an earlier state.
fn merged(before: &TaskStatus, reported: &TaskStatus, now: Timestamp) -> Option<TaskStatus> {
    // Until a task is assigned to a node, only managers change its status. Ignore reports about such a task.
    if before.state < TaskState::Assigned {
        return None;
    }
    let state = before.state.advance(reported.state).ok()?;
    // Restart and start delays are measured from `applied_at`: the last change of the task's state, or the moment at
    // which the task became ready.
    let moved = state != before.state || (reported.ready && !before.ready);
    let applied_at = if moved { now } else { before.applied_at };
    let primary_since = reported.primary_since.map(|_| before.primary_since.unwrap_or(now));
    let next = TaskStatus { applied_at, primary_since, ..reported.clone() };
    (next != *before).then_some(next)
}

/// Truncates long texts and lists in a worker's report, because every manager stores the report.
fn bounded(mut status: TaskStatus) -> TaskStatus {
    if status.message.len() > TASK_TEXT_BYTES_MAX {
        status.message = cut(&status.message).into();
    }
    status.error = status.error.map_texts(|text| cut(&text).into());
    if let Some(container) = &mut status.container
        && container.id.len() > TASK_TEXT_BYTES_MAX
    {
        container.id = cut(&container.id).into();
    }
    if let Some(ports) = &mut status.ports
        && (ports.len() > TASK_PORTS_MAX || ports.iter().any(|port| port.name.len() > TASK_TEXT_BYTES_MAX))
    {
        let mut kept: Vec<_> = ports.iter().take(TASK_PORTS_MAX).cloned().collect();
        kept.iter_mut().for_each(|port| port.name = cut(&port.name).into());
        *ports = kept.into();
    }
    status.changed_files = status.changed_files.map(|changes| Box::new(changes.bounded()));
    status.last_output = status.last_output.map(|output| Box::new(output.bounded()));
    status.foreign_writer =
        status.foreign_writer.filter(|writer| codec::encoded_bytes(writer) <= TASK_TEXT_BYTES_MAX);
    status.data = status.data.filter(|data| codec::encoded_bytes(data) <= TASK_DATA_BYTES_MAX);
    status
}

fn cut(text: &str) -> &str {
    let end = (0..=TASK_TEXT_BYTES_MAX.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    &text[..end.unwrap_or_default()]
}

#[cfg(test)]
mod tests {
    use model::object::Attachment;
    use model::random::SeededRandom;

    use super::*;
    use store::Tables;

    fn status(state: TaskState, ready: bool) -> TaskStatus {
        TaskStatus { state, ready, applied_at: Timestamp(77), ..TaskStatus::default() }
    }

    #[test]
    fn report_never_moves_a_task_back() {
        use TaskState::*;
        #[rustfmt::skip]
        let cases = [
            // stored state, was ready; reported state, is ready; expected `applied_at` if the report is written
            (Assigned, false, Running,  true,  Some(9)),
            (Running,  true,  Running,  true,  None),    // repeated report
            (Running,  false, Running,  true,  Some(9)), // the task became ready
            (Running,  true,  Running,  false, Some(5)), // no longer ready, but running since the same time
            (Running,  true,  Starting, false, None),    // an earlier state
            (Failed,   false, Running,  true,  None),
            (Running,  true,  Failed,   false, Some(9)),
            (Pending,  false, Running,  true,  None),    // not assigned yet, so the worker cannot report it
            (Running,  true,  Remove,   false, None),
        ];
        for (from, was_ready, to, ready, expected) in cases {
            let before = TaskStatus { applied_at: Timestamp(5), ..status(from, was_ready) };
            let next = merged(&before, &status(to, ready), Timestamp(9));
            assert_eq!(next.map(|next| next.applied_at.0), expected, "{from} {was_ready} to {to} {ready}");
        }
    }

    #[test]
    fn newest_report_wins_and_nodes_report_only_their_own_tasks() {
        let mut reports = PendingReports::default();
        let mut receive = |node: u128, state| {
            reports.receive(NodeId(node), TaskReport { task: TaskId(1), status: status(state, false) });
        };
        receive(1, TaskState::Running);
        receive(1, TaskState::Starting);
        receive(2, TaskState::Failed);
        assert_eq!(reports.received[&(TaskId(1), NodeId(1))].state, TaskState::Running);
        reports.written(TaskId(1), NodeId(1), &status(TaskState::Running, false));
        assert!(!reports.received.contains_key(&(TaskId(1), NodeId(1))));
        reports.removed(TaskId(1));
        assert!(reports.is_empty() && reports.tasks().next().is_none());
    }

    #[test]
    fn only_the_node_of_an_attached_container_reports_its_end() {
        let mut tables = Tables::default();
        let attachment = Attachment::new(TaskId(1), NodeId(1), Vec::new());
        tables.set(attachment.id, Some(attachment.into()));
        for (node, remains) in [(2, true), (1, false)] {
            let (mut reports, mut random) = (PendingReports::default(), SeededRandom::new(1, "reports"));
            let status = status(TaskState::Failed, false);
            reports.receive(NodeId(node), TaskReport { task: TaskId(1), status });
            let mut pass = PlanningPass::new(&tables, Timestamp(1), &mut random);
            reports.write(&mut pass, |_| false);
            assert_eq!(pass.tables().attachments.get(TaskId(1)).is_some(), remains, "node {node}");
        }
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let text = "ä".repeat(TASK_TEXT_BYTES_MAX);
        let status = TaskStatus { error: text.into(), ..TaskStatus::default() };
        assert_eq!(bounded(status).error.len(), TASK_TEXT_BYTES_MAX);
    }
}
