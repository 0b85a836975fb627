//! Handlers of `/services/{name}/logs` and `/tasks/{name}/logs`: merge the logs of tasks on several nodes into one
//! stream.
//!
//! The manager that receives the request reads the logs directly from the nodes. With `follow`, the stream also
//! includes tasks that are created or assigned to a node later, such as replacements.
//!
//! Extension to Docker's API: with `latest=1`, the logs of a service omit tasks that were replaced. With `run=N`,
//! they only contain the tasks of this run of a job. Otherwise, `removed=1` adds the logs that nodes have saved of
//! removed tasks. This is not the default, because Docker's client fails on a task that it cannot inspect.

mod sources;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{NodeId, NodeState, ServiceId, Task, TaskId, TaskState, Version};
use model::wire::logs::LogRequest;
use store::{AppliedChange, Tables};
use system::shutdown::BackgroundTasks;
use tokio::sync::mpsc;

use crate::context::{ApiCall, ApiContext, ClusterView};
use crate::host::ClusterControl;
use crate::http::response::{self, ApiResult, BodyChunk};
use crate::log_lines::{LogLineFormat, LogOrigin, request, write_incomplete, write_line};
use crate::logs::sources::{MergedLogs, NextLogLine};
use crate::lookup;

/// Size at which buffered log lines are sent to the client, even if more lines are available.
const PIECE_BYTES: usize = 16 << 10;

pub(crate) async fn of_service(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let request = request(call.query())?;
    let view = ClusterView::of(context, call.query()).await?;
    let service = lookup::service(&view.tables, name)?;
    let raw = service.spec().task.container.tty;
    let run = call.query().number("run")?.map(|run| run as u64);
    start_response(context, &call, view, LogSubject { service: service.id, task: None, run }, request, raw)
}

pub(crate) async fn of_task(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let request = request(call.query())?;
    let view = ClusterView::of(context, call.query()).await?;
    let task = lookup::task(&view.tables, name)?;
    let service = view.tables.services.get(task.service);
    let raw =
        service.and_then(|service| service.spec_at(task.spec)).is_some_and(|spec| spec.task.container.tty);
    start_response(
        context,
        &call,
        view,
        LogSubject { service: task.service, task: Some(task.id), run: None },
        request,
        raw,
    )
}

/// Selects whose logs to show: those of one task, or of all tasks of a service if `task` is `None`.
#[derive(Clone, Copy)]
struct LogSubject {
    service: ServiceId,
    task: Option<TaskId>,
    run: Option<u64>,
}

impl LogSubject {
    fn includes(&self, task: &Task) -> bool {
        task.service == self.service
            && self.task.is_none_or(|id| task.id == id)
            && self.run.is_none_or(|run| task.job_iteration == Some(run))
    }
}

fn start_response(
    context: &ApiContext,
    call: &ApiCall,
    view: ClusterView,
    subject: LogSubject,
    request: LogRequest,
    raw: bool,
) -> ApiResult {
    let style = LogLineFormat::of(call.query(), raw);
    let (pieces, response) = response::streaming(style.content_type());
    let log = LogResponse {
        subject,
        style,
        only_latest: call.query().flag("latest"),
        with_removed: call.query().flag("removed") && subject.task.is_none() && subject.run.is_none(),
        version: view.tables.version,
        sources: MergedLogs::new(request.follow),
        request,
        requested_tasks: BTreeSet::new(),
        subject_removed: false,
        control: view.control.clone(),
        tasks: context.tasks.clone(),
    };
    let tables = Arc::new(view.tables.clone());
    let control = view.control.clone();
    context.tasks.spawn_until_stopped(async move {
        tokio::select! {
            () = pieces.closed() => {}
            () = control.stopped() => {}
            () = log.run(&tables, &pieces) => {}
        }
    });
    Ok(view.add_consistency_headers(response))
}

struct LogResponse {
    subject: LogSubject,
    style: LogLineFormat,
    /// `true` if the logs of tasks that were replaced before the request are omitted.
    only_latest: bool,
    with_removed: bool,
    request: LogRequest,
    sources: MergedLogs,
    /// Tasks whose logs have already been requested from their nodes.
    requested_tasks: BTreeSet<TaskId>,
    /// `true` if the service or the selected task was removed, so that no further tasks can appear.
    subject_removed: bool,
    /// Version up to which the change feed has been read.
    version: Version,
    control: Arc<dyn ClusterControl>,
    tasks: BackgroundTasks,
}

