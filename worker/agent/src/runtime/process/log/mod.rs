//! Stores the output of process tasks line by line in a few files of limited size, and reads it back.
//!
//! - `format`: the format of a line. `write`: appends lines and rotates files, in the supervisor. `read`: reads all
//!   lines, the last lines or new lines, in the daemon. `follow`: notifies the daemon of new lines.
//!
//! Each new file gets the next higher number, and the oldest file is deleted when there are too many. Files are never
//! renamed, so rotation does not disturb readers.

pub mod follow;
pub mod format;
pub mod read;
pub mod write;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogBounds {
    pub file_bytes: u64,
    pub files: u32,
}

/// Returns the numbers of all files in a log folder, oldest first.
fn numbers(folder: &std::path::Path) -> std::io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        numbers.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

fn name(number: u64) -> String {
    format!("{number:08}")
}
