//! Sends the log lines of a service to the browser, in groups.
//!
//! If tasks write faster than the browser can display, only the newest lines of each group are sent.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use dashboard::service::log_line::{LogLine, LogSource, LogText};
use dashboard::{name, task as task_text};
use model::engine_api::node::Node;
use model::engine_api::service::Service;
use model::engine_api::task::Task;
use model::limits::{DASHBOARD_LOG_TASKS_MAX, DASHBOARD_REFRESH_PERIOD, LOG_LINES_WAITING_MAX};
use model::object::service::UpdateState;
use model::object::stack::STACK_LABEL;
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;
use tokio::sync::mpsc;

use super::Dashboard;
use super::live::LiveMessage;
use crate::client::{ClientError, escape};
use crate::command::service::frames::LogStreamDecoder;
use crate::command::service::log_reader::{LogTarget, PrintableLine, ServiceLogReader};
use crate::command::service::logs::LogFlags;
use crate::exit::ExitReason;
use crate::parse::moment;

/// Interval between two groups of log lines that the dashboard sends to the browser.
const DASHBOARD_LOG_PERIOD: Duration = Duration::from_millis(250);
/// Maximum number of log lines that the dashboard sends to the browser at a time. If tasks write faster, older lines
/// are skipped.
const DASHBOARD_LOG_LINES_MAX: usize = 200;
/// Maximum number of lines of a past period. The second half is reserved for warnings and errors.
const PERIOD_LINES_MAX: usize = 900;
/// Maximum time for reading the logs of a past period. The page then shows the lines that have arrived.
const PERIOD_WAIT: Duration = Duration::from_secs(15);

/// Sends the log lines of a service to the browser until the future is dropped. `after` is the time of the last line
/// that the browser has already received. It is `None` on the first connection, and for tasks with a terminal (TTY),
/// because their output has no timestamps.
pub async fn send_logs(
    dashboard: &Dashboard,
    service: &str,
    mut after: Option<Timestamp>,
    events: &mpsc::Sender<Bytes>,
) {
    let client = &dashboard.client;
    let path = format!("/services/{}", escape(service));
    let mut names = TaskNames { dashboard, service: String::new(), known: BTreeMap::new() };
    let mut has_failed = false;
    loop {
        let error = match client.get::<Service>(&path).await {
            Ok(service) => {
                if has_failed {
                    let _ = events.send(event(dashboard, None, &[])).await; // removes the error from the page
                }
                names.service = short_name(&service).into();
                let flags = flags(&service, after.is_some());
                let (sender, lines) = mpsc::channel(LOG_LINES_WAITING_MAX);
                let target = LogTarget::of_service(&service);
                let since = after.map(moment::seconds);
                let reader = ServiceLogReader::new(client, &flags, target, since, sender);
                let groups = send_groups(lines, &mut names, &mut after, dashboard, events);
                tokio::join!(reader.run(), groups).0.err()
            }
            Err(error) if error.exit() == ExitReason::NoManager => Some(error.into()),
            // Do not add an error to the log: the page itself shows that the service does not exist, or that there is
            // no connection.
            Err(_) => None,
        };
        has_failed = error.is_some();
        if let Some(error) = error {
            let note = LogLine::note(format!("Cannot read the logs: {error:#}"));
            let _ = events.send(event(dashboard, None, &[note])).await;
        }
        tokio::time::sleep(DASHBOARD_REFRESH_PERIOD).await;
    }
}

