//! Runs the programs of the operating system, and replaces files atomically.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

/// The search path of systemd. `sudo` and `ssh` can omit some of these folders.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Timeout of an external command. Sufficient for installing Docker over a slow connection.
const RUN_TIME_MAX: &str = "10m";
/// Exit code of `timeout` if the time has expired.
const TIMED_OUT: i32 = 124;
/// Number of lines of a program's error output that an error contains.
const ERROR_LINES_MAX: usize = 5;

pub fn has_program(name: &str) -> bool {
    std::env::split_paths(PATH).any(|folder| folder.join(name).is_file())
}

/// Runs a program with its arguments, and returns its output.
pub fn run(words: &[&str]) -> anyhow::Result<Vec<u8>> {
    let line = words.join(" ");
    let output = Command::new("timeout")
        .args(["--kill-after=10s", RUN_TIME_MAX])
        .args(words)
        .envs([("PATH", PATH), ("LC_ALL", "C"), ("DEBIAN_FRONTEND", "noninteractive")])
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run `{line}`"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    if output.status.code() == Some(TIMED_OUT) {
        bail!("`{line}` did not end in time");
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = errors.trim().lines().collect();
    let last = lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join(" ");
    bail!("`{line}` has failed ({}): {}", output.status, last.trim_end_matches('.'))
}

/// After a power failure, the file has its old or its new content. An unchanged file is not written, so that a return to the
/// old program needs no space if a full disk has prevented the upgrade.
pub fn replace_file(path: &Path, content: &[u8], mode: u32) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    let next = path.with_file_name(".swarm-next");
    let write = || {
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&next)?;
        file.write_all(content)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        drop(file); // a program cannot start while its file is open for writing
        fs::rename(&next, path)?;
        File::open(path.parent().expect("a file is in a folder"))?.sync_all()
    };
    let written: io::Result<()> = write();
    if written.is_err() {
        let _ = fs::remove_file(&next); // the first error is the important one
    }
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the lines of a file, or none if it does not exist.
pub fn read_lines(path: &Path) -> anyhow::Result<Vec<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(text.lines().map(Into::into).collect()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Removes a file, or a folder with its contents, if it exists.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", path.display())),
    }
}
