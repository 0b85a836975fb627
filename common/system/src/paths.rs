//! Default locations of the daemon's socket and state directory.
//!
//! The daemon and its clients both use this module, so that they agree on the locations. Root uses
//! `/run/swarm/swarm.sock` and `/var/lib/swarm`. Other users have these files in their XDG runtime and state
//! directories.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use model::wire::assignment::hash_words;

/// Unix socket on which a daemon serves its API, as given by `--host` or `SWARM_HOST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonSocket {
    socket: PathBuf,
}

impl DaemonSocket {
    pub fn from_socket(socket: impl Into<PathBuf>) -> Self {
        Self { socket: socket.into() }
    }

    /// Returns the default socket of the current user's daemon.
    pub fn default_for_this_user() -> Self {
        Self::from_socket(UserDirs::of_this_process().socket())
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns the socket on which the same daemon serves Docker's API for the containers of all nodes: `cluster.sock`
    /// next to `swarm.sock`, or `<name>-cluster.sock` next to a socket with another name.
    pub fn cluster_socket(&self) -> PathBuf {
        match self.socket.file_stem().map(OsStr::to_string_lossy) {
            Some(name) if name != "swarm" => self.socket.with_file_name(format!("{name}-cluster.sock")),
            _ => self.socket.with_file_name("cluster.sock"),
        }
    }
}

impl fmt::Display for DaemonSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unix://{}", self.socket.display())
    }
}

/// Why the value of `--host` is not a valid Unix socket.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DaemonSocketError {
    #[error("the daemon's address has the form unix:///path/to/socket")]
    NotUnix,
    #[error("the path of the socket must be absolute")]
    NotAbsolute,
    #[error("the path of the socket is longer than {SOCKET_PATH_BYTES_MAX} bytes")]
    TooLong,
}

/// Maximum length of a Unix socket path in the Linux kernel, without the terminating zero byte.
const SOCKET_PATH_BYTES_MAX: usize = 107;

impl FromStr for DaemonSocket {
    type Err = DaemonSocketError;

    fn from_str(text: &str) -> Result<Self, DaemonSocketError> {
        let path = match text.split_once("://") {
            Some(("unix", path)) => path,
            Some(_) => return Err(DaemonSocketError::NotUnix),
            None if text.starts_with('/') => text,
            None => return Err(DaemonSocketError::NotUnix),
        };
        match path {
            path if !path.starts_with('/') => Err(DaemonSocketError::NotAbsolute),
            path if path.len() > SOCKET_PATH_BYTES_MAX => Err(DaemonSocketError::TooLong),
            path => Ok(Self { socket: path.into() }),
        }
    }
}

/// Returns the default state directory of the current user's daemon.
pub fn default_state_dir() -> PathBuf {
    UserDirs::of_this_process().state_dir()
}

/// Returns the default directory for secrets and configs of tasks, for the daemon whose state is in `state_dir`. The
/// directory is in the user's runtime directory, which most systems keep in memory.
pub fn secrets_dir(state_dir: &Path) -> PathBuf {
    let user = UserDirs::of_this_process();
    user.secrets_dir(state_dir)
}

/// Creates `dir` with access for the current user only. If `dir` exists, checks that it belongs to the current user and
/// is not writable for other users.
///
/// The check protects the fallback directory in `/tmp`, where any user could have created a directory of that name
/// before.
pub fn ensure_private_dir(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    check_private_dir(dir)
}

/// Returns an error if `dir` is not a directory, belongs to another user or is writable for other users.
pub fn check_private_dir(dir: &Path) -> io::Result<()> {
    let metadata = std::fs::symlink_metadata(dir)?;
    let refused = |why: &str| Err(io::Error::other(format!("{} {why}", dir.display())));
    if !metadata.is_dir() {
        return refused("is not a directory");
    }
    if metadata.uid() != nix::unistd::geteuid().as_raw() {
        return refused("belongs to another user");
    }
    if metadata.mode() & 0o002 != 0 {
        return refused("is world-writable");
    }
    if metadata.mode() & 0o020 != 0 {
        return refused("is group-writable");
    }
    Ok(())
}

