//! The content of a large project path, as encrypted blobs outside of the Raft log. Pure.
//!
//! The client joins the files of the path, and cuts the result into blobs. The archive keeps the names of the files, the
//! digests of the blobs and their key. A blob without its archive therefore reveals nothing, and needs no protection.
//!
//! The key is derived from the content of all files. The same files always result in the same archive, so that a second
//! deployment changes nothing. To confirm a guess of one small file, an attacker would need all other files of the path.
//!
//! Not here: storing and sending blobs (`blob`).

use std::collections::BTreeSet;

use anyhow::anyhow;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::project_archive::{ProjectArchive, ProjectContent};
use super::sensitive::SensitiveBytes;
use super::{Payload, PayloadKind};
use crate::identity::key::derive;
use crate::wire::codec;

/// Maximum size of the files of a path that its archive contains directly. Larger content is stored in blobs.
pub const INLINE_BYTES_MAX: usize = 100_000;
/// Maximum size of all files of one path. Larger paths are rejected, because the client keeps a path in memory.
pub const CONTENT_BYTES_MAX: usize = 250_000_000;
/// Maximum size of a blob, including its authentication tag. Larger blobs are rejected.
pub const BLOB_BYTES_MAX: usize = BLOB_CONTENT_BYTES + 16;
/// Amount of content in each blob except the last one.
const BLOB_CONTENT_BYTES: usize = 1_000_000;

/// SHA-256 digest of an encrypted blob, which is also its name.
pub type BlobDigest = [u8; 32];

/// The blobs with the content of all `ProjectContent::StoredFile` entries of an archive, in the order of the entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectBlobs {
    pub key: SensitiveBytes,
    pub digests: Vec<BlobDigest>,
}

impl ProjectArchive {
    /// Moves the content of the files into blobs, and returns these. Does nothing if the content is small.
    pub fn move_content_to_blobs(&mut self) -> Vec<Vec<u8>> {
        let files = || self.entries.values().filter_map(|entry| entry.content.inline_bytes());
        if files().map(<[u8]>::len).sum::<usize>() <= INLINE_BYTES_MAX {
            return Vec::new();
        }
        let mut blobs = Vec::<Vec<u8>>::new();
        let mut file_digests = Vec::new();
        for entry in self.entries.values_mut() {
            let Some(mut left) = entry.content.inline_bytes() else { continue };
            while !left.is_empty() {
                match blobs.last_mut().filter(|blob| blob.len() < BLOB_CONTENT_BYTES) {
                    Some(blob) => {
                        let (taken, rest) = left.split_at(left.len().min(BLOB_CONTENT_BYTES - blob.len()));
                        blob.extend_from_slice(taken);
                        left = rest;
                    }
                    None => blobs.push(Vec::with_capacity(BLOB_BYTES_MAX)),
                }
            }
            entry.content = entry.content.without_inline_bytes();
            if let ProjectContent::StoredFile { digest, .. } = &entry.content {
                file_digests.extend_from_slice(digest);
            }
        }
        let key = SensitiveBytes::new(derive(&[&file_digests], "project blobs").to_vec());
        let cipher = cipher(&key).expect("the derived key has 32 bytes");
        for (number, blob) in blobs.iter_mut().enumerate() {
            cipher
                .seal_in_place_append_tag(nonce(number), Aad::empty(), blob)
                .expect("a blob is small enough");
        }
        self.blobs = Some(ProjectBlobs { key, digests: blobs.iter().map(|blob| sha256(blob)).collect() });
        blobs
    }

    /// Checks that the number of blobs matches the size of the files.
    pub(super) fn check_blobs(&self) -> anyhow::Result<()> {
        let sizes = self.entries.values().map(|entry| match entry.content {
            ProjectContent::StoredFile { bytes, .. } => bytes,
            ProjectContent::Folder | ProjectContent::File(_) | ProjectContent::Link(_) => 0,
        });
        let bytes = sizes.fold(0, u64::saturating_add);
        let blobs = self.blobs.as_ref().map_or(0, |blobs| blobs.digests.len());
        let is_valid =
            bytes <= CONTENT_BYTES_MAX as u64 && bytes.div_ceil(BLOB_CONTENT_BYTES as u64) == blobs as u64;
        if is_valid { Ok(()) } else { Err(anyhow!("the sizes of its large files are invalid")) }
    }
}

impl ProjectBlobs {
    /// Decrypts the blob at the position `number`. Returns `None` if it does not belong there.
    pub fn decrypt(&self, number: usize, mut blob: Vec<u8>) -> Option<Vec<u8>> {
        let length = cipher(&self.key)?.open_in_place(nonce(number), Aad::empty(), &mut blob).ok()?.len();
        blob.truncate(length);
        Some(blob)
    }
}

