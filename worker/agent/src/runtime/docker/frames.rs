//! Splits the log stream of the Docker Engine into messages.
//!
//! Pure. The engine sends the logs of a container without a terminal as frames, which contain the stream, the length
//! and the text. The log of a container with a terminal is the unchanged terminal output. In both cases, the daemon
//! requests timestamps, and the engine adds one to each message. A message ends with a line break, or where the log
//! driver has split a long line.

use model::time::Timestamp;
use model::wire::logs::LogStream;

/// Length at which a line in the log of a container with a terminal is split.
const ENGINE_LOG_LINE_BYTES_MAX: usize = 16 << 10;
/// Maximum size of one message in the log stream of the Docker Engine. Log drivers create messages of up to 1 MiB.
const ENGINE_LOG_FRAME_BYTES_MAX: usize = 4 << 20;

/// Maximum length of a timestamp before a message, including the space after it.
const TIME_BYTES_MAX: usize = 40;
const HEADER_BYTES: usize = 8;

/// One message of a container's log: a line or a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerLogMessage {
    pub stream: LogStream,
    pub at: Timestamp,
    pub data: Vec<u8>,
}

/// Why the log stream of the engine cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFrameError {
    #[error("the log stream of the Docker Engine contains a frame of unknown type {0}")]
    Kind(u8),
    #[error("the log stream of the Docker Engine contains a frame of {0} bytes, which is too long")]
    TooLong(usize),
    /// The Docker Engine has sent this error message in a container's log stream.
    #[error("{0}")]
    Reported(String),
}

pub struct LogFrameParser {
    terminal: bool,
    bytes: Vec<u8>,
    /// Time of the previous message. It also applies to the next message if that has no timestamp.
    at: Timestamp,
    /// `true` if the timestamp of the current line of terminal output was already parsed.
    within: bool,
}

impl LogFrameParser {
    pub fn new(terminal: bool) -> Self {
        Self { terminal, bytes: Vec::new(), at: Timestamp::default(), within: false }
    }

    pub fn push(&mut self, part: &[u8]) {
        self.bytes.extend_from_slice(part);
    }

    /// Returns all messages that were received completely.
    pub fn take(&mut self) -> Result<Vec<ContainerLogMessage>, LogFrameError> {
        let mut messages = Vec::new();
        while let Some(message) = if self.terminal { self.terminal_line(false) } else { self.frame()? } {
            messages.push(message);
        }
        Ok(messages)
    }

    /// Returns the remaining terminal output after the end of the stream, including an incomplete last line. Without a
    /// terminal, an incomplete frame is dropped.
    pub fn finish(&mut self) -> Vec<ContainerLogMessage> {
        let mut messages = Vec::new();
        while self.terminal
            && let Some(message) = self.terminal_line(true)
        {
            messages.push(message);
        }
        messages
    }

    fn frame(&mut self) -> Result<Option<ContainerLogMessage>, LogFrameError> {
        let Some((header, rest)) = self.bytes.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [kind, _, _, _, length @ ..] = *header;
        let length = u32::from_be_bytes(length) as usize;
        if length > ENGINE_LOG_FRAME_BYTES_MAX {
            return Err(LogFrameError::TooLong(length));
        }
        let Some(payload) = rest.get(..length) else { return Ok(None) };
        let stream = match kind {
            0 | 1 => LogStream::Stdout,
            2 => LogStream::Stderr,
            3 => return Err(LogFrameError::Reported(String::from_utf8_lossy(payload).trim().into())),
            other => return Err(LogFrameError::Kind(other)),
        };
        let (at, text) = split_time(payload).unwrap_or((self.at, payload));
        let message = ContainerLogMessage { stream, at, data: text.to_vec() };
        self.at = at;
        self.bytes.drain(..HEADER_BYTES + length);
        Ok(Some(message))
    }

    fn terminal_line(&mut self, last: bool) -> Option<ContainerLogMessage> {
        if !self.within {
            let start = &self.bytes[..self.bytes.len().min(TIME_BYTES_MAX)];
            if !last && start.len() < TIME_BYTES_MAX && !start.iter().any(|byte| b" \n".contains(byte)) {
                return None; // more bytes of the timestamp may follow
            }
            if let Some((at, text)) = split_time(&self.bytes) {
                self.at = at;
                self.bytes.drain(..self.bytes.len() - text.len());
            }
            self.within = true;
        }
        let part = &self.bytes[..self.bytes.len().min(ENGINE_LOG_LINE_BYTES_MAX)];
        let end = match part.iter().position(|byte| *byte == b'\n') {
            Some(at) => at + 1,
            None if part.len() == ENGINE_LOG_LINE_BYTES_MAX || last && !part.is_empty() => part.len(),
            None => return None,
        };
        // The next bytes start with a timestamp, even if they continue this line: the log driver splits long lines, and
        // the engine adds a timestamp to each part.
        self.within = false;
        Some(ContainerLogMessage {
            stream: LogStream::Stdout,
            at: self.at,
            data: self.bytes.drain(..end).collect(),
        })
    }
}

