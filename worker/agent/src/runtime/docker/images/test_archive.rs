//! Builds the archives of small images for tests.

use std::io::Write;

use aws_lc_rs::digest::{SHA256, digest};
use flate2::Compression;
use flate2::write::GzEncoder;
use model::object::image::{ImageDigest, format_digest};
use system::tar::{BLOCK_BYTES, TAR_END, TarEntry, TarEntryKind, header};

/// Returns a tar archive with these files.
pub fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (path, content) in files {
        let size = content.len() as u64;
        let entry = TarEntry { path: (*path).into(), kind: TarEntryKind::RegularFile, size };
        bytes.extend(header(&entry).expect("the path is short"));
        bytes.extend(*content);
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
    }
    bytes.extend(TAR_END);
    bytes
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("the output is in memory");
    encoder.finish().expect("the output is in memory")
}

pub fn sha256(content: &[u8]) -> ImageDigest {
    digest(&SHA256, content).as_ref().try_into().expect("SHA-256 returns 32 bytes")
}

pub fn hex(content: &[u8]) -> String {
    format_digest(&sha256(content))["sha256:".len()..].to_owned()
}

/// Returns the configuration of an image with these layers.
pub fn config(layers: &[&[u8]]) -> Vec<u8> {
    let digests: Vec<String> = layers.iter().map(|layer| format_digest(&sha256(layer))).collect();
    serde_json::json!({"os": "linux", "rootfs": {"type": "layers", "diff_ids": digests}})
        .to_string()
        .into_bytes()
}
