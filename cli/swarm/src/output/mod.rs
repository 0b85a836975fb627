//! Output of commands: tables, JSON and templates for results, and messages for users.

pub mod fit;
pub mod human;
pub mod inspect;
pub mod json;
pub mod listing;
pub mod live;
pub mod natural;
pub mod ports;
pub mod printable;
pub mod problem;
pub mod progress;
pub mod table;
pub mod template;

use std::io::{self, ErrorKind, IsTerminal, Write};

/// Tables are never truncated to fewer characters than this, even on a narrower terminal.
const TABLE_WIDTH_MIN: usize = 80;

/// Returns the maximum width of a table in characters, or `None` if standard output is not a terminal.
pub fn terminal_width() -> Option<usize> {
    let stdout = io::stdout();
    let size = terminal_size::terminal_size_of(&stdout);
    stdout.is_terminal().then(|| size.map_or(0, |(width, _)| width.0.into()).max(TABLE_WIDTH_MIN))
}

/// Writes results to standard output. A closed pipe is not an error, because the reader (`… | head -1`) needs no more
/// data.
pub fn print(text: &str) -> io::Result<()> {
    print_until_closed(text).map(drop)
}

/// Writes results to standard output and returns `false` if the reader has closed the pipe, so that a command with
/// endless output can stop.
pub fn print_until_closed(text: &str) -> io::Result<bool> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns `true` if a command failed because the reader of its output has closed the pipe.
pub fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::BrokenPipe)
}

/// Writes a text for people to standard output. Escapes control characters, except line breaks and tabs.
pub fn print_text(text: &str) -> io::Result<()> {
    print(&printable::lines(text))
}

/// Writes one line to standard output.
pub fn print_line(text: &str) -> io::Result<()> {
    print(&format!("{text}\n"))
}

/// Writes a message for the user to standard error, separate from the results. Ignores errors, because there is no
/// other place to report them.
pub fn note(text: &str) {
    let _ = writeln!(io::stderr(), "{}", printable::lines(text));
}
