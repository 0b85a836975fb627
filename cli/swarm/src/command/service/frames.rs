//! Decodes the log streams of the Engine API. A stream consists of frames: a header with the kind of output and the
//! length, followed by a log line with its timestamp and details.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

/// Maximum length of a line that the CLI accepts in a log stream. The lines that nodes send are shorter.
const LOG_STREAM_LINE_BYTES_MAX: usize = 16 << 20;

/// Output stream to which a task has written a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOutput {
    Stdout,
    Stderr,
}

/// Decoder for a log stream that is received in chunks of any size.
#[derive(Debug, Default)]
pub struct LogStreamDecoder {
    /// Received bytes of the stream. The next `push` removes the bytes that are already decoded.
    received: Vec<u8>,
    /// Number of bytes at the start of the received bytes that are already decoded.
    decoded_bytes: usize,
}

const HEAD_BYTES: usize = 8;
const TASK: &str = "com.docker.swarm.task.id";
const SLOT: &str = "com.docker.swarm.task.slot";
const NODE: &str = "com.docker.swarm.node.id";
const SERVICE: &str = "com.docker.swarm.service.id";

impl LogStreamDecoder {
    pub fn push(&mut self, bytes: &[u8]) {
        self.received.drain(..self.decoded_bytes);
        self.decoded_bytes = 0;
        self.received.extend_from_slice(bytes);
    }

    /// Returns the content of the next frame, including any timestamp and details, or `None` if the frame is
    /// incomplete.
    pub fn next_raw(&mut self) -> anyhow::Result<Option<(LogOutput, Vec<u8>)>> {
        let rest = &self.received[self.decoded_bytes..];
        let Some((head, rest)) = rest.split_at_checked(HEAD_BYTES) else { return Ok(None) };
        let length = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
        if length > LOG_STREAM_LINE_BYTES_MAX {
            anyhow::bail!("a line of the log is longer than {LOG_STREAM_LINE_BYTES_MAX} bytes");
        }
        let Some(line) = rest.get(..length) else { return Ok(None) };
        let line = line.to_vec();
        self.decoded_bytes += HEAD_BYTES + length;
        match head[0] {
            0 | 1 => Ok(Some((LogOutput::Stdout, line))),
            2 => Ok(Some((LogOutput::Stderr, line))),
            // A frame of this kind contains an error message of the daemon, for example about missing logs.
            3 => Err(anyhow::anyhow!("{}", String::from_utf8_lossy(&line).trim_end())),
            other => Err(anyhow::anyhow!("unrecognized log stream: {other}")),
        }
    }

    /// Returns the next log line, or `None` if its frame is incomplete. The request for the stream must have enabled
    /// timestamps and details.
    pub fn next_line(&mut self) -> anyhow::Result<Option<ServiceLogLine>> {
        Ok(self.next_raw()?.map(|(output, bytes)| ServiceLogLine::new(output, bytes)))
    }
}

/// A log line, received in the form `TIMESTAMP DETAILS TEXT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceLogLine {
    pub output: LogOutput,
    bytes: Vec<u8>,
    text_at: usize,
    timestamp: Option<String>,
    details: BTreeMap<String, String>,
}

impl ServiceLogLine {
    fn new(output: LogOutput, bytes: Vec<u8>) -> Self {
        let parts: Vec<&[u8]> = bytes.splitn(3, |byte| *byte == b' ').collect();
        let known = match parts[..] {
            [timestamp, details, _] => {
                std::str::from_utf8(timestamp).ok().zip(std::str::from_utf8(details).ok())
            }
            _ => None,
        };
        match known {
            Some((timestamp, details)) => {
                let text_at = timestamp.len() + details.len() + 2;
                let timestamp = Some(timestamp.to_owned());
                let details = parse_details(details);
                Self { output, bytes, text_at, timestamp, details }
            }
            // The line does not have the form `TIMESTAMP DETAILS TEXT`, so all of it is treated as text.
            None => Self { output, bytes, text_at: 0, timestamp: None, details: BTreeMap::new() },
        }
    }

