//! Connects the distribution of images with the other parts of the manager.

use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use model::engine_api::access::{AuditObject, AuditOutcome, AuditRecord, AuditWho};
use model::object::NodeId;
use store::Tables;
use system::frame::MessageError;
use system::shutdown::BackgroundTasks;
use transport::{OpenStreamError, StreamKind, TransportStream};

use super::ManagerHandle;
use crate::images::{ImageNodes, RefusedImageRequest};

impl ImageNodes for ManagerHandle {
    fn me(&self) -> NodeId {
        self.forward.me
    }

    fn tables(&self) -> Tables {
        self.forward.store.snapshot()
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.forward.catch_up().await.is_ok() })
    }

    fn open(
        &self,
        node: NodeId,
        kind: StreamKind,
    ) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        Box::pin(self.open_node(node, kind))
    }

    fn background(&self) -> &BackgroundTasks {
        &self.tasks
    }
}

impl ManagerHandle {
    /// Handles the request of a node for an image. Writes an audit record if the node is not entitled to the image.
    pub(super) async fn serve_image_request(
        &self,
        from: NodeId,
        addr: SocketAddr,
        stream: &mut TransportStream,
    ) -> Result<(), MessageError> {
        let refused = self.images.serve(self, from, stream).await?;
        if let (Some(audit), Some(RefusedImageRequest { image, reason })) =
            (self.forward.audit.get(), refused)
        {
            audit
                .write(AuditRecord {
                    time: self.forward.clock.now().to_rfc3339(),
                    node: self.forward.me.to_string(),
                    who: AuditWho { kind: "node".into(), name: from.to_string(), ..AuditWho::default() },
                    from: addr.to_string(),
                    action: "image fetch".into(),
                    object: AuditObject { kind: "image".into(), id: String::new(), name: image },
                    outcome: AuditOutcome::Refused,
                    error: reason,
                    ..AuditRecord::default()
                })
                .await;
        }
        Ok(())
    }
}
