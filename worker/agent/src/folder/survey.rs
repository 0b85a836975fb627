//! Measures a folder, and computes digests of its entries without reading the content of files.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::handle::{FileHandle, check_depth};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderSurvey {
    pub disk_bytes: u64,
    pub entries: u64,
    /// Digest that is equal for a folder and its copy.
    pub listing: u64,
    /// Digest that changes with each change of an entry. It includes the ctime, which programs cannot set.
    pub fingerprint: u64,
}

struct SurveyWalk<'a> {
    step: &'a mut dyn FnMut() -> io::Result<()>,
    disk_bytes: u64,
    entries: u64,
    listing: Context,
    fingerprint: Context,
    /// Files with several names, which only count once.
    linked: HashSet<(u64, u64)>,
}

/// Calls `step` for each entry. The daemon must use `helper::survey` instead.
pub fn survey_in_this_process(
    folder: &Path,
    step: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<FolderSurvey> {
    let listing = Context::new(&SHA256);
    let fingerprint = Context::new(&SHA256);
    let mut walk =
        SurveyWalk { step, disk_bytes: 0, entries: 0, listing, fingerprint, linked: HashSet::new() };
    walk.folder(&FileHandle::open(folder)?, 0)?;
    let short = |digest: Context| {
        u64::from_be_bytes(*digest.finish().as_ref().first_chunk().expect("a digest has 32 bytes"))
    };
    Ok(FolderSurvey {
        disk_bytes: walk.disk_bytes,
        entries: walk.entries,
        listing: short(walk.listing),
        fingerprint: short(walk.fingerprint),
    })
}

impl SurveyWalk<'_> {
    fn folder(&mut self, folder: &FileHandle, depth: usize) -> io::Result<()> {
        check_depth(depth)?;
        for name in folder.names()? {
            let Some(entry) = folder.child(&name)? else { continue };
            let found = entry.metadata()?;
            self.entries += 1;
            (self.step)()?;
            if found.nlink() == 1 || found.is_dir() || self.linked.insert((found.dev(), found.ino())) {
                self.disk_bytes += found.blocks() * 512;
            }
            // The size of a folder and the precision of times depend on the file system.
            let size = if found.is_file() { found.len() } else { 0 };
            let mode = found.mode();
            let user = found.uid();
            let group = found.gid();
            let facts = format!("/{depth} {mode} {user} {group} {size} {}/", found.mtime());
            for digest in [&mut self.listing, &mut self.fingerprint] {
                digest.update(&name);
                digest.update(facts.as_bytes());
            }
            self.fingerprint.update(&found.ctime().to_be_bytes());
            self.fingerprint.update(&found.ctime_nsec().to_be_bytes());
            if found.is_dir() {
                self.folder(&entry, depth + 1)?;
            }
        }
        Ok(())
    }
}
