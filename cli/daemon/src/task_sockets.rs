//! The sockets on which tasks use the API. Each task has its own, so that its access ends with the task.
//!
//! Every user in a container can use a mounted socket, so the folder protects the sockets on the node.

use std::collections::BTreeMap;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Mutex;

use agent::runtime::RunError;
use agent::runtime::docker::TaskApiSockets;
use anyhow::{Context, ensure};
use api::TaskListener;
use model::object::TaskId;
use model::object::task_socket::TaskGrant;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use crate::api_socket::{ApiSocket, StoredListeners};

/// Maximum number of sockets for the tasks of a node. A task that needs a further socket fails. systemd keeps the sockets
/// open while the daemon restarts, so `FileDescriptorStoreMax` in `deploy/swarm.service` must be higher.
const TASK_SOCKETS_MAX: usize = 1000;

#[derive(Debug)]
pub struct TaskSockets {
    folder: PathBuf,
    /// The API stops listening on a socket when its guard is dropped.
    open: Mutex<BTreeMap<TaskGrant, (ApiSocket, DropGuard)>>,
    listeners: mpsc::Sender<TaskListener>,
}

impl TaskSockets {
    /// Listens again on the sockets that an earlier daemon has left in `folder`. The receiver gets all listeners.
    pub fn resume(folder: PathBuf, stored: &mut StoredListeners) -> (Self, mpsc::Receiver<TaskListener>) {
        let (listeners, receiver) = mpsc::channel(TASK_SOCKETS_MAX);
        let sockets = Self { folder, open: Mutex::default(), listeners };
        let files = std::fs::read_dir(&sockets.folder).into_iter().flatten().flatten();
        let grants: Vec<_> = files.filter_map(|file| TaskGrant::parse(file.file_name().to_str()?)).collect();
        for grant in grants {
            if let Err(error) = sockets.listen(grant, stored) {
                warn!(task.id = %grant.task, error = format!("{error:#}"), "could not open the socket of a task");
            }
        }
        (sockets, receiver)
    }

    /// Closes all sockets when the daemon stops.
    pub fn close_all(&self) {
        let open = std::mem::take(&mut *self.open.lock().expect("no holder panics"));
        open.into_values().for_each(|(socket, _)| socket.close());
        let _ = std::fs::remove_dir(&self.folder); // the sockets can stay for the next daemon
    }

    fn listen(&self, grant: TaskGrant, stored: &mut StoredListeners) -> anyhow::Result<PathBuf> {
        let path = self.folder.join(grant.to_string());
        let mut open = self.open.lock().expect("no holder panics");
        if open.contains_key(&grant) {
            return Ok(path);
        }
        ensure!(
            open.len() < TASK_SOCKETS_MAX,
            "the tasks of this node already have {TASK_SOCKETS_MAX} sockets"
        );
        let permit = self.listeners.try_reserve().context("the API is not available")?;
        self.create_private_folder()?;
        let (socket, listener) = ApiSocket::listen(&path, None, stored)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666))?;
        let closed = CancellationToken::new();
        open.insert(grant, (socket, closed.clone().drop_guard()));
        permit.send(TaskListener { listener, grant, closed });
        Ok(path)
    }

    fn create_private_folder(&self) -> anyhow::Result<()> {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let found = std::fs::symlink_metadata(&self.folder)?;
        let is_private =
            found.is_dir() && found.uid() == nix::unistd::geteuid().as_raw() && found.mode() & 0o077 == 0;
        ensure!(is_private, "other users can access {}", self.folder.display());
        Ok(())
    }
}

impl TaskApiSockets for TaskSockets {
    fn open(&self, grant: TaskGrant) -> Result<PathBuf, RunError> {
        self.listen(grant, &mut StoredListeners::default()).map_err(|error| {
            RunError::Fatal(format!("cannot create the socket for the API: {error:#}").into())
        })
    }

    fn close(&self, task: TaskId) {
        let mut open = self.open.lock().expect("no holder panics");
        let grants: Vec<_> = open.keys().filter(|grant| grant.task == task).copied().collect();
        grants.iter().filter_map(|grant| open.remove(grant)).for_each(|(socket, _)| socket.remove());
    }
}

#[cfg(test)]
mod tests {
    use model::object::AccessRole;

    use super::*;

    #[tokio::test]
    async fn a_socket_survives_the_daemon_and_ends_with_its_task() {
        let folder = tempfile::tempdir().unwrap();
        let start = || TaskSockets::resume(folder.path().join("tasks"), &mut StoredListeners::default());
        let [first, second] = [1, 2].map(|task| TaskGrant { task: TaskId(task), role: AccessRole::Viewer });
        let (killed, listeners) = start();
        let paths = [first, first, second].map(|grant| killed.open(grant).unwrap());
        assert!(paths[0] == paths[1] && paths[1] != paths[2] && listeners.len() == 2);
        drop((killed, listeners));

        let (sockets, mut listeners) = start();
        sockets.close(first.task);
        assert!(!paths[0].exists() && paths[2].exists());
        for _ in 0..2 {
            let listener = listeners.try_recv().unwrap();
            assert_eq!(listener.closed.is_cancelled(), listener.grant == first);
        }
    }
}
