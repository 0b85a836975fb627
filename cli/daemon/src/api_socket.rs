//! The Unix sockets on which the daemon serves its API.
//!
//! A container can mount the file of a socket. If a restarted daemon created a new file, the programs in this container
//! could never connect again. The daemon therefore stores its listeners in the service manager (systemd), which returns
//! them to the next daemon, also after a crash. Without a service manager, each daemon creates new files.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener as StdUnixListener, UnixStream};
use std::path::{Path, PathBuf};

use anyhow::Context;
use listenfd::ListenFd;
use sd_notify::NotifyState;
use tokio::net::UnixListener;
use tracing::warn;

/// A socket of the API, and the number that identifies its file among all files with this path.
#[derive(Debug)]
pub struct ApiSocket {
    path: PathBuf,
    inode: Option<u64>,
}

/// Listeners of an earlier daemon that the service manager has returned, by the inode numbers of their files.
#[derive(Default)]
pub struct StoredListeners(BTreeMap<String, StdUnixListener>);

impl StoredListeners {
    /// Takes the listeners that the service manager has passed to this process. Must be called before the process opens
    /// files or starts threads.
    pub fn take() -> Self {
        let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
        let mut passed = ListenFd::from_env();
        let listener = |(index, name): (usize, &str)| {
            Some((name.to_owned(), passed.take_unix_listener(index).ok().flatten()?))
        };
        Self(names.split(':').enumerate().filter_map(listener).collect())
    }

    /// Removes the listeners from the service manager that this daemon has not used, because their files were deleted.
    pub fn forget_unused(self) {
        self.0.keys().for_each(|name| forget_stored(name));
    }
}

impl ApiSocket {
    /// Listens on a Unix socket of the API. Replaces an existing file, unless its listener is in `stored`. Returns an
    /// error if another program accepts connections on the socket. That program cannot be an older daemon with the same
    /// state, because this daemon holds the lock on the state directory.
    pub fn listen(
        path: &Path,
        group: Option<&str>,
        stored: &mut StoredListeners,
    ) -> anyhow::Result<(Self, UnixListener)> {
        if let Some(folder) = path.parent() {
            // The directory can have the default mode, because the mode of the socket controls who can connect to the API.
            std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        }
        system::paths::check_fallback_socket(path)?;
        let failed = || format!("cannot listen on {}", path.display());
        let listener = match inode(path).and_then(|inode| stored.0.remove(&inode.to_string())) {
            Some(listener) => listener,
            None => {
                remove_unused(path)?;
                StdUnixListener::bind(path).with_context(failed)?
            }
        };
        listener.set_nonblocking(true).with_context(failed)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))
            .with_context(|| format!("cannot set the mode of {}", path.display()))?;
        set_group(path, group)?;
        let socket = Self { path: path.to_owned(), inode: inode(path) };
        socket.store(&listener);
        Ok((socket, UnixListener::from_std(listener).with_context(failed)?))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Stores the listener in the service manager, if there is one.
    fn store(&self, listener: &StdUnixListener) {
        let name = self.inode.unwrap_or_default().to_string();
        let state = [NotifyState::FdStore, NotifyState::FdName(&name)];
        if let Err(error) = sd_notify::notify_with_fds(&state, &[listener.as_fd()]) {
            warn!(socket = %self.path.display(), %error, "could not store the listener in the service manager, so containers that mount the socket lose it when the daemon restarts");
        }
    }

    /// Deletes a socket that no later daemon needs.
    pub fn remove(self) {
        forget_stored(&self.inode.unwrap_or_default().to_string());
        let _ = std::fs::remove_file(&self.path); // a file without a listener accepts no connections
    }

    /// Deletes the file when the daemon stops. If there is a service manager, the file stays for the next daemon.
    pub fn close(self) {
        let has_service_manager = std::env::var_os("NOTIFY_SOCKET").is_some();
        if !has_service_manager && inode(&self.path) == self.inode {
            let _ = std::fs::remove_file(&self.path); // if this fails, the next start replaces the socket
        }
    }
}

fn forget_stored(name: &str) {
    let _ = sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(name)]); // only frees memory
}

/// Deletes the socket of a program that no longer runs.
fn remove_unused(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    if UnixStream::connect(path).is_ok() {
        anyhow::bail!("{} is in use by another program", path.display());
    }
    std::fs::remove_file(path).with_context(|| format!("cannot remove the old socket {}", path.display()))
}

/// Allows the members of a group to use the socket: the group `named`, or the group `swarm` if it exists.
fn set_group(socket: &Path, named: Option<&str>) -> anyhow::Result<()> {
    let name = named.unwrap_or("swarm");
    let by_number = || name.parse().ok().map(nix::unistd::Gid::from_raw);
    let found = nix::unistd::Group::from_name(name).ok().flatten().map(|group| group.gid);
    match (found.or_else(by_number), named) {
        (Some(group), Some(_)) => nix::unistd::chown(socket, None, Some(group))
            .with_context(|| format!("cannot change the group of {} to {name}", socket.display())),
        (Some(group), None) => {
            // Ignores errors, because only root can assign a file to a group without being a member of the group. For
            // other users, the socket keeps the user's own group.
            let _ = nix::unistd::chown(socket, None, Some(group));
            Ok(())
        }
        (None, Some(_)) => anyhow::bail!("group {name} does not exist: create it, or omit --group"),
        (None, None) => Ok(()),
    }
}

/// Returns the inode number of a file, which distinguishes this daemon's socket from the socket of a later daemon.
fn inode(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|metadata| metadata.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stored_listener_keeps_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("swarm.sock");
        let (first, listener) = ApiSocket::listen(&path, None, &mut StoredListeners::default()).unwrap();
        let listener = listener.into_std().unwrap();
        let stored =
            || StoredListeners([(first.inode.unwrap().to_string(), listener.try_clone().unwrap())].into());
        // This client connects while no daemon is running.
        let _client = UnixStream::connect(&path).unwrap();
        let (second, restarted) = ApiSocket::listen(&path, None, &mut stored()).unwrap();
        restarted.accept().await.unwrap();
        assert_eq!(first.inode, second.inode);

        let error = ApiSocket::listen(&path, None, &mut StoredListeners::default()).err().unwrap();
        assert!(error.to_string().ends_with("is in use by another program"), "{error}");
        std::fs::remove_file(&path).unwrap();
        let mut unused = stored();
        let (_, created) = ApiSocket::listen(&path, None, &mut unused).unwrap();
        let _client = UnixStream::connect(&path).unwrap();
        created.accept().await.unwrap();
        assert_eq!(unused.0.len(), 1, "the listener of a deleted file is useless");
    }
}
