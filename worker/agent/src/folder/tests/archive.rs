//! Tests of the files of backups: complete, damaged and forged ones.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use model::random::{Random, SeededRandom};
use model::wire::volumes::{ExtendedAttribute, FileAttributes, VolumeRecord};
use rustix::fs::XattrFlags;
use system::backup::age_key::{PrivateBackupKey, PublicBackupKey};
use system::backup::tar_writer::{TarEntry, TarEntryKind, write_end, write_entry};
use system::backup::volume_file;

use super::pack::{create_all_kinds, describe};
use crate::folder::archive;
use crate::folder::extract::extract;
use crate::folder::pack::{FolderPacker, PackPass, RecordSink};

fn archived(folder: &Path) -> Vec<u8> {
    let mut archive = Vec::new();
    archive::write(&mut archive, &["data".into()], &[folder.into()], &|_| Ok(())).unwrap();
    archive
}

/// Returns an archive with the folder `data` and these entries.
fn forged(entries: &[TarEntry]) -> Vec<u8> {
    let mut archive = Vec::new();
    for entry in [entry("data", TarEntryKind::Folder)].iter().chain(entries) {
        write_entry(&mut archive, entry, |_| Ok(())).unwrap();
    }
    write_end(&mut archive).unwrap();
    archive
}

fn entry(path: &str, kind: TarEntryKind) -> TarEntry {
    let (user, group) = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
    TarEntry {
        path: path.into(),
        kind,
        attributes: FileAttributes { mode: 0o755, user, group, ..Default::default() },
    }
}

fn empty_file(path: &str) -> TarEntry {
    entry(path, TarEntryKind::File { size: 0, parts: Vec::new() })
}

/// Extracts an archive, and returns the content of its file `rows`.
fn extracted(archive: impl io::Read, is_trusted: bool) -> io::Result<Vec<u8>> {
    let top = tempfile::tempdir_in("/dev/shm")?;
    extract(archive, &[top.path().join("new")], is_trusted, &|| Ok(()))?;
    fs::read(top.path().join("new/rows"))
}

#[test]
fn swarm_and_gnu_tar_restore_all_kinds_of_files_and_attributes() {
    let top = tempfile::tempdir().unwrap();
    let [original, by_swarm, by_tar] = ["original", "new", "data"].map(|name| top.path().join(name));
    create_all_kinds(&original);
    let _ = rustix::fs::setxattr(original.join("a"), "user.a=%3D", b"\n1 =\n", XattrFlags::empty()); // may be unsupported
    let holes = File::create(original.join("holes")).unwrap();
    for offset in [0, 1 << 20, 1 << 30] {
        holes.write_all_at(b"row", offset).unwrap();
    }
    holes.set_len(1 << 31).unwrap();
    holes.set_modified(UNIX_EPOCH - Duration::from_millis(1_250)).unwrap();
    let archive = archived(&original);

    extract(&archive[..], std::slice::from_ref(&by_swarm), true, &|| Ok(())).unwrap();
    fs::write(top.path().join("archive"), archive).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xpf", "archive", "--xattrs", "--xattrs-include=*"]).current_dir(top.path());
    assert!(tar.status().unwrap().success());
    for copy in [by_swarm, by_tar] {
        assert_eq!(describe(&copy), describe(&original), "{copy:?}");
        for (name, offset, text) in
            [("holes", 1 << 20, b"row"), ("holes", 1 << 30, b"row"), ("sparse", 1 << 40, b"end")]
        {
            let file = File::open(copy.join(name)).unwrap();
            let mut found = [0; 3];
            file.read_exact_at(&mut found, offset).unwrap();
            assert!(&found == text && file.metadata().unwrap().blocks() < 4_096, "{copy:?} {name}");
            assert_eq!(file.metadata().unwrap().len(), fs::metadata(original.join(name)).unwrap().len());
        }
    }
}

