//! Simulated worker: moves each task through its states. The image of the task determines how long this takes and
//! whether it succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::data_stamp::TaskData;
use model::object::project::ChangedFiles;
use model::object::task_error::TaskError;
use model::object::{Task, TaskId, TaskState, TaskStatus};
use model::time::Timestamp;

/// Behaviour of all tasks with the same image.
#[derive(Clone, Copy, Debug)]
pub struct TaskBehaviour {
    /// Time from `ready` to `running`.
    pub start: Duration,
    /// Time from the stop request until the task has stopped.
    pub stop: Duration,
    /// Time from `running` until the task accepts connections, or `None` if it never does.
    pub ready: Option<Duration>,
    /// Time from `running` until the task opens its port, or `None` if it never does.
    pub listens: Option<Duration>,
    /// `true` if the task only opens one of two ports.
    pub omits_port: bool,
    /// Time from `running` until the task ends, and its exit code. `None` if it runs until it is stopped.
    pub end: Option<(Duration, i64)>,
    /// If `true`, the worker rejects the task before it starts.
    pub rejected: bool,
    /// Project folder in which the task changes a file while it stops.
    pub edits: Option<&'static str>,
    /// If `true`, the image declares a volume.
    pub declares_volume: bool,
}

impl Default for TaskBehaviour {
    fn default() -> Self {
        let short = Duration::from_millis(100);
        Self {
            start: short,
            stop: short,
            ready: Some(Duration::ZERO),
            listens: None,
            omits_port: false,
            end: None,
            rejected: false,
            edits: None,
            declares_volume: false,
        }
    }
}

#[derive(Clone, Debug)]
struct SimulatedTaskRun {
    status: TaskStatus,
    since: Timestamp,
    stopping: Option<Timestamp>,
}

/// Tasks on one node.
#[derive(Clone, Debug, Default)]
pub struct SimulatedWorker {
    runs: BTreeMap<TaskId, SimulatedTaskRun>,
    is_engine_dead: bool,
}

impl SimulatedWorker {
    /// Updates an assigned task. Returns its status if this has changed, and the time of the next change.
    pub fn step(
        &mut self,
        task: &Task,
        behaviour: &TaskBehaviour,
        has_ready_members: bool,
        now: Timestamp,
    ) -> (Option<TaskStatus>, Option<Timestamp>) {
        let run = self.runs.entry(task.id).or_insert_with(|| SimulatedTaskRun {
            status: TaskStatus { state: TaskState::Accepted, at: now, ..TaskStatus::default() },
            since: now,
            stopping: None,
        });
        let mut next_at = None;
        run.status.is_impaired = self.is_engine_dead && !run.status.state.is_final();
        while !self.is_engine_dead
            && let Some((at, status)) = run.next(task.desired_on_node(), behaviour, now)
        {
            if at > now {
                next_at = Some(at);
                break;
            }
            run.since = at;
            let anonymous = [("/data".to_owned(), "0".repeat(64))].into();
            let data = (behaviour.declares_volume && status.state >= TaskState::Starting)
                .then(|| Box::new(TaskData { anonymous, ..TaskData::default() }));
            run.status = TaskStatus { at, data, ..status };
        }
        let ready = run.status.ready && has_ready_members;
        let news = run.status.state != task.status.state
            || ready != task.status.ready
            || run.status.open_ports != task.status.open_ports
            || run.status.is_impaired != task.status.is_impaired;
        (news.then(|| TaskStatus { ready, ..run.status.clone() }), next_at)
    }

    /// Ends a task as if its process had been killed.
    pub fn kill(&mut self, task: TaskId, now: Timestamp) {
        if let Some(run) = self.runs.get_mut(&task) {
            run.status = exited(137, now);
        }
    }

    pub fn restart_engine(&mut self) {
        for run in self.runs.values_mut().filter(|run| run.status.state == TaskState::Running) {
            run.status = TaskStatus {
                state: TaskState::Failed,
                error: TaskError::interrupted(0),
                ..TaskStatus::default()
            };
        }
    }

    pub fn set_engine_dead(&mut self, is_dead: bool) {
        self.is_engine_dead = is_dead;
    }

    /// Removes all tasks that the managers no longer know.
    pub fn retain(&mut self, known: impl Fn(TaskId) -> bool) {
        self.runs.retain(|task, _| known(*task));
    }

    /// Ends all running tasks, like a failure of the node.
    pub fn crash(&mut self) {
        self.runs.values_mut().filter(|run| !run.status.state.is_final()).for_each(|run| {
            run.status.state = TaskState::Failed;
            run.status.ready = false;
        });
    }
}

impl SimulatedTaskRun {
    /// Returns the next status and its time, or `None` if the status does not change by itself.
    fn next(
        &mut self,
        desired: TaskState,
        behaviour: &TaskBehaviour,
        now: Timestamp,
    ) -> Option<(Timestamp, TaskStatus)> {
        let to = |state| TaskStatus { state, ..TaskStatus::default() };
        let state = self.status.state;
        if state.is_final() {
            return None;
        }
        if desired >= TaskState::Shutdown {
            let pause = if state < TaskState::Starting { Duration::ZERO } else { behaviour.stop };
            let began = *self.stopping.get_or_insert(now);
            let changes =
                |folder: &str| ChangedFiles { folders: [(folder.into(), vec!["file".into()])].into() };
            let changed_files = behaviour.edits.map(changes).map(Box::new);
            return Some((began.plus(pause), TaskStatus { changed_files, ..to(TaskState::Shutdown) }));
        }
        match state {
            TaskState::Accepted if behaviour.rejected => {
                let error = "No such image".into();
                Some((self.since, TaskStatus { error, ..to(TaskState::Rejected) }))
            }
            TaskState::Accepted => Some((self.since, to(TaskState::Ready))),
            TaskState::Ready if desired > TaskState::Ready => Some((now, to(TaskState::Starting))),
            TaskState::Ready => None,
            TaskState::Starting => {
                let ready = behaviour.ready == Some(Duration::ZERO);
                let status = TaskStatus { ready, ..to(TaskState::Running) };
                Some((self.since.plus(behaviour.start), status))
            }
            TaskState::Running => {
                let ready = behaviour.ready.filter(|_| !self.status.ready);
                let ready = ready.map(|pause| {
                    (self.since.plus(pause), TaskStatus { ready: true, ..to(TaskState::Running) })
                });
                let end = behaviour.end.map(|(life, code)| {
                    let at = self.since.plus(life);
                    (at, exited(code, at))
                });
                let listens = behaviour.listens.filter(|_| self.status.ready && self.status.open_ports == 0);
                let listens = listens.map(|pause| {
                    let (open_ports, listens) = if behaviour.omits_port { (1, false) } else { (2, true) };
                    (self.since.plus(pause), TaskStatus { open_ports, listens, ..self.status.clone() })
                });
                ready.into_iter().chain(listens).chain(end).min_by_key(|(at, _)| *at)
            }
            other => unreachable!("simulated workers do not use the state {other}"),
        }
    }
}

fn exited(code: i64, at: Timestamp) -> TaskStatus {
    let state = if code == 0 { TaskState::Complete } else { TaskState::Failed };
    let error = if code == 0 { String::new() } else { format!("task: non-zero exit ({code})") };
    TaskStatus { state, at, error: error.into(), ..TaskStatus::default() }
}
