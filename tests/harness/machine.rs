//! Gives the daemons of tests priority over other programs on this machine.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

static MEASURES: AtomicBool = AtomicBool::new(false);

/// Starts daemons with normal priority from now on. Benchmarks call this, because users run daemons in the same way.
pub fn use_normal_priority() {
    MEASURES.store(true, Ordering::Relaxed);
}

/// Returns a command that starts a daemon with a high priority. Benchmarks and users without root permissions use
/// normal priority.
///
/// Heartbeats must arrive on time even if compilers or other tests use all processors. Otherwise, a test could lose its
/// leader without a fault. Daemons use little processor time, so this does not slow down other programs.
pub fn daemon(program: &Path) -> Command {
    if MEASURES.load(Ordering::Relaxed) || !nix::unistd::geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("nice");
    command.args(["-n", "-15"]).arg(program);
    command
}
