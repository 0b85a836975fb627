//! The content of one file or folder of a project, as the data of a config. Pure.
//!
//! An archive contains no times and is sorted, so that the same files always have the same bytes. Operators can create
//! archives, and nodes unpack them as root. The format therefore has no devices, hard links or extended attributes, and
//! `decode` rejects every archive with a path that could leave its folder.
//!
//! Not here: the content of large paths (`project_blobs`).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{anyhow, bail};
use serde::{Deserialize, Serialize};

use super::project_blobs::{ProjectBlobs, sha256};
use crate::wire::codec::{self, is_default};

/// Maximum encoded size of an archive, which must fit into a config. Paths with a larger archive are rejected.
pub const ARCHIVE_BYTES_MAX: usize = 1_000_000;
/// Maximum number of files, folders and links in an archive. Paths with more are rejected.
pub const ARCHIVE_ENTRIES_MAX: usize = 5_000;
/// Maximum length of a path in an archive, and of the target of a link.
const PATH_BYTES_MAX: usize = 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectArchive {
    /// Entries by their relative path. The mounted file or folder itself has the empty path. A folder precedes its content.
    pub entries: BTreeMap<String, ProjectEntry>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub blobs: Option<ProjectBlobs>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectEntry {
    pub mode: u32,
    pub user: u32,
    pub group: u32,
    pub content: ProjectContent,
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: FileRole,
}

/// What a later deployment does with an entry of a folder in which tasks can write. It never replaces their changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileRole {
    /// The entry follows the project. If a task has also changed it, the deployment fails.
    #[default]
    Code,
    /// Deployments update the file unless a task has changed it. Deploying from a checkout that lacks
    /// the file keeps it.
    Untracked,
    /// The file is only part of a volume's initial content. Later deployments do not update it.
    Data,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProjectContent {
    Folder,
    File(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A symbolic link with its target.
    Link(String),
    /// A file whose content is in the blobs of the archive. `digest` is the SHA-256 digest of this content.
    StoredFile {
        bytes: u64,
        digest: [u8; 32],
    },
}

impl ProjectContent {
    pub(super) fn inline_bytes(&self) -> Option<&[u8]> {
        if let Self::File(bytes) = self { Some(bytes) } else { None }
    }

    /// Returns a `StoredFile` for a `File`, and any other content unchanged.
    pub fn without_inline_bytes(&self) -> Self {
        match self.inline_bytes() {
            Some(bytes) => Self::StoredFile { bytes: bytes.len() as u64, digest: sha256(bytes) },
            None => self.clone(),
        }
    }
}

impl ProjectArchive {
    /// Decodes and checks an archive. The error is the reason why the archive is invalid.
    pub fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let archive: Self =
            codec::decode(bytes).map_err(|_| anyhow!("it is not an archive of project files"))?;
        archive.check().map(|()| archive)
    }

    pub fn check(&self) -> anyhow::Result<()> {
        if self.entries.len() > ARCHIVE_ENTRIES_MAX {
            bail!("it has more than {ARCHIVE_ENTRIES_MAX} files");
        }
        // The engine would follow a link at the top, and mount its target on the node.
        if self.entries.get("").is_none_or(|top| matches!(top.content, ProjectContent::Link(_))) {
            bail!("it is neither a file nor a folder");
        }
        let is_text = |text: &str| !text.is_empty() && text.len() <= PATH_BYTES_MAX && !text.contains('\0');
        for (path, entry) in self.entries.iter().skip(1) {
            let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
            let is_valid = is_text(path)
                && path.split('/').all(|name| !matches!(name, "" | "." | ".."))
                && self.entries.get(parent).is_some_and(|parent| parent.content == ProjectContent::Folder)
                && !matches!(&entry.content, ProjectContent::Link(target) if !is_text(target));
            if !is_valid {
                bail!("the path {:?} is invalid", path.chars().take(100).collect::<String>());
            }
        }
        self.check_blobs()
    }

    /// Describes the entries that differ in `next`, such as `conf.d/site.conf changed`.
    pub fn differences(&self, next: &Self) -> Vec<String> {
        let paths: BTreeSet<&String> = self.entries.keys().chain(next.entries.keys()).collect();
        // A file is the same if only the size of other files has moved it into the blobs.
        let comparable = |entry: &ProjectEntry| ProjectEntry {
            content: entry.content.without_inline_bytes(),
            role: FileRole::Code,
            ..*entry
        };
        let describe = |path: &String| {
            let change =
                match (self.entries.get(path).map(comparable), next.entries.get(path).map(comparable)) {
                    (before, after) if before == after => return None,
                    (None, _) => "added",
                    (_, None) => "removed",
                    (Some(before), Some(after)) if before.content == after.content => {
                        "has a new owner or mode"
                    }
                    (Some(_), Some(_)) => "changed",
                };
            Some(format!("{}{path} {change}", if path.is_empty() { "" } else { "/" }))
        };
        paths.into_iter().filter_map(describe).collect()
    }
}

/// Returns the path of the entry `name` in the folder `parent` of an archive.
pub fn child_path(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.into() } else { format!("{parent}/{name}") }
}

#[cfg(test)]
mod tests {
    use super::ProjectContent::{File, Folder, Link};
    use super::*;

    fn archive(entries: &[(&str, ProjectContent)]) -> ProjectArchive {
        let entry = |content: &ProjectContent| ProjectEntry {
            role: Default::default(),
            mode: 0,
            user: 0,
            group: 0,
            content: content.clone(),
        };
        ProjectArchive {
            entries: entries.iter().map(|(path, content)| ((*path).into(), entry(content))).collect(),
            blobs: None,
        }
    }

    #[test]
    fn archives_that_could_leave_their_folder_are_rejected() {
        let (file, link) = (|| File(vec![1]), || Link("/etc".into()));
        #[rustfmt::skip]
        let cases = [
            (vec![("", file())],                                           true),
            (vec![("", Folder), ("a", Folder), ("a/b", file()), ("c", link())], true),
            (vec![],                                                       false),
            (vec![("", link())],                                           false),
            (vec![("a", file())],                                          false),
            (vec![("", file()), ("a", file())],                            false),
            (vec![("", Folder), ("a", link()), ("a/passwd", file())],      false),
            (vec![("", Folder), ("a/b", file())],                          false),
            (vec![("", Folder), ("..", Folder), ("../a", file())],         false),
            (vec![("", Folder), ("/a", file())],                           false),
            (vec![("", Folder), ("a", Folder), ("a/", file())],            false),
            (vec![("", Folder), ("a\0", file())],                          false),
        ];
        for (entries, is_valid) in cases {
            let decoded = ProjectArchive::decode(&codec::encode(&archive(&entries)));
            assert_eq!(decoded.ok(), is_valid.then(|| archive(&entries)), "{entries:?}");
        }
    }

    #[test]
    fn differences_name_the_files() {
        let before = archive(&[("", Folder), ("a", File(vec![1])), ("b", Folder), ("c", Folder)]);
        let mut after = archive(&[("", Folder), ("a", File(vec![2])), ("c", Folder), ("d", Folder)]);
        after.entries.get_mut("c").unwrap().user = 1;
        let expected = ["/a changed", "/b removed", "/c has a new owner or mode", "/d added"];
        assert_eq!(before.differences(&after), expected);
    }
}
