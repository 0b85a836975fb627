//! Tests of the files that tasks get: their content, their permissions, and how they are replaced.

use std::os::unix::fs::MetadataExt;

use model::object::PayloadKind;
use model::object::sensitive::SensitiveBytes;

use super::*;

/// Returns a store in `/dev/shm`, which is in memory. The tests therefore do not need to mount a tmpfs.
fn files() -> (tempfile::TempDir, Arc<TaskFiles>) {
    let folder = tempfile::tempdir_in("/dev/shm").expect("/dev/shm exists on every Linux system");
    let files = TaskFiles::new(folder.path().join("node"));
    (folder, files)
}

fn file(target: &str, data: &str) -> TaskFile {
    TaskFile {
        kind: PayloadKind::Secret,
        name: "key".into(),
        target: target.into(),
        uid: nix::unistd::geteuid().as_raw(),
        gid: nix::unistd::getegid().as_raw(),
        mode: 0o440,
        refresh: None,
        data: SensitiveBytes::new(data.into()),
    }
}

fn refreshing(target: &str, data: &str, signal: &str) -> TaskFile {
    TaskFile { refresh: Some(signal.into()), ..file(target, data) }
}

const TASK: TaskId = TaskId(5);

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

#[test]
fn files_have_requested_owner_and_mode() {
    let (_folder, files) = files();
    let mut owned = file("a/b", "deep");
    if nix::unistd::geteuid().is_root() {
        (owned.uid, owned.gid, owned.mode) = (1234, 5678, 0o400);
    }
    files.write_files_now(TASK, &[file("key", "value"), owned.clone()], FileConsumer::Engine).unwrap();
    let task = files.folder(TASK);
    assert_eq!(fs::read(task.join("secrets/key")).unwrap(), b"value");
    assert_eq!((mode(&task), mode(&task.join("secrets/key"))), (0o700, 0o440));
    let found = fs::metadata(task.join("secrets/a/b")).unwrap();
    assert_eq!((found.uid(), found.gid(), found.mode() & 0o7777), (owned.uid, owned.gid, owned.mode));
    assert_eq!(fs::read_dir(task.join("new")).unwrap().count(), 0);
    assert_eq!(files.tasks(), [TASK]);
    files.close();
    assert!(files.tasks().is_empty() && !task.exists());
}

#[test]
fn setuid_and_setgid_are_ignored() {
    let (_folder, files) = files();
    let tool = TaskFile { mode: 0o6755, ..file("tool", "#!/bin/sh") };
    files.write_files_now(TASK, &[tool], FileConsumer::Process(None)).unwrap();
    assert_eq!(mode(&files.folder(TASK).join("secrets/tool")), 0o755);
}

#[test]
fn process_task_owns_its_folders() {
    let (_folder, files) = files();
    let owner = nix::unistd::geteuid().is_root().then_some(FileOwner { user: 1234, group: 5678 });
    let mut config = file("app.conf", "config");
    config.kind = PayloadKind::Config;
    files.write_files_now(TASK, &[file("key", "value"), config], FileConsumer::Process(owner)).unwrap();
    let task = files.folder(TASK);
    for folder in ["secrets", "configs"] {
        let found = fs::metadata(task.join(folder)).unwrap();
        assert_eq!(found.mode() & 0o7777, 0o700);
        assert!(owner.is_none_or(|owner| (found.uid(), found.gid()) == (owner.user, owner.group)));
    }
    assert_eq!(mode(&task), 0o711);
}

#[test]
fn only_refreshing_files_are_replaced() {
    let (_folder, files) = files();
    let first = [file("fixed", "one"), refreshing("live", "one", "SIGHUP"), refreshing("quiet", "one", "")];
    files.write_files_now(TASK, &first, FileConsumer::Engine).unwrap();
    let secrets = files.folder(TASK).join("secrets");
    let inode = |name: &str| fs::metadata(secrets.join(name)).unwrap().ino();
    let before = [inode("fixed"), inode("live")];
    files.write_files_now(TASK, &first, FileConsumer::Engine).unwrap();
    assert_eq!([inode("fixed"), inode("live")], before, "unchanged files must not be replaced");
    assert!(files.refresh_now(TASK, &first).unwrap().is_empty());

    let mut reader = File::open(secrets.join("live")).unwrap();
    let second =
        [file("fixed", "two"), refreshing("live", "longer", "SIGHUP"), refreshing("quiet", "two", "")];
    assert_eq!(files.refresh_now(TASK, &second).unwrap(), ["SIGHUP"]);
    let read = |name: &str| fs::read_to_string(secrets.join(name)).unwrap();
    assert_eq!([read("fixed"), read("live"), read("quiet")], ["one", "longer", "two"]);
    let mut old = String::new();
    reader.read_to_string(&mut old).unwrap();
    assert_eq!(old, "one", "an open file keeps its old content");

    assert_eq!(
        files.refresh_now(TASK, &second).unwrap(),
        ["SIGHUP"],
        "the signal is due until it is confirmed"
    );
    files.signals_sent(TASK);
    assert!(files.refresh_now(TASK, &second).unwrap().is_empty());
}

#[test]
fn symbolic_links_are_not_followed() {
    let (folder, files) = files();
    let elsewhere = folder.path().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    files.write_files_now(TASK, &[refreshing("a/b", "one", "")], FileConsumer::Process(None)).unwrap();
    let secrets = files.folder(TASK).join("secrets");
    fs::rename(secrets.join("a"), secrets.join("away")).unwrap();
    std::os::unix::fs::symlink(&elsewhere, secrets.join("a")).unwrap();
    assert!(files.refresh_now(TASK, &[refreshing("a/b", "two", "")]).is_err());
    assert_eq!(fs::read_dir(&elsewhere).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root"]
fn folder_of_another_user_is_rejected() {
    let (folder, files) = files();
    let root = folder.path().join("node");
    fs::create_dir(&root).unwrap();
    std::os::unix::fs::chown(&root, Some(1234), Some(1234)).unwrap();
    let refused = files.write_files_now(TASK, &[file("key", "value")], FileConsumer::Engine);
    assert!(matches!(refused, Err(RunError::Fatal(reason)) if reason.contains("another user owns it")));
}

#[test]
fn secrets_are_never_written_to_disk() {
    let folder = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let root = folder.path().join("node");
    let files = TaskFiles::new(root.clone());
    match files.write_files_now(TASK, &[file("key", "value")], FileConsumer::Engine) {
        Ok(()) => {
            let kind = nix::sys::statfs::statfs(&root).unwrap().filesystem_type();
            assert_eq!(kind, nix::sys::statfs::TMPFS_MAGIC);
            let again = TaskFiles::new(root.clone());
            again.write_files_now(TaskId(6), &[file("key", "value")], FileConsumer::Engine).unwrap();
            assert_eq!(again.tasks(), [TASK, TaskId(6)], "a restarted daemon finds the files");
            again.close();
            assert!(!root.exists(), "the tmpfs must be unmounted");
        }
        Err(RunError::Fatal(reason)) => assert!(reason.contains("--secrets-dir"), "{reason}"),
        Err(other) => panic!("{other}"),
    }
}
