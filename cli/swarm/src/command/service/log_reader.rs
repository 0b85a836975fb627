//! Reads the logs of a service or task, and formats their lines.

use std::collections::BTreeMap;
use std::io::{self, Write};

use bytes::Bytes;
use model::engine_api::service::Service;
use model::engine_api::task::Task;
use model::object::TaskState;
use model::time::Clock;
use serde_json::Value;
use system::clock::SystemClock;
use tokio::sync::mpsc;

use super::frames::{LogOutput, LogStreamDecoder, ServiceLogLine};
use super::logs::LogFlags;
use crate::client::retry::Reconnection;
use crate::client::{ApiClient, ClientError, escape};
use crate::command::edit::text;
use crate::exit::{CommandFailure, ExitReason};
use crate::parse::moment;

/// Service or task whose logs are read.
pub struct LogTarget {
    /// API path of the logs.
    path: String,
    /// `true` if the tasks have a terminal.
    pub tty: bool,
    /// `true` for the logs of a single task, which are complete when the task has ended.
    is_task: bool,
    /// Selects the tasks of one run of a job.
    pub run: Option<u64>,
    /// Number of digits of the largest slot number. Prefixes with shorter slot numbers are padded with spaces to align
    /// the log lines.
    slot_digits: usize,
}

impl LogTarget {
    pub fn of_service(service: &Service) -> Self {
        let replicas = service.spec.mode.replicated.as_ref().and_then(|mode| mode.replicas);
        let container = service.spec.task_template.container_spec.as_ref();
        Self {
            path: format!("/services/{}/logs", escape(&service.id)),
            tty: container.is_some_and(|container| container.tty == Some(true)),
            is_task: false,
            run: None,
            slot_digits: replicas.map_or(1, digits),
        }
    }

    pub fn of_task(task: &Task) -> Self {
        let container = task.spec.container_spec.as_ref();
        Self {
            path: format!("/tasks/{}/logs", escape(&task.id)),
            tty: container.is_some_and(|container| container.tty == Some(true)),
            is_task: true,
            run: None,
            slot_digits: digits(task.slot),
        }
    }
}

fn digits(number: u64) -> usize {
    number.to_string().len()
}

/// Formatted log line.
pub struct PrintableLine {
    /// Time at which the task wrote the line, used to merge the logs of several services.
    pub timestamp: String,
    /// ID of the task.
    pub task: String,
    pub output: LogOutput,
    pub bytes: Vec<u8>,
}

impl PrintableLine {
    pub fn print(&self) -> io::Result<()> {
        match self.output {
            LogOutput::Stdout => {
                let mut stdout = io::stdout().lock();
                stdout.write_all(&self.bytes).and_then(|()| stdout.flush())
            }
            LogOutput::Stderr => io::stderr().write_all(&self.bytes),
        }
    }
}

/// Position from which the logs are requested again after a lost connection.
#[derive(Debug, Default)]
struct ResumePoint {
    /// Timestamp of the newest printed line.
    last_timestamp: String,
    /// Printed lines with the timestamp `last_timestamp`, as pairs of task ID and text. A new stream starts at this
    /// time and repeats these lines, so they are skipped.
    lines_at_last_timestamp: Vec<(String, Vec<u8>)>,
}

impl ResumePoint {
    /// Returns `true` if `line` is one of the `known` lines, which were printed before the connection was lost. Also
    /// updates this resume point, so that the next stream starts at the newest line.
    fn is_repeated(&mut self, known: &[(String, Vec<u8>)], line: &ServiceLogLine) -> bool {
        let Some(at) = line.timestamp() else { return false };
        let key = (line.task().unwrap_or_default().to_owned(), line.text().to_vec());
        if at == self.last_timestamp {
            self.lines_at_last_timestamp.push(key.clone());
        } else if at > self.last_timestamp.as_str() {
            self.last_timestamp = at.to_owned();
            self.lines_at_last_timestamp = vec![key.clone()];
        }
        known.contains(&key)
    }
}

/// Reads the logs of a service or task. With `--follow`, continues after a lost connection.
pub struct ServiceLogReader<'a> {
    flags: &'a LogFlags,
    client: &'a ApiClient,
    target: LogTarget,
    since: Option<String>,
    /// Sends the formatted lines to the caller, which displays them.
    lines: mpsc::Sender<PrintableLine>,
    /// Cached prefixes of the log lines, such as `web.1.4xabc…@node1`. The key consists of the task ID and the node ID.
    names: BTreeMap<String, String>,
    last: ResumePoint,
    reconnection: Reconnection,
}

