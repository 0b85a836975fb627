//! Installs files without a package manager. A list records each file and each new folder, so that all of them can be removed.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::machine;

pub struct InstalledFile {
    pub path: PathBuf,
    pub content: Vec<u8>,
    pub mode: u32,
}

impl InstalledFile {
    pub fn text(path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) -> Self {
        Self { path: path.into(), content: content.into(), mode: 0o644 }
    }
}

/// Writes `files` in their order, and removes the other files of an earlier installation.
pub fn replace_all(list: &Path, files: &[InstalledFile]) -> anyhow::Result<()> {
    let folders = files.iter().flat_map(|file| file.path.ancestors().skip(1));
    let new_folders: BTreeSet<&Path> = folders.filter(|folder| !folder.exists()).collect();
    let mut recorded = BTreeSet::from_iter(machine::read_lines(list)?);
    let paths = files.iter().map(|file| file.path.as_path()).chain(new_folders.iter().copied());
    recorded.extend(paths.map(|path| path.display().to_string()));
    // Record the paths before creating the files, so that an interrupted installation leaves no unrecorded file.
    let text: String = recorded.iter().map(|path| format!("{path}\n")).collect();
    machine::replace_file(list, text.as_bytes(), 0o600)?;
    for folder in new_folders {
        fs::create_dir(folder)
            .and_then(|()| fs::set_permissions(folder, Permissions::from_mode(0o755)))
            .with_context(|| format!("cannot create {}", folder.display()))?;
    }
    for file in files {
        machine::replace_file(&file.path, &file.content, file.mode)?;
    }
    for path in recorded.iter().rev().map(Path::new) {
        if path.is_dir() {
            let _ = fs::remove_dir(path); // a folder stays if it contains any file
        } else if files.iter().all(|file| file.path != path) {
            machine::remove(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_files_and_folders_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        let install = |paths: &[&str]| {
            let files: Vec<_> = paths.iter().map(|path| InstalledFile::text(at(path), "text")).collect();
            replace_all(&at("list"), &files).unwrap();
        };
        fs::create_dir(at("bin")).unwrap();
        install(&["bin/swarm", "man/man1/old.1", "zsh/_swarm"]);
        install(&["bin/swarm", "man/man1/new.1", "zsh/_swarm"]);
        assert!(at("man/man1/new.1").exists() && !at("man/man1/old.1").exists());
        fs::write(at("zsh/_other"), "").unwrap();
        install(&[]);
        let paths = ["bin", "bin/swarm", "man", "zsh/_swarm", "zsh/_other"];
        assert_eq!(paths.map(|path| at(path).exists()), [true, false, false, false, true]);
    }
}