/// Returns the blobs to which the data of a config refers. The labels of the config do not matter: users can change them.
pub fn referenced_blobs(data: &[u8]) -> Vec<BlobDigest> {
    let blobs = codec::decode::<ProjectArchive>(data).ok().filter(|archive| archive.check_blobs().is_ok());
    blobs.and_then(|archive| archive.blobs).map(|blobs| blobs.digests).unwrap_or_default()
}

/// Returns the blobs of all stored versions of a config. A config keeps the versions that a rollback can restore.
pub fn blobs_of_config(payload: &Payload) -> BTreeSet<BlobDigest> {
    let versions = payload.versions.iter().filter(|_| payload.kind == PayloadKind::Config);
    versions.flat_map(|version| referenced_blobs(version.data.reveal())).collect()
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 returns 32 bytes")
}

fn cipher(key: &SensitiveBytes) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key.reveal()).ok().map(LessSafeKey::new)
}

/// A nonce never encrypts two different blobs, because other content has another key.
fn nonce(number: usize) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&(number as u64).to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::super::project_archive::ProjectEntry;
    use super::*;

    fn folder(files: &[Vec<u8>]) -> ProjectArchive {
        let files = files
            .iter()
            .enumerate()
            .map(|(name, data)| (name.to_string(), ProjectContent::File(data.clone())));
        let entries = files.chain([(String::new(), ProjectContent::Folder)]);
        let entries = entries.map(|(path, content)| {
            (path, ProjectEntry { role: Default::default(), mode: 0, user: 0, group: 0, content })
        });
        ProjectArchive { entries: entries.collect(), blobs: None }
    }

    #[test]
    fn large_content_leaves_the_archive_and_can_be_decrypted() {
        #[rustfmt::skip]
        let cases: [(&[usize], usize); 5] = [ // sizes of the files, number of blobs
            (&[INLINE_BYTES_MAX],                 0),
            (&[INLINE_BYTES_MAX, 1],              1),
            (&[0, BLOB_CONTENT_BYTES, 0],         1),
            (&[1, BLOB_CONTENT_BYTES],            2),
            (&[2 * BLOB_CONTENT_BYTES + 1, 0, 7], 3),
        ];
        for (sizes, count) in cases {
            let files: Vec<Vec<u8>> = sizes.iter().zip(1..).map(|(size, byte)| vec![byte; *size]).collect();
            let mut archive = folder(&files);
            let blobs = archive.move_content_to_blobs();
            let encoded = codec::encode(&archive);
            assert_eq!(
                (blobs.len(), ProjectArchive::decode(&encoded).ok().as_ref()),
                (count, Some(&archive))
            );
            assert_eq!(referenced_blobs(&encoded), Vec::from_iter(blobs.iter().map(|blob| sha256(blob))));
            assert_eq!(folder(&files).differences(&archive), [""; 0]);
            let Some(stored) = &archive.blobs else { continue };
            assert!(encoded.len() < 1_000 && blobs.iter().all(|blob| blob.len() <= BLOB_BYTES_MAX));
            assert_eq!(stored.decrypt(1, blobs[0].clone()), None);
            let decrypted =
                blobs.into_iter().enumerate().map(|(number, blob)| stored.decrypt(number, blob).unwrap());
            assert!(Vec::from_iter(decrypted).concat() == files.concat(), "{sizes:?}");
        }
    }

    #[test]
    fn key_depends_on_all_files_and_on_nothing_else() {
        let key = |last: u8| {
            let mut archive = folder(&[vec![1; BLOB_CONTENT_BYTES], vec![last]]);
            archive.move_content_to_blobs();
            archive.blobs.map(|blobs| (blobs.key, blobs.digests[0])).unwrap()
        };
        assert_eq!(key(1), key(1));
        assert!(key(1).0 != key(2).0 && key(1).1 != key(2).1);
    }

    #[test]
    fn sizes_must_match_the_blobs() {
        for (bytes, count, is_valid) in
            [(1, 1, true), (1, 0, false), (0, 1, false), (251_000_000, 251, false)]
        {
            let mut archive = folder(&[vec![]]);
            archive.entries.get_mut("0").unwrap().content =
                ProjectContent::StoredFile { bytes, digest: [0; 32] };
            archive.blobs =
                Some(ProjectBlobs { key: SensitiveBytes::new(vec![]), digests: vec![[0; 32]; count] });
            assert_eq!(archive.check().is_ok(), is_valid, "{bytes} {count}");
        }
    }
}
