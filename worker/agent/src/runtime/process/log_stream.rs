//! Streams the log of a process task: the existing lines and, with `follow`, new lines until the task has ended.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use model::object::TaskId;
use model::time::Timestamp;
use model::wire::logs::LogLine;
use tokio::sync::watch;

use super::ProcessRuntimeState;
use super::log::format::ProcessLogLine;
use super::log::read::{LogLineFilter, ProcessLogReader};
use super::task_state::{self, ProcessTaskState};
use crate::runtime::{LogOptions, RunError, blocking};

pub type ProcessLogStream = BoxStream<'static, Result<LogLine, RunError>>;

/// Opens the log of an existing task.
pub async fn open(
    inner: Arc<ProcessRuntimeState>,
    task: TaskId,
    options: LogOptions,
) -> Result<ProcessLogStream, RunError> {
    let folder = inner.folder(task);
    let launch = {
        let folder = folder.clone();
        blocking(move || folder.launch().map_err(task_state::run_error)).await?
    };
    let launch =
        launch.ok_or_else(|| RunError::Fatal(format!("task {task} does not exist on this node").into()))?;
    if launch.log.is_none() {
        return Err(RunError::Fatal("the task has no log, because its log driver is 'none'".into()));
    }
    // Subscribe before the first read, so that no line that is written after this read is missed.
    let follow = if options.follow {
        let grown = inner.logs.follow(&folder.log(), &inner.tasks);
        let grown = grown
            .map_err(|error| RunError::Temporary(format!("cannot follow a task's log: {error}").into()))?;
        Some(LogFollower { grown, changes: inner.live(task).subscribe(), until: options.until, ended: false })
    } else {
        None
    };
    let LogOptions { stdout, stderr, follow: _, since, until, tail } = options;
    let filter = LogLineFilter { stdout, stderr, since, until };
    let reader =
        blocking(move || ProcessLogReader::open(folder.log(), filter, tail).map_err(unreadable)).await?;
    let source = ProcessLogSource { inner, task, reader: Some(reader), lines: VecDeque::new(), follow };
    Ok(stream::try_unfold(source, |mut source| async move {
        let Some(line) = source.next().await? else { return Ok(None) };
        let line = LogLine { task: source.task, at: line.at, stream: line.stream, data: line.data };
        Ok(Some((line, source)))
    })
    .boxed())
}

struct ProcessLogSource {
    inner: Arc<ProcessRuntimeState>,
    task: TaskId,
    /// `None` while another thread is using the reader.
    reader: Option<ProcessLogReader>,
    lines: VecDeque<ProcessLogLine>,
    follow: Option<LogFollower>,
}

struct LogFollower {
    grown: watch::Receiver<u64>,
    changes: watch::Receiver<u64>,
    until: Option<Timestamp>,
    /// `true` if the log will not grow any more, because the task has ended or the requested end time has passed. The
    /// next read then returns the last lines.
    ended: bool,
}

impl ProcessLogSource {
    async fn next(&mut self) -> Result<Option<ProcessLogLine>, RunError> {
        loop {
            if let Some(line) = self.lines.pop_front() {
                return Ok(Some(line));
            }
            if let Some(follow) = &mut self.follow {
                follow.grown.borrow_and_update();
                follow.changes.borrow_and_update();
            }
            let Some(mut reader) = self.reader.take() else { return Ok(None) };
            let (reader, lines) = blocking(move || {
                let lines = reader.read().map_err(unreadable)?;
                Ok((reader, lines))
            })
            .await?;
            self.lines = lines.into();
            let over = reader.is_over();
            self.reader = Some(reader);
            if self.lines.is_empty() && (over || !self.wait().await?) {
                return Ok(None);
            }
        }
    }

    /// Waits until the log may contain more lines. Returns `false` if there will be none.
    async fn wait(&mut self) -> Result<bool, RunError> {
        let Some(follow) = &mut self.follow else { return Ok(false) };
        if follow.ended {
            return Ok(false);
        }
        let clock = &self.inner.clock;
        let left = follow.until.map(|until| until.since(clock.now()));
        let ended = match self.inner.look(self.task).await? {
            ProcessTaskState::Absent | ProcessTaskState::Ended(_) => true,
            ProcessTaskState::Prepared => false,
            ProcessTaskState::Running(running, launch) => {
                super::live::watch(&self.inner, self.task, &running, &launch); // its watcher reports the end
                false
            }
        };
        if ended || left.is_some_and(|left| left.is_zero()) {
            follow.ended = true;
            return Ok(true);
        }
        let too_late = async {
            match left {
                Some(left) => tokio::time::sleep(left).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            grown = follow.grown.changed() => if grown.is_err() { follow.ended = true },
            changed = follow.changes.changed() => if changed.is_err() { follow.ended = true },
            () = too_late => {}
        }
        Ok(true)
    }
}

fn unreadable(error: std::io::Error) -> RunError {
    RunError::Temporary(format!("cannot read a task's log: {error}").into())
}
