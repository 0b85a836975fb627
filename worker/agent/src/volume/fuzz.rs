//! Entry point for the fuzz program: applies the messages of a hostile node to a real folder, and to the index of a base.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};

use model::wire::codec;
use model::wire::volumes::{BaseRecord, FileAttributes, VolumeRecord};

use crate::folder::base::BaseReader;
use crate::folder::handle::remove;
use crate::folder::unpack::FolderUnpacker;

pub fn records(bytes: &[u8]) {
    if let Ok(records) = codec::decode::<Vec<BaseRecord>>(bytes) {
        let mut reader = BaseReader::new(1_000);
        let _ = records.into_iter().try_for_each(|record| reader.apply(record).map(drop)); // errors are expected
    }
    if let Ok(records) = codec::decode::<Vec<VolumeRecord>>(bytes) {
        unpack(records);
    }
}

fn unpack(records: Vec<VolumeRecord>) {
    let top = std::env::temp_dir().join(format!("swarm-fuzz-{}", std::process::id()));
    DirBuilder::new().mode(0o700).create(&top).expect("create the folder");
    let outside = top.join("outside");
    fs::write(&outside, "kept").expect("create the file");
    let state = || {
        fs::symlink_metadata(&outside)
            .map(|found| (found.mode(), found.uid(), found.len(), found.nlink()))
            .ok()
    };
    let before = state();

    let mut unpacker = FolderUnpacker::create(&top.join("volume")).expect("create the volume");
    // The end of a pass would wait for the disk.
    let mut records = records.into_iter().filter(|record| !matches!(record, VolumeRecord::End { .. }));
    let _ = records.try_for_each(|record| unpacker.apply(record).map(drop)); // errors are expected
    let names = fs::read_dir(&top).expect("list the folder").count();
    assert!(state() == before && names == 2, "a record has changed something outside of the volume");
    remove(&top).expect("delete the folder");
}

pub fn record_seeds() -> Vec<Vec<u8>> {
    let attributes = |mode| FileAttributes { mode, ..FileAttributes::default() };
    let link = VolumeRecord::Special {
        name: "a".into(),
        target: "../outside".into(),
        device: 0,
        attributes: attributes(0o120_777),
    };
    let file = |is_new| {
        vec![
            VolumeRecord::Open { name: "a".into(), size: 3, is_new },
            VolumeRecord::Data { offset: 1, bytes: "xy".into() },
            VolumeRecord::Close(attributes(0o100_600)),
        ]
    };
    let in_folder = vec![
        VolumeRecord::Enter { name: "b".into() },
        VolumeRecord::HardLink { name: "c".into(), path: "a".into() },
        VolumeRecord::Close(attributes(0o040_700)),
        VolumeRecord::Remove { name: "b".into() },
    ];
    let base = [
        BaseRecord::Folder("b".into()),
        BaseRecord::File("a".into()),
        BaseRecord::Block { offset: 0, digest: 1 },
        BaseRecord::Close,
        BaseRecord::Other("c".into()),
        BaseRecord::End,
    ];
    let records = [[file(true), in_folder].concat(), [vec![link], file(false)].concat()];
    records.iter().map(codec::encode).chain([codec::encode(&base)]).collect()
}
