//! Determines where a task's secrets and configs are stored on the node, and at which path the task sees them.
//!
//! Pure. The target of a secret is relative to `/run/secrets`, and the target of a config is relative to `/`. Absolute
//! targets are supported, too. On the node, the files are stored in the task's folder, and no target can point outside
//! of it:
//!
//! ```text
//! <task>/secrets/<target>    visible at /run/secrets/<target>
//!        configs/<target>    visible at /<target>
//!        at/<folder>/<name>  visible at /<folder>/<name>
//! ```
//!
//! A file that may be refreshed is replaced by a new file, so that the task never reads partial content. A mount of a
//! single file would continue to show the old file, so the whole folder is mounted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use model::object::PayloadKind;

use super::super::TaskFile;

/// Maximum length of the path at which a task finds a secret or config.
const FILE_TARGET_BYTES_MAX: usize = 1024;
/// Maximum length of each name in the path of a secret or config.
const FILE_NAME_BYTES_MAX: usize = 255;

/// Folder in which containers find their secrets.
const SECRETS: &str = "/run/secrets";

/// Folders whose content a container needs, so that no mount may hide it. A secret or config that can be refreshed
/// needs a mount of its whole folder, and is therefore not allowed directly in these folders.
const PROTECTED_FOLDERS: [&str; 16] = [
    "/bin", "/boot", "/dev", "/etc", "/home", "/lib", "/lib64", "/opt", "/proc", "/root", "/run", "/sbin",
    "/sys", "/tmp", "/usr", "/var",
];

/// Folder of the container to which the target of a secret or config is relative.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetRoot {
    Secrets,
    Configs,
    /// An absolute folder, without the leading `/`.
    Absolute(String),
}

/// Location of a secret or config on the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileLocation<'a> {
    pub file: &'a TaskFile,
    pub root: TargetRoot,
    /// Path of the secret or config, relative to `root`.
    pub path: String,
}

/// A file or folder that is mounted into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileMount {
    /// Path on the node. Relative to the task's folder in this module, but absolute in the result of
    /// `TaskFiles::mounts`.
    pub source: PathBuf,
    pub target: String,
}

impl TargetRoot {
    /// Returns the path of this folder on the node, relative to the task's folder.
    pub fn folder(&self) -> PathBuf {
        match self {
            TargetRoot::Secrets => "secrets".into(),
            TargetRoot::Configs => "configs".into(),
            TargetRoot::Absolute(folder) => Path::new("at").join(folder),
        }
    }

    /// Returns the path of this folder inside the container.
    fn container_path(&self) -> String {
        match self {
            TargetRoot::Secrets => SECRETS.into(),
            TargetRoot::Configs => "/".into(),
            TargetRoot::Absolute(folder) => format!("/{folder}"),
        }
    }
}

impl FileLocation<'_> {
    /// Returns the path of the file on the node, relative to the task's folder.
    pub fn source(&self) -> PathBuf {
        self.root.folder().join(&self.path)
    }
}

/// Returns the locations of all secrets and configs of a task. The error names a file with an invalid or conflicting
/// target.
pub fn file_locations(files: &[TaskFile]) -> anyhow::Result<Vec<FileLocation<'_>>> {
    let spots = files.iter().map(file_location).collect::<Result<Vec<_>, _>>()?;
    let mut taken: BTreeMap<PathBuf, &FileLocation> = BTreeMap::new();
    for spot in &spots {
        if let Some(other) = taken.insert(spot.source(), spot) {
            bail!(conflict(spot, other));
        }
    }
    for spot in &spots {
        let source = spot.source();
        if let Some(other) = source.ancestors().skip(1).find_map(|above| taken.get(above)) {
            bail!(conflict(spot, other));
        }
    }
    Ok(spots)
}

/// Returns the mounts that make all secrets and configs of a task visible in its container.
pub fn mounts(files: &[TaskFile]) -> anyhow::Result<Vec<FileMount>> {
    let mut homes: BTreeMap<TargetRoot, Vec<FileLocation>> = BTreeMap::new();
    for spot in file_locations(files)? {
        homes.entry(spot.root.clone()).or_default().push(spot);
    }
    let mut mounts = Vec::new();
    for (home, spots) in homes {
        let seen = home.container_path();
        if let Some(refreshed) = spots.iter().find(|spot| spot.file.refresh.is_some()) {
            if seen == "/" || PROTECTED_FOLDERS.contains(&seen.as_str()) {
                let what = file_label(refreshed.file);
                bail!(
                    "{what} is refreshed in place and therefore needs its own folder instead of {seen}: give it a target \
                     such as /etc/{name}/{name}",
                    name = refreshed.file.name
                );
            }
            mounts.push(FileMount { source: home.folder(), target: seen });
        } else {
            let above = seen.trim_end_matches('/');
            let mount = |spot: &FileLocation| FileMount {
                source: spot.source(),
                target: format!("{above}/{}", spot.path),
            };
            mounts.extend(spots.iter().map(mount));
        }
    }
    Ok(mounts)
}

/// Returns the kind and name of a file for messages, such as `secret key`.
pub fn file_label(file: &TaskFile) -> String {
    format!("{} {}", file.kind, file.name)
}

fn conflict(one: &FileLocation, other: &FileLocation) -> String {
    format!(
        "{} and {} have a conflicting target: '{}'",
        file_label(one.file),
        file_label(other.file),
        one.file.target
    )
}

