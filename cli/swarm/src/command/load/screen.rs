//! Full-screen mode of the terminal: an empty screen without a cursor, and keys that are available immediately.

use std::io;
use std::panic;
use std::sync::{Arc, Mutex, PoisonError};

use crate::command::exec::terminal::RawTerminal;
use crate::output::print;

/// Escape sequences that switch the terminal to its alternate screen, and hide the cursor. The normal screen keeps its
/// content.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// Full-screen mode of the terminal. The mode ends when the value is dropped, and also when the program panics:
/// otherwise, the message of the panic would disappear with the alternate screen.
pub struct FullScreen(Arc<Mutex<Option<RawTerminal>>>);

impl FullScreen {
    pub fn begin() -> io::Result<Self> {
        let screen = Self(Arc::new(Mutex::new(Some(RawTerminal::begin()?))));
        let in_panic = Self(screen.0.clone());
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            in_panic.restore();
            report(panic);
        }));
        print(ENTER)?;
        Ok(screen)
    }

    /// Returns the terminal to its normal mode, unless this has already happened.
    fn restore(&self) {
        if let Some(raw) = self.0.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let _ = print(LEAVE); // an error means that the terminal is closed
            drop(raw);
        }
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        self.restore();
    }
}
