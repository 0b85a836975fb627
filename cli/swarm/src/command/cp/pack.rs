//! Creates the archive of a local file or directory.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use tar::{Builder, Header};

use super::pieces::PieceWriter;
use crate::output::note;

/// Writes a tar archive of the file or directory `root` to `writer`. `name` is the name of `root` in the archive.
/// Without a name, the archive contains only the content of the directory `root`.
pub fn pack(root: &Path, name: Option<&OsStr>, writer: &mut PieceWriter) -> anyhow::Result<()> {
    let mut archive = Builder::new(writer);
    // Stack of the directories whose entries are being read, from `root` down to the current one. The second value is
    // the path of the directory in the archive.
    let mut folders: Vec<(fs::ReadDir, PathBuf)> = Vec::new();
    let mut next = Some((root.to_owned(), PathBuf::from(name.unwrap_or_default())));
    loop {
        if let Some((path, name)) = next.take() {
            let cannot_copy = || format!("cannot copy {}", path.display());
            if add(&mut archive, &path, &name).with_context(cannot_copy)? {
                folders.push((fs::read_dir(&path).with_context(cannot_copy)?, name));
            }
        }
        let Some((entries, folder)) = folders.last_mut() else { break };
        match entries.next() {
            Some(entry) => {
                let entry = entry.with_context(|| format!("cannot list {}", folder.display()))?;
                next = Some((entry.path(), folder.join(entry.file_name())));
            }
            None => drop(folders.pop()),
        }
    }
    archive.finish()?;
    Ok(io::Write::flush(archive.get_mut())?)
}

/// Adds a file, a link, or a directory without its content to the archive. Returns `true` for a directory, because the
/// caller must then add the content.
fn add(archive: &mut Builder<&mut PieceWriter>, path: &Path, name: &Path) -> io::Result<bool> {
    let found = fs::symlink_metadata(path)?;
    let mut header = Header::new_gnu();
    header.set_metadata(&found);
    if found.is_dir() {
        header.set_size(0);
        // Without a name, omit the directory itself, so that the existing directory in the task keeps its owner and
        // permissions.
        if !name.as_os_str().is_empty() {
            archive.append_data(&mut header, name, io::empty())?;
        }
    } else if found.is_symlink() {
        header.set_size(0);
        archive.append_link(&mut header, name, fs::read_link(path)?)?;
    } else if found.is_file() {
        let file = File::open(path)?;
        archive.append_data(&mut header, name, ExactLength { file, left: found.len() })?;
    } else {
        note(&format!("{} was skipped, because it is not a file", path.display()));
    }
    Ok(found.is_dir())
}

/// Reader that returns exactly `left` bytes of a file, which is the length in the header of the archive. Another
/// program could write to the file in the meantime. Reading fails if the file becomes shorter.
struct ExactLength<R> {
    file: R,
    left: u64,
}

impl<R: Read> Read for ExactLength<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
        let read = self.file.read(&mut buffer[..length])?;
        if read == 0 && length > 0 {
            return Err(io::Error::other("the file became shorter while it was copied"));
        }
        self.left -= read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_exactly_the_announced_length() {
        for (content, expected) in [("abc", Some("abc")), ("abcdef", Some("abc")), ("ab", None)] {
            let mut text = String::new();
            let read = ExactLength { file: content.as_bytes(), left: 3 }.read_to_string(&mut text);
            assert_eq!(read.ok().map(|_| text.as_str()), expected, "{content}");
        }
    }
}
