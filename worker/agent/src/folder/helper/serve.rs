//! The side of the helper: confines the process to its folder, and serves requests until the daemon closes the socket.

use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use model::object::project_archive::ProjectArchive;
use model::wire::volumes::VolumeRecord;
use system::confine::{Confinement, confine};

use super::channel::{HelperChannel, HelperRequest, HelperResponse};
use crate::folder::archive::write_in_this_process;
use crate::folder::base::BaseReader;
use crate::folder::compare::changed_files;
use crate::folder::empty::empty_folder;
use crate::folder::handle::{FileHandle, invalid};
use crate::folder::pack::{FolderPacker, RecordSink};
use crate::folder::survey::survey_in_this_process;

/// Number of entries and blocks for which a pass reports one step.
const STEPS_PER_MESSAGE: u64 = 16;
/// Size of the parts in which an archive is sent.
const ARCHIVE_PART_BYTES: usize = 256 << 10;

/// Runs the helper process.
pub fn main() -> ExitCode {
    // If memory runs out, the kernel should kill this process instead of the daemon or a task.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let run = || {
        let folder = FileHandle::from(io::stdin().as_fd().try_clone_to_owned()?);
        let socket = UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?);
        // Ignore the result of `confine`, because this helper process has no log. If the kernel lacks Landlock or
        // seccomp, the traffic process logs a warning.
        serve(&folder, socket, |confinement| drop(confine(confinement, &[folder.as_fd()])))
    };
    if run().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Calls `confine` before the first access to the folder.
pub fn serve(folder: &FileHandle, socket: UnixStream, confine: impl FnOnce(Confinement)) -> io::Result<()> {
    let mut helper =
        ServingHelper { channel: HelperChannel::new(socket)?, base: None, packer: None, steps: 0 };
    let mut request = helper.channel.receive()?;
    confine(if matches!(request, HelperRequest::Empty) {
        Confinement::EmptyFolder
    } else {
        Confinement::ReadFolder
    });
    loop {
        let response = helper.respond(folder, request);
        helper
            .channel
            .send(&response.unwrap_or_else(|error| HelperResponse::Failed { reason: error.to_string() }))?;
        helper.channel.flush()?;
        request = match helper.channel.receive() {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            request => request?,
        };
    }
}

struct ServingHelper {
    channel: HelperChannel,
    base: Option<BaseReader>,
    packer: Option<FolderPacker>,
    steps: u64,
}

impl ServingHelper {
    fn respond(&mut self, folder: &FileHandle, request: HelperRequest) -> io::Result<HelperResponse> {
        match request {
            HelperRequest::Empty => empty_folder(folder)?,
            HelperRequest::Survey => {
                return Ok(HelperResponse::Survey(survey_in_this_process(
                    &folder.entry_self()?,
                    &mut || self.step(),
                )?));
            }
            HelperRequest::Archive { name } => {
                let mut output =
                    BufWriter::with_capacity(ARCHIVE_PART_BYTES, ArchiveOutput(&mut self.channel));
                write_in_this_process(&mut output, &name, folder)?;
                output.flush()?;
            }
            HelperRequest::Compare { archive, mount_points, mut verified } => {
                let archive =
                    ProjectArchive::decode(&archive).map_err(|reason| invalid(&format!("{reason:#}")))?;
                let changed = changed_files(&archive, folder, &mount_points, &mut verified);
                return Ok(HelperResponse::Compared { changed, verified });
            }
            HelperRequest::Base { records_max, records } => {
                let reader = self.base.get_or_insert_with(|| BaseReader::new(records_max));
                for record in records {
                    if let Some(base) = reader.apply(record)? {
                        self.packer = Some(FolderPacker::with_base(&folder.entry_self()?, base));
                    }
                }
            }
            HelperRequest::Pass { pass, is_for_backup } => {
                let create = if is_for_backup { FolderPacker::for_backup } else { FolderPacker::new };
                let path = folder.entry_self()?;
                let mut packer = self.packer.take().unwrap_or_else(|| create(&path));
                packer.pass(pass, self)?;
                self.packer = Some(packer);
            }
        }
        Ok(HelperResponse::Done)
    }
}

impl RecordSink for ServingHelper {
    fn record(&mut self, record: VolumeRecord) -> io::Result<()> {
        self.channel.send(&HelperResponse::Record(record))
    }

    fn step(&mut self) -> io::Result<()> {
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_MESSAGE) {
            self.channel.send(&HelperResponse::Step)?;
            self.channel.flush()?;
        }
        Ok(())
    }
}

struct ArchiveOutput<'a>(&'a mut HelperChannel);

impl Write for ArchiveOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(&HelperResponse::Archived(bytes.into())).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
