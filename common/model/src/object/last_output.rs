//! The last lines that a task has written. Managers store them, because its container and its node can be lost. Pure.

use serde::{Deserialize, Serialize};

use super::TaskId;
use crate::wire::logs::{LogLine, LogRequest};

/// Maximum number and total size of the stored lines of one task. Earlier output is dropped.
pub const LAST_OUTPUT_LINES_MAX: usize = 20;
const LAST_OUTPUT_BYTES_MAX: usize = 4 << 10;

/// Only the endpoints for logs return the lines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastOutput {
    /// Oldest line first.
    pub lines: Vec<LogLine>,
    /// `true` if earlier output is missing.
    pub is_truncated: bool,
}

impl LastOutput {
    /// Drops the start of the output until it is within the limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        let mut kept = Vec::new();
        let mut room = LAST_OUTPUT_BYTES_MAX;
        while kept.len() < LAST_OUTPUT_LINES_MAX
            && room > 0
            && let Some(line) = self.lines.pop()
        {
            let excess = line.data.len().saturating_sub(room);
            self.is_truncated |= excess > 0;
            room -= line.data.len() - excess;
            kept.push(LogLine { data: line.data[excess..].into(), ..line });
        }
        kept.reverse();
        Self { lines: kept, is_truncated: self.is_truncated || !self.lines.is_empty() }
    }

    /// Returns the lines of `task` that a request selects, and `true` if these are all that the whole log would provide.
    pub fn select(&self, task: TaskId, request: &LogRequest) -> (Vec<LogLine>, bool) {
        let selected = self.lines.iter().filter(|line| request.selects(task, line));
        // The node has chosen the task in each line, and must not write into the logs of other tasks.
        let mut lines: Vec<LogLine> = selected.map(|line| LogLine { task, ..line.clone() }).collect();
        let tail = request.tail.and_then(|tail| usize::try_from(tail).ok()).unwrap_or(usize::MAX);
        let is_complete = !self.is_truncated || tail <= lines.len();
        lines.drain(..lines.len().saturating_sub(tail));
        (lines, is_complete)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;
    use crate::wire::logs::LogStream;

    fn output(lines: u64, bytes: usize) -> LastOutput {
        let line = |at| LogLine {
            task: TaskId(9),
            at: Timestamp(at),
            stream: LogStream::Stdout,
            data: vec![0; bytes],
        };
        LastOutput { lines: (1..=lines).map(line).collect(), is_truncated: false }.bounded()
    }

    #[test]
    fn only_the_end_of_long_output_is_kept() {
        #[rustfmt::skip]
        let cases = [ // lines, bytes of each; kept lines, kept bytes, is truncated
            ((20, 10),    (20, 200,   false)),
            ((21, 10),    (20, 200,   true)),
            ((999, 0),    (20, 0,     true)),
            ((2, 2_048),  (2,  4_096, false)),
            ((2, 3_000),  (2,  4_096, true)),
            ((3, 99_999), (1,  4_096, true)),
        ];
        for ((lines, bytes), expected) in cases {
            let kept = output(lines, bytes);
            let size: usize = kept.lines.iter().map(|line| line.data.len()).sum();
            assert_eq!((kept.lines.len(), size, kept.is_truncated), expected);
            assert_eq!(kept.lines.last().unwrap().at, Timestamp(lines));
        }
    }

    #[test]
    fn request_selects_from_the_stored_lines() {
        let all = || LogRequest { stdout: true, ..LogRequest::default() };
        #[rustfmt::skip]
        let cases = [ // written lines, request, selected lines, is complete
            (5,  all(),                                                                   5,  true),
            (30, all(),                                                                   20, false),
            (30, LogRequest { tail: Some(3), ..all() },                                   3,  true),
            (5,  LogRequest { stdout: false, stderr: true, ..all() },                     0,  true),
            (5,  LogRequest { since: Some(Timestamp(4)), ..all() },                       2,  true),
            (5,  LogRequest { tasks: [(TaskId(1), Some(Timestamp(4)))].into(), ..all() }, 1,  true),
        ];
        for (written, request, count, is_complete) in cases {
            let selected = output(written, 1).select(TaskId(1), &request);
            assert_eq!((selected.0.len(), selected.1), (count, is_complete), "{request:?}");
            assert!(selected.0.iter().all(|line| line.task == TaskId(1)));
        }
    }
}
