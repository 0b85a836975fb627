//! Task reports that the managers have not acknowledged: only the newest status of each task.
//!
//! Pure. The number of tasks limits the size. A status that changes while a report is in transit is sent with the next
//! report.

use std::collections::BTreeMap;

use model::limits::{REPORTS_ANSWER_WAIT, REPORTS_PER_MESSAGE_MAX};
use model::object::{TaskId, TaskStatus};
use model::time::Monotonic;
use model::wire::assignment::TaskReport;

/// Maximum number of messages with task reports that a node can send before the leader acknowledges them.
const REPORTS_OUTSTANDING_MAX: usize = 4;

#[derive(Debug, Default)]
pub struct ReportOutbox {
    waiting: BTreeMap<TaskId, TaskStatus>,
    /// Messages with reports that were sent and not acknowledged, by message number.
    sent: BTreeMap<u64, SentReports>,
    number: u64,
}

#[derive(Debug)]
struct SentReports {
    at: Monotonic,
    reports: Vec<TaskReport>,
}

impl ReportOutbox {
    pub fn put(&mut self, task: TaskId, status: TaskStatus) {
        self.waiting.insert(task, status);
    }

    /// Removes the reports of a task that is no longer assigned to this node, because the managers do not need them.
    pub fn forget(&mut self, task: TaskId) {
        self.waiting.remove(&task);
        for sent in self.sent.values_mut() {
            sent.reports.retain(|report| report.task != task);
        }
    }

    /// Replaces all pending reports with `all`. A new session needs the status of every task, because its leader may
    /// have none of them.
    pub fn replace_all(&mut self, all: impl Iterator<Item = (TaskId, TaskStatus)>) {
        self.sent.clear();
        self.waiting = all.collect();
    }

    /// Returns `true` if the managers have stored the newest status of the task.
    pub fn is_acknowledged(&self, task: TaskId) -> bool {
        !self.waiting.contains_key(&task)
            && self.sent.values().flat_map(|sent| &sent.reports).all(|report| report.task != task)
    }

    pub fn acknowledge(&mut self, number: u64) {
        self.sent = self.sent.split_off(&number.saturating_add(1));
    }

    /// Returns the next message and its number, or `None` if there is nothing to send or too many messages are
    /// unacknowledged.
    pub fn take(&mut self, now: Monotonic) -> Option<(u64, Vec<TaskReport>)> {
        if self.times_out_at().is_some_and(|due| due <= now) {
            self.requeue_unacknowledged();
        }
        if self.waiting.is_empty() || self.sent.len() >= REPORTS_OUTSTANDING_MAX {
            return None;
        }
        let mut reports = Vec::new();
        while reports.len() < REPORTS_PER_MESSAGE_MAX
            && let Some((task, status)) = self.waiting.pop_first()
        {
            reports.push(TaskReport { task, status });
        }
        self.number += 1;
        self.sent.insert(self.number, SentReports { at: now, reports: reports.clone() });
        Some((self.number, reports))
    }

    /// Returns when to call `take` next: immediately if it can return a message, and otherwise when the oldest
    /// unacknowledged message times out. Returns `None` if nothing is pending.
    pub fn next_at(&self, now: Monotonic) -> Option<Monotonic> {
        if !self.waiting.is_empty() && self.sent.len() < REPORTS_OUTSTANDING_MAX {
            return Some(now);
        }
        self.times_out_at()
    }

    /// Returns when the oldest unacknowledged message times out and must be sent again.
    fn times_out_at(&self) -> Option<Monotonic> {
        self.sent.values().next().map(|sent| sent.at.plus(REPORTS_ANSWER_WAIT))
    }

    /// Queues all unacknowledged reports again, and keeps only the newest status of each task. Sending a single old
    /// message again could overwrite a newer status.
    fn requeue_unacknowledged(&mut self) {
        for (_, sent) in std::mem::take(&mut self.sent).into_iter().rev() {
            for report in sent.reports {
                self.waiting.entry(report.task).or_insert(report.status);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::TaskState::{self, *};

    fn status(state: TaskState) -> TaskStatus {
        TaskStatus { state, ..TaskStatus::default() }
    }

    fn contents(message: Option<(u64, Vec<TaskReport>)>) -> Option<(u64, Vec<(u128, TaskState)>)> {
        message.map(|(number, reports)| {
            (number, reports.into_iter().map(|report| (report.task.0, report.status.state)).collect())
        })
    }

    #[test]
    fn newest_status_is_resent_until_acknowledged() {
        let mut outbox = ReportOutbox::default();
        let start = Monotonic::default();
        assert_eq!(contents(outbox.take(start)), None);
        outbox.put(TaskId(1), status(Preparing));
        outbox.put(TaskId(1), status(Ready));
        outbox.put(TaskId(2), status(Accepted));
        assert_eq!(contents(outbox.take(start)), Some((1, vec![(1, Ready), (2, Accepted)])));
        assert_eq!(contents(outbox.take(start)), None);
        outbox.put(TaskId(1), status(Running));
        assert_eq!(contents(outbox.take(start)), Some((2, vec![(1, Running)])));
        // The acknowledgement timed out: the reports are sent again, with the newest status of each task.
        let later = start.plus(REPORTS_ANSWER_WAIT);
        assert_eq!(outbox.next_at(start), Some(later));
        assert_eq!(contents(outbox.take(later)), Some((3, vec![(1, Running), (2, Accepted)])));
        outbox.acknowledge(3);
        assert_eq!(
            (outbox.next_at(later), contents(outbox.take(later.plus(REPORTS_ANSWER_WAIT)))),
            (None, None)
        );
    }

    #[test]
    fn new_session_gets_all_reports_and_unacknowledged_messages_are_limited() {
        let mut outbox = ReportOutbox::default();
        let now = Monotonic::default();
        for task in 0..REPORTS_OUTSTANDING_MAX as u128 {
            outbox.put(TaskId(task), status(Running));
            assert!(outbox.take(now).is_some());
        }
        outbox.put(TaskId(1), status(Failed));
        assert_eq!(contents(outbox.take(now)), None, "too many messages are unacknowledged");
        outbox.acknowledge(1);
        assert!(outbox.take(now).is_some());
        outbox.replace_all([(TaskId(7), status(Running))].into_iter());
        assert_eq!(contents(outbox.take(now)).unwrap().1, [(7, Running)]);
        outbox.forget(TaskId(7));
        assert_eq!(contents(outbox.take(now.plus(REPORTS_ANSWER_WAIT))), None);
    }
}
