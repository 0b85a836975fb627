//! Files of a lab: one directory per lab, with a record of its nodes.
//!
//! The record is `<labs>/<name>/lab.json`. Each node has a directory `<labs>/<name>/<node>/` with `swarm.sock`,
//! `daemon.log` and `state/`. The directory of a lab is also its lock, and each command that changes the lab holds this
//! lock.

use std::fs::{self, File, TryLockError};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use anyhow::Context;
use model::object::NodeRole;
use serde::{Deserialize, Serialize};
use system::disk;
use system::paths::{self, DaemonSocket};

use super::process::{ProcessId, ProcessState};
use crate::client::ApiClient;
use crate::exit::{CommandFailure, ExitReason};

const KIND: &str = "lab";
const FORMAT: u32 = 1;
const NAME_BYTES_MAX: usize = 32;
/// Environment variable with the directory for all labs, which replaces the default directory.
const FOLDER: &str = "SWARM_LAB_DIR";

/// Name of a lab, which is also a valid directory name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabName(String);

impl Default for LabName {
    fn default() -> Self {
        Self("lab".into())
    }
}

impl LabName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for LabName {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let fine = !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.bytes().all(allowed);
        if fine && !text.starts_with('-') {
            Ok(Self(text.into()))
        } else {
            Err(anyhow::anyhow!(
                "a lab name has 1 to {NAME_BYTES_MAX} characters: a-z, 0-9 and -, and - is not the first"
            ))
        }
    }
}

impl fmt::Display for LabName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LabRecord {
    pub nodes: Vec<LabNode>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LabNode {
    pub name: String,
    /// ID of the node in the cluster, or empty if the node has not joined yet.
    pub id: String,
    /// `true` if the node joined the cluster as a manager. The cluster may have changed its role since.
    pub manager: bool,
    pub addr: SocketAddr,
    /// Directory of the node: `<lab>/<node>`.
    pub folder: PathBuf,
    /// Process of the daemon that was started last. It may have ended.
    pub process: Option<ProcessId>,
    /// Process of the daemon that `swarm lab cut` disconnected. After a restart, the new process is connected again.
    pub cut: Option<ProcessId>,
}

impl LabNode {
    pub fn role(&self) -> NodeRole {
        if self.manager { NodeRole::Manager } else { NodeRole::Worker }
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.join("swarm.sock")
    }

    pub fn state_dir(&self) -> PathBuf {
        self.folder.join("state")
    }

    pub fn log(&self) -> PathBuf {
        self.folder.join("daemon.log")
    }

    pub fn host(&self) -> DaemonSocket {
        DaemonSocket::from_socket(self.socket())
    }

    pub fn client(&self) -> ApiClient {
        ApiClient::new(self.host())
    }

    pub fn process_state(&self) -> ProcessState {
        self.process.map_or(ProcessState::Gone, |process| process.state(&self.state_dir()))
    }

    pub fn is_cut(&self) -> bool {
        self.cut.is_some() && self.cut == self.process
    }
}

/// Directory of a lab, locked against changes by other commands.
pub struct LockedLab {
    pub name: LabName,
    pub folder: PathBuf,
    _lock: File,
}

impl LockedLab {
    /// Creates the directory of a new lab. If the lab exists, fails with the exit code for a conflict.
    pub fn create(name: &LabName) -> anyhow::Result<Self> {
        let labs = labs_folder();
        ensure_dir(&labs)
            .with_context(|| format!("cannot create the directory for labs {}", labs.display()))?;
        // Determine the path again. Symbolic links in it can only be resolved now that the directory for labs exists.
        let folder = labs_folder().join(name.as_str());
        match fs::create_dir(&folder).and_then(|()| ensure_dir(&folder)) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Err(lab_exists_error(name)),
            Err(error) => {
                return Err(error)
                    .with_context(|| format!("cannot create the lab's directory {}", folder.display()));
            }
        }
        match Self::lock(name, folder)? {
            Some(lab) => Ok(lab),
            None => Err(lab_exists_error(name)),
        }
    }

    /// Locks the directory of a lab. Waits while another command holds the lock. Returns `None` if the lab does not
    /// exist.
    pub fn open(name: &LabName) -> anyhow::Result<Option<Self>> {
        Self::lock(name, labs_folder().join(name.as_str()))
    }

    fn lock(name: &LabName, folder: PathBuf) -> anyhow::Result<Option<Self>> {
        let what = || format!("cannot open the lab's directory {}", folder.display());
        let lock = match File::open(&folder) {
            Ok(lock) => lock,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(what),
        };
        paths::check_private_dir(&folder).with_context(what)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                crate::output::note(&format!("Another command is changing lab {name}: waiting for it."));
                lock.lock().with_context(what)?;
            }
            Err(TryLockError::Error(error)) => return Err(error).with_context(what),
        }
        // While this command waited for the lock, another command may have removed the lab, or replaced it with a new
        // one. A new directory has a different inode number.
        let still_it = match fs::metadata(&folder) {
            Ok(now) => lock.metadata().with_context(what)?.ino() == now.ino(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(what),
        };
        if still_it { Ok(Some(Self { name: name.clone(), folder, _lock: lock })) } else { Self::open(name) }
    }

    pub fn save(&self, record: &LabRecord) -> anyhow::Result<()> {
        let content = serde_json::to_vec_pretty(record)?;
        Ok(disk::save(&record_path(&self.folder), KIND, FORMAT, &content)?)
    }

    pub fn load(&self) -> anyhow::Result<Option<LabRecord>> {
        load(&self.folder)
    }

    /// Deletes the directory of the lab, and the directory for all labs if no other lab exists.
    pub fn remove(self) -> anyhow::Result<()> {
        fs::remove_dir_all(&self.folder)
            .with_context(|| format!("cannot remove the lab's directory {}", self.folder.display()))?;
        if let Some(labs) = self.folder.parent() {
            // Ignores errors, because the directory for all labs can only be removed if it contains no other labs.
            let _ = fs::remove_dir(labs);
        }
        Ok(())
    }
}

