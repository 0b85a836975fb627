//! Message about what a command waits for. A terminal shows it only during the wait, and a log file keeps it.

use std::io::{self, IsTerminal, Write};

/// Message that the terminal displays until this value is dropped. The message is written to standard error, so that
/// standard output contains only results.
pub struct ProgressMessage {
    erase: bool,
}

impl ProgressMessage {
    pub fn begin(what: &str) -> Self {
        let mut stderr = io::stderr();
        let erase = stderr.is_terminal();
        // Ignores errors, because the message is not essential.
        let _ = if erase { write!(stderr, "{what} …") } else { writeln!(stderr, "{what} …") };
        let _ = stderr.flush();
        Self { erase }
    }
}

impl Drop for ProgressMessage {
    fn drop(&mut self) {
        if self.erase {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
