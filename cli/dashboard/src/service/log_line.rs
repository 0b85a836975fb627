//! Converts log lines into HTML. Tasks can write anything: HTML, terminal sequences, binary data and endless lines.

use askama::Template;
use model::foreign_text::is_misleading;
use model::time::Timestamp;

use crate::component::{Mark, Shape, Tone};
use crate::name;

/// Length at which the dashboard cuts a log line.
const DASHBOARD_LOG_LINE_BYTES_MAX: usize = 4 << 10;

/// The task that has written a log line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSource {
    /// Name of the task without its ID: `web.1`, or `web@worker1` for a global service.
    pub name: String,
    /// `None` for a task of a global service.
    pub slot: Option<u64>,
    /// Version of the task (image tag or digest, or `spec 7` for a process), if the task has the new spec of an
    /// unfinished update. Otherwise empty.
    pub new_version: String,
}

/// Text of a log line that is safe to display, and whether the line reports a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogText {
    text: String,
    is_warning: bool,
}

impl LogText {
    /// Converts a line that a task has written to its log. The line can contain any bytes.
    pub fn new(line: &[u8]) -> Self {
        let text = displayable(line);
        Self { is_warning: is_warning(&text), text }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Template)]
#[template(path = "service/log_line.html")]
pub struct LogLine {
    time: Option<String>,
    source: LogSource,
    text: String,
    warning: Option<Mark>,
    /// `true` for a message of the dashboard itself. The page shows only the latest of these messages.
    is_note: bool,
}

impl LogLine {
    pub fn is_warning(&self) -> bool {
        self.warning.is_some()
    }

    pub fn new(time: Option<Timestamp>, source: LogSource, text: LogText) -> Self {
        let warning = text.is_warning.then(|| Mark::new(Shape::Triangle, Tone::Warn).labelled("warning"));
        Self { time: time.map(Timestamp::to_rfc3339), source, text: text.text, warning, is_note: false }
    }

    /// Returns a line with a message of the dashboard itself.
    pub fn note(text: impl Into<String>) -> Self {
        Self { time: None, source: LogSource::default(), text: text.into(), warning: None, is_note: true }
    }

    fn hue(&self) -> u32 {
        name::task_hue(self.source.slot)
    }
}

/// Position of the parser in a terminal escape sequence, whose characters are not displayed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TerminalSequence {
    None,
    /// Directly after the escape character.
    Start,
    /// Within a command, for example between `[` and `m` in a command that sets the colour.
    Command,
    /// Within a text for the terminal itself, such as the title of its window.
    Text,
}

/// Converts a line to text without terminal sequences and control characters, and cuts it if it is too long.
fn displayable(line: &[u8]) -> String {
    let line = line.trim_ascii_end();
    let mut end = line.len().min(DASHBOARD_LOG_LINE_BYTES_MAX);
    while end < line.len() && end > 0 && line[end] & 0xC0 == 0x80 {
        end -= 1; // does not cut a character
    }
    let mut text = String::with_capacity(end);
    let mut sequence = TerminalSequence::None;
    for char in String::from_utf8_lossy(&line[..end]).chars() {
        sequence = match (sequence, char) {
            (_, '\u{1b}') => TerminalSequence::Start,
            (TerminalSequence::Start, '[') => TerminalSequence::Command,
            (TerminalSequence::Start, ']' | 'P' | 'X' | '^' | '_') => TerminalSequence::Text,
            (TerminalSequence::Start, ' '..='/') => TerminalSequence::Start,
            (TerminalSequence::Command, '@'..='~') | (TerminalSequence::Text, '\u{7}') => {
                TerminalSequence::None
            }
            (TerminalSequence::Start, _) => TerminalSequence::None,
            (TerminalSequence::Command | TerminalSequence::Text, _) => sequence,
            (TerminalSequence::None, '\r') => {
                text.push(' ');
                TerminalSequence::None
            }
            (TerminalSequence::None, char) => {
                if char == '\t' || !is_misleading(char) {
                    text.push(char);
                }
                TerminalSequence::None
            }
        };
    }
    if end < line.len() {
        text.push_str(&format!(" … {} bytes more", line.len() - end));
    }
    text
}

