//! Appends the output of a task to its log: lines with timestamps, in files of limited size.
//!
//! If the disk is full, lines are dropped, so that the task is never blocked. When writing succeeds again, the log
//! states how many lines were lost.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use model::limits::PROCESS_LOG_LINE_BYTES_MAX;
use model::time::Timestamp;
use model::wire::logs::LogStream;

use super::{LogBounds, format, name, numbers};

pub struct LogWriter {
    folder: PathBuf,
    bounds: LogBounds,
    file: File,
    number: u64,
    bytes: u64,
    /// Incomplete last lines of stdout and stderr, which are not in the log yet.
    begun: [Vec<u8>; 2],
    /// Time of the last line. Times within a log never decrease, so that readers can rely on their order.
    last: Timestamp,
    lost: u64,
}

impl LogWriter {
    /// Opens the log and continues with its newest file.
    pub fn open(folder: PathBuf, bounds: LogBounds) -> io::Result<Self> {
        let number = numbers(&folder)?.last().copied().unwrap_or(1);
        let file = open(&folder, number)?;
        let bytes = file.metadata()?.len();
        Ok(Self {
            folder,
            bounds,
            file,
            number,
            bytes,
            begun: [Vec::new(), Vec::new()],
            last: Timestamp::default(),
            lost: 0,
        })
    }

    /// Appends output of the task. Complete lines are written to the file immediately, and an incomplete line is kept
    /// in memory until it ends or exceeds `PROCESS_LOG_LINE_BYTES_MAX`.
    pub fn append(&mut self, stream: LogStream, bytes: &[u8], now: Timestamp) {
        self.last = self.last.max(now);
        let at = self.last.to_rfc3339();
        let begun = &mut self.begun[index(stream)];
        let mut out = Vec::with_capacity(bytes.len() + 128);
        let mut lines = 0;
        for mut piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            loop {
                let room = PROCESS_LOG_LINE_BYTES_MAX - begun.len();
                if let Some(line) = piece.strip_suffix(b"\n")
                    && line.len() <= room
                {
                    format::write(&mut out, &at, stream, true, [begun, line]);
                } else if piece.len() <= room {
                    begun.extend_from_slice(piece);
                    break;
                } else {
                    format::write(&mut out, &at, stream, false, [begun, &piece[..room]]);
                    piece = &piece[room..];
                    begun.clear();
                    lines += 1;
                    continue;
                }
                begun.clear();
                lines += 1;
                break;
            }
        }
        if lines > 0 {
            self.write(out, lines);
        }
    }

    /// Writes incomplete lines and the number of lost lines, because the task has ended.
    pub fn finish(&mut self, now: Timestamp) {
        self.last = self.last.max(now);
        let at = self.last.to_rfc3339();
        for stream in [LogStream::Stdout, LogStream::Stderr] {
            let begun = std::mem::take(&mut self.begun[index(stream)]);
            if !begun.is_empty() {
                let mut out = Vec::new();
                format::write(&mut out, &at, stream, false, [&begun, b""]);
                self.write(out, 1);
            }
        }
        if self.lost > 0 {
            self.write(Vec::new(), 0);
        }
    }

    fn write(&mut self, mut out: Vec<u8>, lines: u64) {
        if self.lost > 0 {
            let mut note = Vec::new();
            let text = format!(
                "[swarm] {} lines before this one were lost: the log could not be written",
                self.lost
            );
            format::write(
                &mut note,
                &self.last.to_rfc3339(),
                LogStream::Stderr,
                true,
                [text.as_bytes(), b""],
            );
            note.append(&mut out);
            out = note;
        }
        let length = out.len() as u64;
        let full = self.bytes > 0 && self.bytes.saturating_add(length) > self.bounds.file_bytes;
        let written = if full { self.rotate() } else { Ok(()) }.and_then(|()| self.file.write_all(&out));
        match written {
            Ok(()) => {
                self.bytes += length;
                self.lost = 0;
            }
            Err(_) => {
                self.lost += lines;
                let _ = self.file.set_len(self.bytes); // remove a partially written line
            }
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file = open(&self.folder, self.number + 1)?;
        self.number += 1;
        self.bytes = 0;
        let kept_from = (self.number + 1).saturating_sub(self.bounds.files.into());
        for number in numbers(&self.folder)?.into_iter().filter(|number| *number < kept_from) {
            fs::remove_file(self.folder.join(name(number)))?;
        }
        Ok(())
    }
}

fn open(folder: &std::path::Path, number: u64) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(folder.join(name(number)))
}

fn index(stream: LogStream) -> usize {
    match stream {
        LogStream::Stdout => 0,
        LogStream::Stderr => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_lines_are_reported_when_the_task_ends() {
        let folder = tempfile::tempdir().unwrap();
        let bounds = LogBounds { file_bytes: 1_000, files: 2 };
        let mut writer = LogWriter::open(folder.path().into(), bounds).unwrap();
        let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
        let file = std::mem::replace(&mut writer.file, full);
        writer.append(LogStream::Stdout, b"a\nb\n", Timestamp(1));
        writer.file = file;
        writer.finish(Timestamp(2));
        let log = fs::read_to_string(folder.path().join(name(1))).unwrap();
        assert!(log.contains("2 lines before this one were lost"), "{log}");
    }
}
