//! Tests of `pack` and `unpack` with real files: faithful copies, changes during a pass, and malicious records.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::random::{Random, SeededRandom};
use model::time::Clock;
use model::wire::volumes::{BaseRecord, FileAttributes, VolumeRecord};
use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use system::clock::SystemClock;
use tempfile::TempDir;

use crate::folder::attributes;
use crate::folder::base::{self, BaseReader};
use crate::folder::handle::{FileHandle, remove};
use crate::folder::pack::{FolderPacker, PackPass, RecordSink};
use crate::folder::unpack::{FolderUnpacker, UnpackState};

struct TestCopy {
    top: TempDir,
    packer: FolderPacker,
    unpacker: FolderUnpacker,
}

struct TestSink<'a> {
    unpacker: &'a mut FolderUnpacker,
    records: Vec<VolumeRecord>,
    on_step: &'a mut dyn FnMut(),
}

impl RecordSink for TestSink<'_> {
    fn record(&mut self, record: VolumeRecord) -> io::Result<()> {
        self.records.push(record.clone());
        self.unpacker.apply(record).map(drop)
    }

    fn step(&mut self) -> io::Result<()> {
        (self.on_step)();
        Ok(())
    }
}

impl TestCopy {
    /// Uses memory if possible, because each pass syncs the whole file system.
    fn new() -> Self {
        let top = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        Self::within(top)
    }

    fn within(top: TempDir) -> Self {
        fs::create_dir(top.path().join("from")).unwrap();
        let packer = FolderPacker::new(&top.path().join("from"));
        Self { packer, unpacker: FolderUnpacker::create(&top.path().join("to")).unwrap(), top }
    }

    fn at(&self, name: impl AsRef<Path>) -> PathBuf {
        self.top.path().join("from").join(name)
    }

    fn pass(&mut self, pass: PackPass, on_step: &mut dyn FnMut()) -> io::Result<Vec<VolumeRecord>> {
        let mut sink = TestSink { unpacker: &mut self.unpacker, records: Vec::new(), on_step };
        self.packer.pass(pass, &mut sink).map(|()| sink.records)
    }

    /// Starts another transfer, whose base is the result of the previous one.
    fn start_again(&mut self, records_max: u64) {
        let [earlier, to] = ["earlier", "to"].map(|name| self.top.path().join(name));
        remove(&earlier).unwrap();
        fs::rename(&to, &earlier).unwrap();
        self.unpacker = FolderUnpacker::create(&to).unwrap();
        let mut reader = BaseReader::new(records_max);
        base::copy(&earlier, &mut self.unpacker, records_max, &mut |record| reader.apply(record).map(drop))
            .unwrap();
        self.packer = FolderPacker::with_base(&self.at(""), reader.apply(BaseRecord::End).unwrap().unwrap());
    }

    fn finish(&mut self) -> Vec<VolumeRecord> {
        let records = self.pass(PackPass::Last, &mut || ()).unwrap();
        assert_eq!(describe(&self.top.path().join("to")), describe(&self.at("")));
        records
    }
}

/// Describes all entries, with their content and the first name of their inode.
pub fn describe(top: &Path) -> Vec<String> {
    let (mut lines, mut inodes, mut left) = (Vec::new(), BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(name) = left.pop() {
        let entry = FileHandle::open(&top.join(&name)).unwrap();
        let found = entry.metadata().unwrap();
        let content = match found.file_type() {
            kind if kind.is_symlink() => entry.link_target().unwrap(),
            kind if kind.is_file() && found.len() < 1 << 24 => fs::read(entry.path()).unwrap(),
            _ => Vec::new(),
        };
        let content = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &content);
        let mut attributes = FileAttributes { accessed: (0, 0), ..attributes::read(&entry, &found).unwrap() };
        attributes.extended.sort_by(|one, other| one.name.cmp(&other.name));
        let first = inodes.entry(found.ino()).or_insert(name.clone());
        lines.push(format!("{name:?} {first:?} {attributes:?} {:?}", content.as_ref()));
        if found.is_dir() {
            left.extend(entry.names().unwrap().iter().map(|child| name.join(OsStr::from_bytes(child))));
        }
    }
    lines
}

