//! Detects nearly full disks. The node reports the state and not the free space, because each change of its description
//! is written to the Raft log.

use std::path::{Path, PathBuf};

use agent::runtime::docker::DiskLevel;
use model::object::node::{NodeProblem, NodeProblemKind};
use nix::sys::statvfs::statvfs;

/// Percentage of free space below which a disk is nearly full, unless at least `DISK_FREE_BYTES_ENOUGH` are free.
const DISK_FREE_PERCENT_MIN: u64 = 10;
/// A disk with at least this much free space is never nearly full, because a few percent of a large disk can be
/// sufficient for several large images.
const DISK_FREE_BYTES_ENOUGH: u64 = 5 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// ID of the file system.
    disk: u64,
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// Returns a problem for each nearly full disk that contains at least one of `folders`. `reported` contains the
/// problems that this node has already reported. Such a problem only ends when the disk has clearly more free space.
pub fn problems(folders: impl Iterator<Item = PathBuf>, reported: &[NodeProblem]) -> Vec<NodeProblem> {
    // Skips folders that cannot be measured. For example, the data folder of a Docker Engine that runs in another
    // container does not exist here.
    nearly_full(folders.filter_map(|folder| Some((measure(&folder)?, folder))), reported)
}

/// Returns the level of the fullest disk. A disk is low with twice the free space at which it is nearly full, so that the
/// node cleans up before it has a problem.
pub fn level(folders: impl Iterator<Item = PathBuf>) -> DiskLevel {
    let level = |space: DiskSpace| match space.free_bytes {
        free if free < free_bytes_min(space) => DiskLevel::NearlyFull,
        free if free < 2 * free_bytes_min(space) => DiskLevel::Low,
        _ => DiskLevel::Sufficient,
    };
    folders.filter_map(|folder| measure(&folder)).map(level).max().unwrap_or(DiskLevel::Sufficient)
}

/// Returns the used space of the fullest disk in thousandths, or 0 if no disk can be measured.
pub fn used_permille(folders: impl Iterator<Item = PathBuf>) -> u16 {
    let free = |space: DiskSpace| space.free_bytes.checked_div(space.total_bytes / 1_000);
    1_000 - folders.filter_map(|folder| free(measure(&folder)?)).fold(1_000, u64::min) as u16
}

pub fn measure(folder: &Path) -> Option<DiskSpace> {
    let stat = statvfs(folder).ok()?;
    let block = stat.fragment_size();
    Some(DiskSpace {
        disk: stat.filesystem_id(),
        free_bytes: block.saturating_mul(stat.blocks_available()),
        total_bytes: block.saturating_mul(stat.blocks()),
    })
}

fn nearly_full(
    folders: impl Iterator<Item = (DiskSpace, PathBuf)>,
    reported: &[NodeProblem],
) -> Vec<NodeProblem> {
    let mut disks = Vec::new();
    let mut problems = Vec::new();
    for (space, folder) in folders {
        let problem = NodeProblem { kind: NodeProblemKind::Disk, text: text(&folder) };
        if !disks.contains(&space.disk) && is_nearly_full(space, reported.contains(&problem)) {
            problems.push(problem);
        }
        disks.push(space.disk);
    }
    problems
}

/// Returns `true` if a disk has too little free space. If the disk was nearly full before, it must have clearly more
/// free space than the usual limit. Otherwise, the result could change all the time.
fn is_nearly_full(space: DiskSpace, was_nearly_full: bool) -> bool {
    let least = free_bytes_min(space);
    space.free_bytes < if was_nearly_full { least + least / 5 } else { least }
}

fn free_bytes_min(space: DiskSpace) -> u64 {
    (space.total_bytes / 100 * DISK_FREE_PERCENT_MIN).min(DISK_FREE_BYTES_ENOUGH)
}

fn text(folder: &Path) -> String {
    format!(
        "the disk with {} is nearly full, so new tasks avoid this node. `swarm node df` shows what uses the space",
        folder.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_nearly_full_below_ten_percent_and_five_gib() {
        const GIB: u64 = 1 << 30;
        #[rustfmt::skip]
        let cases = [ // free, total, was nearly full, is nearly full
            (11 * GIB / 10, 10 * GIB,    false, false),
            (9 * GIB / 10,  10 * GIB,    false, true),
            (11 * GIB / 10, 10 * GIB,    true,  true),
            (13 * GIB / 10, 10 * GIB,    true,  false),
            (6 * GIB,       1_000 * GIB, false, false),
            (4 * GIB,       1_000 * GIB, false, true),
            (0,             10 * GIB,    false, true),
            (0,             0,           false, false), // virtual file systems have no size
        ];
        for (free_bytes, total_bytes, before, expected) in cases {
            let space = DiskSpace { disk: 0, free_bytes, total_bytes };
            assert_eq!(is_nearly_full(space, before), expected, "{space:?} {before}");
        }
    }

    #[test]
    fn each_full_disk_is_reported_once() {
        let full =
            |disk, folder: &str| (DiskSpace { disk, free_bytes: 0, total_bytes: 1 << 40 }, folder.into());
        let folders = [full(1, "/a"), full(1, "/a/b"), full(2, "/c")];
        let problems = nearly_full(folders.into_iter(), &[]);
        assert_eq!(
            problems.iter().map(|problem| &*problem.text).collect::<Vec<_>>(),
            [text(Path::new("/a")), text(Path::new("/c"))]
        );
    }

    #[test]
    fn existing_folder_is_measured() {
        let folder = tempfile::tempdir().unwrap();
        assert!(measure(folder.path()).is_some_and(|space| space.total_bytes >= space.free_bytes));
        assert_eq!(measure(&folder.path().join("missing")), None);
    }
}