    /// Returns the text that the task has written, including the line break.
    pub fn text(&self) -> &[u8] {
        &self.bytes[self.text_at..]
    }

    pub fn timestamp(&self) -> Option<&str> {
        self.timestamp.as_deref()
    }

    pub fn task(&self) -> Option<&str> {
        self.details.get(TASK).map(String::as_str)
    }

    /// Returns the slot number if the task was removed.
    pub fn slot(&self) -> Option<u64> {
        self.details.get(SLOT)?.parse().ok()
    }

    pub fn node(&self) -> Option<&str> {
        self.details.get(NODE).map(String::as_str)
    }

    pub fn service(&self) -> Option<&str> {
        self.details.get(SERVICE).map(String::as_str)
    }

    /// Returns the details of the logging driver, for example `a=1,b=2`, without the IDs that the cluster has added.
    pub fn driver_details(&self) -> String {
        let own = self.details.iter().filter(|(key, _)| ![TASK, SLOT, NODE, SERVICE].contains(&key.as_str()));
        own.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
    }
}

fn parse_details(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (unescape(key), unescape(value))).collect()
}

/// Decodes percent-encoded characters such as `%2C`, and replaces each `+` with a space. Invalid escape sequences stay
/// unchanged.
fn unescape(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(stream: u8, text: &[u8]) -> Vec<u8> {
        let length = u32::try_from(text.len()).expect("the text is short").to_be_bytes();
        [&[stream, 0, 0, 0], &length[..], text].concat()
    }

    #[test]
    fn lines_are_decoded_from_chunks_of_any_size() {
        let details = "a=1%2C2,com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,com.docker.swarm.task.id=t,b=x+y";
        let first = format!("2026-11-20T08:00:00Z {details} hello  world\n");
        let bytes = [frame(1, first.as_bytes()), frame(2, b"2026-11-20T08:00:01Z  \xff\n"), frame(1, b"odd")]
            .concat();
        for piece in [1, 3, 8, 1_000] {
            let mut frames = LogStreamDecoder::default();
            let mut lines = Vec::new();
            for chunk in bytes.chunks(piece) {
                frames.push(chunk);
                while let Some(line) = frames.next_line().expect("valid frame") {
                    lines.push(line);
                }
            }
            let [first, second, third] = lines.as_slice() else { panic!("{lines:?}") };
            assert_eq!((first.task(), first.node(), first.service()), (Some("t"), Some("n"), Some("s")));
            assert_eq!(
                (first.text(), first.driver_details().as_str()),
                (&b"hello  world\n"[..], "a=1,2,b=x y")
            );
            assert_eq!(
                (second.output, second.text(), second.task()),
                (LogOutput::Stderr, &b"\xff\n"[..], None)
            );
            assert_eq!((third.text(), third.timestamp()), (&b"odd"[..], None));
        }
    }

    #[test]
    fn error_messages_and_invalid_frames_are_errors() {
        let mut frames = LogStreamDecoder::default();
        frames.push(&frame(3, b"warning: incomplete log stream\n"));
        assert_eq!(frames.next_line().unwrap_err().to_string(), "warning: incomplete log stream");
        let mut frames = LogStreamDecoder::default();
        frames.push(&[1, 0, 0, 0, 255, 255, 255, 255]);
        assert!(frames.next_raw().is_err());
        let mut frames = LogStreamDecoder::default();
        frames.push(&frame(9, b""));
        assert_eq!(frames.next_raw().unwrap_err().to_string(), "unrecognized log stream: 9");
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let mut frames = LogStreamDecoder::default();
            frames.push(&bytes);
            while let Ok(Some(_)) = frames.next_line() {}
        }

        #[test]
        fn no_line_panics(text in "[ =,%+a-c0-9]{0,30}") {
            let line = ServiceLogLine::new(LogOutput::Stdout, text.into_bytes());
            let _ = (line.text(), line.driver_details());
        }
    }
}
