//! Merges the log streams of several nodes into one, ordered by time as far as possible.
//!
//! A line is held back until every other node has sent its next line, but only for a limited time. A node that exceeds
//! this time is not waited for again until it sends a line. For each node, only one line and a short queue are
//! buffered. If the client reads slowly, the nodes therefore send more slowly, and memory use stays low.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use anyhow::{anyhow, bail};
use model::error_chain::Report;
use model::limits::{LOG_LINES_WAITING_MAX, LOG_MESSAGE_BYTES_MAX};
use model::object::{NodeId, TaskId};
use model::wire::logs::{LogLine, LogMessage, LogRequest};
use store::Tables;
use system::frame::read_message;
use system::shutdown::BackgroundTasks;
use tokio::sync::mpsc;
use tokio::time::Sleep;
use tracing::debug;

use crate::host::ClusterControl;

/// How long a log line is held back while logs are followed, because other nodes may still send earlier lines.
const LOG_MERGE_WAIT: Duration = Duration::from_millis(200);
/// Maximum time that a node can take to accept a log stream.
const LOG_OPEN_WAIT: Duration = Duration::from_secs(5);
/// How long `docker service logs` without `--follow` waits for a node that sends nothing. After that, it only shows the
/// logs of the other nodes.
const LOG_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a node can take for each line of removed tasks. Short, because it also applies to unrelated nodes.
const REMOVED_LINE_WAIT: Duration = Duration::from_secs(3);
/// Pause before a followed log stream is reopened after it broke.
const LOG_RETRY: Duration = Duration::from_secs(1);

/// Maximum size of an encoded log message: its text and the other fields.
const LOG_FRAME_BYTES_MAX: usize = LOG_MESSAGE_BYTES_MAX + (1 << 10);

/// Message that the reader of one node's log stream sends to `MergedLogs`.
enum NodeLogItem {
    Line(LogLine),
    RemovedLine {
        slot: u64,
        line: LogLine,
    },
    /// Some of the requested lines are missing, for this reason.
    Missing(String),
}

struct NodeLog {
    node: NodeId,
    items: mpsc::Receiver<NodeLogItem>,
    next_line: Option<LogLine>,
    /// Slot number for `next_line`, if its task was removed.
    slot: Option<u64>,
    /// `true` if the node has sent nothing for so long that lines of other nodes are no longer held back for it.
    late: bool,
    ended: bool,
}

/// Next item of the merged log streams.
pub(crate) enum NextLogLine {
    /// A line, with the slot number if its task was removed.
    Line(NodeId, LogLine, Option<u64>),
    /// All log streams that were added so far have ended.
    Ended,
}

pub(crate) struct MergedLogs {
    sources: Vec<NodeLog>,
    follow: bool,
    /// Limits how long lines are held back because another node has not sent its next line.
    wait_timer: Option<Pin<Box<Sleep>>>,
    /// Reasons why lines are missing from the merged log. The client sees them at the end.
    pub missing: Vec<String>,
}

impl MergedLogs {
    pub fn new(follow: bool) -> Self {
        Self { sources: Vec::new(), follow, wait_timer: None, missing: Vec::new() }
    }

