//! Searches files and the memory of processes for a secret value.
//!
//! The search uses `grep`, which is fast even in a build without optimizations. `grep` reads the value from a file in
//! memory, because all users of the machine can see the arguments of a process.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Number of bytes that are read at once from the memory of a process.
const PIECE_BYTES: usize = 1 << 20;

/// Returns the files below a folder that contain the value. Skips folders named `secrets`, in which nodes keep the
/// secrets of their tasks in memory.
pub fn find_in_files(folder: &Path, value: &str) -> Vec<PathBuf> {
    let pattern = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file in memory");
    std::fs::write(pattern.path(), value).expect("written");
    let output = Command::new("find")
        .arg(folder)
        .args([
            "-xdev",
            "-path",
            "*/secrets",
            "-prune",
            "-o",
            "-type",
            "f",
            "-size",
            "+0",
            "-exec",
            "grep",
            "-laF",
            "-f",
        ])
        .arg(pattern.path())
        .args(["{}", "+"])
        .stderr(Stdio::null())
        .output()
        .expect("`find` and `grep` are installed");
    String::from_utf8_lossy(&output.stdout).lines().map(PathBuf::from).collect()
}

/// Returns `true` if the memory of a process contains the value. Ignores memory that cannot be read.
pub fn is_in_memory(pid: u32, value: &str) -> std::io::Result<bool> {
    let pattern = tempfile::NamedTempFile::new_in("/dev/shm")?;
    std::fs::write(pattern.path(), value)?;
    let mut grep =
        Command::new("grep").args(["-qaF", "-f"]).arg(pattern.path()).stdin(Stdio::piped()).spawn()?;
    let mut input = grep.stdin.take().expect("standard input is piped");
    let mut memory = File::open(format!("/proc/{pid}/mem"))?;
    let mut piece = vec![0; PIECE_BYTES];
    'all: for (begin, end) in regions(pid)? {
        if memory.seek(SeekFrom::Start(begin)).is_err() {
            continue;
        }
        let mut left = (end - begin) as usize;
        while left > 0 {
            let wanted = left.min(PIECE_BYTES);
            // Skip the rest of a region that cannot be read, because no other program could read it either.
            let Ok(length @ 1..) = memory.read(&mut piece[..wanted]) else { break };
            left -= length;
            if input.write_all(&piece[..length]).is_err() {
                break 'all; // `grep` exits as soon as it has found the value
            }
        }
        // Separate the regions, so that `grep` does not find a value that is composed of parts of two regions.
        let _ = input.write_all(b"\n");
    }
    drop(input);
    Ok(grep.wait()?.success())
}

fn regions(pid: u32) -> std::io::Result<Vec<(u64, u64)>> {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let region = |line: &str| {
        let (range, rest) = line.split_once(' ')?;
        let (begin, end) = range.split_once('-')?;
        let is_data = rest.starts_with("rw");
        let number = |text| u64::from_str_radix(text, 16).ok();
        is_data.then_some((number(begin)?, number(end)?))
    };
    Ok(maps.lines().filter_map(region).collect())
}
