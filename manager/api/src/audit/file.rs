//! The files of one log. New records are written to `<log>.jsonl`. Older files are named `<log>.1.jsonl`,
//! `<log>.2.jsonl`, and so on. The path of a log has no extension.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use model::engine_api::access::{AuditAnswer, AuditRecord};
use model::error_chain::Report;

use super::AuditError;
use super::chain::{self, LineChecksum, LineFault};
use super::select::AuditFilter;
use super::user_names::user_name;

/// Maximum number of audit log files that are kept. The oldest file is deleted first.
const AUDIT_FILES_MAX: usize = 8;
/// Maximum length of one line of the audit log. The fields of a record are shortened so that the line always fits.
const AUDIT_LINE_BYTES_MAX: usize = 16 << 10;
/// Maximum number of damaged lines of one audit log file that are reported individually.
const AUDIT_NOTES_MAX: usize = 8;

pub struct AuditFiles {
    log: PathBuf,
    file: File,
    bytes: u64,
    last: LineChecksum,
    file_bytes_max: u64,
}

fn path(log: &Path, number: usize) -> PathBuf {
    match number {
        0 => log.with_extension("jsonl"),
        number => log.with_extension(format!("{number}.jsonl")),
    }
}

impl AuditFiles {
    pub fn open(log: &Path, file_bytes_max: u64) -> Result<Self, AuditError> {
        let failed = |source| AuditError { action: "open", path: path(log, 0), source };
        let (mut file, bytes) = create(&path(log, 0)).map_err(failed)?;
        let end = end_of(&mut file, bytes).map_err(failed)?;
        let mut files = Self { log: log.into(), file, bytes, last: end.check, file_bytes_max };
        if bytes == 0 {
            files.last = last_check(&path(log, 1));
        }
        if end.is_cut {
            // A power failure interrupted the last write. The incomplete line remains, and the next record starts on a
            // new line.
            files.put("\n").map_err(failed)?;
        }
        Ok(files)
    }

    pub fn append(&mut self, mut record: AuditRecord) -> Result<(), AuditError> {
        let failed = |action, log: &Path, source| AuditError { action, path: path(log, 0), source };
        if let Some(uid) = record.who.uid.filter(|_| record.who.name.is_empty()) {
            record.who.name = user_name(uid);
        }
        let (mut line, check) = chain::format_line(&record, &self.last);
        line.push('\n');
        if self.bytes > 0 && self.bytes + line.len() as u64 > self.file_bytes_max {
            self.rotate().map_err(|source| failed("rotate", &self.log, source))?;
        }
        let before = self.bytes;
        if let Err(source) = self.put(&line) {
            // Removes the part of the line that was written, so that the next record starts on a new line. If this
            // fails as well, readers report the line as damaged.
            let _ = self.file.set_len(before).map(|()| self.bytes = before);
            return Err(failed("write", &self.log, source));
        }
        self.last = check;
        Ok(())
    }

    pub fn sync(&mut self) -> Result<(), AuditError> {
        let failed = |source| AuditError { action: "write", path: path(&self.log, 0), source };
        self.file.sync_data().map_err(failed)
    }

