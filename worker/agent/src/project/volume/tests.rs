//! Tests of the update of a volume in which tasks write.

use model::object::project_archive::FileRole::{Code, Data, Untracked};
use model::object::project_archive::{ProjectContent, ProjectEntry};

use super::*;
use crate::project::ProjectFolders;

struct VolumeFixture {
    root: tempfile::TempDir,
    blobs: BlobFolder,
    role: FileRole,
}

impl VolumeFixture {
    fn new(role: FileRole, content: Option<&str>) -> Self {
        let root = tempfile::tempdir().unwrap();
        let fixture = Self { blobs: ProjectFolders::new(root.path().into()).downloads(), root, role };
        fs::create_dir(fixture.path("data")).unwrap();
        seed_volume(&fixture.path("data"), &fixture.archive(content), &fixture.blobs).unwrap();
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Returns an archive with the folder `d`, and the file `d/f` if it has content.
    fn archive(&self, content: Option<&str>) -> Vec<u8> {
        let file = content.map(|text| ("d/f", ProjectContent::File(text.into())));
        let entries = [("", ProjectContent::Folder), ("d", ProjectContent::Folder)].into_iter().chain(file);
        let entry = |content| ProjectEntry { mode: 0o755, user: 0, group: 0, content, role: self.role };
        codec::encode(&ProjectArchive {
            entries: entries.map(|(path, content)| (path.into(), entry(content))).collect(),
            blobs: None,
        })
    }

    /// Starts a task of a service. Returns `true` after a success, and the content of the file.
    fn start(&self, service: u128, spec: u64, content: Option<&str>) -> (bool, Option<String>) {
        let updated = update_volume(
            &self.path("data"),
            ServiceId(service),
            spec,
            &self.archive(content),
            Some(&self.blobs),
        );
        (updated.is_ok(), fs::read_to_string(self.path("data/d/f")).ok())
    }
}

#[test]
fn edits_arrive_and_never_replace_what_a_task_has_written() {
    #[rustfmt::skip]
    let cases = [
        // role, first version, written by a task, second version, succeeds, result
        (Code,      Some("1"), None,      Some("2"), true,  Some("2")),
        (Code,      None,      None,      Some("2"), true,  Some("2")),
        (Code,      Some("1"), None,      None,      true,  None),
        (Code,      Some("1"), Some("t"), Some("1"), true,  Some("t")),
        (Code,      Some("1"), Some("t"), Some("t"), true,  Some("t")),
        (Code,      Some("1"), Some("t"), None,      true,  Some("t")),
        (Code,      Some("1"), Some("t"), Some("2"), false, Some("t")),
        (Code,      None,      Some("t"), Some("2"), false, Some("t")),
        (Untracked, Some("1"), None,      Some("2"), true,  Some("2")),
        (Untracked, Some("1"), Some("t"), Some("2"), true,  Some("t")),
        (Untracked, Some("1"), None,      None,      true,  Some("1")),
        (Data,      Some("1"), None,      Some("2"), true,  Some("1")),
        (Data,      None,      None,      Some("2"), true,  None),
    ];
    for case @ (role, first, written, second, succeeds, expected) in cases {
        let volume = VolumeFixture::new(role, first);
        written.inspect(|text| fs::write(volume.path("data/d/f"), text).unwrap());
        assert_eq!(volume.start(1, 2, second), (succeeds, expected.map(Into::into)), "{case:?}");
    }
}

#[test]
fn only_a_rollback_restores_old_code_and_not_the_restart_of_an_old_task() {
    let volume = VolumeFixture::new(Code, Some("1"));
    #[rustfmt::skip]
    let steps = [
        (1, 1, "1", "1"),
        (2, 2, "2", "2"), // a migration
        (1, 1, "1", "2"), // the old server restarts
        (1, 3, "1", "1"), // the server is rolled back
        (2, 3, "2", "2"), // the migration is repeated
    ];
    for (service, spec, version, expected) in steps {
        assert_eq!(volume.start(service, spec, Some(version)), (true, Some(expected.into())));
    }
}

#[test]
fn link_of_a_task_is_never_followed() {
    for second in [Some("2"), None] {
        let volume = VolumeFixture::new(Code, Some("1"));
        fs::rename(volume.path("data/d"), volume.path("outside")).unwrap();
        std::os::unix::fs::symlink(volume.path("outside"), volume.path("data/d")).unwrap();
        assert_eq!(volume.start(1, 2, second), (second.is_none(), Some("1".into())));
    }
}

#[test]
fn files_that_a_checkout_lacks_are_set_aside() {
    let volume = VolumeFixture::new(Code, Some("1"));
    for (spec, content) in [(2, None), (3, Some("2")), (4, Some("3")), (5, None)] {
        assert_eq!(volume.start(1, spec, content), (true, content.map(Into::into)));
    }
    let kept = |number| fs::read_to_string(volume.path(&format!("swarm-removed/{number}/d/f"))).unwrap();
    assert_eq!([1, 2].map(kept), ["1", "3"]);
}

#[test]
fn write_of_a_task_between_plan_and_apply_is_a_conflict() {
    let volume = VolumeFixture::new(Code, Some("1"));
    let [old, new] = ["1", "2"].map(|text| decode(&volume.archive(Some(text))).unwrap());
    let (data, base, next) = (volume.path("data"), file_list(&old), file_list(&new));
    let merge = FolderMerge::plan(&data, &base, &next).unwrap();
    fs::write(data.join("d/f"), "t").unwrap();
    assert!(merge.apply(&data, &staging(&data), &new, &volume.blobs).is_err());
    assert_eq!(fs::read_to_string(data.join("d/f")).unwrap(), "t");
}

#[test]
#[ignore = "needs root"]
fn empty_volume_keeps_its_stamp_when_it_gets_its_first_file() {
    let root = tempfile::tempdir().unwrap();
    let fixture =
        VolumeFixture { blobs: ProjectFolders::new(root.path().into()).downloads(), root, role: Code };
    let (data, own) = (fixture.path("data"), model::object::data_stamp::DataStamp::new(7, 1));
    fs::create_dir(&data).unwrap();
    stamp::update(&data, |_| own).unwrap();
    seed_volume(&data, &fixture.archive(Some("1")), &fixture.blobs).unwrap();
    assert_eq!(fixture.start(1, 2, Some("1")), (true, Some("1".into())));
    assert_eq!(stamp::find(&data).unwrap(), FoundData::Stamped(own));
}
