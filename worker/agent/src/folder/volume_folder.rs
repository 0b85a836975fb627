//! The folder with the data of a volume, and Swarm's files next to it.
//!
//! Containers cannot see these files, and the engine removes them together with the volume.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::PathBuf;

use model::object::data_stamp::{DataStamp, FoundData, StampChange};
use rustix::fs::{CWD, RenameFlags};

use super::handle::unless_missing;
use super::helper::{remove, survey};
use super::stamp;

#[derive(Clone, Debug)]
pub struct VolumeFolder {
    pub data: PathBuf,
}

impl VolumeFolder {
    /// Returns the folder in which a transfer builds the new content.
    pub fn incoming(&self) -> PathBuf {
        self.data.with_file_name("swarm-incoming")
    }

    /// Returns the file that exists while a transfer pauses the containers of the volume.
    pub fn pause_marker(&self) -> PathBuf {
        self.data.with_file_name("swarm-paused")
    }

    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(fs::read_dir(&self.data)?.next().is_none())
    }

    /// Returns `true` if nothing is lost when data with this history and this stamp replaces the content: the volume is
    /// empty, or contains an earlier state of the same data that has not changed since it was sealed.
    pub fn is_replaceable(&self, history: u64, incoming: Option<DataStamp>) -> io::Result<bool> {
        let is_earlier = match stamp::find(&self.data)? {
            FoundData::Stamped(own) => incoming.is_some_and(|incoming| incoming.is_later_state_of(&own)),
            FoundData::Missing | FoundData::Unstamped | FoundData::Unverifiable => true,
        };
        Ok(self.is_empty()? || (is_earlier && self.is_sealed(history)?))
    }

    /// Changes the stamp of the data, if it has one.
    pub fn change_stamp(&self, change: StampChange) -> io::Result<()> {
        let FoundData::Stamped(own) = stamp::find(&self.data)? else { return Ok(()) };
        stamp::update(&self.data, |_| change.of(own)).map(drop)
    }

    /// Creates empty incoming content with the owner and the mode of the data.
    pub fn create_empty_incoming(&self) -> io::Result<()> {
        self.remove_incoming()?;
        let present = fs::metadata(&self.data)?;
        fs::create_dir(self.incoming())?;
        chown(self.incoming(), Some(present.uid()), Some(present.gid()))?;
        fs::set_permissions(self.incoming(), present.permissions())
    }

    pub fn stamp_incoming(&self, stamp: DataStamp) -> io::Result<()> {
        stamp::update(&self.incoming(), |_| stamp).map(drop)
    }

    pub fn is_sealed(&self, history: u64) -> io::Result<bool> {
        Ok(self.seals()?.contains(&seal(history, survey(&self.data)?.fingerprint)))
    }

    /// Records that the data is a state of this history, for as long as it does not change.
    pub fn seal(&self, history: u64) -> io::Result<()> {
        self.write_seals(&[seal(history, survey(&self.data)?.fingerprint)])
    }

    /// Seals the incoming content, which has this fingerprint. The seal of the current content remains valid, because
    /// the node can crash before `replace`.
    pub fn seal_incoming(&self, history: u64, fingerprint: u64) -> io::Result<()> {
        let current = seal(history, survey(&self.data)?.fingerprint);
        let mut seals = self.seals()?;
        seals.retain(|seal| *seal == current);
        seals.push(seal(history, fingerprint));
        self.write_seals(&seals)
    }

    /// Atomically exchanges the data with the incoming content.
    pub fn replace(&self) -> io::Result<()> {
        Ok(rustix::fs::renameat_with(CWD, self.incoming(), CWD, &self.data, RenameFlags::EXCHANGE)?)
    }

    /// Writes the names of the data and of the files next to it to the disk.
    pub fn sync(&self) -> io::Result<()> {
        File::open(self.data.with_file_name("."))?.sync_all()
    }

    pub fn remove_incoming(&self) -> io::Result<()> {
        if self.is_being_replaced() {
            return Err(io::Error::other("an interrupted replacement of the volume is not complete yet"));
        }
        remove(&self.incoming())
    }

    fn seals(&self) -> io::Result<Vec<String>> {
        let text = unless_missing(fs::read_to_string(self.data.with_file_name("swarm-seals")))?;
        Ok(text.unwrap_or_default().lines().map(Into::into).collect())
    }

    fn write_seals(&self, seals: &[String]) -> io::Result<()> {
        let next = self.data.with_file_name("swarm-seals.new");
        let mut file = File::create(&next)?;
        file.write_all(seals.join("\n").as_bytes())?;
        file.sync_all()?;
        fs::rename(next, self.data.with_file_name("swarm-seals"))
    }
}

fn seal(history: u64, fingerprint: u64) -> String {
    format!("{history:016x} {fingerprint:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn standby_copy_is_only_replaced_by_a_later_state_of_the_same_data() {
        let top = tempfile::tempdir().unwrap();
        let folder = VolumeFolder { data: top.path().join("_data") };
        fs::create_dir(&folder.data).unwrap();
        fs::write(folder.data.join("rows"), "1").unwrap();
        folder.seal(1).unwrap();
        let stamp = DataStamp::new;
        stamp::update(&folder.data, |_| stamp(7, 10)).unwrap().expect("root can store a stamp");
        let incoming = [Some(stamp(7, 11)), Some(stamp(7, 9)), Some(stamp(8, 11)), None];
        assert_eq!(
            incoming.map(|stamp| folder.is_replaceable(1, stamp).unwrap()),
            [true, false, false, false]
        );
    }

    #[test]
    fn only_empty_or_unchanged_data_of_the_same_history_is_replaceable() {
        let top = tempfile::tempdir().unwrap();
        let folder = VolumeFolder { data: top.path().join("_data") };
        let replaceable = || [1, 2].map(|history| folder.is_replaceable(history, None).unwrap());
        fs::create_dir(&folder.data).unwrap();
        assert_eq!(replaceable(), [true, true]);
        fs::write(folder.data.join("rows"), "1").unwrap();
        assert_eq!(replaceable(), [false, false]);
        folder.seal(1).unwrap();
        assert_eq!(replaceable(), [true, false]);

        fs::create_dir(folder.incoming()).unwrap();
        fs::write(folder.incoming().join("rows"), "12").unwrap();
        folder.seal_incoming(1, survey(&folder.incoming()).unwrap().fingerprint).unwrap();
        assert_eq!(replaceable(), [true, false], "after a crash before the exchange");
        folder.replace().unwrap();
        assert_eq!(replaceable(), [true, false]);
        assert_eq!(fs::read(folder.data.join("rows")).unwrap(), b"12");
        fs::write(folder.data.join("rows"), "123").unwrap();
        assert_eq!(replaceable(), [false, false]);
    }
}
