//! Writes tar archives in the POSIX ustar format. Each file consists of a header block and its content, which is padded
//! to complete blocks.

use model::time::Timestamp;

const BLOCK_BYTES: usize = 512;
/// Maximum length of a file name in the header, in bytes. Longer names are truncated.
const NAME_BYTES_MAX: usize = 99;

pub fn archive(at: Timestamp, files: &[(String, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (name, content) in files {
        let content = content.as_ref();
        archive.extend(header(name, content.len(), at.0 / 1_000_000_000));
        archive.extend(content);
        archive.resize(archive.len().next_multiple_of(BLOCK_BYTES), 0);
    }
    archive.resize(archive.len() + 2 * BLOCK_BYTES, 0); // two blocks of zeros mark the end of an archive
    archive
}

fn header(name: &str, length: usize, seconds: u64) -> [u8; BLOCK_BYTES] {
    let mut header = [0; BLOCK_BYTES];
    let mut put = |at: usize, text: &[u8]| header[at..at + text.len()].copy_from_slice(text);
    put(0, &name.as_bytes()[..name.len().min(NAME_BYTES_MAX)]);
    put(100, b"0000600\x000000000\x000000000\0"); // mode, owner, group
    put(124, format!("{length:011o}\0{seconds:011o}\0").as_bytes());
    put(148, b"        0"); // checksum field, filled with spaces while the checksum is calculated; type 0: regular file
    put(257, b"ustar\x0000");
    let sum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    header
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn tar_lists_the_files_of_an_archive() {
        let long = "x".repeat(BLOCK_BYTES + 1);
        let files = [("a.txt".to_owned(), "one"), ("b/c.txt".into(), ""), ("d.txt".into(), long.as_str())];
        let archive = archive(Timestamp(1_700_000_000_000_000_000), &files);
        let mut tar = Command::new("tar");
        let tar = tar.args(["--utc", "-tvf", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut tar = tar.spawn().expect("tar is installed");
        tar.stdin.take().expect("standard input is piped").write_all(&archive).expect("write the archive");
        let output = tar.wait_with_output().expect("wait for tar");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{text}");
        let found: Vec<(&str, &str)> = text
            .lines()
            .map(|line| {
                let words: Vec<&str> = line.split_whitespace().collect();
                assert_eq!((words[0], words[3]), ("-rw-------", "2023-11-14"), "{line}");
                (words[2], words[5])
            })
            .collect();
        assert_eq!(found, [("3", "a.txt"), ("0", "b/c.txt"), ("513", "d.txt")]);
    }
}
