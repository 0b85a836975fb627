//! Gets and renews the leases of this node's tasks, for shared data that has a single writer.
//!
//! The daemon writes the end of each lease into a file. A separate process, the `guard`, reads this file and kills the
//! task when the lease expires, also if the daemon hangs or was killed. An expired lease is never renewed.

pub mod guard;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::future::join_all;
use model::object::TaskId;
use model::wire::lease::{
    LEASE_MESSAGE_BYTES_MAX, LEASE_REQUEST_WAIT, LEASE_TIME, LeaseAction, LeaseRequest, LeaseResponse,
};
use system::frame::{expect_message, write_message};
use tokio::time::{sleep, timeout};
use tracing::warn;
use transport::{Peer, StreamKind, StreamOpener};

use self::guard::{LeaseFile, uptime};

/// Pause between two renewals, and between two requests of a task that waits for its lease.
pub(crate) const RENEWAL_PAUSE: Duration = Duration::from_secs(2);

pub struct Leases {
    /// Folder with one file for each lease.
    pub folder: PathBuf,
    pub open: StreamOpener,
    /// Returns the leader with which this node has a session.
    pub leader: Box<dyn Fn() -> Option<Peer> + Send + Sync>,
}

impl Leases {
    /// Gets the lease of a task that is about to start. `group` is the result of `TaskRuntime::process_group`.
    pub(crate) async fn acquire(&self, task: TaskId, group: &str) -> anyhow::Result<()> {
        let write = async {
            let end = uptime()? + LEASE_TIME;
            self.request(task, LeaseAction::Acquire).await?;
            std::fs::create_dir_all(&self.folder)?;
            let file = self.file(task);
            file.create(end, group)?;
            anyhow::Ok(file.start_guard()?)
        };
        write.await.context("waiting for the lease of its data")
    }

    /// Lets another task start at once. The task must have ended.
    pub(crate) async fn release(&self, task: TaskId) {
        if self.file(task).release().is_ok() {
            let _ = self.request(task, LeaseAction::Release).await; // otherwise, the lease expires
        }
    }

    /// Returns `true` if the task has a lease that expires within this time, or has expired.
    pub(crate) fn expires_within(&self, task: TaskId, time: Duration) -> bool {
        self.file(task).remaining().is_ok_and(|remaining| remaining <= time)
    }

    /// Renews the leases of all tasks that have not ended. Never returns.
    pub async fn renew_all(self: Arc<Self>, is_known: impl Fn(TaskId) -> bool) {
        loop {
            let entries = std::fs::read_dir(&self.folder).into_iter().flatten().flatten();
            let tasks = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
            let renewals = tasks.map(|task| self.renew_if_running(task, is_known(task)));
            join_all(renewals.collect::<Vec<_>>()).await;
            sleep(RENEWAL_PAUSE).await;
        }
    }

    async fn renew_if_running(&self, task: TaskId, is_known: bool) {
        if !is_known {
            // The task can still run if the journal was lost, so only its guard decides when the lease ends.
            return self.file(task).remove_if_unguarded();
        }
        if let Err(error) = self.renew(task).await {
            warn!(task.id = %task, error = format!("{error:#}"), "lease not renewed");
        }
    }

    async fn renew(&self, task: TaskId) -> anyhow::Result<()> {
        let file = self.file(task);
        let end = uptime()? + LEASE_TIME;
        file.start_guard()?;
        if !file.remaining()?.is_zero() {
            self.request(task, LeaseAction::Renew).await?;
            file.extend(end)?;
        }
        Ok(())
    }

    async fn request(&self, task: TaskId, action: LeaseAction) -> anyhow::Result<()> {
        let exchange = async {
            let leader = (self.leader)().context("the node has no connection to the leader")?;
            let mut stream = (self.open)(leader, StreamKind::Lease).await?;
            let response = async {
                write_message(&mut stream.send, &LeaseRequest { task, action }).await?;
                expect_message(&mut stream.recv, LEASE_MESSAGE_BYTES_MAX).await
            };
            match response.await? {
                LeaseResponse::Granted => Ok(()),
                LeaseResponse::Refused { reason } => Err(anyhow!(reason)),
            }
        };
        let result = timeout(LEASE_REQUEST_WAIT, exchange).await;
        result.unwrap_or_else(|_| Err(anyhow!("the leader does not respond")))
    }

    fn file(&self, task: TaskId) -> LeaseFile {
        LeaseFile(self.folder.join(task.to_string()))
    }
}
