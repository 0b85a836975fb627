//! Converts the query of a log request, and log lines to the format that Docker's clients read. Pure.
//!
//! Each line is sent in a frame with a header of 8 bytes: the number of the stream, three zero bytes, and the length as
//! four bytes. If the task has a terminal, there are no headers, unless the client requests them.

use std::collections::BTreeMap;

use model::object::{NodeId, ServiceId};
use model::time::Timestamp;
use model::wire::logs::{LogLine, LogRequest, LogStream};

use crate::http::error::ApiError;
use crate::http::request::{Query, shortened};
use crate::http::time::{parse_log_end, parse_time};

/// Maximum number of reasons that are listed if some logs could not be read.
const REASONS_MAX: usize = 32;

/// Converts the query of a client to the request that is sent to each node. The caller adds the tasks.
pub(crate) fn request(query: &Query) -> Result<LogRequest, ApiError> {
    let request = LogRequest {
        tasks: BTreeMap::new(),
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        follow: query.flag("follow"),
        since: parse_time("since", query.get("since"))?,
        until: parse_log_end(query.get("until"))?,
        tail: parse_tail(query)?,
        removed_of: None,
    };
    if !request.stdout && !request.stderr {
        return Err(ApiError::invalid("must specify at least one of 'stdout' or 'stderr'"));
    }
    Ok(request)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogLineFormat {
    pub timestamps: bool,
    /// Prefixes each line with the IDs of its node, service and task.
    pub details: bool,
    /// Omits the frame headers, as Docker does if the task has a terminal.
    pub raw: bool,
}

impl LogLineFormat {
    /// Returns the format that a client requests.
    ///
    /// Extension to Docker's API: `frames=1` requests frame headers even if the task has a terminal, so that the client
    /// can separate timestamps from the output.
    pub fn of(query: &Query, has_terminal: bool) -> Self {
        Self {
            timestamps: query.flag("timestamps"),
            details: query.flag("details"),
            raw: has_terminal && !query.flag("frames"),
        }
    }

    pub fn content_type(self) -> &'static str {
        if self.raw {
            "application/vnd.docker.raw-stream"
        } else {
            "application/vnd.docker.multiplexed-stream"
        }
    }
}

/// Node and service of the task that wrote a log line.
#[derive(Clone, Copy)]
pub(crate) struct LogOrigin {
    pub node: NodeId,
    pub service: ServiceId,
    /// Only set for a removed task, which the client cannot inspect.
    pub slot: Option<u64>,
}

/// Appends a log line to the bytes that are sent to the client.
pub(crate) fn write_line(into: &mut Vec<u8>, style: LogLineFormat, origin: LogOrigin, line: &LogLine) {
    let mut text = Vec::new();
    if style.timestamps {
        text.extend_from_slice(format_timestamp(line.at).as_bytes());
        text.push(b' ');
    }
    if style.details {
        let node = origin.node;
        let service = origin.service;
        let task = line.task;
        let slot = origin.slot.map(|slot| format!(",com.docker.swarm.task.slot={slot}")).unwrap_or_default();
        let attributes = format!(
            "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},com.docker.swarm.task.id={task}{slot} "
        );
        text.extend_from_slice(attributes.as_bytes());
    }
    text.extend_from_slice(&line.data);
    let stream = match line.stream {
        LogStream::Stdout => 1,
        LogStream::Stderr => 2,
    };
    frame(into, style, stream, &text);
}

/// Appends a warning that some logs are missing, with the reasons. Does nothing if there are no reasons.
pub(crate) fn write_incomplete(into: &mut Vec<u8>, style: LogLineFormat, reasons: &[String]) {
    if reasons.is_empty() {
        return;
    }
    let mut shown = reasons.iter().take(REASONS_MAX).cloned().collect::<Vec<_>>().join(", ");
    if let Some(more) = reasons.len().checked_sub(REASONS_MAX).filter(|more| *more > 0) {
        shown.push_str(&format!(" and {more} more"));
    }
    let text = format!(
        "warning: incomplete log stream. some logs could not be retrieved for the following reasons: {shown}\n"
    );
    // Stream 3 contains errors of the daemon. Docker's client prints their text and exits with an error.
    frame(into, style, 3, text.as_bytes());
}

fn frame(into: &mut Vec<u8>, style: LogLineFormat, stream: u8, text: &[u8]) {
    if !style.raw {
        let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
        into.extend_from_slice(&[stream, 0, 0, 0]);
        into.extend_from_slice(&length.to_be_bytes());
    }
    into.extend_from_slice(text);
}

/// Formats a time with exactly nine decimals, so that the timestamps of all lines have the same length.
fn format_timestamp(at: Timestamp) -> String {
    let seconds = at.0 / 1_000_000_000;
    let nanoseconds = at.0 % 1_000_000_000;
    let whole = Timestamp(seconds * 1_000_000_000).to_rfc3339();
    format!("{}.{nanoseconds:09}Z", whole.trim_end_matches('Z'))
}

/// Reads the query parameter `tail`: the number of lines to show from the end of each task's log. `None` means all
/// lines.
pub(crate) fn parse_tail(query: &Query) -> Result<Option<u64>, ApiError> {
    match query.get("tail") {
        "" | "all" => Ok(None),
        text => text.parse().map(Some).map_err(|_| {
            ApiError::invalid(format!(
                "tail value must be a positive integer or \"all\", not {:?}",
                shortened(text)
            ))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::TaskId;

    const NOTHING: LogLineFormat = LogLineFormat { timestamps: false, details: false, raw: false };

    fn shown(style: LogLineFormat) -> Vec<u8> {
        let line = LogLine {
            task: TaskId(1),
            at: Timestamp(1_795_161_600_500_000_000),
            stream: LogStream::Stderr,
            data: b"hello\n".to_vec(),
        };
        let mut into = Vec::new();
        write_line(&mut into, style, LogOrigin { node: NodeId(2), service: ServiceId(3), slot: None }, &line);
        into
    }

    #[test]
    fn log_line_has_a_frame_header_unless_raw() {
        assert_eq!(shown(NOTHING), b"\x02\0\0\0\0\0\0\x06hello\n");
        assert_eq!(shown(LogLineFormat { raw: true, ..NOTHING }), b"hello\n");
        let requested = |query| LogLineFormat::of(&Query::parse(query).expect("valid query"), true);
        assert_eq!((requested("details=0").raw, requested("frames=1").raw), (true, false));
        let all = shown(LogLineFormat { timestamps: true, details: true, raw: true });
        let expected = "2026-11-20T08:00:00.500000000Z com.docker.swarm.node.id=0000000000000000000000002,com.docker.swarm.service.id=0000000000000000000000003,com.docker.swarm.task.id=0000000000000000000000001 hello\n";
        assert_eq!(String::from_utf8(all).expect("valid UTF-8"), expected);
    }

    #[test]
    fn incomplete_log_ends_with_a_warning() {
        let mut into = Vec::new();
        write_incomplete(&mut into, NOTHING, &[]);
        assert!(into.is_empty());
        write_incomplete(
            &mut into,
            LogLineFormat { raw: true, ..NOTHING },
            &["node a is not available".into(), "b".into()],
        );
        assert_eq!(
            String::from_utf8(into).expect("valid UTF-8"),
            "warning: incomplete log stream. some logs could not be retrieved for the following reasons: node a is not available, b\n"
        );
    }
}