/// Sends the log lines between two times, which are seconds since 1970.
pub async fn send_period(
    dashboard: &Dashboard,
    service: &str,
    (from, to): (u64, u64),
    events: &mpsc::Sender<Bytes>,
) {
    let mut lines = Vec::new();
    let mut skipped = 0_u64;
    let read = async {
        let path = format!("/services/{}", escape(service));
        let service = short_name(&dashboard.client.get(&path).await?).into();
        let mut names = TaskNames { dashboard, service, known: BTreeMap::new() };
        let options = "details=1&frames=1&removed=1&stderr=1&stdout=1&tail=all&timestamps=1";
        let mut stream =
            dashboard.client.stream(&format!("{path}/logs?{options}&since={from}&until={to}")).await?;
        let mut frames = LogStreamDecoder::default();
        while let Some(chunk) = stream.chunk().await? {
            frames.push(&chunk);
            while let Some(line) = frames.next_line()? {
                let time = line.timestamp().and_then(Timestamp::from_rfc3339);
                let source = match line.slot() {
                    Some(slot) => names.of_slot(slot),
                    None => names.of(line.task().unwrap_or_default()).await,
                };
                let line = LogLine::new(time, source, LogText::new(line.text().trim_ascii_end()));
                let lines_max = if line.is_warning() { PERIOD_LINES_MAX } else { PERIOD_LINES_MAX / 2 };
                if lines.len() < lines_max {
                    lines.push((time, line));
                } else {
                    skipped += 1;
                }
            }
        }
        anyhow::Ok(())
    };
    let result = tokio::time::timeout(PERIOD_WAIT, read).await;
    let note = match result {
        Err(_) => "Reading the logs takes too long. The command above shows all lines.".into(),
        Ok(Err(error)) => format!("Cannot read all logs: {error:#}"),
        Ok(Ok(())) if skipped > 0 => format!("{skipped} lines skipped. The command above shows all lines."),
        Ok(Ok(())) if lines.is_empty() => "No output in this period".into(),
        Ok(Ok(())) => "End of this period".into(),
    };
    lines.sort_by_key(|(time, _)| *time);
    let shown: Vec<LogLine> = lines.into_iter().map(|(_, line)| line).chain([LogLine::note(note)]).collect();
    let _ = events.send(event(dashboard, Some(SystemClock.now()), &shown)).await;
}

/// Returns the name of the service without its stack.
fn short_name(service: &Service) -> &str {
    let stack = service.spec.labels.get(STACK_LABEL).map(String::as_str).unwrap_or_default();
    name::without_stack(&service.spec.name, stack)
}

/// Returns the options for the log request: the last lines of each task, fewer per task if there are many tasks. A
/// browser that connects again gets all lines that it has missed.
fn flags(service: &Service, resumes: bool) -> LogFlags {
    let replicas = service.spec.mode.replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(10);
    let tail = (DASHBOARD_LOG_LINES_MAX as u64 / replicas.max(1)).max(1);
    LogFlags::raw_output(if resumes { "all".into() } else { tail.to_string() })
}

/// A received log line with the ID of its task. The name of the task is requested when the line is sent to the browser.
struct ReceivedLine {
    time: Option<Timestamp>,
    task: String,
    text: LogText,
}

/// The newest lines since the last group was sent.
#[derive(Default)]
struct LineGroup {
    lines: VecDeque<ReceivedLine>,
    skipped: u64,
}

impl LineGroup {
    /// Adds a log line. Ignores lines up to the time `after`, because the browser already has them.
    fn add(&mut self, received: &PrintableLine, after: Option<Timestamp>) {
        let time = Timestamp::from_rfc3339(&received.timestamp);
        if time.is_some() && time <= after {
            return;
        }
        if self.lines.len() == DASHBOARD_LOG_LINES_MAX {
            self.lines.pop_front();
            self.skipped += 1;
        }
        let text = LogText::new(received.bytes.strip_suffix(b"\n").unwrap_or(&received.bytes));
        self.lines.push_back(ReceivedLine { time, task: received.task.clone(), text });
    }
}

/// Sends lines to the browser in groups until the log reader ends. Sets `after` to the time of the newest line that was
/// sent.
async fn send_groups(
    mut lines: mpsc::Receiver<PrintableLine>,
    names: &mut TaskNames<'_>,
    after: &mut Option<Timestamp>,
    dashboard: &Dashboard,
    events: &mpsc::Sender<Bytes>,
) {
    let received_before = *after;
    while let Some(first) = lines.recv().await {
        let mut group = LineGroup::default();
        group.add(&first, received_before);
        let collect = async {
            while let Some(line) = lines.recv().await {
                group.add(&line, received_before);
            }
        };
        let _ = tokio::time::timeout(DASHBOARD_LOG_PERIOD, collect).await;
        // Sorts the lines by time, because nodes send their lines independently of each other.
        group.lines.make_contiguous().sort_by_key(|line| line.time);
        // Uses the current time if the newest line is from the future, because the clock of its node is ahead.
        // Otherwise, later lines of other nodes would be treated as already received.
        let newest = group.lines.back().and_then(|line| line.time).map(|time| time.min(SystemClock.now()));
        let mut shown = Vec::new();
        if group.skipped > 0 {
            shown.push(LogLine::note(format!("{} older lines skipped", group.skipped)));
        }
        for line in group.lines {
            shown.push(LogLine::new(line.time, names.of(&line.task).await, line.text));
        }
        if !shown.is_empty() {
            let _ = events.send(event(dashboard, newest, &shown)).await;
            *after = newest.max(*after);
        }
    }
}

