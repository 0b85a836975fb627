//! The format of a line in a log file: `<time> <stream> <F or P> <output of the task>`. Kubernetes container runtimes
//! use the same format.
//!
//! F marks a full line. P marks a partial line: either the rest of the line follows in the next entry, or the task
//! ended without a line break.

use model::time::Timestamp;
use model::wire::logs::LogStream;

/// A line of a task's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessLogLine {
    pub at: Timestamp,
    pub stream: LogStream,
    pub data: Vec<u8>,
}

/// Appends a log line to `out`. Its text consists of both `parts`: output that the writer has kept in memory, and new
/// output. `whole` is `false` for a partial line.
pub fn write(out: &mut Vec<u8>, at: &str, stream: LogStream, whole: bool, parts: [&[u8]; 2]) {
    let stream = match stream {
        LogStream::Stdout => " stdout ",
        LogStream::Stderr => " stderr ",
    };
    out.extend_from_slice(at.as_bytes());
    out.extend_from_slice(stream.as_bytes());
    out.extend_from_slice(if whole { b"F " } else { b"P " });
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out.push(b'\n');
}

/// Parses a log line without its line break. Returns `None` if the line is damaged.
pub fn parse(line: &[u8]) -> Option<ProcessLogLine> {
    let mut fields = line.splitn(4, |byte| *byte == b' ');
    let at = Timestamp::from_rfc3339(std::str::from_utf8(fields.next()?).ok()?)?;
    let stream = match fields.next()? {
        b"stdout" => LogStream::Stdout,
        b"stderr" => LogStream::Stderr,
        _ => return None,
    };
    let whole = match fields.next()? {
        b"F" => true,
        b"P" => false,
        _ => return None,
    };
    let mut data = fields.next()?.to_vec();
    if whole {
        data.push(b'\n');
    }
    Some(ProcessLogLine { at, stream, data })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn written_lines_are_parsed_back(
            at: u32,
            error: bool,
            whole: bool,
            data in proptest::collection::vec(any::<u8>().prop_filter("no line end", |byte| *byte != b'\n'), 0..80),
            cut in 0..80_usize,
        ) {
            let at = Timestamp(u64::from(at) * 1_000_000_007);
            let stream = if error { LogStream::Stderr } else { LogStream::Stdout };
            let mut out = Vec::new();
            let (left, right) = data.split_at(cut.min(data.len()));
            write(&mut out, &at.to_rfc3339(), stream, whole, [left, right]);
            prop_assert_eq!(out.pop(), Some(b'\n'));
            let expected = [data.as_slice(), if whole { b"\n" } else { b"" }].concat();
            prop_assert_eq!(parse(&out), Some(ProcessLogLine { at, stream, data: expected }));
        }

        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let _ = parse(&bytes);
        }
    }
}
