//! Installs the new program, waits until it is ready, and otherwise installs the old one again.
//!
//! systemd starts the supervisor again after an error or a reboot. It then repeats the phase that the record contains.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use model::engine_api::program::SwitchPhase;

use super::{REPORT_FILE, StartReport, load, programs_folder, remove_unneeded, save, stored_file};
use crate::layout::{self, InstallMethod};
use crate::machine::{self, run};

/// Time in which the new daemon must become ready, without the time for which it is locked.
const READY_WAIT: Duration = Duration::from_secs(120);
const REPORT_PERIOD: Duration = Duration::from_millis(250);

pub fn supervise() -> anyhow::Result<()> {
    let lock = File::open(programs_folder())?;
    lock.lock()?;
    let mut record = load()?;
    while let (Some(switch), Some(method)) = (&mut record.switch, record.method) {
        match switch.phase {
            SwitchPhase::Installing => {
                match start(method, &switch.to).and_then(|()| wait_until_ready(&switch.to)) {
                    Ok(()) => record.succeed(model::program::level_max()),
                    Err(error) => {
                        switch.failure = format!("{error:#}");
                        switch.phase = SwitchPhase::Returning;
                        eprintln!("returning to version {}: {}", switch.from, switch.failure);
                        let _ = save(&record); // a full disk must not prevent the return
                    }
                }
            }
            SwitchPhase::Returning => {
                start(method, &switch.from)?;
                switch.phase = SwitchPhase::Returned;
            }
            SwitchPhase::Succeeded | SwitchPhase::Returned => break,
        }
    }
    save(&record)?;
    remove_unneeded(&record)
}

fn start(method: InstallMethod, version: &str) -> anyhow::Result<()> {
    let file = stored_file(method, version).display().to_string();
    // `SWARM_NO_RESTART` keeps the install script of the package from restarting the daemon as well.
    let no_restart = "SWARM_NO_RESTART=1";
    match method {
        InstallMethod::Archive => run(&[&file, "machine", "install", "--no-restart"]),
        InstallMethod::Deb => run(&["env", no_restart, "dpkg", "--force-confold", "--install", &file]),
        InstallMethod::Rpm => {
            run(&["env", no_restart, "rpm", "--upgrade", "--oldpackage", "--replacepkgs", &file])
        }
    }?;
    // Flush the installed program to disk, because package managers can be configured not to sync.
    run(&["sync", "--file-system", method.program()])?;
    layout::restart()?;
    machine::remove(Path::new(REPORT_FILE))
}

fn wait_until_ready(version: &str) -> anyhow::Result<()> {
    let mut waited = Duration::ZERO;
    while waited < READY_WAIT {
        let report = fs::read_to_string(REPORT_FILE).unwrap_or_default();
        if report == StartReport::Ready.text(version) {
            return Ok(());
        }
        if report == StartReport::Locked.text(version) {
            // Delete the report to detect a crash: a daemon that still waits for `swarm unlock` writes it again.
            machine::remove(Path::new(REPORT_FILE))?;
            waited = Duration::ZERO;
        }
        std::thread::sleep(REPORT_PERIOD);
        waited += REPORT_PERIOD;
    }
    bail!("the daemon had no stable connection to the leader within {} s", READY_WAIT.as_secs())
}
