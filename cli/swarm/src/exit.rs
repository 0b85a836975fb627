//! Exit codes of commands, and the mapping from errors to exit codes.
//!
//! Scripts depend on these numbers, so they are part of the interface. The manual page `swarm(1)`, the guide
//! (`cli/guide/operating.md`) and `deploy/README.md` list them.

use std::fmt;
use std::process::ExitCode;

use model::error_chain::Report;

use crate::client::ClientError;

/// Text at the end of the manual page `swarm(1)`.
pub const HELP: &str = "\
Exit codes:
  0    success
  1    failure
  2    the service was rolled back
  3    timed out
  4    object not found
  5    this node is not a manager, or the managers have no quorum
  6    conflict: the object already exists or was changed by another client
  125  invalid usage: unknown flag, invalid value or invalid template
  130  Ctrl-C has ended a wait; the operation continues

Files:
  /run/swarm/swarm.sock, /var/lib/swarm                        socket and state of root's daemon
  $XDG_RUNTIME_DIR/swarm/swarm.sock, $XDG_STATE_HOME/swarm     socket and state of other users' daemons";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    Done,
    Failed,
    RolledBack,
    TimedOut,
    NotFound,
    NoManager,
    Conflict,
    Usage,
    Interrupted,
}

impl ExitReason {
    pub fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::RolledBack => 2,
            Self::TimedOut => 3,
            Self::NotFound => 4,
            Self::NoManager => 5,
            Self::Conflict => 6,
            Self::Usage => 125,
            Self::Interrupted => 130,
        }
    }

    /// Returns the exit code for a command that failed with `error`.
    pub fn for_error(error: &anyhow::Error) -> Self {
        for cause in error.chain() {
            if let Some(error) = cause.downcast_ref::<ClientError>() {
                return error.exit();
            }
            if let Some(error) = cause.downcast_ref::<CommandFailure>() {
                return error.exit;
            }
        }
        Self::Failed
    }
}

impl From<ExitReason> for ExitCode {
    fn from(exit: ExitReason) -> Self {
        Self::from(exit.code())
    }
}

/// An error that determines the exit code of the command.
#[derive(Debug)]
pub struct CommandFailure {
    pub exit: ExitReason,
    pub text: String,
}

impl CommandFailure {
    pub fn new(exit: ExitReason, text: impl Into<String>) -> Self {
        Self { exit, text: text.into() }
    }

    pub fn usage(text: impl Into<String>) -> Self {
        Self::new(ExitReason::Usage, text)
    }
}

impl fmt::Display for CommandFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for CommandFailure {}

/// Combines the errors of a command with several arguments. If all errors have the same exit code, the combined error
/// keeps it. Otherwise, the exit code is 1.
pub fn join_errors(errors: Vec<anyhow::Error>) -> anyhow::Result<()> {
    let Some(first) = errors.first() else { return Ok(()) };
    let exit = ExitReason::for_error(first);
    let exit = if errors.iter().all(|error| ExitReason::for_error(error) == exit) {
        exit
    } else {
        ExitReason::Failed
    };
    let texts: Vec<String> = errors.iter().map(|error| Report(error.as_ref()).to_string()).collect();
    Err(CommandFailure::new(exit, texts.join("\n")).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(exit: ExitReason) -> anyhow::Error {
        CommandFailure::new(exit, "text").into()
    }

    #[test]
    fn different_exit_codes_combine_to_failed() {
        use ExitReason::{Conflict, Failed, NotFound};
        #[rustfmt::skip]
        let cases: [(&[ExitReason], ExitReason); 3] = [
            (&[NotFound],           NotFound),
            (&[NotFound, NotFound], NotFound),
            (&[NotFound, Conflict], Failed),
        ];
        for (exits, expected) in cases {
            let error = join_errors(exits.iter().map(|exit| failure(*exit)).collect()).unwrap_err();
            assert_eq!(ExitReason::for_error(&error), expected, "{exits:?}");
        }
        assert!(join_errors(Vec::new()).is_ok());
    }

    #[test]
    fn exit_code_comes_from_the_cause() {
        let error = failure(ExitReason::NotFound).context("read node n1");
        assert_eq!(ExitReason::for_error(&error), ExitReason::NotFound);
        assert_eq!(ExitReason::for_error(&anyhow::anyhow!("anything")), ExitReason::Failed);
    }
}
