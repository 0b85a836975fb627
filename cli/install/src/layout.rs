//! What an installation consists of: the program, its users, its settings and its systemd units.
//!
//! Packages contain the same files below `/usr` (`deploy/release/package.yaml`). Each function can be repeated after an
//! interruption.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use model::object::node::image_architecture;
use nix::unistd::{Group, User};
use system::disk;

use crate::files::{self, InstalledFile};
use crate::machine::{self, run};

/// Records of the installation, and the programs of an upgrade. Some servers forbid running programs from `/var`.
pub const RECORDS: &str = "/usr/local/lib/swarm";
/// A temporary copy of the program, which examines a machine before the installation.
pub const SETUP_PROGRAM: &str = "/usr/local/bin/swarm-setup";
/// Debian has an unrelated package with the name `swarm`.
const PACKAGE: &str = "swarm-cluster";
const SETTINGS: &str = "/etc/swarm/swarm.env";
const GROUP: &str = "swarm";
const TRAFFIC_USER: &str = "swarm-traffic";
const UNITS: [(&str, &str); 2] = [
    ("/etc/systemd/system/swarm-upgrade.service", include_str!("../../../deploy/swarm-upgrade.service")),
    ("/etc/systemd/system/swarm.service", include_str!("../../../deploy/swarm.service")),
];

/// How the program was installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum InstallMethod {
    Archive,
    Deb,
    Rpm,
}

impl InstallMethod {
    pub fn of_this_machine() -> Option<Self> {
        if Path::new("/usr/lib/systemd/system/swarm-upgrade.service").exists() {
            let is_deb = Path::new(&format!("/var/lib/dpkg/info/{PACKAGE}.list")).exists();
            return Some(if is_deb { Self::Deb } else { Self::Rpm });
        }
        file_list().exists().then_some(Self::Archive)
    }

    pub fn program(self) -> &'static str {
        match self {
            Self::Archive => "/usr/local/bin/swarm",
            Self::Deb | Self::Rpm => "/usr/bin/swarm",
        }
    }

    /// Returns the end of the name of a release file. `architecture` is the kernel's name, such as `x86_64`.
    pub fn file_suffix(self, architecture: &str) -> String {
        let extension = match self {
            Self::Archive => "tar.gz",
            Self::Deb => "deb",
            Self::Rpm => "rpm",
        };
        format!("linux-{}.{extension}", image_architecture(architecture))
    }
}

/// Installs the running program. `documents` are its manual pages and completions.
pub fn install(documents: Vec<InstalledFile>) -> anyhow::Result<()> {
    ensure!(
        has_systemd(),
        "this machine does not run systemd. Start `swarm daemon` with its service manager"
    );
    if let Some(package @ (InstallMethod::Deb | InstallMethod::Rpm)) = InstallMethod::of_this_machine() {
        ensure!(
            std::env::current_exe()? == Path::new(package.program()),
            "the package {PACKAGE} is installed on this machine. Install a newer package instead"
        );
        return Ok(());
    }
    disk::create_private_dir(Path::new(RECORDS))?;
    let program = InstallMethod::Archive.program().into();
    let mut all = documents;
    all.extend(UNITS.map(|(path, text)| InstalledFile::text(path, text)));
    all.push(InstalledFile { path: program, content: own_program()?, mode: 0o755 });
    files::replace_all(&file_list(), &all)?;
    if !Path::new(SETTINGS).exists() {
        fs::create_dir_all("/etc/swarm").context("cannot create /etc/swarm")?;
        machine::replace_file(Path::new(SETTINGS), include_bytes!("../../../deploy/swarm.env"), 0o640)?;
    }
    run(&["sh", "-ec", include_str!("../../../deploy/release/add-users.sh")]).map(drop)
}

/// Starts the installed program, now and at each boot. Returns when its socket responds.
pub fn restart() -> anyhow::Result<()> {
    run(&["systemctl", "enable", "swarm.service"])?; // also reloads the units
    run(&["systemctl", "restart", "swarm.service"]).map(drop)
}

pub fn stop() -> anyhow::Result<()> {
    for unit in ["swarm-upgrade.service", "swarm.service"] {
        if run(&["systemctl", "cat", unit]).is_ok() {
            run(&["systemctl", "disable", "--now", unit])?;
        }
    }
    // The unit lets tasks and helpers outlive the daemon. The command fails if there are none.
    let _ = run(&["systemctl", "kill", "--signal=KILL", "swarm.service"]);
    Ok(())
}

/// Removes the installation. The node must have left its cluster, and its daemon must have stopped.
pub fn remove(method: InstallMethod) -> anyhow::Result<()> {
    remove_preparation()?;
    crate::docker_context::remove()?;
    if User::from_name(TRAFFIC_USER)?.is_some() {
        run(&["userdel", TRAFFIC_USER])?;
    }
    for group in [TRAFFIC_USER, GROUP] {
        if Group::from_name(group)?.is_some() {
            run(&["groupdel", group])?;
        }
    }
    for path in [SETTINGS, "/run/swarm"] {
        machine::remove(Path::new(path))?;
    }
    let _ = fs::remove_dir("/etc/swarm"); // stays if it contains files of the user
    match method {
        InstallMethod::Archive => files::replace_all(&file_list(), &[]),
        InstallMethod::Deb => run(&["dpkg", "--purge", PACKAGE]).map(drop),
        InstallMethod::Rpm => run(&["rpm", "--erase", PACKAGE]).map(drop),
    }?;
    machine::remove(Path::new(RECORDS))?;
    run(&["systemctl", "daemon-reload"]).map(drop)
}

/// Removes what exists before `install` has run: the rules of the firewall, and the temporary copy of the program.
pub fn remove_preparation() -> anyhow::Result<()> {
    crate::firewall::close()?;
    machine::remove(Path::new(SETUP_PROGRAM))
}

/// Returns a setting of the installed daemon, such as `SWARM_STATE_DIR`.
pub fn setting(name: &str) -> anyhow::Result<Option<String>> {
    let lines = machine::read_lines(Path::new(SETTINGS))?;
    let mut settings = lines.iter().rev().filter_map(|line| line.split_once('='));
    let found = settings.find(|(key, _)| key.trim() == name);
    Ok(found.map(|(_, value)| value.trim().trim_matches(['"', '\'']).into()))
}

/// Returns the user who has called `sudo`, if this user cannot use the socket yet.
pub fn user_without_access() -> Option<String> {
    let members = Group::from_name(GROUP).ok().flatten().map(|group| group.mem).unwrap_or_default();
    std::env::var("SUDO_USER").ok().filter(|user| user != "root" && !members.contains(user))
}

pub fn give_access(user: &str) -> anyhow::Result<()> {
    run(&["gpasswd", "--add", user, GROUP]).map(drop)
}

/// Reads the running program, even if its file has been replaced.
pub fn own_program() -> anyhow::Result<Vec<u8>> {
    fs::read("/proc/self/exe").context("cannot read the running program")
}

pub(crate) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

fn file_list() -> PathBuf {
    Path::new(RECORDS).join("files")
}
