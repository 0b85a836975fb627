//! Replaces the data of several volumes with their incoming content: all of them or none, also after a crash.
//!
//! Each volume first gets a file with the plan. The replacement is decided as soon as all of these files exist. Each
//! further step can be repeated, so the next daemon completes it. The caller must hold the locks of the volumes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::folder::handle::{FileHandle, unless_missing};
use crate::folder::helper::{HelperPacker, remove};
use crate::folder::pack::PackPass;
use crate::folder::unpack::FolderUnpacker;
use crate::folder::volume_folder::VolumeFolder;

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct PlannedVolume {
    data: PathBuf,
    /// Inode of the folder with the new content, which shows whether the exchange has happened.
    new_inode: u64,
    /// Data folder of the empty volume that gets the old content.
    kept: Option<PathBuf>,
}

impl VolumeFolder {
    /// Returns `true` if a replacement has begun and not ended. No task may start with the volume meanwhile.
    pub fn is_being_replaced(&self) -> bool {
        self.plan_file().exists()
    }

    /// Replaces all volumes or none, because they belong together. The old content becomes the incoming one.
    pub fn replace_all(folders: &[Self]) -> io::Result<()> {
        Self::replace_and_keep_all(folders, &vec![None; folders.len()])
    }

    /// Like `replace_all`, and moves the old content of each volume into the empty volume at the same position in `kept`.
    pub fn replace_and_keep_all(folders: &[Self], kept: &[Option<Self>]) -> io::Result<()> {
        let plan = folders.iter().zip(kept).map(|(folder, kept)| PlannedVolume::new(folder, kept.as_ref()));
        let plan = plan.collect::<io::Result<Vec<_>>>()?;
        match folders.iter().try_for_each(|folder| folder.write_plan(&plan)) {
            Ok(()) => carry_out(&plan),
            Err(error) => remove_plan(&plan).and(Err(error)),
        }
    }

    /// Completes the replacement that a killed daemon has left, or discards it if it was not decided yet.
    pub fn complete_replacement(&self) -> io::Result<()> {
        let Some(plan) = self.read_plan()? else { return Ok(()) };
        for volume in &plan {
            if volume.folder().read_plan()?.as_ref() != Some(&plan) {
                return remove(&self.plan_file());
            }
        }
        carry_out(&plan)
    }

    /// Makes the content of another volume, which no container uses, the incoming content.
    pub fn take_as_incoming(&self, other: &Path) -> io::Result<()> {
        self.remove_incoming()?;
        match fs::rename(other, self.incoming()) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => self.copy_to_incoming(other)?,
            // The engine needs the folder to remove the volume.
            renamed => renamed.and_then(|()| fs::create_dir(other))?,
        }
        FileHandle::open(&self.incoming())?.sync_file_system()
    }

    fn copy_to_incoming(&self, from: &Path) -> io::Result<()> {
        HelperPacker::new(from).pass(PackPass::Last, &mut FolderUnpacker::create(&self.incoming())?)?;
        Ok(())
    }

    /// Moves the incoming content into an empty volume. Can be repeated, and deletes nothing after an error.
    fn keep_incoming(&self, kept: &Self) -> io::Result<()> {
        // The content first gets the name of the volume `kept`, so that no cleanup removes it as an incoming folder.
        let name = kept.data.parent().and_then(Path::file_name).ok_or(io::ErrorKind::InvalidInput)?;
        let parked = self.data.with_file_name(name);
        unless_missing(fs::rename(self.incoming(), &parked))?;
        if !parked.exists() {
            return Ok(());
        }
        move_folder(&parked, kept).map_err(|error| {
            io::Error::other(format!("the previous content stays in {}: {error}", parked.display()))
        })
    }

    fn plan_file(&self) -> PathBuf {
        self.data.with_file_name("swarm-replacing")
    }

    fn read_plan(&self) -> io::Result<Option<Vec<PlannedVolume>>> {
        let bytes = unless_missing(fs::read(self.plan_file()))?;
        Ok(bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
    }

    fn write_plan(&self, plan: &[PlannedVolume]) -> io::Result<()> {
        let next = self.plan_file().with_extension("new");
        let mut file = File::create(&next)?;
        file.write_all(&serde_json::to_vec(plan)?)?;
        file.sync_all()?;
        fs::rename(next, self.plan_file())?;
        self.sync()
    }
}

