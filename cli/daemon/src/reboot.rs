//! Reboots this machine when the leader orders it.
//!
//! The order contains the current boot ID, so an order that arrives again after the reboot has no effect.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use agent::session::SessionState;
use model::object::maintenance::BootReport;
use tokio::process::Command;
use tokio::sync::watch;
use tracing::{info, warn};

use super::args::Args;
use super::running::RunningNode;

/// The current boot of this machine, and the program that ends it.
#[derive(Clone)]
pub struct MachineBoot {
    id: String,
    program: PathBuf,
    failure: watch::Sender<Option<String>>,
}

impl MachineBoot {
    /// Returns `None` if the daemon may not reboot its machine. The nodes of a lab share their machine with the user, so they
    /// only have a boot ID if a test has put one next to the state directory.
    pub fn find(args: &Args) -> Option<Self> {
        let id_file = match args.lab {
            true => args.state_dir().with_extension("boot-id"),
            false if nix::unistd::geteuid().is_root() => "/proc/sys/kernel/random/boot_id".into(),
            false => return None,
        };
        let id = std::fs::read_to_string(id_file).ok()?.trim().into();
        Some(Self { id, program: args.reboot_program.clone(), failure: watch::Sender::default() })
    }

    pub fn report(&self) -> BootReport {
        BootReport { id: self.id.clone(), failure: self.failure.borrow().clone() }
    }

    /// Returns why the program has failed. The shutdown can kill the program, so a signal is no failure.
    async fn end(&self) -> Option<String> {
        info!("rebooting this machine");
        let reason = match Command::new(&self.program).stdin(Stdio::null()).status().await {
            Ok(status) => status.code().filter(|code| *code != 0).map(|code| format!("exit code {code}"))?,
            Err(error) => error.to_string(),
        };
        warn!(reason, "cannot reboot this machine");
        Some(format!("the command `reboot` has failed on the node: {reason}"))
    }
}

/// Carries out each order once, until the node stops.
pub async fn follow_orders(running: Arc<RunningNode>) {
    let Some(boot) = &running.setup.boot else { return };
    let mut session = running.session.clone();
    let is_ordered = |session: &SessionState| {
        session
            .membership
            .as_ref()
            .is_some_and(|membership| membership.boot_to_end.as_ref() == Some(&boot.id))
    };
    while session.wait_for(is_ordered).await.is_ok() {
        boot.failure.send_replace(boot.end().await);
        running.describe();
        let _ = session.wait_for(|session| !is_ordered(session)).await; // the loop ends if the session has ended
        boot.failure.send_replace(None);
        running.describe();
    }
}
