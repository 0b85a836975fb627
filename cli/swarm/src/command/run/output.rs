//! Transfers the input and output of a one-off task, and returns its exit code.
//!
//! Without input, the output comes from the log of the task, which is complete even if the connection was interrupted.
//! With input, this program attaches to the container, as `docker attach` does. This connection preserves binary data,
//! which the log does not, but it begins after the start of the task. If the task has been silent since then, the log
//! contains exactly the output before the connection. Otherwise, all output comes from the log, and the connection only
//! transfers the input.

use std::cell::Cell;
use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as PollContext, Poll, ready};
use std::time::Duration;

use anyhow::Context;
use model::engine_api::task::Task;
use model::object::TaskState;
use model::time::{Clock, Monotonic};
use system::clock::SystemClock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::OneOffService;
use super::start::{self, has_ended};
use crate::client::upgrade::RawStream;
use crate::client::{ApiClient, escape};
use crate::command::exec::{self, SessionMode, streams};
use crate::command::service::frames::{LogOutput, LogStreamDecoder};
use crate::command::service::log_reader::LogTarget;
use crate::command::service::logs::{LogFlags, print_all_logs};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::note;
use crate::polling::StatePolling;

/// After the task has ended, `swarm run -i` exits when there was no output for this time. The end of the connection is
/// not sufficient: the connection stays open if the task ended before the connection was established.
const RUN_OUTPUT_END_WAIT: Duration = Duration::from_secs(2);
/// After `swarm run -i` has connected to a task, it prints the earlier output from the log of the task. It reads the
/// log until the task has been silent for this time and the log no longer changes, so that no output is missing or
/// printed twice.
const RUN_ATTACH_SILENCE: Duration = Duration::from_millis(200);

/// Prints the complete output of a task, until the task ends.
pub async fn print_log(client: &ApiClient, task: &Task) -> anyhow::Result<()> {
    let flags = LogFlags::raw_output("all");
    let mut is_damaged = false;
    let result = print_all_logs(client, &flags, vec![LogTarget::of_task(task)], |line| {
        is_damaged |= has_replaced_bytes(line.output, &line.bytes);
    })
    .await;
    warn_about_binary_output(is_damaged);
    result
}

/// Returns `true` if a part of a log may be damaged binary output: it comes from standard output and contains U+FFFD,
/// with which the engine replaces invalid UTF-8.
fn has_replaced_bytes(output: LogOutput, bytes: &[u8]) -> bool {
    output == LogOutput::Stdout && bytes.windows(3).any(|part| part == "\u{FFFD}".as_bytes())
}

/// Prints a warning if the log has damaged binary output. Prints nothing on a terminal, where the output is only
/// displayed and not stored.
fn warn_about_binary_output(is_damaged: bool) {
    if is_damaged && !io::stdout().is_terminal() {
        note("warning: binary output may be damaged, because it comes from a log. Use `swarm exec` instead");
    }
}

/// Connects standard input and output to the container of a task, until the output of the task ends.
pub async fn attach(client: &ApiClient, task: &Task, tty: bool) -> anyhow::Result<()> {
    let container = format!("/containers/{}", escape(&task.name));
    let path = format!("{container}/attach?logs={}&stream=1&stdin=1&stdout=1&stderr=1", u8::from(tty));
    let mut stream = client.attach(&path, None, tty).await?;
    if !tty {
        let path =
            format!("/tasks/{}/logs?details=0&stdout=1&stderr=1&tail=all&timestamps=0", escape(&task.id));
        // Print what the task wrote before this connection was established. This output is in the log, which the engine
        // writes with a delay, so request the log until it no longer changes. If the task writes more output in the
        // meantime, print all output from the log instead, and use the connection only for the input.
        let mut earlier = None;
        loop {
            let log = client.get_bytes(&path).await;
            let is_silent = timeout(RUN_ATTACH_SILENCE, stream.read(&mut [0])).await.is_err();
            match log {
                Ok(log) if is_silent && earlier.as_ref() == Some(&log) => break print_frames(&log).await?,
                Ok(log) if is_silent => earlier = Some(log),
                _ => return send_input(client, task, stream).await,
            }
        }
    }
    let silent_since = Rc::new(Cell::new(None));
    let stream = ObservedStream { stream, silent_since: silent_since.clone() };
    let mode = SessionMode { interactive: true, tty };
    let result = tokio::select! {
        result = exec::transfer(mode, client, &container, stream) => result.map(drop),
        result = silent_after_end(client, task, &silent_since) => return result,
    };
    result.with_context(|| format!("the connection to {} failed", task.name))
}

