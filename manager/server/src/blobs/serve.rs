//! Responds to the requests of other nodes for blobs.

use std::sync::Arc;

use anyhow::{Context, anyhow};
use futures_util::future::BoxFuture;
use model::object::project_blobs::{BLOB_BYTES_MAX, BlobDigest, referenced_blobs};
use model::object::{NodeId, PayloadKind};
use model::wire::blobs::{BLOB_MESSAGE_BYTES_MAX, BLOB_REQUEST_TIME_MAX, BlobRequest, BlobResponse};
use store::Tables;
use system::frame::{MessageError, expect_message, read_frame, write_frame, write_message};
use tracing::warn;
use transport::TransportStream;

use super::LocalBlobs;
use crate::dispatch::payloads;

/// What the sender of a request may do.
pub struct BlobAccess<'a> {
    pub node: NodeId,
    /// Managers can send all requests.
    pub is_manager: bool,
    /// Returns `true` if a task of the node needs the blob.
    pub has_task: &'a (dyn Fn(BlobDigest) -> BoxFuture<'a, bool> + Sync),
}

impl LocalBlobs {
    /// Handles the request on a stream.
    pub async fn serve(
        self: &Arc<Self>,
        access: BlobAccess<'_>,
        stream: &mut TransportStream,
    ) -> Result<(), MessageError> {
        let Some(_permit) = self.requests.try_acquire(&access.node) else { return Ok(()) };
        let responded = tokio::time::timeout(BLOB_REQUEST_TIME_MAX, self.respond(access, stream)).await;
        responded.unwrap_or(Err(MessageError::Ended))
    }

    async fn respond(
        self: &Arc<Self>,
        access: BlobAccess<'_>,
        stream: &mut TransportStream,
    ) -> Result<(), MessageError> {
        let request = expect_message(&mut stream.recv, BLOB_MESSAGE_BYTES_MAX).await?;
        let is_permitted = match request {
            _ if access.is_manager => true,
            BlobRequest::Read { digest } => (access.has_task)(digest).await,
            BlobRequest::Store | BlobRequest::Keep { .. } => false,
        };
        let stored = match request {
            _ if !is_permitted => {
                Err(anyhow!("the node is not a manager, and none of its tasks needs these files"))
            }
            BlobRequest::Keep { digests } => self.keep(digests).await,
            BlobRequest::Store => {
                let blob = read_frame(&mut stream.recv, BLOB_BYTES_MAX).await?.ok_or(MessageError::Ended)?;
                self.store(blob.into()).await
            }
            BlobRequest::Read { digest } => {
                let _permit = self.transfers.acquire().await.expect("the semaphore is never closed");
                match self.read(digest).await {
                    Ok(blob) => {
                        write_message(&mut stream.send, &BlobResponse::Found).await?;
                        return write_frame(&mut stream.send, &blob).await;
                    }
                    Err(reason) => Err(reason),
                }
            }
        };
        let response = match stored {
            Ok(digests) => BlobResponse::Stored { digests },
            Err(reason) => BlobResponse::Failed { reason: format!("{reason:#}") },
        };
        write_message(&mut stream.send, &response).await
    }

    async fn read(self: &Arc<Self>, digest: BlobDigest) -> anyhow::Result<Vec<u8>> {
        let read = self.on_disk(move |blobs| {
            blobs.folder.contains(&digest).then(|| blobs.folder.read(&digest)).transpose()
        });
        let blob = read
            .await
            .inspect_err(|error| warn!(error = format!("{error:#}"), "could not read large project files"))?;
        blob.context("a manager does not have the files")
    }
}

/// Returns `true` if a task of the node uses a version of a config that refers to the blob.
pub fn has_task_with_blob(tables: &Tables, node: NodeId, digest: &BlobDigest) -> bool {
    let used = payloads::used(tables, node).into_iter().filter_map(|key| payloads::assigned(tables, key));
    let mut configs = used.filter(|payload| payload.kind == PayloadKind::Config);
    configs.any(|config| referenced_blobs(config.data.reveal()).contains(digest))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use model::object::project_blobs::sha256;
    use system::blob::BlobFolder;
    use system::shutdown::BackgroundTasks;
    use transport::blob_client::{fetch_blob, request_blobs};

    use super::*;

    #[tokio::test]
    async fn workers_only_read_the_blobs_of_their_tasks() {
        let (root, tasks) = (tempfile::tempdir().unwrap(), BackgroundTasks::new());
        let blobs = LocalBlobs::new(BlobFolder::new(root.path().into()));
        let open = |is_manager: bool| {
            let (near, far) = tokio::io::duplex(1024);
            let [near, mut far] = [near, far]
                .map(tokio::io::split)
                .map(|(recv, send)| TransportStream { send: Box::new(send), recv: Box::new(recv) });
            let blobs = blobs.clone();
            tasks.spawn(async move {
                let has_task = |digest: BlobDigest| std::future::ready(digest == sha256(b"own")).boxed();
                blobs.serve(BlobAccess { node: NodeId(1), is_manager, has_task: &has_task }, &mut far).await
            });
            std::future::ready(Ok(near))
        };
        for (blob, is_manager) in [("own", true), ("other", true), ("forged", false)] {
            let stored = request_blobs(open(is_manager), &BlobRequest::Store, Some(blob.as_bytes())).await;
            assert_eq!(stored.ok(), is_manager.then(|| [sha256(blob.as_bytes())].into()));
        }
        let keep = BlobRequest::Keep { digests: [sha256(b"own"), sha256(b"forged")].into() };
        assert_eq!(request_blobs(open(true), &keep, None).await.unwrap(), [sha256(b"own")].into());
        assert!(request_blobs(open(false), &keep, None).await.is_err());
        for (blob, is_manager, is_sent) in
            [("own", false, true), ("other", false, false), ("other", true, true)]
        {
            let fetched = fetch_blob(&mut [is_manager], open, sha256(blob.as_bytes())).await;
            assert_eq!(fetched.is_ok(), is_sent, "{blob} {is_manager}: {fetched:?}");
        }
    }
}
