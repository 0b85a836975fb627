//! Copies the blobs of large project files between the managers.
//!
//! An upload is complete when a majority of the voters stores it. Each manager later fetches the blobs that it lacks, for
//! example because it was down or is new.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{anyhow, bail};
use api::{BlobCopies, ClusterControl, needed_blobs};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use model::object::project_blobs::{BlobDigest, sha256};
use model::object::{NodeId, NodeRole, Version};
use model::wire::blobs::{BLOB_DIGESTS_MAX, BlobRequest};
use store::{AppliedChange, FeedError};
use system::frame::MessageError;
use tracing::warn;
use transport::blob_client::{fetch_blob, request_blobs};
use transport::{PeerIdentity, StreamKind, TransportStream};

use super::ManagerHandle;
use crate::blobs::{BlobAccess, has_task_with_blob};

/// How long a manager has to report its blobs. Otherwise, it counts as a manager without blobs.
const KEEP_WAIT: Duration = Duration::from_secs(5);
/// Minimum time between two checks of this manager's blobs. It doubles while the checks fail.
const CHECK_PAUSE_MIN: Duration = Duration::from_secs(1);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Time after which the blobs are checked although no config has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

impl ManagerHandle {
    pub(super) async fn serve_blobs(
        &self,
        from: &PeerIdentity,
        stream: &mut TransportStream,
    ) -> Result<(), MessageError> {
        let node = from.node;
        let tables = self.local_tables();
        let is_manager = from.role == NodeRole::Manager
            && tables.nodes.get(node).is_some_and(|node| node.role == NodeRole::Manager);
        let has_task = |digest: BlobDigest| {
            let check = move || has_task_with_blob(&self.local_tables(), node, &digest);
            // The node can receive a new task before this manager has applied it.
            async move { check() || (self.forward.catch_up().await.is_ok() && check()) }.boxed()
        };
        self.blobs.serve(BlobAccess { node, is_manager, has_task: &has_task }, stream).await
    }

    /// Sends a blob to all voters, and returns as soon as a majority has stored it.
    pub(super) async fn store_on_majority(&self, blob: Bytes) -> anyhow::Result<BlobDigest> {
        let digest = sha256(&blob);
        let blob = &blob;
        let mut copies = BlobCopies { voters: self.voters(), ..BlobCopies::default() };
        let store = |node: NodeId| async move {
            let stored = if node == self.forward.me {
                self.blobs.store(blob.clone()).await
            } else {
                request_blobs(self.open_blobs(node), &BlobRequest::Store, Some(blob)).await
            };
            (node, stored)
        };
        let mut requests: FuturesUnordered<_> = copies.voters.iter().copied().map(store).collect();
        let mut reasons = Vec::new();
        while let Some((node, stored)) = requests.next().await {
            match stored {
                Ok(stored) => copies.stored.entry(node).or_default().extend(stored),
                Err(reason) => reasons.push(format!("manager {node}: {reason:#}")),
            }
            if copies.has_majority(&digest) {
                return Ok(digest);
            }
        }
        Err(anyhow!(reasons.join("; ")))
    }

    pub(super) async fn keep_on_all(&self, digests: &BTreeSet<BlobDigest>) -> BlobCopies {
        let mut copies = BlobCopies { voters: self.voters(), ..BlobCopies::default() };
        let members = self.members();
        let digests = Vec::from_iter(digests.iter().copied());
        for part in digests.chunks(BLOB_DIGESTS_MAX) {
            let keep = |node: NodeId| async move {
                let digests = part.iter().copied().collect();
                if node == self.forward.me {
                    return (node, self.blobs.keep(digests).await.ok());
                }
                let request = BlobRequest::Keep { digests };
                let kept =
                    tokio::time::timeout(KEEP_WAIT, request_blobs(self.open_blobs(node), &request, None));
                (node, kept.await.ok().and_then(Result::ok))
            };
            for (node, kept) in join_all(members.iter().copied().map(keep)).await {
                copies.stored.entry(node).or_default().extend(kept.into_iter().flatten());
            }
        }
        copies
    }

    /// Copies the blobs that this manager lacks from other managers. The error is the reason for one of the failures.
    pub(super) async fn fetch_missing(&self, needed: &BTreeSet<BlobDigest>) -> anyhow::Result<()> {
        let missing = needed - &self.blobs.list().await?;
        let copies = self.keep_on_all(&missing).await;
        let mut managers = self.members();
        managers.retain(|node| {
            *node != self.forward.me && copies.stored.get(node).is_some_and(|own| !own.is_empty())
        });
        let mut result = Ok(());
        for digest in missing {
            if !copies.stored.values().any(|stored| stored.contains(&digest)) {
                result = Err(anyhow!("no reachable manager has the files"));
                continue;
            }
            match fetch_blob(&mut managers, |node| self.open_blobs(node), digest).await {
                Ok(blob) => drop(self.blobs.store(blob.into()).await?),
                Err(reason) => result = Err(reason),
            }
        }
        result
    }

    /// Fetches missing blobs and deletes unused ones, whenever a config changes and at a fixed interval.
    pub(super) async fn follow_blobs(self) {
        if let Err(error) = self.blobs.remove_incomplete().await {
            warn!(error = format!("{error:#}"), "could not delete incomplete project files");
        }
        let mut pause = CHECK_PAUSE_MIN;
        loop {
            let version = self.forward.store.feed().applied_version();
            let checked = self.check_blobs().await;
            tokio::time::sleep(pause).await;
            if let Err(error) = checked {
                warn!(
                    error = format!("{error:#}"),
                    "could not update the large project files of this manager"
                );
                pause = CHECK_PAUSE_MAX.min(2 * pause);
            } else {
                pause = CHECK_PAUSE_MIN;
                let _ = tokio::time::timeout(CHECK_INTERVAL, self.wait_for_payload_change(version)).await;
            }
        }
    }

    async fn check_blobs(&self) -> anyhow::Result<()> {
        // An outdated state may lack the config of a blob, so nothing is deleted without a leader.
        let is_current = !self.blobs.list().await?.is_empty() && self.forward.catch_up().await.is_ok();
        let tables = self.local_tables();
        let now = self.forward.clock.monotonic();
        let needed = tokio::task::spawn_blocking(move || needed_blobs(&tables));
        let needed = needed.await?;
        if is_current {
            self.blobs.remove_unused(needed.clone(), now).await?;
        }
        self.fetch_missing(&needed).await
    }

    async fn wait_for_payload_change(&self, mut version: Version) {
        loop {
            match self.forward.store.feed().wait_for_changes_after(version).await {
                Ok((changes, _))
                    if changes.iter().any(|change| matches!(change, AppliedChange::Payload { .. })) =>
                {
                    return;
                }
                Ok((_, next)) => version = next,
                Err(FeedError::Behind { .. }) => return,
            }
        }
    }

    async fn open_blobs(&self, node: NodeId) -> anyhow::Result<TransportStream> {
        if !self.reachable(node) {
            bail!("the manager is unreachable");
        }
        Ok(self.open_node(node, StreamKind::Blob).await?)
    }

    fn members(&self) -> Vec<NodeId> {
        self.forward.raft.status().members.iter().map(|member| member.node).collect()
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        let members = self.forward.raft.status().members;
        members.iter().filter(|member| member.voter).map(|member| member.node).collect()
    }
}
