//! The blobs of large project files in a backup. They follow the tables, each with its length (`u32`) in front.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::time::Duration;

use model::object::project_blobs::{BLOB_BYTES_MAX, BlobDigest, blobs_of_config, sha256};
use store::Tables;
use system::blob::BlobFolder;

use crate::blobs::needed_blobs;
use crate::host::ClusterControl;

/// How long a backup waits for blobs that this manager must first copy from other managers.
const FETCH_WAIT: Duration = Duration::from_secs(10);
/// Maximum number of incomplete configs that are named. Further names are dropped.
const INCOMPLETE_NAMES_MAX: usize = 10;

/// Returns the blobs for a backup, and the names of the configs that lack blobs. A lost blob does not prevent the backup,
/// because no further backup would be possible as long as an old version of a config refers to the blob.
pub(crate) async fn collect(
    control: &dyn ClusterControl,
    tables: &Tables,
    folder: &BlobFolder,
) -> (BTreeSet<BlobDigest>, Vec<String>) {
    let mut blobs = needed_blobs(tables);
    // Ignore a failure to fetch the blobs, because this function returns the names of the configs that
    // remain incomplete.
    let _ = tokio::time::timeout(FETCH_WAIT, control.fetch_blobs(&blobs)).await;
    blobs.retain(|digest| folder.contains(digest));
    let incomplete = tables.payloads.iter().filter(|payload| !blobs_of_config(payload).is_subset(&blobs));
    let names = incomplete.take(INCOMPLETE_NAMES_MAX).map(|payload| payload.spec.name.clone()).collect();
    (blobs, names)
}

pub(super) fn write(
    folder: &BlobFolder,
    blobs: &BTreeSet<BlobDigest>,
    out: &mut dyn Write,
) -> io::Result<()> {
    blobs.iter().try_for_each(|digest| {
        let blob = folder.read(digest)?;
        out.write_all(&u32::try_from(blob.len()).map_err(io::Error::other)?.to_be_bytes())?;
        out.write_all(&blob)
    })
}

/// Reads blobs until the end of the input. Fails if the input contains anything except the `expected` blobs.
pub(super) fn read(
    input: &mut dyn Read,
    mut expected: BTreeSet<BlobDigest>,
    store: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let unexpected = || io::Error::other("unexpected data after the last table");
    let mut length = [0; 4];
    while input.read(&mut length[..1])? > 0 {
        input.read_exact(&mut length[1..])?;
        let length = Some(u32::from_be_bytes(length) as usize).filter(|length| *length <= BLOB_BYTES_MAX);
        let mut blob = vec![0; length.ok_or_else(unexpected)?];
        input.read_exact(&mut blob)?;
        if !expected.remove(&sha256(&blob)) {
            return Err(unexpected());
        }
        store(&blob)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_blobs_of_the_tables_are_restored() {
        let root = tempfile::tempdir().unwrap();
        let folder = BlobFolder::new(root.path().into());
        let blobs: BTreeSet<BlobDigest> = [b"one", b"two"].map(|blob| folder.write(blob).unwrap()).into();
        let mut bytes = Vec::new();
        write(&folder, &blobs, &mut bytes).unwrap();
        let restored = |mut input: &[u8], expected: &BTreeSet<BlobDigest>| {
            let mut found = BTreeSet::new();
            let mut store = |blob: &[u8]| {
                found.insert(sha256(blob));
                Ok(())
            };
            read(&mut input, expected.clone(), &mut store).ok().map(|()| found)
        };
        assert_eq!(restored(&bytes, &blobs), Some(blobs.clone()));
        assert_eq!(restored(&bytes, &[sha256(b"one")].into()), None);
        for invalid in [&bytes[..2], &bytes[..bytes.len() - 1], &[255; 8]] {
            assert_eq!(restored(invalid, &blobs), None);
        }
    }
}