    /// Requests logs from a further node, and merges them with the logs of the other nodes.
    pub fn add(
        &mut self,
        node: NodeId,
        request: LogRequest,
        control: Arc<dyn ClusterControl>,
        tasks: &BackgroundTasks,
    ) {
        let (sender, items) = mpsc::channel(LOG_LINES_WAITING_MAX);
        tasks.spawn_until_stopped(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = read_node_log(node, request, &*control, &sender) => {}
            }
        });
        self.sources.push(NodeLog { node, items, next_line: None, slot: None, late: false, ended: false });
    }

    /// Requests the logs of the tasks that a node has removed, and that are not in `tables`.
    pub fn add_removed(
        &mut self,
        node: NodeId,
        request: LogRequest,
        tables: Arc<Tables>,
        control: Arc<dyn ClusterControl>,
        tasks: &BackgroundTasks,
    ) {
        let (sender, items) = mpsc::channel(LOG_LINES_WAITING_MAX);
        tasks.spawn_until_stopped(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = read_removed(node, request, &tables, &*control, &sender) => {}
            }
        });
        self.sources.push(NodeLog { node, items, next_line: None, slot: None, late: false, ended: false });
    }

    /// Returns `true` if `next` would return a line immediately.
    pub fn has_line(&mut self) -> bool {
        self.take_received();
        self.sources.iter().all(|source| source.next_line.is_some() || source.ended || source.late)
            && self.earliest().is_some()
    }

    /// Returns the next line. Cancel-safe: if the future is dropped while it waits, no line is lost.
    pub async fn next(&mut self) -> NextLogLine {
        loop {
            self.take_received();
            let waits_for = |source: &NodeLog| source.next_line.is_none() && !source.ended && !source.late;
            if !self.sources.iter().any(waits_for)
                && let Some(index) = self.earliest()
            {
                let source = &mut self.sources[index];
                let line = source.next_line.take().expect("the earliest node has a line");
                self.wait_timer = None;
                return NextLogLine::Line(source.node, line, source.slot);
            }
            self.sources.retain(|source| !source.ended);
            if self.sources.is_empty() {
                return NextLogLine::Ended;
            }
            let has_lines = self.earliest().is_some();
            if !self.follow || has_lines {
                let wait = if self.follow { LOG_MERGE_WAIT } else { LOG_SILENCE_MAX };
                // Keep the timer of an earlier call that was cancelled. If each call started a new timer, frequent
                // cancellations would delay lines without limit.
                self.wait_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(wait)));
            }
            if !self.wait_for_item().await {
                self.stop_waiting(has_lines);
            }
        }
    }

    /// Handles an expired timer: lines are no longer held back for the nodes that have not sent their next line.
    /// `has_lines` is `true` if a line of another node is held back. If it is `false` and the log is not followed, ends
    /// the streams of the silent nodes and reports their logs as missing.
    fn stop_waiting(&mut self, has_lines: bool) {
        for source in self.sources.iter_mut().filter(|source| source.next_line.is_none()) {
            if !has_lines && !self.follow {
                self.missing.push(format!("node {} did not respond in time", source.node));
                source.ended = true;
            }
            source.late = true;
        }
    }

    /// Takes the next line of each node from its queue, unless the node's previous line is still held back. Never
    /// waits.
    fn take_received(&mut self) {
        for source in self.sources.iter_mut() {
            while source.next_line.is_none() && !source.ended {
                match source.items.try_recv() {
                    Ok(item) => source.take(item, &mut self.missing),
                    Err(mpsc::error::TryRecvError::Empty) => break,
                    Err(mpsc::error::TryRecvError::Disconnected) => source.ended = true,
                }
            }
        }
    }

    /// Waits until a node that has no buffered line sends one, or its stream ends. Returns `false` if the timer expires
    /// first.
    async fn wait_for_item(&mut self) -> bool {
        let Self { sources, missing, wait_timer: patience, .. } = self;
        let arrived = poll_fn(|context| {
            let mut arrived = false;
            for source in sources.iter_mut().filter(|source| source.next_line.is_none() && !source.ended) {
                match source.items.poll_recv(context) {
                    Poll::Ready(Some(item)) => source.take(item, missing),
                    Poll::Ready(None) => source.ended = true,
                    Poll::Pending => continue,
                }
                arrived = true;
            }
            let impatient =
                patience.as_mut().is_some_and(|patience| patience.as_mut().poll(context).is_ready());
            if arrived || impatient { Poll::Ready(arrived) } else { Poll::Pending }
        })
        .await;
        self.wait_timer = None;
        arrived
    }

    fn earliest(&self) -> Option<usize> {
        let heads = self.sources.iter().enumerate();
        let heads = heads.filter_map(|(index, source)| Some((source.next_line.as_ref()?.at, index)));
        heads.min().map(|(_, index)| index)
    }
}

impl NodeLog {
    fn take(&mut self, item: NodeLogItem, missing: &mut Vec<String>) {
        self.late = false;
        match item {
            NodeLogItem::Line(line) => self.next_line = Some(line),
            NodeLogItem::RemovedLine { slot, line } => {
                self.next_line = Some(line);
                self.slot = Some(slot);
            }
            NodeLogItem::Missing(reason) => missing.push(reason),
        }
    }
}

/// Reads the log stream of one node to its end. If a followed stream breaks, reopens it as long as one of its tasks has
/// not ended.
async fn read_node_log(
    node: NodeId,
    mut request: LogRequest,
    control: &dyn ClusterControl,
    items: &mpsc::Sender<NodeLogItem>,
) {
    loop {
        let broken = match read_log_stream(node, &mut request, control, items).await {
            Ok(()) => return,
            Err(reason) => reason,
        };
        for task in Vec::from_iter(request.tasks.keys().copied()) {
            if send_stored_output(task, &request, control, items).await {
                request.tasks.remove(&task);
            }
        }
        if request.tasks.is_empty() {
            return;
        }
        let tables = control.store().snapshot();
        let may_write =
            |task: TaskId| tables.tasks.get(task).is_some_and(|task| !task.status.state.is_final());
        request.tasks.retain(|task, _| may_write(*task));
        if !request.follow || request.tasks.is_empty() {
            let _ = items.send(NodeLogItem::Missing(format!("{broken:#}"))).await;
            return;
        }
        tokio::time::sleep(LOG_RETRY).await;
    }
}

