//! Records of panics and fatal errors, with the details that help to find the cause. Each record is written to standard
//! error and to a file in the node's state directory. Only the newest files are kept.

use std::backtrace::Backtrace;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::panic::PanicHookInfo;
use std::path::{Path, PathBuf};

use model::engine_api::system::CrashFile;
use model::metrics::Counter;
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;

use super::{build, log};

/// Number of crash reports that are kept in the state folder of the node.
const CRASH_FILES_KEPT: usize = 5;
/// Maximum size of one crash report.
const CRASH_FILE_BYTES_MAX: usize = 256 << 10;

static PANICS: Counter = Counter::new();

/// Returns the number of panics in this daemon since it was started.
pub fn panics() -> u64 {
    PANICS.get()
}

/// Installs a panic handler that writes a crash record to `folder`, and prints the record with `print`.
pub fn record_panics(folder: PathBuf, print: fn(&str)) {
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.add(1);
        let backtrace = Backtrace::force_capture();
        report_and_save(&folder, &format!("{}\n\nBacktrace:\n{backtrace}", panic_details(panic)), print);
    }));
}

/// Writes and prints a crash record for an error that has permanently stopped a part of this daemon.
pub fn record_failure(folder: &Path, what: &str) {
    report_and_save(folder, what, print);
}

/// Writes a record to standard error. Replaces control characters, because an error can contain texts of other nodes.
pub fn print(record: &str) {
    let text = record.replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), " ");
    let _ = writeln!(io::stderr(), "{text}"); // there is no other place to report an error
}

/// Returns the crash records in `folder`, oldest first.
pub fn files(folder: &Path) -> Vec<CrashFile> {
    let read = |name: String| {
        let mut bytes = Vec::new();
        File::open(folder.join(&name))
            .ok()?
            .take(CRASH_FILE_BYTES_MAX as u64)
            .read_to_end(&mut bytes)
            .ok()?;
        Some(CrashFile { name, text: String::from_utf8_lossy(&bytes).into_owned() })
    };
    names(folder).into_iter().filter_map(read).collect()
}

fn panic_details(panic: &PanicHookInfo<'_>) -> String {
    let payload = panic.payload();
    let text = payload.downcast_ref::<&str>().copied();
    let message =
        text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("(no text)");
    let place = panic.location().map_or_else(|| "unknown".into(), ToString::to_string);
    let thread = std::thread::current();
    format!("Panic:   {message}\nPlace:   {place}\nThread:  {}", thread.name().unwrap_or("unnamed"))
}

fn report_and_save(folder: &Path, what: &str, print: fn(&str)) {
    let at = SystemClock.now();
    let record = record(at, what, &log::recent());
    print(&record);
    let _ = write(folder, at, &record); // there is no way left to report an error
}

fn record(at: Timestamp, what: &str, log: &[String]) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let build = build::id();
    let log = log.join("\n");
    format!(
        "==== swarm failed ====\nTime:    {at}\nVersion: {version}, build {build}\n{what}\n\nLast log lines:\n{log}\n\
         ==== end of the record ===="
    )
}

fn write(folder: &Path, at: Timestamp, record: &str) -> io::Result<()> {
    let path = folder.join(format!("crash-{}.txt", at.to_rfc3339().replace(':', "-")));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
    if let Err(error) = file.write_all(&record.as_bytes()[..record.len().min(CRASH_FILE_BYTES_MAX)]) {
        let _ = fs::remove_file(&path); // an incomplete record is useless, and the disk may be full
        return Err(error);
    }
    let names = names(folder);
    for name in &names[..names.len().saturating_sub(CRASH_FILES_KEPT)] {
        fs::remove_file(folder.join(name))?;
    }
    Ok(())
}

/// Returns the names of the crash records in `folder`, oldest first. The names contain the time, so alphabetical order
/// is chronological.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> =
        names.filter(|name| name.starts_with("crash-") && name.ends_with(".txt")).collect();
    names.sort_unstable();
    names
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn panic_in_any_thread_writes_private_crash_file() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let before = std::panic::take_hook();
        record_panics(folder.path().into(), |_| {});
        let thread = std::thread::Builder::new().name("unlucky".into());
        let joined = thread.spawn(|| panic!("{} of all places", "here")).expect("a thread").join();
        std::panic::set_hook(before);
        assert!(joined.is_err() && panics() > 0);
        // The panic handler applies to the whole process, so the folder can also contain panics of other tests.
        let files = files(folder.path());
        let file = files.iter().find(|file| file.text.contains("here of all places")).expect("a record");
        for part in [env!("CARGO_PKG_VERSION"), build::id(), "crash.rs:", "unlucky", "Backtrace:\n   0: "] {
            assert!(file.text.contains(part), "{part}: {}", file.text);
        }
        let mode =
            fs::metadata(folder.path().join(&file.name)).expect("read the metadata").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn only_newest_crash_files_are_kept() {
        let folder = tempfile::tempdir().expect("temporary folder");
        fs::write(folder.path().join("node.json"), "").expect("written");
        for second in 1..=CRASH_FILES_KEPT as u64 + 3 {
            let text = record(Timestamp(second * 1_000_000_000), &format!("failure {second}"), &[]);
            write(folder.path(), Timestamp(second * 1_000_000_000), &text).expect("written");
        }
        let files = files(folder.path());
        assert_eq!(files.len(), CRASH_FILES_KEPT);
        assert!(files[0].text.contains("failure 4\n"), "{}", files[0].text);
        assert!(folder.path().join("node.json").exists());
    }
}
