//! Log of the daemon on standard error. The last lines also stay in memory, for crash reports and diagnostics.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Mutex;

use anyhow::Context;
use model::metrics::Counter;
use system::traces::TRACED;
use tracing::{Level, Metadata};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::args::LogFormat;
use super::traces::Traces;

/// Number of recent lines of the daemon's own log that are kept in memory for crash reports.
const LOG_LINES_KEPT: usize = 50;
/// Length to which each line of the daemon's log is cut when it is kept in memory.
const LOG_LINE_KEPT_BYTES_MAX: usize = 2 << 10;

static RECENT: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());
static ERRORS: Counter = Counter::new();
static WARNINGS: Counter = Counter::new();

/// Starts the log. `rules` has the syntax of `--log-level`.
pub fn start(format: LogFormat, rules: &str, traces: Option<&Traces>) -> anyhow::Result<()> {
    // Libraries log only warnings, unless `rules` enables more. Spans for `traces` are not written to the log.
    let quiet = "openraft=warn,quinn=warn,quinn_proto=warn,foca=warn,rustls=warn,hyper=warn";
    let filter: Targets = format!("{quiet},{rules},{TRACED}=off")
        .parse()
        .with_context(|| format!("invalid log rules '{rules}'"))?;
    let lines = fmt::layer().with_writer(StderrLog);
    let lines = match format {
        LogFormat::Text => lines.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    tracing_subscriber::registry().with(lines.with_filter(filter)).with(traces.map(Traces::layer)).init();
    Ok(())
}

/// Returns the last lines of the log, oldest first. Returns no lines if another thread is using them: the panic handler
/// calls this function, so it must not block.
pub fn recent() -> Vec<String> {
    RECENT.try_lock().map(|lines| lines.iter().cloned().collect()).unwrap_or_default()
}

/// Returns the number of errors and of warnings that this daemon has logged since its start.
pub fn problems() -> [(&'static str, u64); 2] {
    [("error", ERRORS.get()), ("warn", WARNINGS.get())]
}

struct StderrLog;

impl<'a> MakeWriter<'a> for StderrLog {
    type Writer = LogLineWriter;

    fn make_writer(&'a self) -> LogLineWriter {
        LogLineWriter
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LogLineWriter {
        match *metadata.level() {
            Level::ERROR => ERRORS.add(1),
            Level::WARN => WARNINGS.add(1),
            _ => {}
        }
        LogLineWriter
    }
}

/// Writer for the log. The log passes each complete line to `write_all`, which also keeps the line in memory.
struct LogLineWriter;

impl Write for LogLineWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write(bytes)
    }

    fn write_all(&mut self, line: &[u8]) -> io::Result<()> {
        if let Ok(mut lines) = RECENT.lock() {
            keep_recent(&mut lines, line);
        }
        io::stderr().write_all(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

fn keep_recent(lines: &mut VecDeque<String>, line: &[u8]) {
    let line = &line[..line.len().min(LOG_LINE_KEPT_BYTES_MAX)];
    if lines.len() >= LOG_LINES_KEPT {
        lines.pop_front();
    }
    lines.push_back(without_colours(String::from_utf8_lossy(line).trim_end()));
}

/// Removes the escape sequences that colour the text on a terminal.
fn without_colours(line: &str) -> String {
    let mut pieces = line.split('\x1b');
    let first = pieces.next().unwrap_or_default();
    let others = pieces.map(|piece| piece.split_once('m').map_or("", |(_, text)| text));
    std::iter::once(first).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_kept_short_and_without_colours() {
        let mut lines = VecDeque::new();
        for number in 0..LOG_LINES_KEPT + 7 {
            keep_recent(&mut lines, format!("\x1b[2mline\x1b[0m {number}\n").as_bytes());
        }
        assert_eq!(lines.len(), LOG_LINES_KEPT);
        assert_eq!(lines.front().map(String::as_str), Some("line 7"));
        keep_recent(&mut lines, "ä".repeat(LOG_LINE_KEPT_BYTES_MAX).as_bytes());
        assert!(lines.back().is_some_and(|line| line.len() <= LOG_LINE_KEPT_BYTES_MAX));
    }
}