/// Returns a server-sent event with the HTML of the lines. The ID of the event is the time of the newest line. The
/// browser sends this ID when it connects again, so that it only gets newer lines.
fn event(dashboard: &Dashboard, newest: Option<Timestamp>, lines: &[LogLine]) -> Bytes {
    let html = lines.iter().map(ToString::to_string).collect();
    let id = newest.map(|time| format!("id: {}\n", time.to_rfc3339())).unwrap_or_default();
    [id.as_bytes(), &LiveMessage::Log { html }.to_event(dashboard)].concat().into()
}

/// Names of the tasks that have written log lines.
struct TaskNames<'a> {
    dashboard: &'a Dashboard,
    /// Name of the service without its stack.
    service: String,
    known: BTreeMap<String, LogSource>,
}

impl TaskNames<'_> {
    async fn of(&mut self, task: &str) -> LogSource {
        if let Some(known) = self.known.get(task) {
            return known.clone();
        }
        let source = match task {
            "" => LogSource::default(), // output of a terminal, whose task is unknown
            _ => match self.request(task).await {
                Ok(source) => source,
                Err(error) if error.exit() == ExitReason::NotFound => self.removed(task),
                Err(_) => return self.removed(task), // the next log line of the task repeats the request
            },
        };
        if self.known.len() == DASHBOARD_LOG_TASKS_MAX {
            self.known.clear();
        }
        self.known.insert(task.into(), source.clone());
        source
    }

    /// Describes a task whose data cannot be requested, usually because the task was deleted from the service's
    /// history. Its log lines are still displayed.
    fn removed(&self, task: &str) -> LogSource {
        match self.dashboard.changes.events().slot_of_removed_task(task) {
            Some(slot) => self.of_slot(slot),
            None => LogSource { name: task.chars().take(12).collect(), ..LogSource::default() },
        }
    }

    fn of_slot(&self, slot: u64) -> LogSource {
        let slot = (slot != 0).then_some(slot);
        LogSource { name: task_text::name(&self.service, slot), slot, ..LogSource::default() }
    }

    async fn request(&self, task: &str) -> Result<LogSource, ClientError> {
        let client = &self.dashboard.client;
        let task: Task = client.get(&format!("/tasks/{}", escape(task))).await?;
        let service: Service = client.get(&format!("/services/{}", escape(&task.service_id))).await?;
        let mode = &service.spec.mode;
        let slot = (mode.global.is_none() && mode.global_job.is_none()).then_some(task.slot);
        let mut name = task_text::name(short_name(&service), slot);
        if slot.is_none() && !task.node_id.is_empty() {
            let node: Node = client.get(&format!("/nodes/{}", escape(&task.node_id))).await?;
            name = format!("{name}@{}", node.description.hostname);
        }
        let state = service.update_status.as_ref().and_then(|status| status.state);
        let is_new = task.spec_number == service.spec_number && state.is_some_and(UpdateState::is_unfinished);
        let image = task.spec.container_spec.as_ref().map_or("", |container| &container.image);
        let new_version = if is_new { name::version(image, task.spec_number) } else { String::new() };
        Ok(LogSource { name, slot, new_version })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::service::frames::LogOutput;

    fn line(second: u64, bytes: &[u8]) -> PrintableLine {
        PrintableLine {
            timestamp: Timestamp(second * 1_000_000_000).to_rfc3339(),
            task: "t".into(),
            output: LogOutput::Stdout,
            bytes: bytes.into(),
        }
    }

    #[test]
    fn fast_writer_only_fills_one_group() {
        let mut group = LineGroup::default();
        for second in 1..=1_000 {
            group.add(&line(second, &vec![b'x'; 100_000]), Some(Timestamp(5_000_000_000)));
        }
        assert_eq!(group.lines.len(), DASHBOARD_LOG_LINES_MAX);
        assert_eq!(
            group.skipped,
            1_000 - 5 - DASHBOARD_LOG_LINES_MAX as u64,
            "5 lines are already displayed"
        );
        assert_eq!(group.lines.back().and_then(|line| line.time), Some(Timestamp(1_000_000_000_000)));
    }
}
