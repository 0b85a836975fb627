//! Replaces the program of this node with another version.
//!
//! The daemon verifies and stores the new version, and starts `swarm-upgrade.service`. This unit runs a copy of the old
//! program, the `supervisor`, so the return after a failure does not depend on the new program. It also runs after a reboot.
//!
//! `record` contains the rules. Programs of different versions share all files of this module.

mod record;
pub mod supervisor;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use model::engine_api::program::{ProgramStatus, ReleaseProof};
use model::object::FeatureLevel;
use semver::Version;
use system::disk;

use crate::layout::{self, InstallMethod, RECORDS};
use crate::machine::{self, run};
use crate::release::{ReleaseList, file_name};
use record::{KeptProgram, SwitchRefusal, UpgradeRecord};

const REPORT_FILE: &str = "/run/swarm/upgrade-report";

/// What the new daemon reports to the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartReport {
    Starting,
    /// The manager waits for `swarm unlock`.
    Locked,
    Ready,
}

impl StartReport {
    fn text(self, version: &str) -> String {
        match self {
            Self::Starting => format!("{version} starting"),
            Self::Locked => format!("{version} locked"),
            Self::Ready => format!("{version} ready"),
        }
    }
}

/// The installation to which the running daemon belongs.
#[derive(Clone, Copy)]
pub struct Installation(InstallMethod);

impl Installation {
    /// Returns `None` unless systemd has started the installed program.
    pub fn of_this_daemon() -> Option<Self> {
        std::env::var_os("NOTIFY_SOCKET")?;
        let method = InstallMethod::of_this_machine()?;
        (std::env::current_exe().ok()? == Path::new(method.program())).then_some(Self(method))
    }

    /// `level` is the highest feature level that this node has used.
    pub fn status(self, level: FeatureLevel) -> anyhow::Result<ProgramStatus> {
        let record = load()?;
        let version = crate::version().to_string();
        Ok(ProgramStatus {
            file_suffix: self.file_suffix(),
            needs_current_package: self.0 != InstallMethod::Archive
                && !stored_file(self.0, &version).exists(),
            previous: record.previous_version(&version, level).unwrap_or_default().into(),
            last_switch: record.switch,
            version,
        })
    }

    /// Verifies an archive or a package, and stores it for `switch`. No other function writes a received file.
    pub fn store(self, proof: &ReleaseProof, content: &[u8]) -> anyhow::Result<()> {
        let version: Version = proof.version.parse().context("invalid version")?;
        let name = file_name(&version, &self.file_suffix());
        ReleaseList::verify(&proof.list, &proof.signature)?.check(&name, content)?;
        ensure!(version >= crate::version(), SwitchRefusal::Older { to: version, current: crate::version() });
        let _lock = try_lock()?;
        let path = stored_file(self.0, &version.to_string());
        if self.0 != InstallMethod::Archive {
            return machine::replace_file(&path, content, 0o600);
        }
        let archive = path.with_file_name(name);
        machine::replace_file(&archive, content, 0o600)?;
        let program = run(&["tar", "-xzOf", &archive.to_string_lossy(), "swarm"]);
        machine::remove(&archive)?;
        machine::replace_file(&path, &program?, 0o700)
    }

    /// Starts the change to a stored version. The supervisor then stops this daemon.
    pub fn switch(self, to: &str, level: FeatureLevel) -> anyhow::Result<()> {
        let to: Version = to.parse().context("invalid version")?;
        let _lock = try_lock()?;
        let before = load()?;
        let current = crate::version();
        let record = before.clone().begin(&current, &to, level)?;
        let program = layout::own_program()?;
        if self.0 == InstallMethod::Archive {
            machine::replace_file(&stored_file(self.0, &current.to_string()), &program, 0o700)?;
        }
        for version in [&to, &current] {
            ensure!(stored_file(self.0, &version.to_string()).exists(), "version {version} was not uploaded");
        }
        machine::replace_file(&supervisor_file(), &program, 0o700)?;
        save(&UpgradeRecord { method: Some(self.0), ..record })?;
        if let Err(error) = run(&["systemctl", "restart", "swarm-upgrade.service"]) {
            save(&before)?;
            machine::remove(&supervisor_file())?;
            return Err(error);
        }
        Ok(())
    }

    pub fn report(self, report: StartReport) -> anyhow::Result<()> {
        machine::replace_file(
            Path::new(REPORT_FILE),
            report.text(model::program::version()).as_bytes(),
            0o600,
        )
    }

    fn file_suffix(self) -> String {
        self.0.file_suffix(std::env::consts::ARCH)
    }
}

/// Returns `true` while a supervisor changes the program of this machine.
pub fn is_supervised() -> bool {
    supervisor_file().exists()
}

/// Keeps other requests and the supervisor away from the files, until the result is dropped.
fn try_lock() -> anyhow::Result<File> {
    disk::create_private_dir(&programs_folder())?;
    let lock = File::open(programs_folder())?;
    lock.try_lock().map_err(|_| SwitchRefusal::InProgress)?;
    Ok(lock)
}

fn load() -> anyhow::Result<UpgradeRecord> {
    let stored = disk::load(&Path::new(RECORDS).join("upgrade.json"), "upgrade")?;
    Ok(stored.map(|(_, content)| serde_json::from_slice(&content)).transpose()?.unwrap_or_default())
}

fn save(record: &UpgradeRecord) -> anyhow::Result<()> {
    Ok(disk::save(&Path::new(RECORDS).join("upgrade.json"), "upgrade", 1, &serde_json::to_vec(record)?)?)
}

/// Removes the supervisor, and all versions except for those of an undo.
fn remove_unneeded(record: &UpgradeRecord) -> anyhow::Result<()> {
    let needed = record.previous.as_ref().zip(record.method).map(|(previous, method)| {
        let KeptProgram { version, replaced_by, .. } = previous;
        [stored_file(method, version), stored_file(method, replaced_by)]
    });
    for entry in fs::read_dir(programs_folder())? {
        let path = entry?.path();
        if !needed.iter().flatten().any(|needed| *needed == path) {
            machine::remove(&path)?;
        }
    }
    Ok(())
}

fn stored_file(method: InstallMethod, version: &str) -> PathBuf {
    programs_folder().join(match method {
        InstallMethod::Archive => format!("swarm-{version}"),
        InstallMethod::Deb => format!("swarm-{version}.deb"),
        InstallMethod::Rpm => format!("swarm-{version}.rpm"),
    })
}

fn supervisor_file() -> PathBuf {
    programs_folder().join("supervisor")
}

fn programs_folder() -> PathBuf {
    Path::new(RECORDS).join("bin")
}
