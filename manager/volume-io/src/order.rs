//! Sends an order about volumes to a node, and reads its reports. Errors contain the hostname of the node.

use std::time::Duration;

use futures_util::future::BoxFuture;
use model::object::data_stamp::FoundData;
use model::object::{LocalData, NodeId};
use model::wire::backups::BACKUP_CHUNK_BYTES;
use model::wire::volumes::{VOLUME_MESSAGE_BYTES_MAX, VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use system::frame::{expect_message, write_message};
use tokio::time::timeout;
use transport::{OpenStreamError, StreamKind, TransportStream};

/// Maximum time to open the stream, and to write a message.
const SEND_WAIT: Duration = Duration::from_secs(10);
/// How long a node can take to look at a volume or folder.
const INSPECT_WAIT: Duration = Duration::from_secs(15);

/// The nodes that can receive orders.
pub trait VolumeNodes: Send + Sync {
    /// Returns the name of a node for messages to users.
    fn hostname(&self, node: NodeId) -> String;

    /// Opens a stream for an order about the volumes of a node.
    fn open_volumes(
        &self,
        node: NodeId,
        kind: StreamKind,
    ) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>>;
}

/// Why an order has failed. The first field is the hostname of the node.
#[derive(Debug, thiserror::Error)]
pub enum NodeOrderError {
    #[error("{0} is unreachable: {1}")]
    Unreachable(String, OpenStreamError),
    /// The node has reported this reason.
    #[error("{0}: {1}")]
    Failed(String, String),
    #[error("the connection to {0} has ended")]
    Disconnected(String),
    #[error("unexpected response from {0}")]
    Unexpected(String),
    #[error("{0} did not respond in time")]
    Timeout(String),
    #[error("{0} did not accept the backup in time")]
    BackupNotAccepted(String),
    #[error("{0} did not send the whole backup in time")]
    BackupIncomplete(String),
}

/// An order in progress. Dropping it cancels the order.
pub struct NodeOrder {
    hostname: String,
    stream: TransportStream,
}

impl NodeOrder {
    pub async fn send(
        nodes: &dyn VolumeNodes,
        node: NodeId,
        order: &VolumeOrder,
    ) -> Result<Self, NodeOrderError> {
        let hostname = nodes.hostname(node);
        let kind = if matches!(order, VolumeOrder::Backup(_)) {
            StreamKind::VolumeBackup
        } else {
            StreamKind::VolumeOrder
        };
        let opened =
            timeout(SEND_WAIT, nodes.open_volumes(node, kind)).await.unwrap_or(Err(OpenStreamError::Timeout));
        let stream = opened.map_err(|reason| NodeOrderError::Unreachable(hostname.clone(), reason))?;
        let mut sent = Self { hostname, stream };
        sent.write(order).await?;
        Ok(sent)
    }

    pub async fn proceed(&mut self) -> Result<(), NodeOrderError> {
        self.write(&VolumeOrder::Proceed).await
    }

    /// Returns the next report, or the reason of a failure. The caller must limit the time.
    pub async fn next(&mut self) -> Result<VolumeReport, NodeOrderError> {
        match expect_message(&mut self.stream.recv, VOLUME_MESSAGE_BYTES_MAX).await {
            Ok(VolumeReport::Failed { reason }) => Err(NodeOrderError::Failed(self.hostname.clone(), reason)),
            Ok(report) => Ok(report),
            Err(_) => Err(NodeOrderError::Disconnected(self.hostname.clone())),
        }
    }

    pub async fn expect(&mut self, wanted: VolumeReport, wait: Duration) -> Result<(), NodeOrderError> {
        match timeout(wait, self.next()).await {
            Ok(Ok(report)) if report == wanted => Ok(()),
            Ok(Ok(_)) => Err(NodeOrderError::Unexpected(self.hostname.clone())),
            Ok(Err(reason)) => Err(reason),
            Err(_) => Err(NodeOrderError::Timeout(self.hostname.clone())),
        }
    }

    /// Like `next`, but fails if the node is silent for too long.
    pub async fn next_in_time(&mut self) -> Result<VolumeReport, NodeOrderError> {
        let report = timeout(VOLUME_STALL_MAX, self.next()).await;
        report.map_err(|_| NodeOrderError::Timeout(self.hostname.clone()))?
    }

    /// Sends a part of a backup.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), NodeOrderError> {
        for chunk in bytes.chunks(BACKUP_CHUNK_BYTES) {
            let order = VolumeOrder::Chunk(chunk.into());
            if !matches!(
                timeout(VOLUME_STALL_MAX, write_message(&mut self.stream.send, &order)).await,
                Ok(Ok(()))
            ) {
                // A node reports its reason before it ends the stream.
                let reason = timeout(SEND_WAIT, self.next()).await.ok().and_then(Result::err);
                return Err(
                    reason.unwrap_or_else(|| NodeOrderError::BackupNotAccepted(self.hostname.clone()))
                );
            }
        }
        Ok(())
    }

    /// Receives chunks of a backup until they contain `length` bytes, and returns exactly these. `rest` keeps further bytes
    /// for the next call.
    pub async fn receive_bytes(
        &mut self,
        length: usize,
        rest: &mut Vec<u8>,
    ) -> Result<Vec<u8>, NodeOrderError> {
        let receiving = async {
            while rest.len() < length {
                let VolumeReport::Chunk(chunk) = self.next().await? else { break };
                rest.extend(chunk);
            }
            Ok::<(), NodeOrderError>(())
        };
        timeout(VOLUME_STALL_MAX, receiving).await.unwrap_or(Ok(()))?;
        if rest.len() < length {
            return Err(NodeOrderError::BackupIncomplete(self.hostname.clone()));
        }
        let further = rest.split_off(length);
        Ok(std::mem::replace(rest, further))
    }

    async fn write(&mut self, order: &VolumeOrder) -> Result<(), NodeOrderError> {
        match timeout(SEND_WAIT, write_message(&mut self.stream.send, order)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(NodeOrderError::Disconnected(self.hostname.clone())),
        }
    }
}

/// Queries a node for the data on its disk. With `adopts`, content without a stamp gets a new identity.
pub async fn inspect_data(
    nodes: &dyn VolumeNodes,
    node: NodeId,
    data: LocalData,
    adopts: bool,
) -> Result<FoundData, NodeOrderError> {
    let mut order = NodeOrder::send(nodes, node, &VolumeOrder::Inspect { data, adopts }).await?;
    match timeout(INSPECT_WAIT, order.next()).await {
        Ok(Ok(VolumeReport::Found(found))) => Ok(found),
        Ok(Ok(_)) => Err(NodeOrderError::Unexpected(order.hostname)),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(NodeOrderError::Timeout(order.hostname)),
    }
}
