//! Sends an order about volumes to a node, and reads its reports. Errors contain the hostname of the node.

use std::time::Duration;

use common::frame::{expect_message, write_message};
use model::object::NodeId;
use model::wire::backups::BACKUP_CHUNK_BYTES;
use model::wire::volumes::{VOLUME_MESSAGE_BYTES_MAX, VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use tokio::time::timeout;
use transport::{StreamKind, TransportStream};

use crate::host::ClusterControl;

/// Maximum time to open the stream, and to write a message.
const SEND_WAIT: Duration = Duration::from_secs(10);

/// An order in progress. Dropping it cancels the order.
pub struct NodeOrder {
    hostname: String,
    stream: TransportStream,
}

impl NodeOrder {
    pub async fn send(
        control: &dyn ClusterControl,
        node: NodeId,
        order: &VolumeOrder,
    ) -> Result<Self, String> {
        let hostname = control.local_tables().hostname_or_id(node);
        let kind = if matches!(order, VolumeOrder::Backup(_)) {
            StreamKind::VolumeBackup
        } else {
            StreamKind::VolumeOrder
        };
        let opened =
            timeout(SEND_WAIT, control.open_volumes(node, kind)).await.unwrap_or(Err("timeout".into()));
        let stream = opened.map_err(|reason| format!("{hostname} is unreachable: {reason}"))?;
        let mut sent = Self { hostname, stream };
        sent.write(order).await?;
        Ok(sent)
    }

    pub async fn proceed(&mut self) -> Result<(), String> {
        self.write(&VolumeOrder::Proceed).await
    }

    /// Returns the next report, or the reason of a failure. The caller must limit the time.
    pub async fn next(&mut self) -> Result<VolumeReport, String> {
        match expect_message(&mut self.stream.recv, VOLUME_MESSAGE_BYTES_MAX).await {
            Ok(VolumeReport::Failed { reason }) => Err(format!("{}: {reason}", self.hostname)),
            Ok(report) => Ok(report),
            Err(_) => Err(format!("the connection to {} has ended", self.hostname)),
        }
    }

    pub async fn expect(&mut self, wanted: VolumeReport, wait: Duration) -> Result<(), String> {
        match timeout(wait, self.next()).await {
            Ok(Ok(report)) if report == wanted => Ok(()),
            Ok(Ok(_)) => Err(format!("unexpected response from {}", self.hostname)),
            Ok(Err(reason)) => Err(reason),
            Err(_) => Err(format!("{} did not respond in time", self.hostname)),
        }
    }

    /// Like `next`, but fails if the node is silent for too long.
    pub async fn next_in_time(&mut self) -> Result<VolumeReport, String> {
        let report = timeout(VOLUME_STALL_MAX, self.next()).await;
        report.map_err(|_| format!("{} did not respond in time", self.hostname))?
    }

    /// Sends a part of a backup.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), String> {
        for chunk in bytes.chunks(BACKUP_CHUNK_BYTES) {
            let order = VolumeOrder::Chunk(chunk.into());
            if !matches!(
                timeout(VOLUME_STALL_MAX, write_message(&mut self.stream.send, &order)).await,
                Ok(Ok(()))
            ) {
                // A node reports its reason before it ends the stream.
                let reason = timeout(SEND_WAIT, self.next()).await.ok().and_then(Result::err);
                return Err(
                    reason.unwrap_or_else(|| format!("{} did not accept the backup in time", self.hostname))
                );
            }
        }
        Ok(())
    }

    /// Receives chunks of a backup until they contain `length` bytes, and returns exactly these. `rest` keeps further bytes
    /// for the next call.
    pub async fn receive_bytes(&mut self, length: usize, rest: &mut Vec<u8>) -> Result<Vec<u8>, String> {
        let receiving = async {
            while rest.len() < length {
                let VolumeReport::Chunk(chunk) = self.next().await? else { break };
                rest.extend(chunk);
            }
            Ok::<(), String>(())
        };
        timeout(VOLUME_STALL_MAX, receiving).await.unwrap_or(Ok(()))?;
        if rest.len() < length {
            return Err(format!("{} did not send the whole backup in time", self.hostname));
        }
        let further = rest.split_off(length);
        Ok(std::mem::replace(rest, further))
    }

    async fn write(&mut self, order: &VolumeOrder) -> Result<(), String> {
        match timeout(SEND_WAIT, write_message(&mut self.stream.send, order)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(format!("the connection to {} has ended", self.hostname)),
        }
    }
}