/// Reads the saved logs of one node. A failure before the first line is not reported, because most nodes have none.
async fn read_removed(
    node: NodeId,
    request: LogRequest,
    tables: &Tables,
    control: &dyn ClusterControl,
    items: &mpsc::Sender<NodeLogItem>,
) {
    let opening = tokio::time::timeout(REMOVED_LINE_WAIT, control.open_logs(node, request));
    let Ok(Ok(mut stream)) = opening.await else { return };
    let mut has_lines = false;
    loop {
        let reading = read_message::<LogMessage>(&mut stream.recv, LOG_FRAME_BYTES_MAX);
        match tokio::time::timeout(REMOVED_LINE_WAIT, reading).await {
            // The lines of a stored task are requested by its ID, and only from its own node.
            Ok(Ok(Some(LogMessage::RemovedLine { line, .. }))) if tables.tasks.get(line.task).is_some() => {}
            Ok(Ok(Some(LogMessage::RemovedLine { slot, line }))) => {
                has_lines = true;
                let _ = items.send(NodeLogItem::RemovedLine { slot, line }).await; // the caller notices a closed channel
            }
            Ok(Ok(None)) => return,
            _ => break,
        }
    }
    if has_lines {
        let _ = items.send(NodeLogItem::Missing(format!("node {node} disconnected unexpectedly"))).await;
    }
}

/// Sends the last output of a task from the store, because its node cannot provide the log. Returns `false` if the store
/// has none.
async fn send_stored_output(
    task: TaskId,
    request: &LogRequest,
    control: &dyn ClusterControl,
    items: &mpsc::Sender<NodeLogItem>,
) -> bool {
    let stored = control.store().snapshot().tasks.get(task).cloned();
    let Some(output) = stored.as_ref().and_then(|task| task.status.last_output.as_ref()) else {
        return false;
    };
    let (lines, is_complete) = output.select(task, request);
    let missing = (!is_complete).then(|| format!("only the last lines of task {task} are still available"));
    for item in
        Vec::from_iter(lines.into_iter().map(NodeLogItem::Line).chain(missing.map(NodeLogItem::Missing)))
    {
        let _ = items.send(item).await; // the caller notices a closed channel
    }
    true
}

/// Reads the log stream of one node once. If the stream breaks, returns the reason. `request` is changed while lines
/// arrive, so that another call returns only the missing lines.
async fn read_log_stream(
    node: NodeId,
    request: &mut LogRequest,
    control: &dyn ClusterControl,
    items: &mpsc::Sender<NodeLogItem>,
) -> anyhow::Result<()> {
    let not_there = || anyhow!("node {node} is not available");
    let opening = tokio::time::timeout(LOG_OPEN_WAIT, control.open_logs(node, request.clone()));
    let mut stream = match opening.await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            debug!(error = %Report(&error), "could not open log stream");
            return Err(not_there());
        }
        Err(_) => return Err(not_there()),
    };
    loop {
        match read_message::<LogMessage>(&mut stream.recv, LOG_FRAME_BYTES_MAX).await {
            Ok(Some(LogMessage::Line(line))) => {
                // A node cannot send lines in the name of other tasks.
                let Some(received) = request.tasks.get_mut(&line.task) else { continue };
                *received = Some(line.at);
                if items.send(NodeLogItem::Line(line)).await.is_err() {
                    return Ok(());
                }
            }
            Ok(Some(LogMessage::Ended { task, error })) => {
                let is_replaced = error.is_some()
                    && request.tasks.contains_key(&task)
                    && send_stored_output(task, request, control, items).await;
                request.tasks.remove(&task);
                let Some(error) = error.filter(|_| !is_replaced) else { continue };
                if items.send(NodeLogItem::Missing(format!("task {task}: {error}"))).await.is_err() {
                    return Ok(());
                }
            }
            Ok(Some(LogMessage::RemovedLine { .. })) => bail!("node {node} sent an unexpected message"),
            Ok(None) if request.tasks.is_empty() => return Ok(()),
            // The stream ended before the node reported the end of each task's log.
            Ok(None) => bail!("node {node} disconnected unexpectedly"),
            Err(error) => {
                debug!(%node, error = %Report(&error), "log stream broke");
                bail!("node {node} disconnected unexpectedly");
            }
        }
    }
}

#[cfg(test)]
mod tests;
