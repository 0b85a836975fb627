//! Tests of the files of backups: complete, damaged and forged ones.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use common::backup::age_key::{PrivateBackupKey, PublicBackupKey};
use common::random::{Random, SeededRandom};
use common::time::Timestamp;
use common::wire::codec;
use common::wire::volumes::{ExtendedAttribute, FileAttributes, VolumeRecord};

use super::archive;
use super::pack::{FolderPacker, PackPass, RecordSink};

#[derive(Default)]
struct FrameSink(Vec<u8>);

impl RecordSink for FrameSink {
    fn record(&mut self, record: VolumeRecord) -> io::Result<()> {
        let bytes = codec::encode(&record);
        self.0.extend((bytes.len() as u32).to_be_bytes().into_iter().chain(bytes));
        Ok(())
    }
}

fn encrypted(key: &PrivateBackupKey, content: &FrameSink) -> Vec<u8> {
    archive::write(Vec::new(), &PublicBackupKey::parse(&key.public_text()).unwrap(), "name", &content.0[..])
        .unwrap()
}

/// Restores a backup, and returns the content of its file `rows`.
fn restored(key: &PrivateBackupKey, backup: &[u8], name: &str, is_trusted: bool) -> io::Result<Vec<u8>> {
    let top = tempfile::tempdir()?;
    let folders = [top.path().join("new")];
    let content = archive::open(backup, &key.file_key(backup).map_err(io::Error::other)?, name)?;
    archive::unpack(content, &folders, is_trusted, || Ok(()))?;
    fs::read(folders[0].join("rows"))
}

fn packed(folder: &Path) -> FrameSink {
    let mut sink = FrameSink::default();
    FolderPacker::new(folder).pass(PackPass::Last, &mut sink).unwrap();
    sink
}

#[test]
fn only_a_complete_and_unchanged_backup_is_restored() {
    let (folder, key) = (tempfile::tempdir().unwrap(), PrivateBackupKey::generate());
    let (mut packer, mut sink) = (FolderPacker::new(folder.path()), FrameSink::default());
    let mut rows = vec![0; 70_000];
    for (seed, pass) in [(1, PackPass::Live { now: Timestamp(0) }), (2, PackPass::Last)] {
        SeededRandom::new(seed, "rows").fill(&mut rows);
        fs::write(folder.path().join("rows"), &rows).unwrap();
        packer.pass(pass, &mut sink).unwrap();
    }
    let backup = encrypted(&key, &sink);
    assert!(restored(&key, &backup, "name", false).unwrap() == rows);
    assert!(restored(&key, &backup, "other", false).unwrap_err().to_string().contains("renamed"));
    // The encryption works in pieces of 64 KiB. One of the cuts is exactly between two of them.
    let start = backup.windows(5).position(|bytes| bytes == b"\n--- ").unwrap() + 49 + 16;
    for at in [0, 50, start, start + 65_552, start + 2 * 65_552, backup.len() / 2, backup.len() - 1] {
        assert!(restored(&key, &backup[..at], "name", false).is_err(), "cut at {at}");
        let mut changed = backup.clone();
        changed[at] ^= 1;
        assert!(restored(&key, &changed, "name", false).is_err(), "change at {at}");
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
    let (folder, key) = (tempfile::tempdir().unwrap(), PrivateBackupKey::generate());
    fs::write(folder.path().join("rows"), "1").unwrap();
    fs::create_dir(folder.path().join("shared")).unwrap();
    fs::set_permissions(folder.path().join("shared"), Permissions::from_mode(0o2775)).unwrap();
    assert_eq!(restored(&key, &encrypted(&key, &packed(folder.path())), "name", false).unwrap(), b"1");
    fs::set_permissions(folder.path().join("rows"), Permissions::from_mode(0o4755)).unwrap();
    assert_eq!(restored(&key, &encrypted(&key, &packed(folder.path())), "name", true).unwrap(), b"1");

    let with_mode = |mode| FileAttributes { mode, ..FileAttributes::default() };
    let open = || VolumeRecord::Open { name: b"sh".into(), size: 0, is_new: true };
    let extended = vec![ExtendedAttribute { name: b"security.capability".into(), value: Vec::new() }];
    let forged = [
        vec![open(), VolumeRecord::Close(with_mode(0o044755))], // the mode claims that the file is a folder
        vec![open(), VolumeRecord::Close(FileAttributes { extended, ..with_mode(0o100755) })],
        vec![VolumeRecord::Special {
            name: b"sda".into(),
            target: Vec::new(),
            device: 2048,
            attributes: with_mode(0o060666),
        }],
    ];
    for records in forged {
        let mut sink = FrameSink::default();
        records.into_iter().for_each(|record| sink.record(record).unwrap());
        let error = restored(&key, &encrypted(&key, &sink), "name", false).unwrap_err();
        assert!(error.to_string().contains("--allow-privileged-files"), "{error}");
    }
}