impl<'a> ServiceLogReader<'a> {
    pub fn new(
        client: &'a ApiClient,
        flags: &'a LogFlags,
        target: LogTarget,
        since: Option<String>,
        lines: mpsc::Sender<PrintableLine>,
    ) -> Self {
        Self {
            flags,
            client,
            target,
            since,
            lines,
            names: BTreeMap::new(),
            last: ResumePoint::default(),
            reconnection: Reconnection::default(),
        }
    }

    /// Reads the logs. With `--follow`, an interrupted stream is requested again from its last timestamp, and lines
    /// that were already received are skipped. If the target is a single task, reading stops when the task has ended.
    pub async fn run(mut self) -> anyhow::Result<()> {
        let until = self.flags.until.as_ref().map(|until| moment::parse(until, SystemClock.now()));
        let until = until.transpose().map_err(CommandFailure::usage)?;
        // `true` if the task had already ended when the current stream was requested. This stream then contains all
        // logs of the task, so it is the last one.
        let mut task_has_ended = false;
        loop {
            match self.stream(until.as_deref()).await {
                Ok(()) if !self.flags.follow || task_has_ended => return Ok(()),
                // The stream has ended because the task has ended, because the service or task was removed, or because
                // the connection was lost. Requests the service or task to distinguish these cases: if the service or
                // task was removed, the request fails with a permanent error.
                Ok(()) => {
                    match self.client.get::<Value>(self.target.path.trim_end_matches("/logs")).await {
                        Ok(object) => {
                            let state = text(&object, &["Status", "State"]).parse::<TaskState>();
                            task_has_ended = self.target.is_task && state.is_ok_and(TaskState::is_final);
                        }
                        Err(error) if error.is_transient() => {}
                        Err(_) => return Ok(()),
                    }
                    self.reconnection.pause().await;
                }
                Err(StreamError::Client(error)) if self.flags.follow => {
                    self.reconnection.wait_after(error).await?;
                }
                Err(StreamError::Client(error)) => return Err(error.into()),
                Err(StreamError::OutputClosed) => return Ok(()),
                Err(StreamError::InvalidStream(text)) => {
                    return Err(CommandFailure::new(ExitReason::Failed, text).into());
                }
            }
        }
    }

    async fn stream(&mut self, until: Option<&str>) -> Result<(), StreamError> {
        let resumed = !self.last.last_timestamp.is_empty();
        let known = std::mem::take(&mut self.last.lines_at_last_timestamp);
        self.last.lines_at_last_timestamp.clone_from(&known);
        let (since, tail) = if resumed {
            (since_parameter(&self.last.last_timestamp).unwrap_or_default(), "all".to_owned())
        } else {
            (self.since.clone().unwrap_or_default(), self.flags.tail.clone())
        };
        // The timestamps are needed to resume the stream, and the details to identify the task of a line. Both are
        // therefore requested even if they are not printed. `frames=1` requests them for tasks with a terminal, too.
        let mut path = format!("{}?details=1&frames=1", self.target.path);
        if self.flags.follow {
            path.push_str("&follow=1");
        }
        path.extend(self.target.run.map(|run| format!("&run={run}")));
        // Users who want the last lines do not expect the last lines of every task that has ever run.
        let only_latest = tail != "all" && until.is_none();
        if !self.target.is_task && only_latest {
            path.push_str("&latest=1");
        }
        if !since.is_empty() {
            path.push_str(&format!("&since={since}"));
        }
        path.push_str(&format!("&stderr=1&stdout=1&tail={}&timestamps=1", escape(&tail)));
        path.extend(until.map(|until| format!("&until={until}")));
        if !self.target.is_task && !only_latest && self.target.run.is_none() {
            path.push_str("&removed=1");
        }
        let mut stream = self.client.stream(&path).await?;
        self.reconnection.note_response();
        let mut frames = LogStreamDecoder::default();
        while let Some(chunk) = stream.chunk().await? {
            frames.push(&chunk);
            while let Some(line) =
                frames.next_line().map_err(|error| StreamError::InvalidStream(error.to_string()))?
            {
                if !(self.last.is_repeated(&known, &line) && resumed) {
                    let shown = self.format_line(&line).await?;
                    let timestamp = line.timestamp().unwrap_or_default().to_owned();
                    let task = line.task().unwrap_or_default().to_owned();
                    self.send(PrintableLine { timestamp, task, output: line.output, bytes: shown }).await?;
                }
            }
        }
        Ok(())
    }

