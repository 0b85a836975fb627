//! Terminals for commands in process tasks: the daemon has one end, and the command runs on the other end.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::pty::{grantpt, posix_openpt, ptsname_r, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use system::process_tasks::{ResizeTerminal, TerminalSize};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::unix::pipe;
use tokio::process::ChildStdout;

/// The daemon's end of a new terminal.
pub struct Terminal {
    end: Arc<File>,
    /// Path of the terminal device that the command uses, such as `/dev/pts/3`.
    pub path: PathBuf,
}

impl Terminal {
    pub fn open(size: TerminalSize) -> io::Result<Self> {
        let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let end = posix_openpt(flags)?;
        grantpt(&end)?;
        unlockpt(&end)?;
        let path = ptsname_r(&end)?.into();
        let end = File::from(OwnedFd::from(end));
        set_size(&end, size)?;
        Ok(Self { end: Arc::new(end), path })
    }

    /// Returns the writer for the keys that the user types, and the reader for the output. Tokio's pipes accept any
    /// file that reports when it is ready.
    pub fn split(&self) -> io::Result<(pipe::Sender, File)> {
        Ok((pipe::Sender::from_file_unchecked(self.end.try_clone()?)?, self.end.try_clone()?))
    }

    pub fn resizer(&self) -> ResizeTerminal {
        let end = self.end.clone();
        Arc::new(move |size| set_size(&end, size))
    }
}

fn set_size(end: &File, size: TerminalSize) -> io::Result<()> {
    let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    Ok(tcsetwinsize(end, size)?)
}

/// Connects standard input, output and error of this process to a terminal. This process must lead a session without a
/// terminal: opening the terminal then makes it the controlling terminal, to which Ctrl-C and job control apply.
pub fn attach(path: &Path) -> io::Result<()> {
    let terminal = File::options().read(true).write(true).open(path)?;
    nix::unistd::dup2_stdin(&terminal)?;
    nix::unistd::dup2_stdout(&terminal)?;
    Ok(nix::unistd::dup2_stderr(&terminal)?)
}

/// Output of a command on a terminal. Ends when all processes have closed the terminal, or the helper has exited. When
/// dropped, closes the pipe that the helper watches.
pub struct TerminalOutput {
    screen: pipe::Receiver,
    helper: ChildStdout,
    /// The terminal, to read the remaining output directly. Set when the helper has exited, because nothing new is
    /// written after that.
    rest: Option<File>,
}

impl TerminalOutput {
    pub fn new(screen: File, helper: ChildStdout) -> io::Result<Self> {
        Ok(Self { screen: pipe::Receiver::from_file_unchecked(screen)?, helper, rest: None })
    }
}

impl AsyncRead for TerminalOutput {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.rest.is_none() {
            match Pin::new(&mut self.screen).poll_read(context, buffer) {
                Poll::Pending => {}
                Poll::Ready(result) => return Poll::Ready(result.or_else(end_if_closed)),
            }
            // The helper writes nothing to this pipe, so the read only completes when the helper exits.
            let mut nothing = [0; 1];
            if Pin::new(&mut self.helper).poll_read(context, &mut ReadBuf::new(&mut nothing))?.is_pending() {
                return Poll::Pending;
            }
            // Tokio may not have been notified of the last output yet, so read it directly.
            self.rest = Some(File::from(self.screen.as_fd().try_clone_to_owned()?));
        }
        let Some(mut rest) = self.rest.as_ref() else { return Poll::Ready(Ok(())) };
        match rest.read(buffer.initialize_unfilled()) {
            Ok(length) => {
                buffer.advance(length);
                Poll::Ready(Ok(()))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Ready(Ok(())),
            Err(error) => Poll::Ready(end_if_closed(error)),
        }
    }
}

/// Linux reports the end of a terminal's output as an I/O error.
fn end_if_closed(error: io::Error) -> io::Result<()> {
    if error.raw_os_error() == Some(Errno::EIO as i32) { Ok(()) } else { Err(error) }
}
