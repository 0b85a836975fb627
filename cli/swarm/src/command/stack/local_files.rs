//! Decides which files of the project are code, and which are data.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use model::object::project_archive::FileRole;
use model::policy::stack::MountChoice;

use super::git::{GitCheckout, PLACEHOLDERS};
use super::pack::{PackError, PackedPath, local_content, pack};
use crate::stack::{ChosenPath, LocalContent, ProjectPath};

/// Files that mark the folder of PostgreSQL, MySQL, MongoDB or Redis.
const DATABASE_MARKERS: [&str; 4] = ["PG_VERSION", "ibdata1", "WiredTiger", "appendonly.aof.manifest"];
/// The first bytes of the files of SQLite and Redis.
const DATABASE_HEADERS: [&[u8]; 2] = [b"SQLite format 3\0", b"REDIS00"];
const SQLITE_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];

pub struct LocalFiles {
    git: Option<GitCheckout>,
    /// Folders that have their own store, and must not travel with a folder that contains them.
    pub hollow: BTreeSet<PathBuf>,
    database_folders: RefCell<BTreeMap<PathBuf, bool>>,
}

impl LocalFiles {
    pub fn new(project: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            git: GitCheckout::open(project)?,
            hollow: BTreeSet::new(),
            database_folders: RefCell::default(),
        })
    }

    pub fn content(&self, path: &ProjectPath) -> LocalContent {
        let source = Path::new(&path.source);
        // An ignored folder only counts as data if it is shared or has a placeholder file. Git also ignores folders
        // with build results or certificates, but those rarely have a placeholder.
        let is_for_data = || path.is_shared || PLACEHOLDERS.iter().any(|name| source.join(name).exists());
        let is_ignored = || self.git.as_ref().is_some_and(|git| is_for_data() && git.ignores(source));
        let is_placeholder = || {
            self.is_tracked(source) != Some(true) && fs::metadata(source).is_ok_and(|found| found.len() == 0)
        };
        match local_content(source) {
            other if !path.is_in_project() => other,
            LocalContent::Folder if self.is_database(source) || is_ignored() => LocalContent::DataFolder,
            LocalContent::File if self.is_database(source) || is_placeholder() => LocalContent::DataFile,
            other => other,
        }
    }

    /// Reads all files of a path.
    pub fn pack(&self, ChosenPath { path, choice, .. }: &ChosenPath) -> Result<PackedPath, PackError> {
        // Read-only project files are replaced as a whole, so all of them count as code. Committing a file to Git then
        // does not change their archive.
        let is_replaced =
            *choice == MountChoice::Files && path.users.iter().all(|(_, mount)| mount.read_only);
        pack(Path::new(&path.source), &self.hollow, |file| {
            Some(if is_replaced { FileRole::Code } else { self.role(file, *choice) })
        })
    }

    /// Reads only the code in a data folder. Returns `None` without Git.
    pub fn pack_tracked(&self, path: &ProjectPath) -> Result<Option<PackedPath>, PackError> {
        let Some(git) = &self.git else { return Ok(None) };
        let role =
            |file: &Path| Some(self.role(file, MountChoice::Data)).filter(|role| *role == FileRole::Code);
        match pack(Path::new(&path.source), &self.hollow, role) {
            // Ignore read errors in an untracked path, because the folder of a local database often
            // belongs to another user.
            Err(_) if !git.tracks(Path::new(&path.source)) => Ok(None),
            packed => packed.map(Some),
        }
    }

    fn role(&self, file: &Path, choice: MountChoice) -> FileRole {
        match self.is_tracked(file) {
            Some(false) | None if choice == MountChoice::Data => FileRole::Data,
            _ if self.is_database(file) => FileRole::Data,
            Some(false) => FileRole::Untracked,
            Some(true) | None => FileRole::Code,
        }
    }

    fn is_tracked(&self, file: &Path) -> Option<bool> {
        self.git.as_ref().map(|git| git.tracks(file))
    }

    /// The files of a database belong together, so replacing only those that no task has changed would destroy it.
    fn is_database(&self, path: &Path) -> bool {
        let name = path.to_string_lossy();
        let main =
            SQLITE_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).map_or(path, Path::new);
        let mut header = Vec::new();
        if main.is_file() {
            let _ = File::open(main).and_then(|file| file.take(16).read_to_end(&mut header)); // `pack` reports errors
        }
        let mut folders = self.database_folders.borrow_mut();
        let has_marker = |folder: &Path| DATABASE_MARKERS.iter().any(|marker| folder.join(marker).exists());
        DATABASE_HEADERS.iter().any(|start| header.starts_with(start))
            || path
                .ancestors()
                .any(|folder| *folders.entry(folder.into()).or_insert_with(|| has_marker(folder)))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::FileRole::{Code, Data, Untracked};
    use super::*;

    #[test]
    fn git_and_the_content_decide_which_files_follow_the_project() {
        #[rustfmt::skip]
        let cases = [
            // file, content, role in a shared folder without Git and with Git, role in a data folder with Git
            ("src/index.php",   "",                  [Code, Code,      Code]),
            ("src/app.db",      "SQLite format 3\0", [Data, Data,      Data]),
            ("src/app.db-wal",  "",                  [Data, Data,      Data]),
            ("uploads/picture", "",                  [Code, Untracked, Data]),
            ("pg/PG_VERSION",   "",                  [Data, Data,      Data]),
            ("pg/base/1",       "",                  [Data, Data,      Data]),
        ];
        let project = tempfile::tempdir().unwrap();
        let at = |name| project.path().join(name);
        for (name, content, _) in cases {
            fs::create_dir_all(at(name).parent().unwrap())
                .and_then(|()| fs::write(at(name), content))
                .unwrap();
        }
        let plain = LocalFiles::new(project.path()).unwrap();
        for arguments in [["init", "--quiet"], ["add", "src"]] {
            assert!(Command::new("git").args(arguments).current_dir(&project).status().unwrap().success());
        }
        let tracked = LocalFiles::new(project.path()).unwrap();
        for (name, _, expected) in cases {
            let readers = [
                (&plain, MountChoice::Shared),
                (&tracked, MountChoice::Shared),
                (&tracked, MountChoice::Data),
            ];
            assert_eq!(readers.map(|(files, choice)| files.role(&at(name), choice)), expected, "{name}");
        }
    }
}
