//! Paths and types of files for `docker cp`. Pure.

use model::engine_api::live_container::PathStat;
use model::time::Timestamp;

/// Shell script that prints the size, the mode and the modification time of the file `$1`. If the file is a symbolic
/// link, the script also prints its target on a second line.
pub const STAT_SCRIPT: &str =
    r#"stat -c '%s %f %Y' -- "$1" && if [ -L "$1" ]; then exec readlink -- "$1"; fi"#;

/// Maps the file type in a Linux file mode to the bits that Go's `os.FileMode` uses for the same type.
const TYPES: [(u32, u32); 6] = [
    (0o040_000, 1 << 31),           // folder
    (0o120_000, 1 << 27),           // symbolic link
    (0o060_000, 1 << 26),           // block device
    (0o010_000, 1 << 25),           // pipe
    (0o140_000, 1 << 24),           // socket
    (0o020_000, 1 << 26 | 1 << 21), // character device
];
/// Maps the setuid, setgid and sticky bits of a Linux file mode to the bits that Go's `os.FileMode` uses for them.
const FLAGS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// Parses the output of `STAT_SCRIPT` for the file `path`. Returns `None` if the output is invalid.
pub fn parse(path: &str, output: &str) -> Option<PathStat> {
    let (first, target) = output.split_once('\n').unwrap_or((output, ""));
    let mut fields = first.split(' ');
    let size = fields.next()?.parse().ok()?;
    let mode = u32::from_str_radix(fields.next()?, 16).ok()?;
    let seconds: u64 = fields.next()?.parse().ok()?;
    Some(PathStat {
        name: name(path).into(),
        size,
        mode: go_mode(mode),
        mtime: Timestamp(seconds.saturating_mul(1_000_000_000)).to_rfc3339(),
        link_target: target.trim_end_matches('\n').into(),
    })
}

fn go_mode(mode: u32) -> u32 {
    let kind = TYPES.iter().find(|(kind, _)| mode & 0o170_000 == *kind).map_or(0, |(_, bits)| *bits);
    let flags = FLAGS.iter().filter(|(flag, _)| mode & flag != 0).map(|(_, bits)| *bits);
    mode & 0o777 | kind | flags.fold(0, |all, bits| all | bits)
}

/// Returns the last element of a path, as Go's `filepath.Base` does.
fn name(path: &str) -> &str {
    let path = path.trim_end_matches('/');
    if path.is_empty() { "/" } else { path.rsplit('/').next().unwrap_or(path) }
}

/// Returns the folder in which `tar` must run, and the name of the file to archive, so that the names in the archive
/// start with the last element of the path, as in Docker. If the path of a symbolic link ends with `/`, `tar` archives
/// the folder that the link refers to.
pub fn archive_source(path: &str) -> (&str, String) {
    let trimmed = path.trim_end_matches('/');
    let (folder, name) = match trimmed.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some((folder, name)) => (folder, name),
        None if trimmed.is_empty() => ("/", "."),
        None => (".", trimmed),
    };
    match name {
        "." => (folder, ".".into()),
        ".." => (trimmed, ".".into()),
        name if trimmed.len() < path.len() => (folder, format!("{name}/.")),
        name => (folder, name.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_of_stat_is_parsed() {
        #[rustfmt::skip]
        let cases = [ // path, output, name, mode in Go, target of the link
            ("/etc/hosts", "12 81a4 5",             "hosts", 0o644,                          ""),
            ("/tmp/",      "40 43ff 5",             "tmp",   1 << 31 | 1 << 20 | 0o777,      ""),
            ("/",          "40 41ed 5",             "/",     1 << 31 | 0o755,                ""),
            ("a/l",        "3 a1ff 5\nto here\n",   "l",     1 << 27 | 0o777,                "to here"),
            ("/dev/null",  "0 21b6 5",              "null",  1 << 26 | 1 << 21 | 0o666,      ""),
            ("/bin/su",    "9 89ed 5",              "su",    1 << 23 | 0o755,                ""),
        ];
        for (path, output, name, mode, target) in cases {
            let stat = parse(path, output).expect(output);
            assert_eq!(
                (stat.name.as_str(), stat.mode, stat.link_target.as_str()),
                (name, mode, target),
                "{path}"
            );
            assert_eq!(stat.mtime, "1970-01-01T00:00:05Z");
        }
        for invalid in ["", "12", "x 81a4 5", "12 zz 5", "12 81a4"] {
            assert_eq!(parse("/a", invalid), None, "{invalid}");
        }
    }

    #[test]
    fn names_in_the_archive_start_with_the_last_element_of_the_path() {
        #[rustfmt::skip]
        let cases = [
            ("/a/b",   ("/a",   "b")),
            ("/a/b/",  ("/a",   "b/.")),
            ("/a/b/.", ("/a/b", ".")),
            ("/a",     ("/",    "a")),
            ("/",      ("/",    ".")),
            ("a",      (".",    "a")),
            ("a/b",    ("a",    "b")),
            (".",      (".",    ".")),
            ("..",     ("..",   ".")),
            ("/a/..",  ("/a/..", ".")),
        ];
        for (path, (folder, name)) in cases {
            assert_eq!(archive_source(path), (folder, name.to_owned()), "{path}");
        }
    }
}
