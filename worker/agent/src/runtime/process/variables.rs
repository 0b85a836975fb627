//! Passes variables with the values of secrets to a task, without writing them to a file.
//!
//! The environment of the task's supervisor stores the values. Only the daemon's user can read this environment, and it
//! outlives the daemon, so that health checks and commands also get the variables after a restart without a manager.

use std::{fs, io};

use zeroize::Zeroizing;

use super::folder::ProcessLaunch;
use crate::runtime::SecretVariables;

/// Prefix for the names of secret variables, so that a name such as `LD_PRELOAD` cannot affect the task's supervisor.
const PREFIX: &str = "SWARM_SECRET_";

pub fn for_supervisor(variables: &SecretVariables) -> impl Iterator<Item = (String, &str)> {
    variables.iter().map(|(name, value)| (format!("{PREFIX}{name}"), value.reveal()))
}

/// Adds the variables of the process `supervisor` to `launch`, which must not be saved or logged afterwards.
pub fn add_to(launch: &mut ProcessLaunch, supervisor: i32) -> io::Result<()> {
    if !launch.has_secret_variables {
        return Ok(());
    }
    let text = Zeroizing::new(fs::read_to_string(format!("/proc/{supervisor}/environ"))?);
    for (name, value) in text.split('\0').filter_map(|entry| entry.strip_prefix(PREFIX)?.split_once('=')) {
        launch.program.env.retain(|(other, _)| other != name);
        launch.program.env.push((name.into(), value.into()));
    }
    Ok(())
}
