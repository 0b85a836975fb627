//! Fuzz target for state files of a node: complete files as stored on the disk, and arbitrary contents behind a valid
//! header.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use system::disk;
use transport::identity_file;

use crate::take_byte;

const KIND: &str = "identity";

/// Folder for the test file. It is in memory if the machine has /dev/shm, because `save` waits for the disk.
static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
    let memory = Path::new("/dev/shm");
    let parent = if memory.is_dir() { memory.into() } else { std::env::temp_dir() };
    let folder = parent.join(format!("swarm-fuzz-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("create a folder for the test file");
    folder
});

pub fn run(mut data: &[u8]) {
    let path = FOLDER.join("file");
    if take_byte(&mut data).is_multiple_of(2) {
        std::fs::write(&path, data).expect("write the test file");
        if let Ok(Some((format, content))) = disk::load(&path, KIND) {
            assert!(data.ends_with(&content) && format < u32::MAX);
        }
    } else {
        disk::save(&path, KIND, 1, data).expect("save the test file");
        let (format, content) =
            disk::load(&path, KIND).expect("a saved file is valid").expect("the file exists");
        assert!(format == 1 && content == data);
    }
    let _ = identity_file::load(&path);
    // Remove the file after each input, so that no files accumulate, regardless of how this program ends.
    let _ = std::fs::remove_file(&path);
    let _ = std::fs::remove_dir(&*FOLDER);
    let _ = std::fs::create_dir(&*FOLDER);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let path = FOLDER.join("file");
    disk::save(&path, KIND, 1, b"content").expect("save the test file");
    let whole = std::fs::read(&path).expect("read the test file");
    let _ = std::fs::remove_dir_all(&*FOLDER);
    let sections = "# node certificate\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n# root certificate\nx\n# private key\ny\n# wrapped data key, base64\nAAAA\n";
    vec![[&[0], &whole[..]].concat(), [&[1], sections.as_bytes()].concat()]
}
