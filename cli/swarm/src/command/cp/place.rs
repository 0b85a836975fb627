//! Decides where a copy is created, by the rules of `docker cp`. Pure.
//!
//! | target            | copy of a file     | copy of a directory | copy of the content (`DIR/.`) |
//! |-------------------|--------------------|---------------------|-------------------------------|
//! | a directory       | in the target      | in the target       | in the target                 |
//! | a file            | replaces the file  | error               | error                         |
//! | missing           | gets this name     | gets this name      | gets this name                |
//! | missing, with `/` | error              | gets this name      | gets this name                |
//!
//! The same rules apply to local paths and to paths in tasks.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

/// The file or directory that is copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopySource {
    /// Name of the copy in an existing directory. `None` if only the content of the source directory is copied.
    pub name: Option<OsString>,
    pub is_folder: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingTarget {
    Missing,
    File,
    Folder,
}

/// Location of the copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyPlace {
    /// Existing directory in which the copy is created.
    pub folder: PathBuf,
    /// Name of the copy in `folder`. `None` if the content of the source is copied directly into `folder`.
    pub name: Option<OsString>,
}

/// Returns where the copy of `source` must be created, or an error message if the copy is not possible. `target` is the
/// path that the user has specified, and `existing` is what exists at this path.
pub fn place(source: &CopySource, target: &Path, existing: ExistingTarget) -> anyhow::Result<CopyPlace> {
    let shown = target.display();
    match existing {
        ExistingTarget::Folder => {
            return Ok(CopyPlace { folder: target.to_owned(), name: source.name.clone() });
        }
        ExistingTarget::File if source.is_folder => {
            anyhow::bail!("cannot copy a directory to {shown}, which is a file. Choose another target");
        }
        ExistingTarget::File if requires_folder(target) => anyhow::bail!("{shown} is not a directory"),
        ExistingTarget::Missing if !source.is_folder && requires_folder(target) => {
            anyhow::bail!(
                "the directory {shown} does not exist. Create it first, or omit the / at the end to use the path as the name of the copy"
            );
        }
        ExistingTarget::File | ExistingTarget::Missing => {}
    }
    let Some(name) = target.file_name() else { anyhow::bail!("{shown} does not exist") };
    let folder = target.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(CopyPlace { folder: folder.to_owned(), name: Some(name.to_owned()) })
}

/// Returns `true` if a path can only refer to a directory, because it ends in `/` or `/.`.
fn requires_folder(path: &Path) -> bool {
    let path = path.as_os_str().as_bytes();
    path.ends_with(b"/") || path.ends_with(b"/.")
}

/// Returns `true` if a source path refers to the content of a directory, because its last part is `.`.
pub fn is_content(path: &OsStr) -> bool {
    path.as_bytes() == b"." || path.as_bytes().ends_with(b"/.")
}

/// Returns the short form of a path in a task, without `.` and with `..` only at the start.
///
/// A relative path stays relative, because its start depends on the task: the working directory of a process, or the
/// root directory of a container. A trailing `/` or `/.` is kept, because it changes the meaning of the path.
pub fn path_in_container(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in Path::new(path).components() {
        match part {
            Component::ParentDir if !is_absolute && parts.last().is_none_or(|last| *last == "..") => {
                parts.push("..");
            }
            Component::ParentDir => drop(parts.pop()),
            Component::Normal(part) => parts.extend(part.to_str()),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    let end = match parts.last() {
        None => ".",
        Some(last) if *last == ".." || is_content(path.as_ref()) => "/.",
        Some(_) if path.ends_with('/') => "/",
        Some(_) => "",
    };
    let start = if is_absolute { "/" } else { "" };
    format!("{start}{}{end}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_placed_as_docker_cp_places_them() {
        use ExistingTarget::{File, Folder, Missing};
        let (file, folder, content) = ((Some("src"), false), (Some("src"), true), (None, true));
        #[rustfmt::skip]
        let cases = [ // source, target, what exists there, directory and name of the copy
            (file,    "/to",    Folder,  Some(("/to", Some("src")))),
            (file,    "/to/",   Folder,  Some(("/to/", Some("src")))),
            (file,    "/to",    File,    Some(("/", Some("to")))),
            (file,    "/to/",   File,    None),
            (file,    "a/to",   Missing, Some(("a", Some("to")))),
            (file,    "to",     Missing, Some((".", Some("to")))),
            (file,    "/to/",   Missing, None),
            (file,    "/to/.",  Missing, None),
            (folder,  "/to",    Folder,  Some(("/to", Some("src")))),
            (folder,  "/to",    File,    None),
            (folder,  "/to",    Missing, Some(("/", Some("to")))),
            (folder,  "/to/",   Missing, Some(("/", Some("to")))),
            (folder,  "/a/..",  Missing, None),
            (content, "/to",    Folder,  Some(("/to", None))),
            (content, "/to",    File,    None),
            (content, "/to",    Missing, Some(("/", Some("to")))),
            (content, "/to/.",  Missing, Some(("/", Some("to")))),
        ];
        for ((name, is_folder), target, existing, expected) in cases {
            let source = CopySource { name: name.map(OsString::from), is_folder };
            let expected = expected
                .map(|(folder, name)| CopyPlace { folder: folder.into(), name: name.map(OsString::from) });
            let placed = place(&source, Path::new(target), existing);
            assert_eq!(placed.ok(), expected, "{source:?} to {target} ({existing:?})");
        }
    }

    #[test]
    fn paths_in_containers_are_shortened() {
        #[rustfmt::skip]
        let cases = [
            ("/a/b",       "/a/b"), ("/a//b/",   "/a/b/"), ("/a/./b/.", "/a/b/."), ("/../a/../b", "/b"),
            ("/",          "/."),   ("/a/..",    "/."),
            // Relative paths stay relative. In a process task, they start in its working directory.
            ("a",          "a"),    ("./a//b/",  "a/b/"),  ("a/b/.",    "a/b/."),  ("../a/../b",  "../b"),
            ("",           "."),    (".",        "."),     ("a/..",     "."),      ("a/../..",    "../."),
        ];
        for (path, expected) in cases {
            assert_eq!(path_in_container(path), expected, "{path}");
        }
    }
}