impl LogResponse {
    async fn run(mut self, tables: &Arc<Tables>, pieces: &mpsc::Sender<BodyChunk>) {
        let subject = self.subject;
        let mut tasks: Vec<Arc<Task>> =
            tables.tasks_of_service(subject.service).filter(|task| subject.includes(task)).cloned().collect();
        if self.only_latest {
            let earlier = remove_replaced(&mut tasks);
            // Mark the replaced tasks as requested, so that a later change of such a task does not add
            // its log to the stream.
            self.requested_tasks.extend(earlier.iter().map(|task| task.id));
        } else if self.with_removed {
            // The store does not record which nodes have run the service.
            let request =
                LogRequest { removed_of: Some(subject.service), follow: false, ..self.request.clone() };
            for node in tables.nodes.iter().filter(|node| node.status.state == NodeState::Ready) {
                self.sources.add_removed(
                    node.id,
                    request.clone(),
                    tables.clone(),
                    self.control.clone(),
                    &self.tasks,
                );
            }
        }
        if !self.request.follow {
            for task in tasks.iter().filter(|task| task.node.is_none() && task.should_run()) {
                self.sources.missing.push(format!("task {} has not been scheduled", task.id));
            }
        }
        self.request_logs(tasks);
        // `tail` applies only to tasks that exist now. The logs of tasks that are created later are shown from their
        // beginning.
        self.request.tail = None;
        let control = self.control.clone();
        let mut piece = Vec::new();
        loop {
            let waits = !self.sources.has_line() || piece.len() >= PIECE_BYTES;
            if waits && !piece.is_empty() && pieces.send(Ok(std::mem::take(&mut piece).into())).await.is_err()
            {
                return;
            }
            let follows = self.request.follow && self.expects_more_tasks();
            let version = self.version;
            tokio::select! {
                biased;
                next = self.sources.next() => match next {
                    NextLogLine::Line(node, line, slot) => {
                        let origin = LogOrigin { node, service: subject.service, slot };
                        write_line(&mut piece, self.style, origin, &line);
                    }
                    NextLogLine::Ended if follows => match control.store().feed().wait_for_changes_after(version).await {
                        Ok((changes, next)) => self.handle_changes(changes, next),
                        Err(_) => self.check_all_tasks(),
                    },
                    NextLogLine::Ended => break,
                },
                changes = control.store().feed().wait_for_changes_after(version), if follows => match changes {
                    Ok((changes, next)) => self.handle_changes(changes, next),
                    Err(_) => self.check_all_tasks(),
                },
            }
        }
        write_incomplete(&mut piece, self.style, &self.sources.missing);
        if !piece.is_empty() {
            let _ = pieces.send(Ok(piece.into())).await;
        }
    }

    /// Returns `true` if the logs of more tasks can still be added to the stream.
    fn expects_more_tasks(&self) -> bool {
        match self.subject.task {
            Some(task) => !self.requested_tasks.contains(&task) && !self.subject_removed,
            None => !self.subject_removed,
        }
    }

    fn handle_changes(&mut self, changes: Vec<AppliedChange>, next: Version) {
        self.version = next;
        let mut placed = Vec::new();
        for changed in changes {
            match changed {
                AppliedChange::Task { after: Some(task), .. } if self.subject.includes(&task) => {
                    placed.push(task)
                }
                AppliedChange::Task { before: Some(task), after: None }
                    if self.subject.task == Some(task.id) =>
                {
                    self.subject_removed = true;
                }
                AppliedChange::Service { before: Some(service), after }
                    if service.id == self.subject.service =>
                {
                    self.subject_removed |= after.is_none_or(|service| service.removed);
                }
                AppliedChange::Cluster { .. }
                | AppliedChange::Node { .. }
                | AppliedChange::Service { .. }
                | AppliedChange::Task { .. }
                | AppliedChange::Payload { .. }
                | AppliedChange::Network { .. }
                | AppliedChange::StackRevision { .. }
                | AppliedChange::VolumeCopy { .. }
                | AppliedChange::VolumeJob { .. }
                | AppliedChange::ManagedCertificate { .. }
                | AppliedChange::Doubt { .. }
                | AppliedChange::NotificationTarget { .. }
                | AppliedChange::Maintenance { .. }
                | AppliedChange::TrialRecord { .. }
                | AppliedChange::Attachment { .. } => {}
            }
        }
        self.request_logs(placed);
    }

