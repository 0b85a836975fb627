//! Simulated logs of fake tasks. Lines are not stored but calculated when they are read.

use std::time::Duration;

use model::object::TaskId;
use model::time::Monotonic;
use model::wire::logs::{LogLine, LogStream};

use super::{FakeRuntime, FakeTask, FakeTaskPlan};
use crate::runtime::{LogOptions, RunError};

/// Reads the simulated log of a task: one line at its start, one line per period, and one line at its end.
pub struct FakeLogReader {
    runtime: FakeRuntime,
    task: TaskId,
    options: LogOptions,
    next: u64,
}

impl FakeLogReader {
    pub fn new(runtime: FakeRuntime, task: TaskId, options: LogOptions) -> Self {
        Self { runtime, task, options, next: 0 }.at_its_beginning()
    }

    /// Moves the reader to the first line to return. With `options.tail`, only the last lines of the log are returned.
    fn at_its_beginning(mut self) -> Self {
        if let Some(tail) = self.options.tail {
            let now = self.runtime.now();
            let mut written = 0u64;
            if let Some(task) = self.runtime.state().tasks.get(&self.task)
                && let Some((started, over)) = task.life(now)
            {
                let ran = over.map_or(now.since(started.at), |(ran, _)| ran);
                written = 1 + lines_until(&task.plan, ran) + u64::from(over.is_some());
            }
            self.next = written.saturating_sub(tail);
        }
        self
    }

    pub async fn next(mut self) -> Option<(Result<LogLine, RunError>, Self)> {
        loop {
            let now = self.runtime.now();
            let waits = {
                let state = self.runtime.available_state().ok()?; // the log stream ends when the engine becomes unavailable
                let task = state.tasks.get(&self.task)?;
                match self.line(task, now) {
                    FakeLogLine::There(line) => {
                        drop(state);
                        self.next += 1;
                        if self.options.until.is_some_and(|until| line.at > until) {
                            return None;
                        }
                        let is_requested = match line.stream {
                            LogStream::Stdout => self.options.stdout,
                            LogStream::Stderr => self.options.stderr,
                        };
                        if is_requested && self.options.since.is_none_or(|since| line.at >= since) {
                            return Some((Ok(line), self));
                        }
                        continue;
                    }
                    FakeLogLine::Later(_) if !self.options.follow => return None,
                    FakeLogLine::Later(wait) => (task.changed.clone().notified_owned(), wait),
                    FakeLogLine::Never => return None,
                }
            };
            match waits {
                (changed, Some(wait)) => drop(tokio::time::timeout(wait, changed).await),
                (changed, None) => changed.await,
            }
        }
    }

    fn line(&self, task: &FakeTask, now: Monotonic) -> FakeLogLine {
        let Some((started, over)) = task.life(now) else { return FakeLogLine::Later(None) };
        let ran = over.map_or(now.since(started.at), |(ran, _)| ran);
        let periodic = lines_until(&task.plan, ran);
        let line = |after: Duration, stream, text: String| {
            FakeLogLine::There(LogLine {
                task: self.task,
                at: started.wall.plus(after),
                stream,
                data: text.into_bytes(),
            })
        };
        let period = task.plan.log_period.unwrap_or_default();
        if self.next == 0 {
            line(Duration::ZERO, LogStream::Stdout, format!("{} started\n", task.plan.name))
        } else if self.next <= periodic {
            let after = period.saturating_mul(u32::try_from(self.next).unwrap_or(u32::MAX));
            line(after, LogStream::Stdout, format!("line {}\n", self.next))
        } else if let Some((after, code)) = over {
            if self.next == periodic + 1 {
                line(after, LogStream::Stderr, format!("{} ended with {code}\n", task.plan.name))
            } else {
                FakeLogLine::Never
            }
        } else {
            let nth = u32::try_from(self.next).unwrap_or(u32::MAX);
            let next_line = task.plan.log_period.map(|period| period.saturating_mul(nth));
            let end = task.plan.run;
            let soonest = [next_line, end].into_iter().flatten().min();
            FakeLogLine::Later(soonest.map(|at| at.saturating_sub(ran).max(Duration::from_millis(1))))
        }
    }
}

enum FakeLogLine {
    There(LogLine),
    /// There is no new line yet. Check again after this time, or earlier if the task changes. `None` means that only a
    /// change of the task can lead to a new line.
    Later(Option<Duration>),
    Never,
}

/// Returns the number of periodic log lines that a task has written after running for `ran`.
fn lines_until(plan: &FakeTaskPlan, ran: Duration) -> u64 {
    plan.log_period.map_or(0, |period| (ran.as_nanos() / period.as_nanos()).min(u128::from(u32::MAX)) as u64)
}