/// Creates files of all kinds, with all kinds of attributes.
pub fn create_all_kinds(top: &Path) {
    fs::create_dir_all(top.join("a/empty")).unwrap();
    fs::write(top.join("a/file"), "rows").unwrap();
    fs::write(top.join(OsStr::from_bytes(b"\xff\n -*")), "").unwrap();
    fs::write(top.join("n".repeat(255)), "long name").unwrap();
    fs::hard_link(top.join("a/file"), top.join("link")).unwrap();
    symlink("/etc/passwd", top.join("outside")).unwrap();
    symlink("missing", top.join("dangling")).unwrap();
    rustix::fs::mknodat(CWD, top.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    File::create(top.join("sparse")).unwrap().write_all_at(b"end", 1 << 40).unwrap();
    if nix::unistd::geteuid().is_root() {
        for name in ["a/file", "dangling", ""] {
            std::os::unix::fs::lchown(top.join(name), Some(70), Some(71)).unwrap();
        }
    }
    fs::set_permissions(top.join("a/file"), Permissions::from_mode(0o4750)).unwrap();
    // The owner, user 70, the group, the mask and others, in the format of the kernel.
    let entries =
        [(1_u16, 7_u16, u32::MAX), (2, 5, 70), (4, 5, u32::MAX), (16, 5, u32::MAX), (32, 0, u32::MAX)];
    let entries = entries
        .map(|(tag, mode, id)| [&tag.to_le_bytes()[..], &mode.to_le_bytes(), &id.to_le_bytes()].concat());
    let acl = [&2_u32.to_le_bytes()[..], &entries.concat()].concat();
    for (name, attribute) in
        [("a/file", "user.note"), ("a", "system.posix_acl_access"), ("a", "system.posix_acl_default")]
    {
        let set = rustix::fs::setxattr(top.join(name), attribute, &acl, XattrFlags::empty());
        assert!(matches!(set, Ok(()) | Err(rustix::io::Errno::NOTSUP)), "{set:?}");
    }
}

fn live() -> PackPass {
    PackPass::Live { now: SystemClock.now() }
}

#[test]
fn copy_keeps_all_kinds_of_files_and_attributes() {
    let mut copy = TestCopy::within(tempfile::tempdir().unwrap());
    create_all_kinds(&copy.at(""));
    copy.pass(live(), &mut || ()).unwrap();
    // The copy of this file must not inherit the default ACL of its folder.
    fs::rename(copy.at("n".repeat(255)), copy.at("a/moved")).unwrap();
    copy.finish();
    let sparse = File::open(copy.top.path().join("to/sparse")).unwrap();
    let mut end = [0; 3];
    sparse.read_exact_at(&mut end, 1 << 40).unwrap();
    assert!(&end == b"end" && sparse.metadata().unwrap().blocks() < 1024);
}

#[test]
fn later_pass_only_contains_changes() {
    let mut copy = TestCopy::new();
    fs::create_dir(copy.at("same")).unwrap();
    fs::write(copy.at("same/file"), "rows").unwrap();
    fs::hard_link(copy.at("same/file"), copy.at("same/link")).unwrap();
    fs::write(copy.at("table"), vec![1; 1 << 20]).unwrap();
    copy.pass(PackPass::Live { now: SystemClock.now().plus(Duration::from_secs(9)) }, &mut || ()).unwrap();
    File::options().write(true).open(copy.at("table")).unwrap().write_all_at(b"row", 1 << 20).unwrap();
    let records = copy.finish();
    use VolumeRecord::{Close, Data, End, Open};
    assert!(matches!(
        &records[..],
        [Open { is_new: false, .. }, Data { offset: 0x10_0000, .. }, Close(_), End { .. }]
    ));
}

#[test]
fn last_pass_corrects_all_changes_during_earlier_passes() {
    for seed in 0..60 {
        let mut copy = TestCopy::new();
        let (mut random, top) = (SeededRandom::new(seed, "files"), copy.at(""));
        let mut change = || change_something(&top, &mut random);
        for _ in 0..3 {
            (0..15).for_each(|_| change());
            copy.pass(live(), &mut change).unwrap();
        }
        copy.finish();
    }
}

#[test]
fn transfer_with_a_base_only_contains_the_changed_blocks() {
    let mut copy = TestCopy::new();
    fs::write(copy.at("table"), vec![1; 1 << 20]).unwrap();
    copy.finish();
    File::options().write(true).open(copy.at("table")).unwrap().write_all_at(b"row", 1 << 19).unwrap();
    copy.start_again(100);
    let mut records = copy.finish();
    records.retain(|record| matches!(record, VolumeRecord::Data { .. }));
    assert!(matches!(&records[..], [VolumeRecord::Data { offset: 0x8_0000, .. }]));
    assert!(fs::read(copy.top.path().join("earlier/table")).unwrap() == vec![1; 1 << 20]);
}

#[test]
fn transfer_corrects_all_differences_to_a_complete_or_partial_base() {
    for seed in 0..60 {
        let mut copy = TestCopy::new();
        let mut random = SeededRandom::new(seed, "files");
        for records_max in [1_000, 1_000, seed % 12, 1_000] {
            (0..15).for_each(|_| change_something(&copy.at(""), &mut random));
            copy.finish();
            copy.start_again(records_max);
        }
    }
}

#[test]
fn malicious_base_is_refused() {
    use BaseRecord::{Block, File, Folder, Other};
    let block = |offset| Block { offset, digest: 0 };
    let cases = [
        vec![Other(vec![b'a']); 1_001],
        vec![Folder(vec![b'a']); 300],
        vec![File(vec![b'a'; 256])],
        vec![File(vec![b'a']), block(1)],
        vec![block(0)],
    ];
    for records in cases {
        let mut reader = BaseReader::new(1_000);
        assert!(records.iter().any(|record| reader.apply(record.clone()).is_err()), "{:?}", records.last());
    }
}

/// Makes a random change. Many changes fail, for example because a folder does not exist.
fn change_something(top: &Path, random: &mut SeededRandom) {
    let mut pick = |count: u64| random.next_u64() % count;
    let names = ["a", "b", "c", "d", "a/a", "a/b", "b/a", "a/a/a"];
    let (path, other) = (top.join(names[pick(8) as usize]), top.join(names[pick(8) as usize]));
    let open = || File::options().write(true).create(true).truncate(false).open(&path);
    let _ = match pick(10) {
        0 => fs::create_dir(&path),
        1 => remove(&path),
        2 => fs::rename(&path, other),
        3 if other.is_file() => fs::hard_link(other, &path),
        4 => symlink("missing/file", &path),
        5 => open().and_then(|file| file.set_len(pick(200_000))),
        _ => open()
            .and_then(|file| file.write_all_at(&vec![pick(3) as u8; pick(140_000) as usize], pick(3) << 16)),
    };
}

#[test]
fn change_during_the_last_pass_is_an_error() {
    let mut copy = TestCopy::new();
    fs::write(copy.at("file"), "rows").unwrap();
    let late = copy.at("late");
    let error = copy.pass(PackPass::Last, &mut || fs::write(&late, "").unwrap()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}

#[test]
fn malicious_records_cannot_leave_the_folder() {
    use VolumeRecord::{Close, Data, End, Enter, HardLink, Open, Remove, Special};
    let (user, group) = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
    let attributes = |mode| FileAttributes { mode, user, group, ..FileAttributes::default() };
    let link = |target: &str| Special {
        name: b"l".into(),
        target: target.into(),
        device: 0,
        attributes: attributes(0o120_777),
    };
    let open = |name: &str, is_new| Open { name: name.into(), size: 4, is_new };
    let enter = |name: &str| Enter { name: name.into() };
    let hard_link = |path: &str| HardLink { name: b"h".into(), path: path.into() };
    let data = |offset| Data { offset, bytes: b"evil".into() };
    #[rustfmt::skip]
    let cases = [ // records, whether they are accepted
        (vec![open("../from/secret", true)],                              false),
        (vec![open("/tmp", true)],                                        false),
        (vec![open("a\0b", true)],                                        false),
        (vec![enter("..")],                                               false),
        (vec![Remove { name: b".".into() }],                              false),
        (vec![Remove { name: b"".into() }],                               false),
        (vec![Close(attributes(0o777))],                                  false),
        (vec![hard_link("../from/secret")],                               false),
        (vec![link("../from"), hard_link("l/secret")],                    false),
        (vec![link("../from/secret"), hard_link("l")],                    false),
        (vec![link("../from/secret"), open("l", false)],                  false),
        (vec![link("../from/secret"), open("l", true), data(0)],          true),
        (vec![link("../from"), enter("l"), open("secret", true), data(0)], true),
        (vec![link("../from"), Remove { name: b"l".into() }],             true),
        (vec![data(0)],                                                   false),
        (vec![open("f", true), data(1)],                                  false),
        (vec![open("f", true), data(u64::MAX)],                           false),
        (vec![enter("d"); 300],                                           false),
        (vec![End { attributes: attributes(0o700), listing: Some(1) }],   false),
    ];
    for (records, is_accepted) in cases {
        let mut copy = TestCopy::new();
        fs::write(copy.at("secret"), "safe").unwrap();
        let before = describe(&copy.at(""));
        let result: io::Result<Vec<UnpackState>> =
            records.iter().map(|record| copy.unpacker.apply(record.clone())).collect();
        assert_eq!(result.is_ok(), is_accepted, "{:?}: {result:?}", records.last());
        assert_eq!(describe(&copy.at("")), before, "{:?}", records.last());
        assert_eq!(fs::metadata(copy.at("secret")).unwrap().nlink(), 1);
    }
    assert_eq!(
        TestCopy::new().unpacker.check_space(u64::MAX).unwrap_err().kind(),
        io::ErrorKind::StorageFull
    );
}