    /// Checks all tasks of the service again, because the change feed has dropped changes that were not read yet.
    fn check_all_tasks(&mut self) {
        let tables = self.control.store().snapshot();
        self.version = tables.version;
        let subject = self.subject;
        self.subject_removed = tables.services.get(subject.service).is_none_or(|service| service.removed)
            || subject.task.is_some_and(|task| tables.tasks.get(task).is_none());
        let tasks = tables.tasks_of_service(subject.service).filter(|task| subject.includes(task));
        self.request_logs(tasks.cloned().collect());
    }

    /// Requests the logs of these tasks from their nodes, except for tasks whose logs have already been requested. Tasks
    /// that have ended without a container, for example because their image could not be pulled, have no log.
    fn request_logs(&mut self, tasks: Vec<Arc<Task>>) {
        let mut by_node: BTreeMap<NodeId, BTreeMap<_, _>> = BTreeMap::new();
        for task in tasks {
            if let Some(node) = task.node
                && self.requested_tasks.insert(task.id)
                && !(task.status.state.is_final() && task.status.container.is_none())
            {
                by_node.entry(node).or_default().insert(task.id, None);
            }
        }
        for (node, tasks) in by_node {
            let request = LogRequest { tasks, ..self.request.clone() };
            self.sources.add(node, request, self.control.clone(), &self.tasks);
        }
    }
}

/// Removes the tasks that were replaced from `tasks`, and returns them. In each slot, the newest task remains. If it has
/// not run yet, earlier tasks remain, too, up to the last one that has run: its output can explain why it failed.
fn remove_replaced(tasks: &mut Vec<Arc<Task>>) -> Vec<Arc<Task>> {
    tasks.sort_by_key(|task| (task.slot, Reverse(task.meta.created_at)));
    let mut slot_with_output = None;
    let is_replaced = |task: &mut Arc<Task>| {
        let is_replaced = slot_with_output == Some(task.slot);
        if task.status.state >= TaskState::Running && task.status.state != TaskState::Rejected {
            slot_with_output = Some(task.slot);
        }
        is_replaced
    };
    tasks.extract_if(.., is_replaced).collect()
}

#[cfg(test)]
mod tests {
    use model::object::TaskSlot;
    use model::time::Timestamp;

    use super::*;

    #[test]
    fn tasks_are_replaced_when_a_newer_one_has_run() {
        use TaskState::{Failed, Preparing, Rejected, Running, Shutdown};
        #[rustfmt::skip]
        let cases: [(&[TaskState], usize); 6] = [ // states of the tasks in one slot, newest first; number of remaining tasks
            (&[Running, Shutdown, Failed],              1),
            (&[Shutdown, Shutdown],                     1),
            (&[Preparing, Running, Shutdown],           2),
            (&[Preparing, Failed, Failed],              2),
            (&[Preparing, Rejected, Shutdown, Running], 3),
            (&[Preparing],                              1),
        ];
        let mut all = Vec::new();
        let mut remaining = 0;
        for (slot, (states, expected)) in (1..).zip(cases) {
            for (age, state) in (0..).zip(states) {
                let id = TaskId(u128::from(slot * 10 + age));
                let mut task = Task::new(id, ServiceId(1), TaskSlot::Number(slot), 1, Running);
                (task.status.state, task.meta.created_at) = (*state, Timestamp(100 - age));
                all.push(Arc::new(task));
            }
            let mut tasks: Vec<_> = all.iter().filter(|task| task.slot.number() == slot).cloned().collect();
            remove_replaced(&mut tasks);
            let ages: Vec<u128> = tasks.iter().map(|task| task.id.0 % 10).collect();
            assert_eq!(ages, (0..expected as u128).collect::<Vec<_>>(), "{states:?}");
            remaining += expected;
        }
        all.reverse();
        remove_replaced(&mut all);
        assert_eq!(all.len(), remaining, "slots do not affect each other");
    }
}
