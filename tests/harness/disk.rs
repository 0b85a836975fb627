//! Small disk that is full or hangs when a test needs it. It is a file system in a file, mounted on the state folder of
//! a node.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::{require, run};

/// Mounted file system. Dropping it unmounts it lazily: a process that still uses it keeps access to its files.
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    pub fn mount(path: &Path, bytes: u64) -> anyhow::Result<Self> {
        require::root();
        anyhow::ensure!(run::owns(path), "{} is not in the folder of this test run", path.display());
        fs::create_dir_all(path)?;
        let image = path.with_extension("ext4");
        File::create(&image)?.set_len(bytes)?;
        program(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
        program(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(path))?;
        // Delete the image file now. The mount keeps its data, which the kernel frees after unmounting, even if the
        // test is killed.
        fs::remove_file(&image)?;
        fs::remove_dir(path.join("lost+found"))?;
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
        Ok(Self { path: path.into() })
    }

    /// Fills the disk except for `spare` bytes.
    pub fn fill(&self, spare: u64) -> anyhow::Result<()> {
        let mut file = File::create(self.ballast())?;
        let block = [0x5a_u8; 4096];
        while file.write_all(&block).is_ok() {}
        let filled = file.metadata()?.len();
        file.set_len(filled.saturating_sub(spare)).context("leave some space free")?;
        Ok(())
    }

    /// Deletes the file with which `fill` has filled the disk.
    pub fn free(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.ballast())?)
    }

    /// Freezes the file system. Processes that write to it block, and cannot even be killed, until `unfreeze`.
    pub fn freeze(&self) -> anyhow::Result<()> {
        program(Command::new("fsfreeze").arg("--freeze").arg(&self.path))
    }

    pub fn unfreeze(&self) -> anyhow::Result<()> {
        program(Command::new("fsfreeze").arg("--unfreeze").arg(&self.path))
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.unfreeze(); // fails if the disk is not frozen, which is the usual case
        // Unmount lazily (`-l`), because a process may still have an open file on the disk.
        let _ = program(Command::new("umount").arg("-l").arg(&self.path));
    }
}

fn program(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("{:?}", command.get_program()))?;
    let words = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{command:?}: {}", words.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn small_disk_can_be_full_and_frozen() {
        let folder = run::folder().join("small");
        let disk = SmallDisk::mount(&folder, 1 << 20).unwrap();
        disk.fill(0).unwrap();
        let error = fs::write(folder.join("file"), [1; 8192]).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
        disk.free().unwrap();
        fs::write(folder.join("file"), [1; 8192]).unwrap();
        disk.freeze().unwrap();
        let file = folder.join("late");
        let late = std::thread::spawn(move || fs::write(file, [1; 10]));
        std::thread::sleep(Duration::from_millis(300));
        assert!(
            !late.is_finished() && !folder.join("late").exists(),
            "a write must block while the disk is frozen"
        );
        disk.unfreeze().unwrap();
        late.join().unwrap().unwrap();
        drop(disk);
        assert!(!folder.join("file").exists(), "the file must only exist on the disk");
    }
}
