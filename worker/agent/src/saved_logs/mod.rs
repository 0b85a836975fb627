//! Keeps the end of the logs of removed tasks, in one compressed file for each task.
//!
//! The files are encrypted like the task journal, because programs print secrets. Their names are the only index.
//! Saving is best effort: a log is dropped if it would delay the removal of its task for more than `SAVE_TIME_MAX`.

mod retention;

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::Context;
use futures_util::StreamExt;
use model::identity::{DataKey, LocalRecordCipher};
use model::limits::STATE_FILE_BYTES_MAX;
use model::object::service::RuntimeKind;
use model::object::{TaskId, TaskSpec};
use model::time::{Clock, Timestamp};
use model::wire::assignment::AssignedTask;
use model::wire::codec;
use model::wire::logs::{LogLine, LogRequest};
use system::{compression, disk};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tracing::{debug, info};

use self::retention::{SavedLog, take_excess};
use crate::runtime::{LogOptions, TaskRuntime};

const KIND: &str = "task-log";
const FORMAT: u32 = 1;
/// Includes the wait for a permit, so that it also limits the delay of many removals at once.
const SAVE_TIME_MAX: Duration = Duration::from_secs(3);
const SAVE_PARALLEL_MAX: usize = 8;
/// Limits for the log of one task. Earlier lines are dropped.
const TASK_LINES_MAX: usize = 10_000;
const TASK_TEXT_BYTES_MAX: usize = 2 << 20;
/// Leaves room for the header of a state file.
const TASK_COMPRESSED_BYTES_MAX: usize = STATE_FILE_BYTES_MAX - (1 << 10);
const EXPIRY_PERIOD: Duration = Duration::from_secs(3600);

pub struct SavedLogs {
    folder: PathBuf,
    cipher: LocalRecordCipher,
    clock: Arc<dyn Clock>,
    index: Mutex<Vec<SavedLog>>,
    /// Closed when the node leaves its cluster.
    permits: Arc<Semaphore>,
}

impl SavedLogs {
    pub fn open(folder: PathBuf, key: &DataKey, clock: Arc<dyn Clock>) -> Arc<Self> {
        let mut index = Vec::new();
        for file in fs::read_dir(&folder).into_iter().flatten().flatten() {
            match file.file_name().to_str().and_then(SavedLog::from_file_name) {
                Some(log) => index.push(log),
                None => delete(file.path()), // left by an interrupted write
            }
        }
        let cipher = LocalRecordCipher::new(key, KIND);
        let permits = Arc::new(Semaphore::new(SAVE_PARALLEL_MAX));
        Arc::new(Self { folder, cipher, clock, index: Mutex::new(index), permits })
    }