/// Prints the output in a response to a log request.
async fn print_frames(log: &[u8]) -> anyhow::Result<()> {
    let mut frames = LogStreamDecoder::default();
    frames.push(log);
    let mut is_damaged = false;
    while let Some((output, bytes)) = frames.next_raw()? {
        is_damaged |= has_replaced_bytes(output, &bytes);
        streams::write_output(output, bytes).await?;
    }
    warn_about_binary_output(is_damaged);
    Ok(())
}

/// Sends standard input to a task, and prints the log of the task until the task ends.
async fn send_input(client: &ApiClient, task: &Task, stream: RawStream) -> anyhow::Result<()> {
    let sending = async {
        let ignored = async |_, _| Ok(());
        // Ignore errors: they mean that the task reads no more input, but its output can still continue.
        let _ = streams::transfer(stream, Some(streams::read_input()), ignored, true).await;
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        result = print_log(client, task) => result,
        never = sending => match never {},
    }
}

/// Waits until the task has ended and has sent no output for `RUN_OUTPUT_END_WAIT`. This is necessary because the
/// engine does not close the connection if the task ended before the connection was established.
async fn silent_after_end(
    client: &ApiClient,
    task: &Task,
    silent_since: &Cell<Option<Monotonic>>,
) -> anyhow::Result<()> {
    ended_task(client, task).await?;
    let ended = SystemClock.monotonic();
    loop {
        let now = SystemClock.monotonic();
        let silence = silent_since.get().map_or(Duration::ZERO, |since| now.since(since.max(ended)));
        match RUN_OUTPUT_END_WAIT.checked_sub(silence) {
            Some(left) if !left.is_zero() => tokio::time::sleep(left).await,
            _ => return Ok(()),
        }
    }
}

/// Waits until the task has ended, but at most for `patience`. Returns `false` if the task is still running then,
/// although its output has ended: either the connection was lost, or the user has pressed the keys that detach a
/// terminal (Ctrl-P, Ctrl-Q).
pub async fn ends_within(client: &ApiClient, task: &Task, patience: Duration) -> anyhow::Result<bool> {
    match timeout(patience, ended_task(client, task)).await {
        Ok(ended) => ended.map(|_| true),
        Err(_) => Ok(false),
    }
}

/// Waits until the task has ended, and returns its exit code. Returns an error if the task was stopped or could not
/// run, and therefore has no exit code that describes its result.
pub async fn exit_code(client: &ApiClient, service: &OneOffService, task: &Task) -> anyhow::Result<u8> {
    let task = ended_task(client, task).await?;
    let code = start::exit_code(&task);
    if code == 0 && task.status.state != TaskState::Complete {
        let reason = if task.status.err.is_empty() { &task.status.message } else { &task.status.err };
        let text = format!("the task of {} is {}: {reason}", service.name, task.status.state);
        return Err(CommandFailure::new(ExitReason::Failed, text).into());
    }
    Ok(u8::try_from(code).unwrap_or(ExitReason::Failed.code()))
}

async fn ended_task(client: &ApiClient, task: &Task) -> anyhow::Result<Task> {
    let mut polling = StatePolling::new(None);
    loop {
        match client.get::<Task>(&format!("/tasks/{}", escape(&task.id))).await {
            Ok(task) if has_ended(&task) => return Ok(task),
            Ok(_) => polling.note_response(),
            Err(error) if polling.tolerates(&error) => {}
            Err(error) => {
                return Err(error).with_context(|| format!("the result of {} is unknown", task.name));
            }
        }
        polling.pause(Duration::MAX, &task.name).await?;
    }
}

/// Stream that records since when its reader has been waiting for data.
struct ObservedStream<S> {
    stream: S,
    silent_since: Rc<Cell<Option<Monotonic>>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for ObservedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut PollContext<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.silent_since.get().is_none() {
            self.silent_since.set(Some(SystemClock.monotonic()));
        }
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        self.silent_since.set(None);
        Poll::Ready(result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ObservedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut PollContext<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut PollContext<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut PollContext<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
