//! Project files: files and folders next to a Compose file, which travel with the stack. Pure.
//!
//! Each mounted path of a project is a config with a `ProjectArchive`. A service refers to this config with the same
//! target as the mount, and the node unpacks the config instead of mounting it:
//!
//! - For a mount of the kind `Project`, into the project folder that the source of the mount names.
//! - For a volume with the label `PROJECT_LABEL`, into the volume.
//!
//! If a writable folder already exists, the node only applies the differences (`FileRole`).
//!
//! The specs only use fields of Docker's API, so that other clients do not drop anything when they update a service.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::pbkdf2;
use serde::{Deserialize, Serialize};

use super::container::{ContainerSpec, Mount, MountKind};
use super::project_archive::{FileRole, ProjectArchive, ProjectContent};
use crate::identity::token::to_hex;
use crate::policy::stack::{project_path, project_version};
use crate::wire::codec;

/// Maximum number of writable mounts of the kind `Project` in one service. Specs with more are rejected.
pub const WRITABLE_MOUNTS_MAX: usize = 32;
/// Maximum number of changed files that are named for one project folder. Further names are dropped.
pub const CHANGED_FILES_MAX: usize = 10;
/// Length to which the names of changed files are cut.
const CHANGED_NAME_BYTES_MAX: usize = 100;
/// Maximum size of the names of a task's changed files, without the first name of each folder. Further names are dropped.
const CHANGED_NAMES_BYTES_MAX: usize = 2 << 10;

/// Viewers see the digest of the content, and a small file can contain a password. This makes guessing it slow.
const CONTENT_DIGEST_ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("the number is not zero");
const TARGET_DIGITS: usize = 8;
const CONTENT_DIGITS: usize = 16;

/// Name of the folder in which a node unpacks one version of one mount, such as `shop_web.files-1a2b3c4d-…`.
///
/// Tasks can change the folder. Services therefore never share one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectFolderName {
    pub service: String,
    target: String,
    content: String,
}

impl ProjectFolderName {
    pub fn new(service: &str, target: &str, read_only: bool, archive: &[u8]) -> Self {
        let target = short_digest(target.as_bytes(), TARGET_DIGITS);
        let content = content_digest(&target, read_only, archive);
        Self { service: service.into(), target, content }
    }

    /// Parses a name. A valid name is a single component of a path, and contains no template.
    pub fn parse(text: &str) -> Option<Self> {
        let (service, rest) = text.split_once('.')?;
        let ["files", target, content] = rest.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let is_digest =
            |text: &str, digits| text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_valid = super::node::is_safe_in_shell(service)
            && is_digest(target, TARGET_DIGITS)
            && is_digest(content, CONTENT_DIGITS);
        is_valid.then(|| Self { service: service.into(), target: target.into(), content: content.into() })
    }

    /// Returns the name of the folder of a mount, or `None` if the mount has another kind or an invalid source.
    pub fn of_mount(mount: &Mount) -> Option<Self> {
        Self::parse(&mount.source).filter(|_| mount.kind == MountKind::Project)
    }

    /// Returns the name that belongs to the content of a mount. A writable folder keeps its first name, because tasks can
    /// have stored files there.
    pub fn of_content(mount: &Mount) -> Option<Self> {
        Self::of_mount(mount).and_then(|name| project_version(mount).map_or(Some(name), Self::parse))
    }

    pub fn has_target(&self, target: &str) -> bool {
        self.target == short_digest(target.as_bytes(), TARGET_DIGITS)
    }

    pub fn has_content(&self, read_only: bool, archive: &[u8]) -> bool {
        self.content == content_digest(&self.target, read_only, archive)
    }
}

/// Includes the access, so that a read-only mount never gets a folder that tasks have changed.
fn content_digest(target: &str, read_only: bool, archive: &[u8]) -> String {
    let salt = format!("project {target} {read_only}");
    let mut derived = [0; CONTENT_DIGITS / 2];
    let secret = digest(&SHA256, archive);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        CONTENT_DIGEST_ROUNDS,
        salt.as_bytes(),
        secret.as_ref(),
        &mut derived,
    );
    short_digest(&derived, CONTENT_DIGITS)
}

/// Returns a digest of the names and contents of the files with this role, or `None` if the archive has none.
pub fn files_digest(archive: &ProjectArchive, role: FileRole) -> Option<String> {
    let files = archive
        .entries
        .iter()
        .filter(|(_, entry)| entry.content != ProjectContent::Folder && entry.role == role);
    let files: Vec<_> = files.map(|(path, entry)| (path, entry.content.without_inline_bytes())).collect();
    (!files.is_empty()).then(|| content_digest("", false, &codec::encode(&files)))
}