    /// Saves the log of a task that is about to be removed. Idempotent.
    pub async fn save(self: &Arc<Self>, runtime: &dyn TaskRuntime, task: &AssignedTask, spec: &TaskSpec) {
        let driver = spec.log_driver.as_ref().map_or("", |driver| &driver.name);
        let has_local_log = matches!(runtime.kind(), RuntimeKind::Container | RuntimeKind::Process)
            && matches!(driver, "" | "json-file" | "local");
        if !has_local_log || self.permits.is_closed() || self.find(task.id).is_some() {
            return;
        }
        let saving = async {
            let permit = self.permits.clone().acquire_owned().await?;
            let lines = last_lines(runtime, task.id).await?;
            let logs = self.clone();
            let task = task.clone();
            spawn_blocking(move || {
                let _permit = permit; // limits the threads that wait for a hung disk
                logs.write(&task, lines)
            })
            .await?
        };
        let saved = tokio::time::timeout(SAVE_TIME_MAX, saving).await;
        if let Err(error) = saved.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            info!(task.id = %task.id, error = format!("{error:#}"), "could not save the log of a removed task");
        }
    }

    /// Returns the requested lines of one task, or `None` if its log was not saved.
    pub async fn of_task(self: &Arc<Self>, task: TaskId, request: &LogRequest) -> Option<VecDeque<LogLine>> {
        let mut lines = self.load(self.find(task)?, request).await;
        let is_resumed = request.tasks.get(&task).is_some_and(Option::is_some);
        if let Some(tail) = request.tail.filter(|_| !is_resumed) {
            lines.drain(..lines.len().saturating_sub(tail as usize));
        }
        Some(lines)
    }

    /// Returns a reader for the logs of the service `request.removed_of`. It ignores `tail`.
    pub fn of_service<'a>(self: &'a Arc<Self>, request: &'a LogRequest) -> SavedLogReader<'a> {
        let is_requested = |log: &SavedLog| {
            Some(log.service) == request.removed_of
                && request.since.is_none_or(|since| since <= log.saved_at)
                && request.until.is_none_or(|until| until >= log.first_line_at)
        };
        let mut unopened = Vec::from_iter(self.index().iter().copied().filter(is_requested));
        unopened.sort_by_key(|log| Reverse(log.first_line_at));
        SavedLogReader { logs: self, request, unopened, open: BTreeMap::new() }
    }

    pub async fn expire_periodically(self: Arc<Self>) {
        loop {
            if !self.index().is_empty() {
                let logs = self.clone();
                let _ = spawn_blocking(move || logs.delete_excess()).await; // only fails while the process exits
            }
            tokio::time::sleep(EXPIRY_PERIOD).await;
        }
    }

    /// Deletes all logs, and saves no further ones.
    pub fn close(&self) {
        self.permits.close();
        self.index().clear();
        let _ = fs::remove_dir_all(&self.folder); // the folder only exists after the first log
    }

    fn write(&self, task: &AssignedTask, mut lines: VecDeque<LogLine>) -> anyhow::Result<()> {
        let Some(first) = lines.front() else { return Ok(()) };
        let plain = codec::encode(&lines);
        let log = SavedLog {
            saved_at: self.clock.now(),
            first_line_at: first.at,
            service: task.service,
            task: task.id,
            spec: task.spec,
            slot: task.slot.number(),
            bytes: plain.len() as u64,
        };
        let content = self.cipher.encrypt(&compression::compress(&plain));
        if content.len() > TASK_COMPRESSED_BYTES_MAX {
            return self.write(task, lines.split_off(lines.len().div_ceil(2)));
        }
        disk::create_private_dir(&self.folder)?;
        disk::save_without_sync(&self.folder.join(log.file_name()), KIND, FORMAT, &content)?;
        self.index().push(log);
        self.delete_excess();
        if self.permits.is_closed() {
            self.close(); // the node has left during the write
        }
        Ok(())
    }

    /// Returns no lines if the file is damaged or was deleted in the meantime.
    async fn load(self: &Arc<Self>, log: SavedLog, request: &LogRequest) -> VecDeque<LogLine> {
        let logs = self.clone();
        let read = move || -> anyhow::Result<VecDeque<LogLine>> {
            let (_, content) =
                disk::load(&logs.folder.join(log.file_name()), KIND)?.context("file was deleted")?;
            let plain = compression::decompress(&logs.cipher.decrypt(&content)?, log.bytes as usize)?;
            Ok(codec::decode(&plain)?)
        };
        let loaded = spawn_blocking(read).await.unwrap_or_else(|error| Err(error.into()));
        let mut lines = loaded
            .inspect_err(|error| debug!(task.id = %log.task, %error, "could not read a saved log"))
            .unwrap_or_default();
        lines.retain(|line| request.selects(log.task, line));
        lines
    }

    fn delete_excess(&self) {
        let excess = take_excess(&mut self.index(), self.clock.now());
        excess.iter().for_each(|log| delete(self.folder.join(log.file_name())));
    }

    fn find(&self, task: TaskId) -> Option<SavedLog> {
        self.index().iter().find(|log| log.task == task).copied()
    }

    fn index(&self) -> MutexGuard<'_, Vec<SavedLog>> {
        self.index.lock().expect("no holder panics")
    }
}