/// Returns an error if `socket` is the fallback socket in `/tmp` and its directory is not private. Without this check,
/// clients could send join tokens to another user's program.
pub fn check_fallback_socket(socket: &Path) -> io::Result<()> {
    let fallback = UserDirs { id: nix::unistd::geteuid().as_raw(), ..UserDirs::default() }.socket();
    match socket.parent() {
        Some(folder) if socket == fallback && folder.starts_with("/tmp") && folder.exists() => {
            check_private_dir(folder)
        }
        _ => Ok(()),
    }
}

/// Limits the length of the state directory's path in the name of a secrets directory. Even with 4 bytes per character,
/// the name stays below the limit of file systems, which is 255 bytes.
const SECRETS_NAME_CHARS_MAX: usize = 60;

/// User ID and environment variables that determine the default paths of a user.
#[derive(Clone, Debug, Default)]
struct UserDirs {
    id: u32,
    runtime_dir: Option<PathBuf>,
    state_home: Option<PathBuf>,
    home: Option<PathBuf>,
}

impl UserDirs {
    fn of_this_process() -> Self {
        Self {
            id: nix::unistd::geteuid().as_raw(),
            runtime_dir: absolute(std::env::var_os("XDG_RUNTIME_DIR")),
            state_home: absolute(std::env::var_os("XDG_STATE_HOME")),
            home: absolute(std::env::var_os("HOME")),
        }
    }

    fn socket(&self) -> PathBuf {
        match &self.runtime_dir {
            _ if self.id == 0 => "/run/swarm/swarm.sock".into(),
            Some(dir) => dir.join("swarm/swarm.sock"),
            None => format!("/tmp/swarm-{}/swarm.sock", self.id).into(),
        }
    }

    /// Returns the directory for secrets and configs of tasks. If the daemon does not use the default `state_dir`, the
    /// name of the directory contains the path of `state_dir`, so that several daemons do not share a directory.
    fn secrets_dir(&self, state_dir: &Path) -> PathBuf {
        let name = if state_dir == self.state_dir() {
            "tasks".into()
        } else {
            format!("tasks-{}", path_as_name(state_dir))
        };
        self.socket().with_file_name(name)
    }

    fn state_dir(&self) -> PathBuf {
        match (&self.state_home, &self.home) {
            _ if self.id == 0 => "/var/lib/swarm".into(),
            (Some(dir), _) => dir.join("swarm"),
            (None, Some(home)) => home.join(".local/state/swarm"),
            (None, None) => format!("/tmp/swarm-{}/state", self.id).into(),
        }
    }
}

/// Converts a path to a file name, such as `%2Fx%2Fy` for `/x/y`. For a long path, returns a hash of the path and the end
/// of the name, so that paths with the same end have different names.
fn path_as_name(path: &Path) -> String {
    let name = path.to_string_lossy().replace('%', "%25").replace('/', "%2F");
    let length = name.chars().count();
    if length <= SECRETS_NAME_CHARS_MAX {
        return name;
    }
    let hash = hash_words(0, path.as_os_str().as_bytes().iter().copied().map(u64::from));
    let hash = format!("{hash:016x}-");
    let end = name.chars().skip(length + hash.len() - SECRETS_NAME_CHARS_MAX);
    hash.chars().chain(end).collect()
}