/// Returns the record of a lab without locking the lab. If the lab does not exist, fails with the exit code for a
/// missing object.
pub fn read(name: &LabName) -> anyhow::Result<LabRecord> {
    load(&labs_folder().join(name.as_str()))?.ok_or_else(|| no_such_lab(name))
}

pub fn no_such_lab(name: &LabName) -> anyhow::Error {
    let text = match all().as_slice() {
        [] => format!("lab {name} does not exist: create it with {}", lab_command("up", name)),
        existing => format!("lab {name} does not exist. Existing labs: {}", list(existing)),
    };
    CommandFailure::new(ExitReason::NotFound, text).into()
}

fn lab_exists_error(name: &LabName) -> anyhow::Error {
    let text = format!(
        "lab {name} already exists: show it with {}, or remove it with {}",
        lab_command("status", name),
        lab_command("down", name)
    );
    CommandFailure::new(ExitReason::Conflict, text).into()
}

/// Returns the command line with which a user can run `verb` on a lab, for messages.
pub fn lab_command(verb: &str, name: &LabName) -> String {
    let program = program();
    match name.as_str() {
        "lab" => format!("`{program} lab {verb}`"),
        name => format!("`{program} lab {verb} --name {name}`"),
    }
}

/// Returns how a user can start this program: `swarm` if it is on the `PATH`, or else its path, for example if cargo
/// has built it.
pub fn program() -> String {
    let Ok(this) = std::env::current_exe() else { return "swarm".into() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join("swarm")).find(|file| file.is_file());
    if found.and_then(|file| file.canonicalize().ok()).is_some_and(|file| file == this) {
        return "swarm".into();
    }
    let below =
        std::env::current_dir().ok().and_then(|folder| Some(this.strip_prefix(folder).ok()?.to_path_buf()));
    below.unwrap_or(this).display().to_string()
}

/// Returns names for a message, such as `demo, test`.
pub fn list(names: &[LabName]) -> String {
    names.iter().map(LabName::as_str).collect::<Vec<_>>().join(", ")
}

/// Returns the names of all existing labs, sorted.
pub fn all() -> Vec<LabName> {
    let entries = fs::read_dir(labs_folder()).into_iter().flatten().flatten();
    let mut names: Vec<LabName> =
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    names.sort_by(|a, b| a.0.cmp(&b.0));
    names
}

/// Creates a directory of a lab that other users can neither list nor change. They can pass through it, because a task
/// can run as another user, and its working directory is in the directory of its lab.
pub fn ensure_dir(folder: &Path) -> io::Result<()> {
    paths::ensure_private_dir(folder)?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o711))
}

fn load(folder: &Path) -> anyhow::Result<Option<LabRecord>> {
    match disk::load(&record_path(folder), KIND)? {
        None => Ok(None),
        Some((FORMAT, content)) => Ok(Some(
            serde_json::from_slice(&content)
                .with_context(|| format!("cannot read {}", record_path(folder).display()))?,
        )),
        Some((format, _)) => {
            anyhow::bail!(
                "{} has format {format}, but this version of swarm reads {FORMAT}",
                record_path(folder).display()
            )
        }
    }
}

fn record_path(folder: &Path) -> PathBuf {
    folder.join("lab.json")
}

/// Returns the directory for all labs, as an absolute path without symbolic links. The path must always be the same,
/// because daemons are recognised by the paths in their command lines.
fn labs_folder() -> PathBuf {
    let folder = match std::env::var_os(FOLDER) {
        Some(folder) if !folder.is_empty() => PathBuf::from(folder),
        _ => {
            let state = paths::default_state_dir();
            let name = state.file_name().unwrap_or_default().to_string_lossy().into_owned() + "-lab";
            state.with_file_name(name)
        }
    };
    let folder = std::path::absolute(&folder).unwrap_or(folder);
    fs::canonicalize(&folder).unwrap_or(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lab_names_are_valid_folder_names() {
        for good in ["lab", "a", "my-lab-2", "0"] {
            assert!(good.parse::<LabName>().is_ok(), "{good}");
        }
        for bad in ["", "..", "a/b", "-a", "A", "a b", "a.b", "ü", &"x".repeat(33)] {
            assert!(bad.parse::<LabName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn tasks_of_other_users_reach_their_working_directories() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let lab = folder.path().join("lab");
        ensure_dir(&lab).expect("create the directory");
        let mode = fs::metadata(&lab).expect("the directory exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o711);
    }

    #[test]
    fn restarted_node_is_not_cut() {
        let first = ProcessId { pid: 10, started: 1 };
        let second = ProcessId { pid: 10, started: 2 };
        let node = |process, cut| LabNode {
            name: "manager1".into(),
            id: String::new(),
            manager: true,
            addr: "127.0.0.1:1".parse().expect("address"),
            folder: "/x".into(),
            process,
            cut,
        };
        assert!(node(Some(first), Some(first)).is_cut());
        assert!(!node(Some(second), Some(first)).is_cut());
        assert!(!node(None, None).is_cut());
    }
}