const CALM_LEVELS: [&str; 6] = ["trace", "debug", "info", "information", "notice", "verbose"];
const WARNING_LEVELS: [&str; 14] = [
    "warn",
    "warning",
    "error",
    "err",
    "fatal",
    "critical",
    "crit",
    "panic",
    "panicked",
    "alert",
    "emerg",
    "severe",
    "exception",
    "traceback",
];

/// Returns `true` if the line reports a problem: its first log level is at least a warning. A line without a log level
/// reports a problem if it is the record of an HTTP request with a server error.
fn is_warning(text: &str) -> bool {
    let words = text.split(|char: char| !char.is_alphanumeric()).filter(|word| !word.is_empty());
    let level = words.clone().find_map(|word| {
        let is = |levels: &[&str]| levels.iter().any(|level| level.eq_ignore_ascii_case(word));
        if is(&CALM_LEVELS) { Some(false) } else { is(&WARNING_LEVELS).then_some(true) }
    });
    level.unwrap_or_else(|| {
        let after_request = text.split_once("HTTP/").and_then(|(_, rest)| rest.split_once("\" "));
        after_request.is_some_and(|(_, status)| {
            status.starts_with('5') && status.bytes().take_while(u8::is_ascii_digit).count() == 3
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_lines_are_displayed_as_text() {
        let long = "x".repeat(1 << 20);
        let cut = format!(
            "{} … {} bytes more",
            "x".repeat(DASHBOARD_LOG_LINE_BYTES_MAX),
            (1 << 20) - DASHBOARD_LOG_LINE_BYTES_MAX
        );
        let umlauts = format!("x{}", "ä".repeat(DASHBOARD_LOG_LINE_BYTES_MAX));
        #[rustfmt::skip]
        let cases: Vec<(&[u8], String)> = vec![
            (b"GET / 200\r\n",                             "GET / 200".into()),
            (b"  a\tb  ",                                  "  a\tb".into()),
            (b"\x1b[1;31mred\x1b[0m end",                  "red end".into()),
            (b"\x1b]0;title\x07a\x1b]8;;http://x\x1b\\b",  "ab".into()),
            (b"\x1b(Ba\x1b=b\x1bPx\x1b\\c",                "abc".into()),
            (b"\x1b[2J\x1b[H\x08\x00\x7f",                 "".into()),
            (b"10%\r20%",                                  "10% 20%".into()),
            (b"\xff\xfe",                                  "\u{fffd}\u{fffd}".into()),
            ("a\u{202e}b\u{2066}c\u{9b}d".as_bytes(),      "abcd".into()),
            (b"\x1b",                                      "".into()),
            (long.as_bytes(),                              cut),
        ];
        for (line, expected) in cases {
            assert_eq!(displayable(line), expected);
        }
        assert!(!displayable(umlauts.as_bytes()).contains('\u{fffd}'), "no character is cut");
    }

    #[test]
    fn html_is_escaped() {
        let source = LogSource { name: "<b>.1".into(), slot: Some(1), new_version: "\"><i>".into() };
        let html =
            LogLine::new(Some(Timestamp(0)), source, LogText::new(b"</span><script>alert(1)</script>"))
                .to_string();
        assert!(!html.contains("<script") && !html.contains("<b>.") && !html.contains("<i><"), "{html}");
        assert!(!html.contains('\n'), "{html}");
        assert!(html.contains(r#"<time datetime="1970-01-01T00:00:00Z">"#), "{html}");
    }

    #[test]
    fn first_level_of_a_line_decides() {
        #[rustfmt::skip]
        let cases = [
            ("WARN payment provider is slow",                           true),
            ("2026-12-22 [error] 12#12: connection refused",            true),
            ("level=info msg=\"no error\"",                             false),
            ("level=error msg=\"info\"",                                true),
            ("thread 'main' panicked at src/main.rs",                   true),
            ("GET /errors 200",                                         false),
            ("10.0.0.1 - - \"GET / HTTP/1.1\" 502 157",                 true),
            ("10.0.0.1 - - \"GET / HTTP/1.1\" 200 502",                 false),
            ("10.0.0.1 - - \"GET / HTTP/1.1\" 5021",                    false),
            ("",                                                        false),
        ];
        for (text, expected) in cases {
            assert_eq!(is_warning(text), expected, "{text}");
        }
    }
}