    async fn send(&self, line: PrintableLine) -> Result<(), StreamError> {
        self.lines.send(line).await.map_err(|_| StreamError::OutputClosed)
    }

    /// Formats a log line: the text of the task, after the timestamp, task name and details that the options select.
    async fn format_line(&mut self, line: &ServiceLogLine) -> Result<Vec<u8>, ClientError> {
        let mut shown = Vec::with_capacity(line.text().len() + 64);
        if self.flags.timestamps {
            shown.extend_from_slice(line.timestamp().unwrap_or_default().as_bytes());
            shown.push(b' ');
        }
        if !self.flags.raw
            && let Some(task) = line.task()
        {
            let key = format!("{task} {}", line.node().unwrap_or_default());
            let name = match self.names.get(&key) {
                Some(name) => name.clone(),
                None => {
                    let name = self.line_prefix(line, task).await?;
                    self.names.insert(key, name.clone());
                    name
                }
            };
            shown.extend_from_slice(name.as_bytes());
            shown.extend_from_slice(b"    | ");
        }
        if self.flags.details {
            shown.extend_from_slice(line.driver_details().as_bytes());
            shown.push(b' ');
        }
        shown.extend_from_slice(line.text());
        Ok(shown)
    }

    /// Returns the prefix for the log lines of a task, for example `web.1.4xabc…@node1`. It ends with spaces if the
    /// slot number has fewer digits than others, so that the log lines are aligned.
    async fn line_prefix(&self, line: &ServiceLogLine, task: &str) -> Result<String, ClientError> {
        let node =
            self.resolve("nodes", line.node().unwrap_or_default(), &["Description", "Hostname"]).await?;
        let service = self.resolve("services", line.service().unwrap_or_default(), &["Spec", "Name"]).await?;
        let slot = match line.slot() {
            Some(slot) => slot,
            None => match self.client.get::<Task>(&format!("/tasks/{}", escape(task))).await {
                Ok(task) => task.slot,
                // The task was deleted after its log was requested.
                Err(error) if error.exit() == ExitReason::NotFound => 0,
                Err(error) => return Err(error),
            },
        };
        let id = match (self.flags.no_task_ids, self.flags.no_trunc) {
            (true, _) => String::new(),
            (false, true) => format!(".{task}"),
            (false, false) => format!(".{}", task.chars().take(12).collect::<String>()),
        };
        let padding = " ".repeat(self.target.slot_digits.saturating_sub(slot.to_string().len()));
        Ok(format!("{service}.{slot}{id}@{node}{padding}"))
    }

    /// Returns the name of a node or service, or its ID if it does not exist or `--no-resolve` is set. `name` is the
    /// path of the name in the JSON of the object, for example `["Spec", "Name"]`.
    async fn resolve(&self, kind: &str, id: &str, name: &[&str]) -> Result<String, ClientError> {
        if self.flags.no_resolve || id.is_empty() {
            return Ok(id.into());
        }
        match self.client.get::<Value>(&format!("/{kind}/{}", escape(id))).await {
            Ok(object) if !text(&object, name).is_empty() => Ok(text(&object, name).into()),
            Ok(_) => Ok(id.into()),
            Err(error) if error.exit() == ExitReason::NotFound => Ok(id.into()),
            Err(error) => Err(error),
        }
    }
}

/// Converts the timestamp of a log line to the format of the API's `since` parameter.
fn since_parameter(timestamp: &str) -> Option<String> {
    model::time::Timestamp::from_rfc3339(timestamp).map(moment::seconds)
}

/// Why a log stream ended early.
enum StreamError {
    /// The request failed, or the connection to the daemon was lost.
    Client(ClientError),
    /// The lines are no longer needed, because the output is closed.
    OutputClosed,
    /// The daemon has sent an invalid frame or an error message.
    InvalidStream(String),
}

impl From<ClientError> for StreamError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

/// Reads the complete response to a log request without `follow`. Returns the text of all lines, in the order in which
/// they were received.
pub async fn read_all(client: &ApiClient, path: &str, tty: bool) -> anyhow::Result<Vec<u8>> {
    let body: Bytes = client.get_bytes(path).await?;
    if tty {
        return Ok(body.to_vec());
    }
    let mut frames = LogStreamDecoder::default();
    frames.push(&body);
    let mut text = Vec::new();
    while let Some(line) = frames.next_raw()? {
        text.extend_from_slice(&line.1);
    }
    Ok(text)
}