impl fmt::Display for ProjectFolderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.files-{}-{}", self.service, self.target, self.content)
    }
}

/// The files in which the writable project folders of a task differ from the project, by the name of the folder. The list
/// of an unchanged folder is empty. The name of the mounted file or folder itself is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedFiles {
    pub folders: BTreeMap<String, Vec<String>>,
}

impl ChangedFiles {
    /// Drops everything that exceeds the limits, because every manager stores the result.
    pub fn bounded(self) -> Self {
        let cut = |name: &String| {
            let end = (0..=CHANGED_NAME_BYTES_MAX.min(name.len())).rfind(|end| name.is_char_boundary(*end));
            name[..end.unwrap_or_default()].to_owned()
        };
        let mut folders = BTreeMap::new();
        let mut bytes = 0;
        for (folder, files) in self.folders.iter().take(WRITABLE_MOUNTS_MAX) {
            let mut kept: Vec<String> = Vec::new();
            for file in files.iter().take(CHANGED_FILES_MAX).map(cut) {
                bytes += if kept.is_empty() { 0 } else { file.len() };
                if kept.is_empty() || bytes <= CHANGED_NAMES_BYTES_MAX {
                    kept.push(file);
                }
            }
            folders.insert(cut(folder), kept);
        }
        Self { folders }
    }

    /// Returns the folders that have changes.
    pub fn changed_folders(&self) -> impl Iterator<Item = &String> {
        self.folders.iter().filter(|(_, files)| !files.is_empty()).map(|(folder, _)| folder)
    }
}

/// Returns `true` if the tasks of this spec can change project files.
pub fn has_writable_files(spec: &ContainerSpec) -> bool {
    spec.mounts.iter().any(|mount| mount.kind == MountKind::Project && !mount.read_only)
}

/// Returns `true` if the specs have different project files in their volumes. All tasks with such a volume see the files
/// of the task that has started last.
pub fn has_other_shared_files(one: &ContainerSpec, other: &ContainerSpec) -> bool {
    let mut volumes =
        one.mounts.iter().filter(|mount| mount.kind == MountKind::Volume && project_path(mount).is_some());
    volumes.any(|volume| {
        let version = |spec: &ContainerSpec| {
            spec.configs
                .iter()
                .find(|config| config.target.as_ref() == Some(&volume.target))
                .map(|config| config.version)
        };
        version(one) != version(other)
    })
}

/// Returns the first hexadecimal digits of a SHA-256 digest.
pub fn short_digest(bytes: &[u8], digits: usize) -> String {
    to_hex(&digest(&SHA256, bytes).as_ref()[..digits / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_a_single_folder_are_valid() {
        let name = ProjectFolderName::new("shop_web", "/etc/nginx", false, b"archive");
        assert_eq!(ProjectFolderName::parse(&name.to_string()), Some(name.clone()));
        assert!(name.has_target("/etc/nginx") && !name.has_target("/etc"));
        assert!(name.has_content(false, b"archive"));
        assert!(!name.has_content(true, b"archive") && !name.has_content(false, b"other"));
        #[rustfmt::skip]
        let cases = [ // name, whether it is valid
            ("web.files-01234567-0123456789abcdef",        true),
            ("web.other-01234567-0123456789abcdef",        false),
            (".files-01234567-0123456789abcdef",           false),
            ("/etc/web.files-01234567-0123456789abcdef",   false),
            ("web.files-../../..-0123456789abcdef",        false),
            ("web.files-01234567-0123456789abcdef/..",     false),
            ("{{x}}.files-01234567-0123456789abcdef",      false),
        ];
        for (text, expected) in cases {
            assert_eq!(ProjectFolderName::parse(text).is_some(), expected, "{text}");
        }
    }

    #[test]
    fn reports_are_small_but_keep_a_name_for_each_folder() {
        let long = |number: usize| format!("{number}{}", "ä".repeat(500));
        let folders = (0..100).map(|number| (long(number), (0..100).map(long).collect())).collect();
        let bounded = ChangedFiles { folders }.bounded();
        assert!(codec::encoded_bytes(&bounded) < 10_000);
        assert_eq!(bounded.changed_folders().count(), WRITABLE_MOUNTS_MAX);
    }
}
