//! Fills the volume of a project's folder, and updates its code in later deployments.
//!
//! The record of the applied version is a file inside the volume. It must belong to exactly this content, also after a
//! move, a recovery or the restore of a backup.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use model::object::ServiceId;
use model::object::data_stamp::FoundData;
use model::object::project_archive::{ARCHIVE_BYTES_MAX, ARCHIVE_ENTRIES_MAX, FileRole, ProjectArchive};
use model::wire::codec;
use serde::{Deserialize, Serialize};
use system::blob::BlobFolder;

use super::merge::{FileList, FolderMerge, file_list};
use super::unpack::unpack;
use crate::folder::handle::{FileHandle, invalid, remove};
use crate::folder::stamp;

/// Marks a volume that was filled. Containers cannot see the files next to the data, and the engine removes them together
/// with the volume.
const SEEDED_MARKER: &str = "swarm-seeded";
const RECORD_NAME: &str = ".swarm-project";
/// Each `swarm run --like` adds a service to the record. After this number, the list starts again.
const RECORDED_SERVICES_MAX: usize = 1000;

/// Is held while a volume is filled or updated, because several tasks can mount the same volume.
static CHANGING: Mutex<()> = Mutex::new(());

/// Tasks can change the record, so it only decides about the files of their own volume.
#[derive(Default, Serialize, Deserialize)]
struct AppliedVersion {
    files: FileList,
    /// The number of the spec that each service has applied last. Only deployments and rollbacks change it, so an old
    /// task that restarts does not bring back old project files.
    services: BTreeMap<ServiceId, u64>,
}

/// Returns `true` if `seed_volume` would unpack its archive.
pub fn needs_seed(data: &Path) -> io::Result<bool> {
    // A task has already used an empty folder with a stamp. A new folder in its place would count as other data.
    let is_used = matches!(stamp::find(data)?, FoundData::Stamped(_));
    Ok(!is_used && !data.with_file_name(SEEDED_MARKER).try_exists()? && fs::read_dir(data)?.next().is_none())
}

/// Fills the folder of a volume with the content of an archive, unless the volume has data or was filled before.
pub fn seed_volume(data: &Path, archive: &[u8], blobs: &BlobFolder) -> io::Result<()> {
    let _guard = CHANGING.lock().expect("no holder panics");
    let marker = data.with_file_name(SEEDED_MARKER);
    let incomplete = staging(data);
    if marker.try_exists()? {
        return Ok(());
    }
    if needs_seed(data)? {
        let archive = decode(archive)?;
        remove(&incomplete)?;
        unpack(&archive, blobs, &incomplete).inspect_err(|_| drop(remove(&incomplete)))?;
        let files = file_list(&archive);
        if has_code(&files) {
            AppliedVersion { files, services: BTreeMap::new() }.save(&incomplete)?;
        }
        // The kernel only replaces an empty folder, and only with another folder.
        fs::rename(&incomplete, data)?;
    }
    File::create(marker)?.sync_all()
}

/// Applies the archive of a service to a volume. Without `blobs`, changes nothing. Returns `true` if files must be written.
pub fn update_volume(
    data: &Path,
    service: ServiceId,
    spec_number: u64,
    bytes: &[u8],
    blobs: Option<&BlobFolder>,
) -> io::Result<bool> {
    let _guard = CHANGING.lock().expect("no holder panics");
    let archive = decode(bytes)?;
    let mut applied = AppliedVersion::load(data)?;
    let files = file_list(&archive);

    let is_known = applied.services.insert(service, spec_number) == Some(spec_number);
    if is_known || !has_code(&files) && !has_code(&applied.files) {
        return Ok(false);
    }
    let merge = FolderMerge::plan(data, &applied.files, &files)?;
    let writes_files = merge.writes_files();
    if let Some(blobs) = blobs {
        merge.apply(data, &staging(data), &archive, blobs)?;
        // Keep the records of untracked files, up to a limit. They stay in the volume, and a later
        // deployment can contain them.
        let has_room = applied.files.len() <= 2 * ARCHIVE_ENTRIES_MAX;
        applied.files.retain(|_, entry| entry.role != FileRole::Code && has_room);
        applied.files.extend(files);
        applied.save(data)?;
    }
    Ok(writes_files)
}

impl AppliedVersion {
    /// Without a valid record, every file that differs from the project counts as the change of a task.
    fn load(data: &Path) -> io::Result<Self> {
        let mut bytes = Vec::new();
        if let Some(file) = FileHandle::open(data)?.child(RECORD_NAME.as_bytes())?
            && file.metadata()?.is_file()
        {
            File::open(file.path())?.take(8 * ARCHIVE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        }
        let mut applied: Self = codec::decode(&bytes).unwrap_or_default();
        if applied.services.len() >= RECORDED_SERVICES_MAX {
            applied.services.clear();
        }
        Ok(applied)
    }

    fn save(&self, data: &Path) -> io::Result<()> {
        let incomplete = data.with_file_name("swarm-project");
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&incomplete)?;
        file.write_all(&codec::encode(self))?;
        file.sync_all()?;
        fs::rename(incomplete, data.join(RECORD_NAME))?;
        File::open(data)?.sync_all()
    }
}

pub(super) fn decode(archive: &[u8]) -> io::Result<ProjectArchive> {
    ProjectArchive::decode(archive).map_err(|reason| invalid(&format!("{reason:#}")))
}

fn has_code(files: &FileList) -> bool {
    files.values().any(|entry| entry.role != FileRole::Data)
}

fn staging(data: &Path) -> PathBuf {
    data.with_file_name("swarm-seed")
}

#[cfg(test)]
mod tests;