/// Returns `value` as a path if it is absolute. The XDG specification requires that relative paths are ignored.
fn absolute(value: Option<OsString>) -> Option<PathBuf> {
    value.map(PathBuf::from).filter(|path| path.is_absolute())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_paths_depend_on_the_user() {
        let user = |id, runtime_dir: &str, state_home: &str, home: &str| UserDirs {
            id,
            runtime_dir: absolute(Some(runtime_dir.into())),
            state_home: absolute(Some(state_home.into())),
            home: absolute(Some(home.into())),
        };
        #[rustfmt::skip]
        let cases = [ // user, socket, state
            (user(0, "/run/user/0", "/x", "/root"), "/run/swarm/swarm.sock", "/var/lib/swarm"),
            (user(7, "/run/user/7", "/x", "/home/a"), "/run/user/7/swarm/swarm.sock", "/x/swarm"),
            (user(7, "", "", "/home/a"), "/tmp/swarm-7/swarm.sock", "/home/a/.local/state/swarm"),
            (user(7, "relative", "relative", ""), "/tmp/swarm-7/swarm.sock", "/tmp/swarm-7/state"),
        ];
        for (user, socket, state) in cases {
            assert_eq!(user.socket(), Path::new(socket), "{user:?}");
            assert_eq!(user.state_dir(), Path::new(state), "{user:?}");
        }
        let root = user(0, "", "", "/root");
        assert_eq!(root.secrets_dir(&root.state_dir()), Path::new("/run/swarm/tasks"));
        assert_eq!(root.secrets_dir(Path::new("/x/y")), Path::new("/run/swarm/tasks-%2Fx%2Fy"));
    }

    #[test]
    fn long_paths_have_short_and_different_names() {
        let path = |letters: usize| Path::new("/").join("x".repeat(letters));
        let longest = SECRETS_NAME_CHARS_MAX - "%2F".len();
        assert_eq!(path_as_name(&path(longest)), format!("%2F{}", "x".repeat(longest)));
        let (one, other) = (path_as_name(&path(longest + 1)), path_as_name(&path(longest + 2)));
        assert_eq!((one.len(), other.len()), (SECRETS_NAME_CHARS_MAX, SECRETS_NAME_CHARS_MAX));
        assert_ne!(one, other);
        assert!("tasks-".len() + path_as_name(&Path::new("/").join("𝄞".repeat(300))).len() < 256);
    }

    #[test]
    fn cluster_socket_is_next_to_the_socket_of_the_daemon() {
        for (socket, expected) in [
            ("/run/swarm/swarm.sock", "/run/swarm/cluster.sock"),
            ("/tmp/a.sock", "/tmp/a-cluster.sock"),
            ("/tmp/cluster.sock", "/tmp/cluster-cluster.sock"),
            ("/tmp/b", "/tmp/b-cluster.sock"),
        ] {
            assert_eq!(DaemonSocket::from_socket(socket).cluster_socket(), Path::new(expected));
        }
    }

    #[test]
    fn host_must_be_an_absolute_unix_socket() {
        let long = format!("unix:///{}", "x".repeat(200));
        #[rustfmt::skip]
        let cases = [
            ("unix:///run/a.sock",   Ok("/run/a.sock")),
            ("/run/a.sock",          Ok("/run/a.sock")),
            ("unix://run/a.sock",    Err(DaemonSocketError::NotAbsolute)),
            ("unix://",              Err(DaemonSocketError::NotAbsolute)),
            ("tcp://127.0.0.1:2375", Err(DaemonSocketError::NotUnix)),
            ("run/a.sock",           Err(DaemonSocketError::NotUnix)),
            ("",                     Err(DaemonSocketError::NotUnix)),
            (long.as_str(),          Err(DaemonSocketError::TooLong)),
        ];
        for (text, expected) in cases {
            let host = text.parse::<DaemonSocket>();
            assert_eq!(host.map(|host| host.socket), expected.map(PathBuf::from), "{text}");
        }
    }

    #[test]
    fn private_dir_must_not_be_writable_for_others_or_a_link() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().expect("temporary folder");
        let dir = folder.path().join("a/b");
        ensure_private_dir(&dir).expect("a new directory is private");
        assert_eq!(dir.metadata().expect("the directory exists").mode() & 0o777, 0o700);

        for (mode, reason) in [(0o777, "is world-writable"), (0o770, "is group-writable")] {
            std::fs::set_permissions(&dir, PermissionsExt::from_mode(mode)).expect("set permissions");
            assert!(check_private_dir(&dir).unwrap_err().to_string().contains(reason), "{mode:o}");
        }

        let link = folder.path().join("link");
        std::os::unix::fs::symlink(folder.path(), &link).expect("create a symbolic link");
        assert!(check_private_dir(&link).unwrap_err().to_string().contains("is not a directory"));
    }
}
