//! Progress of draining a node: which tasks have moved to other nodes, and why other tasks have not moved.
//!
//! Pure. Not here: requests, waiting, and how a wait ends (`command::node::drain`).

use std::collections::{BTreeMap, BTreeSet};

use model::engine_api::task::Task;
use model::object::TaskState;
use model::time::Timestamp;

use super::show::{ProgressLine, shorten_error};
use super::{ROWS_MAX, is_wanted};

/// Progress of a slot whose task ran on the drained node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotMove {
    /// The task still runs on the drained node.
    Leaving,
    /// The task on the drained node has stopped, and its replacement is starting on another node.
    Starting,
    /// The task on the drained node has stopped, but its replacement has failed or cannot start. `reason` is the error
    /// of the replacement.
    Stuck { reason: String },
    /// The replacement runs on another node, or the slot needs no replacement.
    Done,
}

/// Progress of each slot that had a task on the drained node, by slot name (`web.1`).
pub type SlotMoves = BTreeMap<String, SlotMove>;

/// Remembers which slots had a task on the drained node.
#[derive(Clone, Debug)]
pub struct DrainTracker {
    node: String,
    slots: BTreeSet<String>,
}

impl DrainTracker {
    /// Creates a tracker without slots for the node with the ID `node`.
    pub fn new(node: &str) -> Self {
        Self { node: node.into(), slots: BTreeSet::new() }
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    /// Adds the slots whose tasks run on the drained node.
    pub fn add_slots(&mut self, on_node: &[Task]) {
        self.slots.extend(on_node.iter().filter(|task| runs_on(task, &self.node)).map(slot_name));
    }

    /// Returns the task names by which to request the tasks that `assess` needs. For the slot `web.1`, this is the
    /// prefix `web.`, which selects all tasks of the service.
    pub fn task_names(&self) -> BTreeSet<String> {
        let service =
            |slot: &String| slot.rsplit_once('.').map_or(slot.clone(), |(name, _)| format!("{name}."));
        self.slots.iter().map(service).collect()
    }

    pub fn assess(&self, tasks: &[Task]) -> SlotMoves {
        let mut by_slot: BTreeMap<String, Vec<&Task>> =
            self.slots.iter().map(|slot| (slot.clone(), Vec::new())).collect();
        for task in tasks {
            if let Some(tasks) = by_slot.get_mut(&slot_name(task)) {
                tasks.push(task);
            }
        }
        by_slot.into_iter().map(|(slot, tasks)| (slot, self.assess_slot(&tasks))).collect()
    }

    fn assess_slot(&self, tasks: &[&Task]) -> SlotMove {
        if tasks.iter().any(|task| runs_on(task, &self.node)) {
            return SlotMove::Leaving;
        }
        let Some(next) = tasks.iter().filter(|task| is_wanted(task)).max_by_key(|task| created(task)) else {
            return SlotMove::Done;
        };
        if matches!(next.status.state, TaskState::Running | TaskState::Complete) {
            return SlotMove::Done;
        }
        // Use the error of an earlier replacement if there is one. If replacements keep failing, the newest task has
        // just been created and has no error yet.
        let left =
            tasks.iter().filter(|task| task.node_id == self.node).filter_map(|task| created(task)).max();
        let failed = tasks.iter().filter(|task| created(task) > left && !task.status.err.is_empty());
        match failed.max_by_key(|task| created(task)) {
            Some(failed) => SlotMove::Stuck { reason: failed.status.err.clone() },
            None => SlotMove::Starting,
        }
    }
}

fn runs_on(task: &Task, node: &str) -> bool {
    let is_live = task.status.state >= TaskState::Assigned && !task.status.state.is_final();
    task.node_id == node && is_live
}

/// Returns the name of a task's slot: `web.1` for the task `web.1.<id>`.
fn slot_name(task: &Task) -> String {
    let name = task.name.strip_suffix(task.id.as_str()).and_then(|name| name.strip_suffix('.'));
    name.unwrap_or(&task.id).into()
}

fn created(task: &Task) -> Option<Timestamp> {
    Timestamp::from_rfc3339(&task.created_at)
}

/// Returns the lines that show the progress: a summary, and one line per slot unless there are too many.
pub fn lines(moves: &SlotMoves) -> Vec<ProgressLine> {
    if moves.is_empty() {
        return vec![ProgressLine::new("drain progress", "no tasks to move")];
    }
    let done = moves.values().filter(|slot| **slot == SlotMove::Done).count();
    let mut lines =
        vec![ProgressLine::new("drain progress", format!("{done} out of {} tasks moved", moves.len()))];
    if moves.len() as u64 <= ROWS_MAX {
        lines.extend(moves.iter().map(|(slot, progress)| {
            let text = match progress {
                SlotMove::Leaving => "running on this node".into(),
                SlotMove::Starting => "starting on another node".into(),
                SlotMove::Stuck { reason } => shorten_error(reason),
                SlotMove::Done => "moved".into(),
            };
            ProgressLine::new(slot, text)
        }));
    }
    lines
}

/// Returns an error message that lists the tasks that have not moved, with the reasons.
pub fn unfinished_message(node: &str, moves: &SlotMoves) -> String {
    let left = moves.values().filter(|slot| **slot == SlotMove::Leaving).count();
    let mut text = match left {
        0 => format!("node {node} is empty, but not all of its tasks run on other nodes:"),
        left => format!("node {node} is not drained: {left} of its tasks still run:"),
    };
    for (slot, progress) in moves {
        let reason = match progress {
            SlotMove::Leaving => "has not stopped yet",
            SlotMove::Starting => "is still starting on another node",
            SlotMove::Stuck { reason } => reason,
            SlotMove::Done => continue,
        };
        text.push_str(&format!("\n  {slot}: {reason}"));
    }
    text
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::progress::fixture::task;

    /// Creates tasks from pairs of a node and a text with the form `id slot desired state since[: error]`.
    fn tasks(texts: &[(&str, &str)]) -> Vec<Task> {
        let task = |(node, text): &(&str, &str)| {
            let mut task = task(text);
            task.node_id = (*node).into();
            task.name = format!("web.{}.{}", task.slot, task.id);
            task
        };
        texts.iter().map(task).collect()
    }

    #[test]
    fn a_slot_is_done_when_its_replacement_runs_on_another_node() {
        let stuck = |reason: &str| SlotMove::Stuck { reason: reason.into() };
        let stopped = ("n1", "a 1 shutdown shutdown 0");
        #[rustfmt::skip]
        let cases: [(&[(&str, &str)], SlotMove); 9] = [ // nodes and texts of the tasks, expected progress
            (&[("n1", "a 1 running running 0")],                                     SlotMove::Leaving),
            (&[("n1", "a 1 shutdown running 0"), ("n2", "b 1 running running 1")],   SlotMove::Leaving),
            (&[stopped],                                                             SlotMove::Done),
            (&[stopped, ("n2", "b 1 running starting 1")],                           SlotMove::Starting),
            (&[stopped, ("n2", "b 1 running running 1")],                            SlotMove::Done),
            (&[stopped, ("", "b 1 running pending 1: no suitable node")],            stuck("no suitable node")),
            (&[stopped, ("n2", "b 1 shutdown failed 1: boom"), ("n2", "c 1 ready ready 2")], stuck("boom")),
            // The failed task is older than the task on the drained node, so its error does not count.
            (&[("n2", "z 1 shutdown failed 0: boom"), ("n1", "a 1 shutdown shutdown 1"), ("n2", "b 1 running starting 2")],
             SlotMove::Starting),
            // The starting task belongs to another slot, so the drained slot has no replacement and needs none.
            (&[stopped, ("n2", "b 2 running starting 1")],                           SlotMove::Done),
        ];
        for (given, expected) in cases {
            let mut drain = DrainTracker::new("n1");
            drain.add_slots(&tasks(&[("n1", "a 1 running running 0"), ("n1", "old 7 shutdown shutdown 0")]));
            assert_eq!(drain.task_names(), BTreeSet::from(["web.".to_owned()]));
            assert_eq!(
                drain.assess(&tasks(given)),
                SlotMoves::from([("web.1".to_owned(), expected)]),
                "{given:?}"
            );
        }
    }

    #[test]
    fn tasks_that_have_not_moved_are_named_with_their_reason() {
        let mut moves = SlotMoves::from([
            ("web.1".to_owned(), SlotMove::Done),
            ("web.2".to_owned(), SlotMove::Stuck { reason: "no suitable node".into() }),
        ]);
        let expected =
            "node n1 is empty, but not all of its tasks run on other nodes:\n  web.2: no suitable node";
        assert_eq!(unfinished_message("n1", &moves), expected);
        moves.insert("web.3".into(), SlotMove::Leaving);
        let text = unfinished_message("n1", &moves);
        assert!(text.starts_with("node n1 is not drained: 1 of its tasks still run:\n"), "{text}");
        assert!(text.ends_with("\n  web.3: has not stopped yet"), "{text}");
    }
}