    fn put(&mut self, text: &str) -> io::Result<()> {
        self.file.write_all(text.as_bytes())?;
        self.bytes += text.len() as u64;
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        for number in (0..AUDIT_FILES_MAX - 1).rev() {
            match std::fs::rename(path(&self.log, number), path(&self.log, number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        (self.file, self.bytes) = create(&path(&self.log, 0))?;
        Ok(())
    }
}

fn create(path: &Path) -> io::Result<(File, u64)> {
    let file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
    let bytes = file.metadata()?.len();
    Ok((file, bytes))
}

struct AuditFileEnd {
    check: LineChecksum,
    /// `true` if the last line of the file is incomplete.
    is_cut: bool,
}

fn end_of(file: &mut File, bytes: u64) -> io::Result<AuditFileEnd> {
    let tail = bytes.min(2 * AUDIT_LINE_BYTES_MAX as u64);
    file.seek(SeekFrom::Start(bytes - tail))?;
    let mut text = Vec::new();
    file.take(tail).read_to_end(&mut text)?;
    let text = String::from_utf8_lossy(&text);
    let whole = text.lines().rev().find_map(chain::check_of);
    Ok(AuditFileEnd { check: whole.unwrap_or_default(), is_cut: bytes > 0 && !text.ends_with('\n') })
}

fn last_check(path: &Path) -> LineChecksum {
    let end = || {
        let mut file = File::open(path)?;
        let bytes = file.metadata()?.len();
        end_of(&mut file, bytes)
    };
    end().map(|end| end.check).unwrap_or_default()
}

/// Reads the records that match `selection`, oldest first. If more than `selection.limit` records match, returns the
/// newest ones.
pub fn read(log: &Path, selection: &AuditFilter) -> AuditAnswer {
    let mut records = VecDeque::new();
    let mut missing = Vec::new();
    // Checksum of the previous line. It is unknown (`None`) for the first line of the oldest file, because the rotation
    // may have deleted earlier files.
    let mut before: Option<LineChecksum> = None;
    for number in (0..AUDIT_FILES_MAX).rev() {
        let path = path(log, number);
        let lines = match File::open(&path) {
            Ok(file) => BoundedLines(BufReader::new(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => {
                missing.push(format!("{}: {}", path.display(), Report(&error)));
                continue;
            }
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut damaged = Vec::new();
        let mut gaps = Vec::new();
        for (index, line) in lines.enumerate() {
            let Ok(line) = line else {
                damaged.push(index + 1);
                break;
            };
            if line.is_empty() {
                continue;
            }
            let (read, fault) = chain::parse_line(&line, before.as_ref().unwrap_or(&LineChecksum::default()));
            match fault {
                Some(LineFault::Damaged) => damaged.push(index + 1),
                Some(LineFault::Gap) if before.is_some() => gaps.push(index + 1),
                Some(LineFault::Gap) | None => {}
            }
            let Some((record, check)) = read else { continue };
            before = Some(check);
            if selection.matches(&record) {
                records.push_back(record);
                if records.len() > selection.limit {
                    records.pop_front();
                }
            }
        }
        note(&mut missing, &name, "is cut or damaged", &damaged);
        note(&mut missing, &name, "does not follow the previous line: lines were changed or removed", &gaps);
    }
    AuditAnswer { records: records.into(), missing }
}

fn note(missing: &mut Vec<String>, file: &str, what: &str, lines: &[usize]) {
    for line in lines.iter().take(AUDIT_NOTES_MAX) {
        missing.push(format!("{file} line {line} {what}"));
    }
    if lines.len() > AUDIT_NOTES_MAX {
        missing.push(format!("{file}: {} more lines with the same problem", lines.len() - AUDIT_NOTES_MAX));
    }
}

/// Reads lines of limited length. A longer line is split into parts, which cannot be parsed as records.
struct BoundedLines(BufReader<File>);

impl Iterator for BoundedLines {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut line = Vec::new();
        match (&mut self.0).take(2 * AUDIT_LINE_BYTES_MAX as u64).read_until(b'\n', &mut line) {
            Ok(0) => None,
            Ok(_) => {
                let text = String::from_utf8_lossy(&line);
                Some(Ok(text.strip_suffix('\n').unwrap_or(&text).into()))
            }
            Err(error) => Some(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(id: usize) -> AuditRecord {
        AuditRecord { id: id.to_string(), path: "x".repeat(100), ..AuditRecord::default() }
    }

    fn all() -> AuditFilter {
        AuditFilter { limit: 10_000, ..AuditFilter::default() }
    }

    fn ids(answer: &AuditAnswer) -> Vec<usize> {
        answer.records.iter().map(|record| record.id.parse().expect("a number")).collect()
    }

    fn filled(count: usize) -> (tempfile::TempDir, AuditFiles) {
        let folder = tempfile::tempdir().expect("a folder");
        let mut files = AuditFiles::open(&folder.path().join("audit"), 4_000).expect("opened");
        for id in 0..count {
            files.append(record(id)).expect("written");
        }
        (folder, files)
    }

    #[test]
    fn oldest_file_is_deleted_at_the_limit() {
        let (folder, _files) = filled(1_000);
        let count = std::fs::read_dir(folder.path()).expect("a folder").count();
        assert_eq!(count, AUDIT_FILES_MAX);
        let answer = read(&folder.path().join("audit"), &all());
        assert_eq!(answer.missing, Vec::<String>::new());
        let ids = ids(&answer);
        assert!(ids.len() > 20 && ids.last() == Some(&999) && ids.is_sorted(), "{ids:?}");
        assert!(ids.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{ids:?}");
    }

    #[test]
    fn a_cut_last_line_is_said_and_the_next_one_is_whole() {
        let (folder, files) = filled(3);
        drop(files);
        let file = OpenOptions::new().write(true).open(path(&folder.path().join("audit"), 0)).expect("there");
        let length = file.metadata().expect("there").len();
        file.set_len(length - 30).expect("cut");
        let mut files = AuditFiles::open(&folder.path().join("audit"), 4_000).expect("opened");
        files.append(record(3)).expect("written");
        let answer = read(&folder.path().join("audit"), &all());
        assert_eq!(ids(&answer), [0, 1, 3]);
        assert_eq!(answer.missing, ["audit.jsonl line 3 is cut or damaged"]);
    }

    #[test]
    fn a_line_taken_out_is_said() {
        let (folder, files) = filled(5);
        drop(files);
        let path = path(&folder.path().join("audit"), 0);
        let text = std::fs::read_to_string(&path).expect("there");
        let without: Vec<&str> =
            text.lines().enumerate().filter(|(at, _)| *at != 2).map(|(_, line)| line).collect();
        std::fs::write(&path, without.join("\n") + "\n").expect("written");
        let answer = read(&folder.path().join("audit"), &all());
        assert_eq!(ids(&answer), [0, 1, 3, 4]);
        assert_eq!(answer.missing.len(), 1, "{:?}", answer.missing);
        assert!(answer.missing[0].starts_with("audit.jsonl line 3 does not follow"), "{:?}", answer.missing);
    }

    #[test]
    fn it_goes_on_after_a_start_and_over_files() {
        let (folder, files) = filled(30);
        drop(files);
        let mut files = AuditFiles::open(&folder.path().join("audit"), 4_000).expect("opened");
        for id in 30..60 {
            files.append(record(id)).expect("written");
        }
        let answer = read(&folder.path().join("audit"), &all());
        assert_eq!((ids(&answer), answer.missing), ((0..60).collect(), Vec::new()));
        let newest = read(&folder.path().join("audit"), &AuditFilter { limit: 2, ..AuditFilter::default() });
        assert_eq!(ids(&newest), [58, 59]);
    }

    #[test]
    fn invalid_content_is_reported_and_skipped() {
        let (folder, files) = filled(1);
        drop(files);
        let path = path(&folder.path().join("audit"), 0);
        let mut bytes = std::fs::read(&path).expect("there");
        bytes.extend_from_slice(&[0xff; 200_000]);
        bytes.extend_from_slice(b"\n\n{}\nhello\n");
        std::fs::write(&path, bytes).expect("written");
        let mut files = AuditFiles::open(&folder.path().join("audit"), 1 << 20).expect("opened");
        files.append(record(1)).expect("written");
        let answer = read(&folder.path().join("audit"), &all());
        assert_eq!(ids(&answer), [0, 1]);
        assert!(!answer.missing.is_empty());
    }
}
