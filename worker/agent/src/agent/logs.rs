//! Log streams: sends the output of this node's tasks to the manager that requests it, ordered by time.
//!
//! Apart from `tail` and saved logs, one line per task is buffered, even if the reader is slow. With `follow`, the
//! stream also waits for tasks that have not started yet.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, FuturesUnordered, StreamExt};
use model::limits::LOG_MESSAGE_BYTES_MAX;
use model::object::{TaskId, TaskState};
use model::time::Timestamp;
use model::wire::logs::{LogLine, LogMessage, LogRequest};
use system::frame::{MessageError, read_message, write_message};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tracing::debug;
use transport::TransportStream;

use crate::agent::AgentHandle;
use crate::runtime::{LogOptions, RunError};

/// Maximum size of a manager's request for the logs of tasks.
const LOG_REQUEST_BYTES_MAX: usize = 1 << 20;
/// How long a node waits for the request on a new log stream.
const LOG_REQUEST_WAIT: Duration = Duration::from_secs(5);
/// How long a followed log waits for an unknown task. A manager can request the log before the leader's assignment
/// arrives.
const ASSIGNMENT_WAIT: Duration = Duration::from_secs(10);
const ASSIGNMENT_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of lines of a task that are buffered for `tail` with `until`. The runtime applies a larger `tail`.
const TAIL_LINES_MAX: u64 = 2_000;

type TaskLogLines = BoxStream<'static, Result<LogLine, RunError>>;

/// The next event in the log of one task.
enum NextLogEvent {
    Line(LogLine, TaskLogLines),
    Ended(Option<String>),
}

/// Reads one log request from the stream and sends all requested logs.
pub(crate) async fn serve(agent: &AgentHandle, stream: TransportStream) {
    let Ok(_slot) = agent.shared.log_streams.try_acquire() else {
        return debug!("rejected a log stream: too many are open"); // the manager sees that the stream ends and reports it
    };
    let TransportStream { mut send, mut recv } = stream;
    let request = read_message::<LogRequest>(&mut recv, LOG_REQUEST_BYTES_MAX);
    let request = match tokio::time::timeout(LOG_REQUEST_WAIT, request).await {
        Ok(Ok(Some(request))) => request,
        Ok(Ok(None)) | Err(_) => return debug!("received no request on a log stream"),
        Ok(Err(error)) => return debug!(%error, "received an invalid request on a log stream"),
    };
    let follow = request.follow;
    let sent = async {
        answer(agent, request, &mut send).await?;
        send.shutdown().await?;
        Ok::<(), MessageError>(())
    };
    tokio::select! {
        sent = sent => {
            if let Err(error) = sent {
                debug!(%error, "log stream ended early");
            }
        }
        () = closed(&mut recv), if follow => debug!("log stream closed by the reader"),
    }
}

/// Waits until the peer closes its side of the stream.
async fn closed(recv: &mut (impl AsyncRead + Unpin)) {
    let mut ignored = [0; 64];
    while matches!(recv.read(&mut ignored).await, Ok(read) if read > 0) {}
}

async fn answer(
    agent: &AgentHandle,
    request: LogRequest,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), MessageError> {
    if request.removed_of.is_some() {
        return send_removed(agent, &request, send).await;
    }
    let mut waiting: FuturesUnordered<BoxFuture<'_, (TaskId, NextLogEvent)>> = FuturesUnordered::new();
    for &task in request.tasks.keys() {
        let request = &request;
        waiting.push(Box::pin(async move { (task, first_event(agent, task, request).await) }));
    }
    // For each task, its next unsent line, and the stream of its later lines. Ordered by time, so that the oldest line
    // is sent first.
    let mut heads: BTreeMap<(Timestamp, TaskId), (LogLine, TaskLogLines)> = BTreeMap::new();
    loop {
        // Without `follow`, all lines are sorted by time, so the oldest one is sent only when the next line of every
        // task is known. With `follow`, a task without new output must not delay the lines of other tasks.
        let next = if !waiting.is_empty() && (heads.is_empty() || !request.follow) {
            waiting.next().await
        } else {
            let mut ready = pin!(waiting.next());
            futures_util::future::poll_immediate(&mut ready).await.flatten()
        };
        match next {
            Some((task, NextLogEvent::Ended(error))) => {
                write_message(send, &LogMessage::Ended { task, error }).await?;
            }
            Some((task, NextLogEvent::Line(line, lines))) => {
                drop(heads.insert((line.at, task), (line, lines)))
            }
            None => match heads.pop_first() {
                None => return Ok(()),
                Some(((_, task), (line, lines))) => {
                    write_line(send, line, LogMessage::Line).await?;
                    waiting.push(Box::pin(async move { (task, next_event(lines).await) }));
                }
            },
        }
    }
}

