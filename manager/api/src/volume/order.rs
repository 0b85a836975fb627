//! Sends an order about volumes to a node, and reads its reports. Errors contain the hostname of the node.

use std::time::Duration;

use common::object::NodeId;
use common::transport::TransportStream;
use common::wire::frame::{expect_message, write_message};
use common::wire::volumes::{VOLUME_MESSAGE_BYTES_MAX, VolumeOrder, VolumeReport};
use tokio::time::timeout;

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
        let opened = timeout(SEND_WAIT, control.open_volumes(node)).await.unwrap_or(Err("timeout".into()));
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

    async fn write(&mut self, order: &VolumeOrder) -> Result<(), String> {
        match timeout(SEND_WAIT, write_message(&mut self.stream.send, order)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(format!("the connection to {} has ended", self.hostname)),
        }
    }
}
