//! Handles a manager's request that this node copies an image from another node (`swarm image push`).
//!
//! The `ImageFetcher` of the node transfers the image. This module only converts the progress to JSON lines.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use model::engine_api::image::{ImagePushEvent, ImagePushState};
use model::error_chain::Report;
use model::limits::API_CHUNKS_WAITING_MAX;
use model::object::NodeId;
use system::shutdown::BackgroundTasks;
use tokio::sync::mpsc;

use crate::http::error::ApiError;
use crate::http::request::{Query, shortened};
use crate::http::response::{self, ApiResult, BodyChunk};

/// Path of the request with which a manager orders this node to receive an image. Managers send it on a stream of the
/// kind `Engine`.
pub(crate) const FETCH_PATH: [&str; 4] = ["swarm", "x", "images", "fetch"];

/// An order to receive an image from another node.
pub struct ImageFetch {
    /// Reference with a digest, such as `shop:1@sha256:…`.
    pub image: String,
    /// Manager that has sent the order. This node must request the image from this manager: other managers reject the
    /// request unless a task of this node needs the image.
    pub manager: NodeId,
    /// The `ImageFetcher` sends its progress to this channel. It omits the states `Complete` and `Failed`, because its
    /// caller reports the result.
    pub progress: mpsc::Sender<ImagePushEvent>,
}

/// Receives an image from another node, or returns the reason for a failure. If the engine already has the image, the
/// function returns immediately. Dropping the future aborts the transfer.
pub type ImageFetcher = Arc<dyn Fn(ImageFetch) -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync>;

/// Starts the transfer, and returns a response that streams its progress. If the manager closes the stream, the transfer
/// is aborted.
pub(crate) fn serve(fetcher: Option<&ImageFetcher>, query: &Query, tasks: &BackgroundTasks) -> ApiResult {
    let fetcher = fetcher
        .ok_or_else(|| ApiError::not_implemented("this node cannot receive images from other nodes"))?
        .clone();
    let manager = query.get("manager");
    let manager = manager
        .parse()
        .map_err(|_| ApiError::invalid(format!("invalid ID of a manager: {:?}", shortened(manager))))?;
    let image = query.get("image").to_owned();
    let (lines, response) = response::streaming("application/json");
    tasks.spawn_until_stopped(async move {
        tokio::select! {
            () = lines.closed() => {}
            () = fetch(&fetcher, image, manager, &lines) => {}
        }
    });
    Ok(response)
}

async fn fetch(fetcher: &ImageFetcher, image: String, manager: NodeId, lines: &mpsc::Sender<BodyChunk>) {
    let (progress, mut events) = mpsc::channel(API_CHUNKS_WAITING_MAX);
    let forward = async {
        while let Some(event) = events.recv().await {
            let _ = lines.send(Ok(line(&event))).await; // the caller notices a closed stream
        }
    };
    let (result, ()) = tokio::join!(fetcher(ImageFetch { image, manager, progress }), forward);
    let last = match result {
        Ok(()) => ImagePushEvent { state: ImagePushState::Complete, ..ImagePushEvent::default() },
        Err(error) => ImagePushEvent {
            state: ImagePushState::Failed,
            error: Report(&*error).to_string(),
            ..ImagePushEvent::default()
        },
    };
    let _ = lines.send(Ok(line(&last))).await;
}

/// Returns an event as one line of JSON.
pub(crate) fn line(event: &ImagePushEvent) -> Bytes {
    let mut line = serde_json::to_vec(event).expect("the members are texts and numbers");
    line.push(b'\n');
    line.into()
}
