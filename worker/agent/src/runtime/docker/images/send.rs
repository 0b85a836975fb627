//! Sends an image of this node to another node, when a manager orders it.

use anyhow::Context;
use bollard::query_parameters::ExportImageOptions;
use model::error_chain::Report;
use model::limits::{FRAME_BYTES_MAX, IMAGE_MESSAGE_WAIT, IMAGE_SEND_TIME_MAX};
use model::object::image::format_digest;
use model::wire::images::{ImageSendOrder, ImageSendResult, ImageTransferStart};
use system::chunk_reader::ChunkReader;
use system::frame::{expect_message, write_message};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tracing::info;
use transport::{StreamKind, TransportStream};

use super::ImageExchange;
use super::copy::ArchiveCopy;
use super::known::layers_of;
use super::layers::LayerNames;

impl ImageExchange {
    /// Carries out the order of a manager to send an image, and reports the result on the same stream.
    pub async fn serve_order(&self, mut stream: TransportStream) {
        let order = timeout(IMAGE_MESSAGE_WAIT, expect_message(&mut stream.recv, FRAME_BYTES_MAX)).await;
        let Ok(Ok(order)) = order else { return };
        let result = self.send(&order).await;
        info!(receiver = %order.to, image = order.image, ?result, "image transfer ended");
        let _ = write_message(&mut stream.send, &result).await; // the manager may have stopped in the meantime
    }

    async fn send(&self, order: &ImageSendOrder) -> ImageSendResult {
        let digests = [order.content.config, order.content.id()];
        let image = match self.find(&order.image, &digests).await {
            Ok(Some(found)) => found.image,
            Ok(None) => return ImageSendResult::Missing,
            Err(error) => return ImageSendResult::Failed { reason: error.to_string() },
        };
        let Ok(_upload) = self.uploads.try_acquire() else { return ImageSendResult::Busy };
        match timeout(IMAGE_SEND_TIME_MAX, self.send_image(order, &image)).await {
            Ok(Ok(bytes)) => ImageSendResult::Sent { bytes },
            Ok(Err(error)) => ImageSendResult::Failed { reason: Report(&*error).to_string() },
            Err(_) => ImageSendResult::Failed { reason: "the receiver is too slow".into() },
        }
    }

    async fn send_image(
        &self,
        order: &ImageSendOrder,
        image: &bollard::models::ImageInspect,
    ) -> anyhow::Result<u64> {
        let nodes = self.nodes.get().context("the node is still starting")?;
        let (peer, _) = (nodes.find)(order.to).with_context(|| format!("node {} is unknown", order.to))?;
        let mut stream = (nodes.open)(peer, StreamKind::ImageTransfer).await?;
        let start = ImageTransferStart {
            ticket: order.ticket,
            image_bytes: image.size.and_then(|size| size.try_into().ok()).unwrap_or_default(),
            os: image.os.clone().unwrap_or_default(),
            architecture: image.architecture.clone().unwrap_or_default(),
        };
        write_message(&mut stream.send, &start).await?;
        let client = self.engine.client().await?;
        // Export the image by its ID. If it has several names, the archive would otherwise contain all its versions.
        let id = image.id.clone().unwrap_or_else(|| format_digest(&order.content.id()));
        let copy = ArchiveCopy {
            input: ChunkReader::new(Box::pin(client.export_image(&id, None::<ExportImageOptions>))),
            output: &mut stream.send,
            content: &order.content,
            dropped: &LayerNames::of_known_layers(&layers_of(image), &order.layers),
            check: None,
            progress: &|_| (),
            written: 0,
        };
        let bytes = copy.run().await?;
        stream.send.shutdown().await?;
        Ok(bytes)
    }
}
