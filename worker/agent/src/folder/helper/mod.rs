//! The helper process that walks through the folders whose content a task controls: it measures, packs, archives,
//! compares and deletes them.
//!
//! Such a folder can be nested arbitrarily deep, or have more entries than fit into memory. The daemon therefore never
//! walks through it. Each helper is confined to one folder, and its crash only fails the operation that has started it.
//!
//! All functions block. `serve`: the side of the helper. `channel`: the messages.

mod channel;
mod serve;

use std::collections::BTreeSet;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::{fs, io};

use model::wire::volumes::BaseRecord;

use self::channel::{HelperChannel, HelperRequest, HelperResponse};
pub use self::serve::main;
use super::compare::VerifiedFiles;
use super::handle::{FileHandle, unless_missing};
use super::pack::{PackPass, RecordSink};
use super::survey::FolderSurvey;

/// First argument of the program when it runs as the helper. Its input is the folder, and its output is a socket.
pub const ENTRY: &str = "folder-helper";

static USES_PROCESSES: AtomicBool = AtomicBool::new(false);

/// Starts each helper as a process of this program, which must call `main` for `ENTRY`. Otherwise, helpers are threads.
pub fn use_processes() {
    USES_PROCESSES.store(true, Ordering::Relaxed);
}

/// Removes a file or a whole folder, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match unless_missing(fs::symlink_metadata(path))? {
        Some(found) if found.is_dir() => {
            if fs::remove_dir(path).is_ok() {
                return Ok(());
            }
            FolderHelper::start(path)?.request(&HelperRequest::Empty)?;
            unless_missing(fs::remove_dir(path)).map(drop)
        }
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    }
}

pub(crate) fn survey(folder: &Path) -> io::Result<FolderSurvey> {
    survey_with_steps(folder, || ())
}

/// Calls `step` regularly while the helper makes progress, because the scan of a large folder can take many minutes.
pub(crate) fn survey_with_steps(folder: &Path, mut step: impl FnMut()) -> io::Result<FolderSurvey> {
    let mut helper = FolderHelper::start(folder)?;
    let mut response = helper.request(&HelperRequest::Survey)?;
    loop {
        match response {
            HelperResponse::Step => step(),
            HelperResponse::Survey(found) => return Ok(found),
            _ => return Err(unexpected()),
        }
        response = helper.receive()?;
    }
}

/// Passes the entries of a tar archive to `write`, in which the folder has this name.
pub(crate) fn archive(
    folder: &Path,
    name: &str,
    write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut helper = FolderHelper::start(folder)?;
    let mut response = helper.request(&HelperRequest::Archive { name: name.into() })?;
    loop {
        match response {
            HelperResponse::Archived(part) => write(&part)?,
            HelperResponse::Done => return Ok(()),
            _ => return Err(unexpected()),
        }
        response = helper.receive()?;
    }
}

/// Compares the folder `top` with `archive`, which is an encoded `ProjectArchive`, and returns the paths that differ.
pub(crate) fn changed_files(
    archive: Vec<u8>,
    top: &Path,
    mount_points: &BTreeSet<String>,
    verified: &mut VerifiedFiles,
) -> io::Result<Vec<String>> {
    let mount_points = mount_points.clone();
    let known = std::mem::take(verified);
    match FolderHelper::start(top)?.request(&HelperRequest::Compare {
        archive,
        mount_points,
        verified: known,
    })? {
        HelperResponse::Compared { changed, verified: known } => {
            *verified = known;
            Ok(changed)
        }
        _ => Err(unexpected()),
    }
}

/// A `FolderPacker` in a helper, which starts with the first call and ends when this value is dropped.
pub(crate) struct HelperPacker {
    folder: PathBuf,
    is_for_backup: bool,
    helper: Option<FolderHelper>,
}

impl HelperPacker {
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.into(), is_for_backup: false, helper: None }
    }

    /// See `FolderPacker::for_backup`.
    pub fn for_backup(folder: &Path) -> Self {
        Self { is_for_backup: true, ..Self::new(folder) }
    }

    /// Describes a part of what the target already has. The last record before the first pass must be `End`.
    pub fn add_base(&mut self, records_max: u64, records: Vec<BaseRecord>) -> io::Result<()> {
        self.helper()?.request(&HelperRequest::Base { records_max, records }).map(drop)
    }

    /// Sends the changes since the previous pass. After an error, the packer must not be used again.
    pub fn pass(&mut self, pass: PackPass, sink: &mut dyn RecordSink) -> io::Result<()> {
        let request = HelperRequest::Pass { pass, is_for_backup: self.is_for_backup };
        let helper = self.helper()?;
        let mut response = helper.request(&request)?;
        loop {
            match response {
                HelperResponse::Step => sink.step()?,
                HelperResponse::Record(record) => sink.record(record)?,
                HelperResponse::Done => return Ok(()),
                _ => return Err(unexpected()),
            }
            response = helper.receive()?;
        }
    }

    fn helper(&mut self) -> io::Result<&mut FolderHelper> {
        let helper = self.helper.take().map_or_else(|| FolderHelper::start(&self.folder), Ok)?;
        Ok(self.helper.insert(helper))
    }
}

struct FolderHelper {
    channel: HelperChannel,
    /// `None` after the helper has ended.
    running: Option<RunningHelper>,
}

enum RunningHelper {
    Process(Child),
    Thread(JoinHandle<io::Result<()>>),
}

impl FolderHelper {
    fn start(folder: &Path) -> io::Result<Self> {
        let folder = FileHandle::open(folder)?;
        let (near, far) = UnixStream::pair()?;
        let running = if USES_PROCESSES.load(Ordering::Relaxed) {
            let mut command = Command::new("/proc/self/exe");
            command.arg0("swarm").arg(ENTRY).current_dir("/").env_clear();
            command
                .stdin(folder.as_fd().try_clone_to_owned()?)
                .stdout(OwnedFd::from(far))
                .stderr(Stdio::null());
            RunningHelper::Process(command.spawn()?)
        } else {
            RunningHelper::Thread(
                std::thread::Builder::new().spawn(move || serve::serve(&folder, far, |_| ()))?,
            )
        };
        Ok(Self { channel: HelperChannel::new(near)?, running: Some(running) })
    }

    fn request(&mut self, request: &HelperRequest) -> io::Result<HelperResponse> {
        self.channel.send(request).and_then(|()| self.channel.flush()).map_err(|_| self.crashed())?;
        self.receive()
    }

    fn receive(&mut self) -> io::Result<HelperResponse> {
        match self.channel.receive().map_err(|_| self.crashed())? {
            HelperResponse::Failed { reason } => Err(io::Error::other(reason)),
            response => Ok(response),
        }
    }

    fn crashed(&mut self) -> io::Error {
        let status = self.end().map(|status| format!(" ({status})")).unwrap_or_default();
        io::Error::other(format!("the process that reads the folder has ended unexpectedly{status}"))
    }

    /// Stops the helper and waits for it, because a folder cannot be unmounted while the helper has it open.
    fn end(&mut self) -> Option<ExitStatus> {
        match self.running.take()? {
            RunningHelper::Process(mut process) => {
                let _ = process.kill(); // it may have ended by itself
                process.wait().ok()
            }
            RunningHelper::Thread(thread) => {
                self.channel.close();
                let _ = thread.join(); // the channel has reported its errors
                None
            }
        }
    }
}

impl Drop for FolderHelper {
    fn drop(&mut self) {
        self.end();
    }
}

fn unexpected() -> io::Error {
    io::Error::other("unexpected response from the process that reads the folder")
}