/// Merges saved logs by time. Only the logs of tasks that ran at the same time are in memory together.
pub struct SavedLogReader<'a> {
    logs: &'a Arc<SavedLogs>,
    request: &'a LogRequest,
    /// The log with the earliest line is last.
    unopened: Vec<SavedLog>,
    /// The remaining lines of each log, by the time of the next line.
    open: BTreeMap<(Timestamp, SavedLog), VecDeque<LogLine>>,
}

impl SavedLogReader<'_> {
    /// Returns the next line, with the slot number of its task.
    pub async fn next_line(&mut self) -> Option<(u64, LogLine)> {
        while let Some(log) =
            self.unopened.pop_if(|log| self.open.keys().next().is_none_or(|(at, _)| log.first_line_at <= *at))
        {
            let lines = self.logs.load(log, self.request).await;
            self.enqueue(log, lines);
        }
        let ((_, log), mut lines) = self.open.pop_first()?;
        let line = lines.pop_front()?;
        self.enqueue(log, lines);
        Some((log.slot, line))
    }

    fn enqueue(&mut self, log: SavedLog, lines: VecDeque<LogLine>) {
        if let Some(next) = lines.front() {
            self.open.insert((next.at, log), lines);
        }
    }
}

async fn last_lines(runtime: &dyn TaskRuntime, task: TaskId) -> anyhow::Result<VecDeque<LogLine>> {
    let tail = Some(TASK_LINES_MAX as u64);
    let options = LogOptions { stdout: true, stderr: true, follow: false, since: None, until: None, tail };
    let mut stream = runtime.logs(task, options).await?;
    let mut lines = VecDeque::new();
    let mut bytes = 0;
    // The lines before an error are still useful.
    while let Some(Ok(line)) = stream.next().await {
        bytes += line.data.len();
        lines.push_back(line);
        while bytes > TASK_TEXT_BYTES_MAX || lines.len() > TASK_LINES_MAX {
            bytes -= lines.pop_front().map_or(0, |line| line.data.len());
        }
    }
    Ok(lines)
}

fn delete(path: PathBuf) {
    if let Err(error) = disk::remove(&path) {
        debug!(%error, "could not delete a saved log");
    }
}

#[cfg(test)]
mod tests {
    use model::object::{ServiceId, TaskSlot, TaskState};
    use model::random::SystemRandom;
    use model::wire::logs::LogStream;
    use system::clock::SystemClock;

    use super::*;

    #[tokio::test]
    async fn saved_logs_survive_a_restart_are_merged_by_time_and_are_deleted_on_leave() {
        let folder = tempfile::tempdir().unwrap();
        let key = DataKey::generate(&mut SystemRandom);
        let open = || SavedLogs::open(folder.path().join("logs"), &key, Arc::new(SystemClock));
        for (slot, service, times) in [(1, 1, [1, 4]), (2, 1, [2, 3]), (3, 1, [5, 6]), (4, 2, [1, 2])] {
            let task = AssignedTask {
                id: TaskId(u128::from(slot)),
                service: ServiceId(service),
                slot: TaskSlot::Number(slot),
                spec: 1,
                desired: TaskState::Shutdown,
                granted: None,
                job_iteration: None,
                data: Vec::new(),
                group: None,
                sandbox: None,
            };
            let line =
                |at| LogLine { task: task.id, at: Timestamp(at), stream: LogStream::Stdout, data: vec![] };
            open().write(&task, times.map(line).into()).unwrap();
        }
        let logs = open();
        let until = Some(Timestamp(5));
        let request =
            LogRequest { stdout: true, until, removed_of: Some(ServiceId(1)), ..LogRequest::default() };
        let mut reader = logs.of_service(&request);
        let mut read = Vec::new();
        while let Some((slot, line)) = reader.next_line().await {
            read.push((slot, line.at.0));
        }
        assert_eq!(read, [(1, 1), (2, 2), (2, 3), (1, 4), (3, 5)]);
        logs.close();
        assert!(!folder.path().join("logs").exists());
    }
}