/// Splits a message into its timestamp and its text. Returns `None` if it has no timestamp.
fn split_time(bytes: &[u8]) -> Option<(Timestamp, &[u8])> {
    let space = bytes.iter().take(TIME_BYTES_MAX).position(|byte| *byte == b' ')?;
    let text = std::str::from_utf8(&bytes[..space]).ok()?;
    Some((Timestamp::from_rfc3339(text)?, &bytes[space + 1..]))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const AT: [&str; 2] = ["2026-11-20T08:00:00.123456789Z", "2026-11-20T08:00:01.000000000Z"];

    fn at(index: usize) -> Timestamp {
        Timestamp::from_rfc3339(AT[index]).unwrap()
    }

    fn frame(kind: u8, text: &str) -> Vec<u8> {
        let mut bytes = vec![kind, 0, 0, 0];
        bytes.extend((text.len() as u32).to_be_bytes());
        bytes.extend(text.as_bytes());
        bytes
    }

    fn message(stream: LogStream, at: Timestamp, text: &str) -> ContainerLogMessage {
        ContainerLogMessage { stream, at, data: text.into() }
    }

    fn all(terminal: bool, bytes: &[u8], part: usize) -> Vec<ContainerLogMessage> {
        let mut frames = LogFrameParser::new(terminal);
        let mut messages = Vec::new();
        for part in bytes.chunks(part.max(1)) {
            frames.push(part);
            messages.extend(frames.take().unwrap());
        }
        messages.extend(frames.finish());
        messages
    }

    #[test]
    fn frames_keep_streams_times_and_parts_of_lines() {
        let bytes = [
            frame(1, &format!("{} hello\n", AT[0])),
            frame(2, &format!("{} wor", AT[1])),
            frame(1, "no time\n"),
            frame(1, &format!("{} ", AT[0])),
        ]
        .concat();
        let wanted = [
            message(LogStream::Stdout, at(0), "hello\n"),
            message(LogStream::Stderr, at(1), "wor"),
            message(LogStream::Stdout, at(1), "no time\n"),
            message(LogStream::Stdout, at(0), ""),
        ];
        for part in [1, 7, 1000] {
            assert_eq!(all(false, &bytes, part), wanted, "in parts of {part}");
        }
    }

    #[test]
    fn terminal_output_is_split_into_lines() {
        let long = "x".repeat(ENGINE_LOG_LINE_BYTES_MAX);
        let bytes = format!("{} one\r\n{} {long}{} two\n{} $ ", AT[0], AT[0], AT[1], AT[1]);
        let wanted = [
            message(LogStream::Stdout, at(0), "one\r\n"),
            message(LogStream::Stdout, at(0), &long),
            message(LogStream::Stdout, at(1), "two\n"),
            message(LogStream::Stdout, at(1), "$ "),
        ];
        for part in [1, 7, 100_000] {
            assert_eq!(all(true, bytes.as_bytes(), part), wanted, "in parts of {part}");
        }
    }

    #[test]
    fn invalid_log_streams_are_errors() {
        let mut frames = LogFrameParser::new(false);
        frames.push(&frame(3, "error from daemon in stream: gone\n"));
        assert_eq!(frames.take(), Err(LogFrameError::Reported("error from daemon in stream: gone".into())));
        let mut frames = LogFrameParser::new(false);
        frames.push(&frame(9, ""));
        assert_eq!(frames.take(), Err(LogFrameError::Kind(9)));
        let mut frames = LogFrameParser::new(false);
        frames.push(&[1, 0, 0, 0, 255, 255, 255, 255]);
        assert_eq!(frames.take(), Err(LogFrameError::TooLong(u32::MAX as usize)));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_panic_and_within_bounds(
            terminal: bool,
            parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..20),
        ) {
            let mut frames = LogFrameParser::new(terminal);
            for part in parts {
                frames.push(&part);
                let Ok(messages) = frames.take() else { return Ok(()) };
                prop_assert!(messages.iter().all(|message| message.data.len() <= ENGINE_LOG_FRAME_BYTES_MAX));
                prop_assert!(!terminal || frames.bytes.len() < ENGINE_LOG_LINE_BYTES_MAX + TIME_BYTES_MAX);
            }
            frames.finish();
        }

        #[test]
        fn terminal_text_is_preserved(lines in prop::collection::vec("[a-z ]{0,40}", 1..20), part in 1usize..64) {
            let bytes: String = lines.iter().map(|line| format!("{} {line}\n", AT[0])).collect();
            let wanted: Vec<ContainerLogMessage> =
                lines.iter().map(|line| message(LogStream::Stdout, at(0), &format!("{line}\n"))).collect();
            prop_assert_eq!(all(true, bytes.as_bytes(), part), wanted);
        }
    }
}