impl PlannedVolume {
    fn new(folder: &VolumeFolder, kept: Option<&VolumeFolder>) -> io::Result<Self> {
        let new_inode = fs::metadata(folder.incoming())?.ino();
        Ok(Self { data: folder.data.clone(), new_inode, kept: kept.map(|kept| kept.data.clone()) })
    }

    fn keep_old(&self) -> io::Result<()> {
        self.kept.clone().map_or(Ok(()), |data| self.folder().keep_incoming(&VolumeFolder { data }))
    }

    fn folder(&self) -> VolumeFolder {
        VolumeFolder { data: self.data.clone() }
    }

    /// Makes either the new or the old content the data of the volume.
    fn select(&self, wants_new: bool) -> io::Result<()> {
        let is_new = fs::metadata(&self.data)?.ino() == self.new_inode;
        if is_new != wants_new {
            self.folder().replace()?;
        }
        self.folder().sync()
    }
}

fn carry_out(plan: &[PlannedVolume]) -> io::Result<()> {
    if let Err(error) = plan.iter().try_for_each(|volume| volume.select(true)) {
        plan.iter().try_for_each(|volume| volume.select(false))?;
        return remove_plan(plan).and(Err(error));
    }
    // Keep the old content of every volume even after an error, because a later cleanup removes the incoming folders.
    let kept: Vec<_> = plan.iter().map(PlannedVolume::keep_old).collect();
    remove_plan(plan)?;
    kept.into_iter().collect()
}

fn move_folder(from: &Path, to: &VolumeFolder) -> io::Result<()> {
    match fs::rename(from, &to.data) {
        // Copy the files if renaming is impossible because the volume is on a separate disk.
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            to.remove_incoming()?;
            to.copy_to_incoming(from)?;
            fs::rename(to.incoming(), &to.data)?;
        }
        renamed => renamed?,
    }
    to.sync()?;
    remove(from)
}

fn remove_plan(plan: &[PlannedVolume]) -> io::Result<()> {
    for folder in plan.iter().map(PlannedVolume::folder) {
        remove(&folder.plan_file())?;
        folder.sync()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(top: &Path, name: &str) -> VolumeFolder {
        let folder = VolumeFolder { data: top.join(name).join("_data") };
        for (path, text) in [(folder.data.clone(), "old"), (folder.incoming(), "new")] {
            fs::create_dir_all(&path).unwrap();
            fs::write(path.join("rows"), text).unwrap();
        }
        folder
    }

    fn rows(folder: &VolumeFolder) -> String {
        fs::read_to_string(folder.data.join("rows")).unwrap()
    }

    #[test]
    fn all_volumes_or_none_are_replaced_after_a_crash() {
        #[rustfmt::skip]
        let cases = [ // volumes with a plan, exchanged volumes, content after the restart
            (0..1, 0, "old"),
            (0..2, 0, "new"),
            (0..2, 1, "new"),
            (0..2, 2, "new"),
            (1..2, 2, "new"),
        ];
        for (planned, exchanged, expected) in cases {
            let top = tempfile::tempdir_in("/dev/shm").unwrap();
            let folders = ["data", "log"].map(|name| volume(top.path(), name));
            let plan = folders.each_ref().map(|folder| PlannedVolume::new(folder, None).unwrap());
            for folder in &folders[planned.clone()] {
                folder.write_plan(&plan).unwrap();
                assert!(folder.is_being_replaced() && folder.remove_incoming().is_err());
            }
            folders[..exchanged].iter().for_each(|folder| folder.replace().unwrap());

            folders.iter().for_each(|folder| folder.complete_replacement().unwrap());
            assert_eq!(folders.each_ref().map(rows), [expected; 2], "{planned:?} {exchanged}");
            assert!(!folders.iter().any(VolumeFolder::is_being_replaced));
        }
    }

    #[test]
    fn old_content_is_kept_after_a_crash_and_on_another_disk() {
        for disk in ["/dev/shm".into(), std::env::temp_dir()] {
            let (top, other) =
                (tempfile::tempdir_in("/dev/shm").unwrap(), tempfile::tempdir_in(disk).unwrap());
            let folder = volume(top.path(), "data");
            let kept = VolumeFolder { data: other.path().join("kept/_data") };
            fs::create_dir_all(&kept.data).unwrap();
            let plan = [PlannedVolume::new(&folder, Some(&kept)).unwrap()];
            for _ in 0..2 {
                folder.write_plan(&plan).unwrap();
                folder.complete_replacement().unwrap();
                folder.remove_incoming().unwrap();
                assert_eq!([&folder, &kept].map(rows), ["new", "old"]);
            }
        }
    }
}
