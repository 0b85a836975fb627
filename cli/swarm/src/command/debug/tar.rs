//! Packs the files of a debug report into a tar archive.

use std::io;

use model::time::Timestamp;

pub fn archive(at: Timestamp, files: &[(String, impl AsRef<[u8]>)]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(content.as_ref().len() as u64);
        header.set_mtime(at.since(Timestamp::default()).as_secs());
        archive.append_data(&mut header, name, content.as_ref())?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn tar_lists_the_files_of_an_archive() {
        let long = "x".repeat(513);
        let files = [("a.txt".to_owned(), "one"), ("b/c.txt".into(), ""), ("d.txt".into(), long.as_str())];
        let archive = archive(Timestamp(1_700_000_000_000_000_000), &files).expect("valid names");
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
