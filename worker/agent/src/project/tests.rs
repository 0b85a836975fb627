//! Tests of project folders on a real file system.

use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::sync::LazyLock;

use model::object::project_archive::{ProjectContent, ProjectEntry};
use system::blob::BlobFolder;

use super::*;

fn archive() -> Vec<u8> {
    let entries = [
        ("", 0o755, ProjectContent::Folder),
        ("conf", 0o750, ProjectContent::Folder),
        ("conf/site", 0o640, ProjectContent::File(b"one".into())),
        ("link", 0o777, ProjectContent::Link("conf/site".into())),
        ("tool", 0o6755, ProjectContent::File(b"#!/bin/sh".into())),
    ];
    let entries = entries.map(|(path, mode, content)| {
        (path.into(), ProjectEntry { role: Default::default(), mode, user: 7, group: 8, content })
    });
    codec::encode(&ProjectArchive { entries: entries.into(), blobs: None })
}

fn name() -> ProjectFolderName {
    static NAME: LazyLock<ProjectFolderName> =
        LazyLock::new(|| ProjectFolderName::new("web", "/app", false, &archive()));
    NAME.clone()
}

/// Provides the folder to a task, and returns the path of its content.
fn provide(folders: &ProjectFolders, task: u128) -> PathBuf {
    let claim = FolderClaim {
        name: name().to_string(),
        version: name().to_string(),
        is_writable: true,
        mount_points: ["nested".into()].into(),
    };
    folders.provide(TaskId(task), &[(claim, &archive())]).unwrap();
    folders.content(&name().to_string())
}

#[test]
fn owners_modes_and_links_are_kept_but_not_setuid() {
    let root = tempfile::tempdir().unwrap();
    let top = provide(&ProjectFolders::new(root.path().join("projects")), 1);
    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
    assert_eq!(["conf", "conf/site", "tool"].map(|path| mode(&top.join(path))), [0o750, 0o640, 0o755]);
    assert_eq!(mode(&root.path().join("projects")), 0o700);
    assert_eq!(fs::read_link(top.join("link")).unwrap(), Path::new("conf/site"));
    if nix::unistd::geteuid().is_root() {
        let owner =
            |path| fs::symlink_metadata(top.join(path)).map(|found| (found.uid(), found.gid())).unwrap();
        assert_eq!(["conf", "link", "tool"].map(owner), [(7, 8); 3]);
    }
}

#[test]
fn only_changed_folders_outlive_their_last_task() {
    type FolderEdit = fn(&Path) -> io::Result<()>;
    #[rustfmt::skip]
    let cases: [(FolderEdit, &[&str]); 10] = [
        (|_| Ok(()),                                                                 &[]),
        (|top| fs::write(top.join("conf/site"), "one"),                              &[]),
        (|top| fs::set_permissions(top.join("tool"), fs::Permissions::from_mode(0o700)), &[]),
        (|top| fs::create_dir_all(top.join("new/empty")),                            &[]),
        (|top| fs::write(top.join("nested"), ""),                                    &[]),
        (|top| fs::write(top.join("conf/site"), "two"),                              &["conf/site"]),
        (|top| fs::write(top.join("conf/installed"), ""),                            &["conf/installed"]),
        (|top| fs::remove_file(top.join("tool")),                                    &["tool"]),
        (|top| symlink("/", top.join("root")),                                       &["root"]),
        (|top| fs::remove_dir_all(top.join("conf")).and_then(|()| symlink("/etc", top.join("conf"))), &["conf", "conf/site"]),
    ];
    for (edit, expected) in cases {
        let root = tempfile::tempdir().unwrap();
        let folders = ProjectFolders::new(root.path().into());
        let changes = |has_ended| folders.changes(TaskId(1), has_ended).unwrap().unwrap().folders;
        let top = provide(&folders, 1);
        assert!(changes(false)[&name().to_string()].is_empty());
        edit(&top).unwrap();
        provide(&folders, 2);
        assert_eq!(changes(true)[&name().to_string()], expected);
        folders.release(TaskId(1)).unwrap();
        assert!(folders.delete(&name()).is_err() && top.exists(), "another task uses the folder");
        folders.release(TaskId(2)).unwrap();
        assert_eq!((top.exists(), folders.tasks().unwrap()), (!expected.is_empty(), vec![]), "{expected:?}");
        folders.delete(&name()).unwrap();
        assert!(!top.exists());
    }
}

#[test]
fn volume_is_filled_once_and_only_if_it_is_empty() {
    for has_data in [false, true] {
        let volume = tempfile::tempdir().unwrap();
        let (data, blobs) = (volume.path().join("_data"), BlobFolder::new(volume.path().join("blobs")));
        fs::create_dir(&data).unwrap();
        if has_data {
            fs::write(data.join("rows"), "1").unwrap();
        }
        seed_volume(&data, &archive(), &blobs).unwrap();
        assert_eq!((data.join("rows").exists(), data.join("tool").exists()), (has_data, !has_data));
        fs::remove_dir_all(&data).and_then(|()| fs::create_dir(&data)).unwrap();
        seed_volume(&data, &archive(), &blobs).unwrap();
        assert!(!data.join("tool").exists(), "a task has deleted the files on purpose");
    }
}

#[test]
fn large_files_are_unpacked_from_their_blobs_and_compared_by_digest() {
    let mut archive = ProjectArchive::decode(&archive()).unwrap();
    let video = b"0123456".repeat(200_000);
    archive.entries.get_mut("conf/site").unwrap().content = ProjectContent::File(video.clone());
    let blobs = archive.move_content_to_blobs();
    let archive = codec::encode(&archive);
    let name = ProjectFolderName::new("web", "/app", false, &archive).to_string();
    let claim =
        FolderClaim { version: name.clone(), name: name.clone(), is_writable: true, mount_points: [].into() };
    let root = tempfile::tempdir().unwrap();
    let folders = ProjectFolders::new(root.path().into());
    let provide = || folders.provide(TaskId(1), &[(claim.clone(), &archive)]);
    let (top, changes) =
        (folders.content(&name), || folders.changes(TaskId(1), true).unwrap().unwrap().folders);

    folders.downloads().write(&blobs[0]).unwrap();
    assert_eq!((provide().unwrap_err().kind(), top.exists()), (io::ErrorKind::NotFound, false));
    folders.downloads().write(&blobs[1]).unwrap();
    provide().unwrap();
    assert!(fs::read(top.join("conf/site")).unwrap() == video);
    assert_eq!(fs::read(top.join("tool")).unwrap(), b"#!/bin/sh");
    assert!(changes()[&name].is_empty());
    fs::write(top.join("conf/site"), vec![0; video.len()]).unwrap();
    assert_eq!(changes()[&name], ["conf/site"]);
}
