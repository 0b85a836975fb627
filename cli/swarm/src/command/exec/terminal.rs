//! The local terminal during `swarm exec -t`: raw mode, signals and window size.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::client::ApiClient;

/// Maximum number of attempts to send a window size. The first attempts fail if the command has not started yet.
const SIZE_ATTEMPTS_MAX: u32 = 10;
const SIZE_PERIOD: Duration = Duration::from_millis(50);

/// Raw mode of the local terminal, which passes all keys, including Ctrl-C, to the command in the task. Contains the
/// previous terminal settings, and restores them when dropped.
pub struct RawTerminal(Termios);

impl RawTerminal {
    pub fn begin() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0); // an error means that the terminal is closed
    }
}

/// Signals that this program handles while it uses the terminal.
pub struct TerminalSignals {
    pub termination: TerminationSignals,
    pub resized: Signal,
}

/// Signals that would end this program immediately. Handling them allows the program to clean up first, for example to
/// restore the terminal.
pub struct TerminationSignals {
    hangup: Signal,
    interrupt: Signal,
    terminate: Signal,
}

impl TerminalSignals {
    pub fn register() -> io::Result<Self> {
        Ok(Self {
            termination: TerminationSignals::register()?,
            resized: signal(SignalKind::window_change())?,
        })
    }
}

impl TerminationSignals {
    pub fn register() -> io::Result<Self> {
        Ok(Self {
            hangup: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Waits for a signal, and returns the exit code that a shell reports for it.
    pub async fn next(&mut self) -> u8 {
        tokio::select! {
            _ = self.hangup.recv() => 129,
            _ = self.interrupt.recv() => 130,
            _ = self.terminate.recv() => 143,
        }
    }
}

/// Sends the size of the terminal's window to the command or container with this API path, now and after each change.
pub async fn send_sizes(client: &ApiClient, receiver: &str, resized: &mut Signal) -> Infallible {
    loop {
        if let Some((width, height)) = terminal_size::terminal_size() {
            send_size(client, receiver, height.0, width.0).await;
        }
        resized.recv().await;
    }
}

/// Sends the given size of the terminal to the command or container. Retries, because the command may not have started
/// yet.
pub async fn send_size(client: &ApiClient, receiver: &str, rows: u16, columns: u16) {
    for _ in 0..SIZE_ATTEMPTS_MAX {
        if client.post_empty(&format!("{receiver}/resize?h={rows}&w={columns}")).await.is_ok() {
            return;
        }
        tokio::time::sleep(SIZE_PERIOD).await;
    }
}