#[test]
fn only_a_complete_and_unchanged_backup_is_restored() {
    let (folder, key) = (tempfile::tempdir().unwrap(), PrivateBackupKey::generate());
    let mut rows = vec![0; 140_000];
    SeededRandom::new(1, "rows").fill(&mut rows);
    fs::write(folder.path().join("rows"), &rows).unwrap();
    let public = PublicBackupKey::parse(&key.public_text()).unwrap();
    let content = |output: &mut dyn Write| output.write_all(&archived(folder.path()));
    let backup = volume_file::write(Vec::new(), &public, "name", content).unwrap();
    let restored = |backup: &[u8], name| {
        extracted(volume_file::open(backup, &key.file_key(backup).map_err(io::Error::other)?, name)?, false)
    };
    assert!(restored(&backup, "name").unwrap() == rows);
    assert!(restored(&backup, "other").unwrap_err().to_string().contains("renamed"));
    // The encryption works in pieces of 64 KiB. One of the cuts is exactly between two of them.
    let start = backup.windows(5).position(|bytes| bytes == b"\n--- ").unwrap() + 49 + 16;
    for at in [0, 50, start, start + 65_552, start + 2 * 65_552, backup.len() / 2, backup.len() - 1] {
        assert!(restored(&backup[..at], "name").is_err(), "cut at {at}");
        let mut changed = backup.clone();
        changed[at] ^= 1;
        assert!(restored(&changed, "name").is_err(), "change at {at}");
    }
}

#[test]
fn backup_fails_if_a_file_changes_during_the_last_pass() {
    struct BusyWriter<'a>(&'a Path);
    impl RecordSink for BusyWriter<'_> {
        fn record(&mut self, _: VolumeRecord) -> io::Result<()> {
            fs::write(self.0.join("rows"), "12")
        }
    }
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("rows"), "1").unwrap();
    let result = FolderPacker::for_backup(folder.path()).pass(PackPass::Last, &mut BusyWriter(folder.path()));
    assert!(result.unwrap_err().to_string().contains("has changed its files"));
}

#[test]
fn privileged_files_need_a_permission() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("rows"), "1").unwrap();
    fs::create_dir(folder.path().join("shared")).unwrap();
    fs::set_permissions(folder.path().join("shared"), Permissions::from_mode(0o2775)).unwrap();
    assert_eq!(extracted(&archived(folder.path())[..], false).unwrap(), b"1");
    fs::set_permissions(folder.path().join("rows"), Permissions::from_mode(0o4755)).unwrap();
    assert_eq!(extracted(&archived(folder.path())[..], true).unwrap(), b"1");

    let mut capable = empty_file("data/sh");
    capable.attributes.extended =
        vec![ExtendedAttribute { name: b"security.capability".into(), value: Vec::new() }];
    let disk = entry("data/sda", TarEntryKind::BlockDevice { major: 8, minor: 0 });
    for archive in [archived(folder.path()), forged(&[capable]), forged(&[disk])] {
        let error = extracted(&archive[..], false).unwrap_err();
        assert!(error.to_string().contains("--allow-privileged-files"), "{error}");
    }
}

#[test]
fn forged_archive_cannot_leave_its_folder() {
    let link = || entry("data/link", TarEntryKind::SymbolicLink(b"../outside".into()));
    let hard_link = |path: &str| entry("data/hard", TarEntryKind::HardLink(path.into()));
    #[rustfmt::skip]
    let cases = [ // entries, whether they are accepted
        (vec![empty_file("data/../outside/secret")],                                           false),
        (vec![empty_file("outside/secret")],                                                   false),
        (vec![entry("data/..", TarEntryKind::Folder)],                                         false),
        (vec![entry("outside", TarEntryKind::Folder)],                                         false),
        (vec![link(), empty_file("data/link/secret")],                                         false),
        (vec![link(), hard_link("data/link/secret")],                                          false),
        (vec![hard_link("data/../outside/secret")],                                            false),
        (vec![link(), entry("data/link", TarEntryKind::Folder), empty_file("data/link/secret")], true),
    ];
    for (entries, is_accepted) in cases {
        let top = tempfile::tempdir_in("/dev/shm").unwrap();
        let outside = top.path().join("outside");
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("secret"), "safe").unwrap();
        let before = describe(&outside);
        let result = extract(&forged(&entries)[..], &[top.path().join("new")], true, &|| Ok(()));
        assert_eq!(result.is_ok(), is_accepted, "{:?}: {result:?}", entries.last());
        assert_eq!(describe(&outside), before);
    }
}

#[test]
fn malformed_archive_causes_no_panic() {
    let archive = forged(&[entry("data/rows", TarEntryKind::File { size: 9, parts: Vec::new() })]);
    assert_eq!(extracted(&archive[..], false).unwrap(), [0; 9]);
    for at in (0..archive.len()).filter(|at| archive[*at] != 0) {
        for byte in *b"09 ,=\xff" {
            let mut changed = archive.clone();
            changed[at] = byte;
            let _ = extracted(&changed[..], false);
        }
    }
}