async fn send_removed(
    agent: &AgentHandle,
    request: &LogRequest,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), MessageError> {
    let mut reader = agent.shared.saved_logs.of_service(request);
    let mut last = VecDeque::new();
    while let Some((slot, line)) = reader.next_line().await {
        if let Some(tail) = request.tail {
            last.push_back((slot, line));
            last.drain(..last.len().saturating_sub(tail as usize));
        } else {
            write_line(send, line, |line| LogMessage::RemovedLine { slot, line }).await?;
        }
    }
    for (slot, line) in last {
        write_line(send, line, |line| LogMessage::RemovedLine { slot, line }).await?;
    }
    Ok(())
}

/// Returns the log of one task for the API of this node.
pub(crate) fn of_task(
    agent: AgentHandle,
    task: TaskId,
    request: LogRequest,
) -> BoxStream<'static, anyhow::Result<LogLine>> {
    let first = async move { first_event(&agent, task, &request).await };
    let lines = stream::once(first).flat_map(|event| match event {
        NextLogEvent::Line(line, lines) => {
            let rest = lines.map(|line| line.map_err(anyhow::Error::from));
            stream::iter([Ok(line)]).chain(rest).boxed()
        }
        NextLogEvent::Ended(error) => stream::iter(error.map(|reason| Err(anyhow!(reason)))).boxed(),
    });
    lines.boxed()
}

async fn first_event(agent: &AgentHandle, task: TaskId, request: &LogRequest) -> NextLogEvent {
    // The task can have been removed since the manager has read the store.
    if let Some(lines) = agent.shared.saved_logs.of_task(task, request).await {
        return next_event(stream::iter(lines).map(Ok).boxed()).await;
    }
    if request.follow {
        wait_for_assignment(agent, task).await;
    }
    let (Some(mut status), Some(runtime)) = (agent.watch(task), agent.runtime_of(task)) else {
        return NextLogEvent::Ended(Some(format!("task {task} is not on this node")));
    };
    if status.borrow().state < TaskState::Starting && !request.follow {
        return NextLogEvent::Ended(None);
    }
    let started = status.wait_for(|status| status.state >= TaskState::Starting).await;
    match started.map(|status| (status.state, status.container.is_some())) {
        // The task ended without ever having a container, so it has no output.
        Ok((state, false)) if state.is_final() => return NextLogEvent::Ended(None),
        Ok(_) => {}
        Err(_) => return NextLogEvent::Ended(Some(format!("task {task} was removed from this node"))),
    }
    let received = request.tasks.get(&task).copied().flatten();
    let tail = request.tail.filter(|_| received.is_none());
    // The engine applies `tail` before `until`, and would return nothing for an earlier time.
    let own_tail = tail.filter(|tail| request.until.is_some() && !request.follow && *tail <= TAIL_LINES_MAX);
    let options = LogOptions {
        stdout: request.stdout,
        stderr: request.stderr,
        follow: request.follow,
        since: received.map(|last| last.plus(Duration::from_nanos(1))).or(request.since),
        until: request.until,
        tail: tail.filter(|_| own_tail.is_none()),
    };
    match runtime.logs(task, options).await {
        Ok(lines) => next_event(with_tail(lines, own_tail).await).await,
        Err(error) => NextLogEvent::Ended(Some(error.to_string())),
    }
}

async fn wait_for_assignment(agent: &AgentHandle, task: TaskId) {
    let deadline = Instant::now() + ASSIGNMENT_WAIT;
    while agent.watch(task).is_none() && Instant::now() < deadline {
        tokio::time::sleep(ASSIGNMENT_CHECK_INTERVAL).await;
    }
}

async fn with_tail(mut lines: TaskLogLines, tail: Option<u64>) -> TaskLogLines {
    let Some(tail) = tail else { return lines };
    let mut last = VecDeque::new();
    while let Some(line) = lines.next().await {
        last.push_back(line);
        last.drain(..last.len().saturating_sub(tail as usize));
    }
    stream::iter(last).boxed()
}

async fn next_event(mut lines: TaskLogLines) -> NextLogEvent {
    match lines.next().await {
        Some(Ok(line)) => NextLogEvent::Line(line, lines),
        Some(Err(error)) => NextLogEvent::Ended(Some(error.to_string())),
        None => NextLogEvent::Ended(None),
    }
}

/// Sends a log line. Splits a long line into several messages.
async fn write_line(
    send: &mut (impl AsyncWrite + Unpin),
    line: LogLine,
    message: impl Fn(LogLine) -> LogMessage,
) -> Result<(), MessageError> {
    let LogLine { task, at, stream, data } = line;
    if data.len() <= LOG_MESSAGE_BYTES_MAX {
        return write_message(send, &message(LogLine { task, at, stream, data })).await;
    }
    for part in data.chunks(LOG_MESSAGE_BYTES_MAX) {
        let part = LogLine { task, at, stream, data: part.to_vec() };
        write_message(send, &message(part)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