fn file_location(file: &TaskFile) -> anyhow::Result<FileLocation<'_>> {
    let target = &file.target;
    let invalid =
        |why: &str| anyhow!("{} has the invalid target '{}': {why}", file_label(file), target.escape_debug());
    if target.len() > FILE_TARGET_BYTES_MAX {
        return Err(invalid("it is too long"));
    }
    let names: Vec<&str> = target.split('/').filter(|name| !name.is_empty() && *name != ".").collect();
    let Some((name, folders)) = names.split_last() else { return Err(invalid("it contains no file name")) };
    if target.ends_with('/') {
        return Err(invalid("it ends with a slash"));
    }
    if names.contains(&"..") {
        return Err(invalid("it contains '..'"));
    }
    if names.iter().any(|name| name.len() > FILE_NAME_BYTES_MAX || name.contains('\0')) {
        return Err(invalid("it contains an invalid file name"));
    }
    let relative = |home, path: &[&str]| FileLocation { file, root: home, path: path.join("/") };
    let secrets: Vec<&str> = SECRETS.split('/').skip(1).collect();
    Ok(match (file.kind, target.starts_with('/')) {
        (PayloadKind::Secret, false) => relative(TargetRoot::Secrets, &names),
        (PayloadKind::Config, false) => relative(TargetRoot::Configs, &names),
        // An absolute target below `/run/secrets` has the same location as the corresponding relative target of a
        // secret.
        (_, true) if names.len() > secrets.len() && names.starts_with(&secrets) => {
            relative(TargetRoot::Secrets, &names[secrets.len()..])
        }
        (_, true) if folders.is_empty() => relative(TargetRoot::Configs, &names),
        (_, true) => relative(TargetRoot::Absolute(folders.join("/")), &[name]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::sensitive::SensitiveBytes;
    use proptest::prelude::*;

    fn file(kind: PayloadKind, target: &str, refresh: bool) -> TaskFile {
        TaskFile {
            kind,
            name: "key".into(),
            target: target.into(),
            uid: 0,
            gid: 0,
            mode: 0o444,
            refresh: refresh.then(String::new),
            data: SensitiveBytes::new(Vec::new()),
        }
    }

    #[test]
    fn targets_determine_location_and_container_path() {
        use PayloadKind::{Config, Secret};
        #[rustfmt::skip]
        let cases = [ // columns: kind, target, path in the task's folder, path in the container
            (Secret, "key",              "secrets/key",    "/run/secrets/key"),
            (Secret, "a/./b",            "secrets/a/b",    "/run/secrets/a/b"),
            (Secret, "/run/secrets/key", "secrets/key",    "/run/secrets/key"),
            (Secret, "/etc/app/key",     "at/etc/app/key", "/etc/app/key"),
            (Secret, "/key",             "configs/key",    "/key"),
            (Config, "app.conf",         "configs/app.conf", "/app.conf"),
            (Config, "/app.conf",        "configs/app.conf", "/app.conf"),
            (Config, "etc/app.conf",     "configs/etc/app.conf", "/etc/app.conf"),
            (Config, "/etc//app/a.conf", "at/etc/app/a.conf", "/etc/app/a.conf"),
        ];
        for (kind, target, source, seen) in cases {
            let files = [file(kind, target, false)];
            let mount = FileMount { source: source.into(), target: seen.into() };
            assert_eq!(mounts(&files).unwrap(), [mount], "{target}");
        }
    }

    #[test]
    fn folder_of_refreshed_file_is_mounted() {
        use PayloadKind::{Config, Secret};
        let files = [file(Secret, "a", false), file(Secret, "b", true), file(Config, "/etc/app/c", true)];
        let mount = |source: &str, target: &str| FileMount { source: source.into(), target: target.into() };
        let expected = vec![mount("secrets", "/run/secrets"), mount("at/etc/app", "/etc/app")];
        assert_eq!(mounts(&files).unwrap(), expected);
        for target in ["c", "/c", "/etc/c"] {
            let error = mounts(&[file(Config, target, true)]).unwrap_err().to_string();
            assert!(error.contains("give it a target such as /etc/key/key"), "{error}");
        }
    }

    #[test]
    fn invalid_and_conflicting_targets_are_rejected() {
        let secret = |target: &str| file(PayloadKind::Secret, target, false);
        let (long, name) = ("a/".repeat(600), "a".repeat(300));
        for target in ["", "/", ".", "a/", "../a", "a/../../b", "/run/secrets/../../a", "a\0b", &long, &name]
        {
            assert!(file_locations(&[secret(target)]).is_err(), "{target:?}");
        }
        for (one, other) in [("a", "/run/secrets/a"), ("a", "a/b"), ("/c/d", "/c/d/e")] {
            let error = file_locations(&[secret(one), secret(other)]).unwrap_err().to_string();
            assert!(error.contains("conflicting target"), "{error}");
        }
        assert!(file_locations(&[secret("a"), secret("ab/c")]).is_ok());
    }

    proptest! {
        #[test]
        fn no_target_leaves_task_folder(target in "[a./]{0,12}", config: bool) {
            let kind = if config { PayloadKind::Config } else { PayloadKind::Secret };
            if let Ok(spots) = file_locations(&[file(kind, &target, false)]) {
                let source = spots[0].source();
                let plain = |part| matches!(part, std::path::Component::Normal(_));
                prop_assert!(source.components().count() > 1 && source.components().all(plain), "{:?}", source);
            }
        }
    }
}
