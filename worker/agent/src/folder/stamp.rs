//! Reads and writes the stamp that identifies the data in a folder. All functions block.
//!
//! The stamp is an extended attribute of the folder, which containers cannot see. It disappears together with the data,
//! also if a disk is not mounted, and it is exchanged atomically with the data.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Mutex;

use model::object::data_stamp::{DataStamp, FoundData};
use model::wire::codec;
use rustix::fs::XattrFlags;
use rustix::io::Errno;

pub const STAMP_ATTRIBUTE: &str = "trusted.swarm.data";
/// Size of the buffer for a stamp. A larger attribute is not a stamp.
const STAMP_BYTES_MAX: usize = 256;

pub fn find(folder: &Path) -> io::Result<FoundData> {
    let is_empty = match fs::read_dir(folder) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => {
            return match error.kind() {
                io::ErrorKind::NotFound => Ok(FoundData::Missing),
                // A single file gets no stamp, because editors replace files, which would drop the stamp.
                io::ErrorKind::NotADirectory | io::ErrorKind::PermissionDenied => Ok(FoundData::Unverifiable),
                _ => Err(error),
            };
        }
    };
    if !nix::unistd::geteuid().is_root() {
        return Ok(FoundData::Unverifiable);
    }
    let mut bytes = [0; STAMP_BYTES_MAX];
    match rustix::fs::getxattr(folder, STAMP_ATTRIBUTE, &mut bytes[..]) {
        Ok(length) => Ok(codec::decode(&bytes[..length]).map_or(FoundData::Unstamped, FoundData::Stamped)),
        // An empty folder without a stamp counts as missing data, because it can be the mount point of
        // an unmounted disk.
        Err(Errno::NODATA | Errno::NOTSUP) if is_empty => Ok(FoundData::Missing),
        Err(Errno::NODATA | Errno::RANGE) => Ok(FoundData::Unstamped),
        Err(Errno::NOTSUP) => Ok(FoundData::Unverifiable),
        Err(error) => Err(error.into()),
    }
}

/// Replaces the stamp by `next(found)`, and returns the result. Returns `None` if the folder cannot store a stamp.
pub fn update(folder: &Path, next: impl FnOnce(FoundData) -> DataStamp) -> io::Result<Option<DataStamp>> {
    // A task that starts must not overwrite the generation that a transfer writes at the same time.
    static LOCK: Mutex<()> = Mutex::new(());
    let _guard = LOCK.lock().expect("no holder panics");
    let found = find(folder)?;
    let stamp = next(found);
    let is_stored =
        found == FoundData::Stamped(stamp) || (found != FoundData::Unverifiable && write(folder, &stamp)?);
    Ok(is_stored.then_some(stamp))
}

fn write(folder: &Path, stamp: &DataStamp) -> io::Result<bool> {
    match rustix::fs::setxattr(folder, STAMP_ATTRIBUTE, &codec::encode(stamp), XattrFlags::empty()) {
        Ok(()) => File::open(folder)?.sync_all().map(|()| true),
        Err(Errno::NOTSUP | Errno::PERM | Errno::ACCESS | Errno::ROFS | Errno::NOENT) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
