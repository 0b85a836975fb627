//! Runs the commands of the dashboard's buttons, each as a process of this program. The command uses the same daemon
//! and certificates as the dashboard, so that the audit log records it like any other command of the user.

use std::io;
use std::process::Stdio;

use serde::Serialize;
use tokio::process::Command;

use crate::context::endpoint::DaemonEndpoint;

/// Result of a command, for the script of the page.
#[derive(Debug, Serialize)]
pub struct ActionOutcome {
    pub succeeded: bool,
    /// Output of the command, including errors. Can be empty.
    pub output: String,
}

/// Runs the command line of a button on the dashboard. Returns `None` and runs nothing if no button has this command
/// line.
pub async fn run(endpoint: &DaemonEndpoint, line: &str) -> Option<ActionOutcome> {
    let arguments = dashboard::action::arguments(line)?;
    // Starts this program again. This path is valid even after an update has replaced the program's file.
    let mut command = Command::new(if cfg!(target_os = "linux") {
        "/proc/self/exe".into()
    } else {
        std::env::current_exe().ok()?
    });
    command.args(endpoint.options()).args(arguments).stdin(Stdio::null());
    Some(command.output().await.map_or_else(not_started, |output| {
        let text = [output.stdout, output.stderr].concat();
        ActionOutcome {
            succeeded: output.status.success(),
            output: String::from_utf8_lossy(&text).trim().into(),
        }
    }))
}

fn not_started(error: io::Error) -> ActionOutcome {
    ActionOutcome { succeeded: false, output: format!("cannot start the command: {error}") }
}
