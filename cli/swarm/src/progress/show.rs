//! Displays progress as lines. On a terminal, lines change in place. Other outputs get a new line for each change.

use std::io::{IsTerminal, Stderr, Write};

use model::foreign_text;

/// Line of the progress display: a name and a text, such as `1/3: running`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgressLine {
    pub name: String,
    pub text: String,
    /// Progress bar: the number of completed steps, and the total number of steps.
    pub bar: Option<(u32, u32)>,
}

impl ProgressLine {
    pub fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into(), bar: None }
    }
}

/// Maximum length of an error message, so that it fits on one line.
const ERROR_CHARS_MAX: usize = 75;

/// Shortens an error message so that it fits on one line.
pub fn shorten_error(error: &str) -> String {
    let line = error.replace(['\n', '\r'], " ");
    if line.chars().count() > ERROR_CHARS_MAX {
        line.chars().take(ERROR_CHARS_MAX - 1).chain(['…']).collect()
    } else {
        line
    }
}

/// Writes progress lines to an output. Remembers these lines, so that only changed lines are written again.
pub struct ProgressDisplay<W> {
    out: W,
    /// Width of the terminal in columns, or `None` if the output is not a terminal.
    width: Option<usize>,
    /// Lines on the display, from top to bottom.
    shown: Vec<ProgressLine>,
}

impl ProgressDisplay<Stderr> {
    /// Creates a display on standard error, because standard output is reserved for results.
    pub fn on_stderr() -> Self {
        let stderr = std::io::stderr();
        let size = terminal_size::terminal_size_of(&stderr);
        let width = stderr.is_terminal().then(|| size.map_or(80, |(width, _)| usize::from(width.0)));
        Self::new(stderr, width)
    }
}

impl<W: Write> ProgressDisplay<W> {
    pub fn new(out: W, width: Option<usize>) -> Self {
        Self { out, width, shown: Vec::new() }
    }

    /// Returns `true` if the output is a terminal, on which lines change in place.
    pub fn is_terminal(&self) -> bool {
        self.width.is_some()
    }

    /// Displays lines, except those that have not changed. On a terminal, a line replaces the line with the same name.
    /// All other lines are added at the end.
    ///
    /// Ignores errors, because a closed terminal is no reason to stop waiting.
    pub fn show(&mut self, lines: Vec<ProgressLine>) {
        for line in lines {
            let place = self.shown.iter().position(|shown| shown.name == line.name);
            if place.is_some_and(|place| self.shown[place] == line) {
                continue;
            }
            match self.width {
                None => self.append(&line),
                Some(width) => self.draw(place, &line, width),
            }
            match place {
                Some(place) => self.shown[place] = line,
                None => self.shown.push(line),
            }
        }
        let _ = self.out.flush();
    }

    /// Makes the displayed line `name` permanent. A later line with the same name does not replace it, but is added at
    /// the end.
    pub fn close(&mut self, name: &str) {
        if let Some(line) = self.shown.iter_mut().find(|line| line.name == name) {
            line.name.push('\0');
        }
    }

    fn append(&mut self, line: &ProgressLine) {
        if !line.text.is_empty() {
            let _ = writeln!(self.out, "{}", plain(line).trim_end());
        }
    }

    fn draw(&mut self, place: Option<usize>, line: &ProgressLine, width: usize) {
        let text = on_terminal(line, width);
        let _ = match place {
            None => writeln!(self.out, "{text}"),
            Some(place) => {
                let up = self.shown.len() - place;
                write!(self.out, "\x1b[{up}A\x1b[2K\r{text}\x1b[{up}B\r")
            }
        };
    }
}

fn plain(line: &ProgressLine) -> String {
    if line.name.is_empty() { line.text.clone() } else { format!("{}: {}", line.name, line.text) }
}

/// Formats a line for a terminal, with its progress bar if there is enough space. Shortens the line to the width of the
/// terminal, because a wrapped line would shift the positions of all lines below it.
fn on_terminal(line: &ProgressLine, width: usize) -> String {
    const BAR_WIDTHS: [u32; 2] = [50, 18];
    let mut text = plain(line);
    if let Some((step, steps)) = line.bar {
        let room = width.saturating_sub(text.chars().count() + 5);
        if let Some(bar_width) = BAR_WIDTHS.into_iter().find(|bar| *bar as usize <= room) {
            let done = u64::from(bar_width) * u64::from(step) / u64::from(steps.max(1));
            let done = usize::try_from(done).unwrap_or_default();
            let left = (bar_width as usize).saturating_sub(done);
            text = format!("{text} [{}>{}]", "=".repeat(done), " ".repeat(left));
        }
    }
    foreign_text::clean(&text, width.saturating_sub(1))
}

#[cfg(test)]
mod tests;
