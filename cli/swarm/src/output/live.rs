//! Output that is refreshed until the user ends the command. On a terminal, each text replaces the previous one. Other
//! outputs get one text after the other.

use std::io::{self, IsTerminal};

use super::print_until_closed;

/// Standard output of a command with a live display.
pub struct LiveOutput {
    replaces_text: bool,
}

impl LiveOutput {
    /// `no_stream` is set if the command prints only one text. This text must not replace the content of the terminal.
    pub fn new(no_stream: bool) -> Self {
        Self { replaces_text: io::stdout().is_terminal() && !no_stream }
    }

    pub fn replaces_text(&self) -> bool {
        self.replaces_text
    }

    /// Displays `text`. Returns `false` if the reader has closed the pipe.
    pub fn show(&self, text: &str) -> io::Result<bool> {
        if self.replaces_text {
            print_until_closed(&fit_to_terminal(text, terminal_size()))
        } else {
            print_until_closed(text)
        }
    }
}

/// Runs `display` until it ends or the user presses Ctrl-C. Ctrl-C is the usual way to end a live display, and
/// therefore not an error.
pub async fn until_interrupted(display: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        outcome = display => outcome,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Size of a terminal in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    pub width: usize,
    pub height: usize,
}

impl TerminalSize {
    /// Returns the number of lines that can contain text. The last line of the terminal stays empty for the cursor.
    pub fn lines(self) -> usize {
        self.height.max(2) - 1
    }
}

/// Returns the size of the terminal, or the size of a VT100 if it is unknown.
pub fn terminal_size() -> TerminalSize {
    let size = terminal_size::terminal_size();
    let size = size.map(|(width, height)| TerminalSize { width: width.0.into(), height: height.0.into() });
    size.unwrap_or(TerminalSize { width: 80, height: 24 })
}

/// Adds control sequences to `text`, so that it replaces the current content of the terminal. Lines and columns that do
/// not fit into `size` are omitted.
pub fn fit_to_terminal(text: &str, size: TerminalSize) -> String {
    let lines = text.lines().take(size.lines());
    // Adds a carriage return to each line, because the terminal does not add it in raw mode.
    let lines = lines.map(|line| format!("{}\x1b[K\r\n", line.chars().take(size.width).collect::<String>()));
    format!("\x1b[H{}\x1b[J", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_cut_to_the_size_of_the_terminal() {
        #[rustfmt::skip]
        let cases = [
            ("abcd\nef\ngh\n", 3,  3,  "\x1b[Habc\x1b[K\r\nef\x1b[K\r\n\x1b[J"),
            ("a\n",            80, 24, "\x1b[Ha\x1b[K\r\n\x1b[J"),
            ("a\nb\n",         0,  0,  "\x1b[H\x1b[K\r\n\x1b[J"),
        ];
        for (text, width, height, expected) in cases {
            assert_eq!(fit_to_terminal(text, TerminalSize { width, height }), expected, "{text:?}");
        }
    }
}
