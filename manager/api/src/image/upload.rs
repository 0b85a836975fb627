//! Receives an image that an operator has built in its own engine, because a build on a node could give root access to it.
//!
//! Not here: the checks of the archive (`runtime::docker::images` of the worker).

use std::io;
use std::sync::Arc;

use futures_util::TryStreamExt;
use http_body_util::{BodyDataStream, Limited};
use model::engine_api::image::EngineImage;
use model::engine_api::stack::BlobList;
use model::error_chain::Report;
use model::object::image::{ImageContent, ImageDigest, parse_digest};
use system::chunk_reader::ChunkReader;

use crate::context::{ApiCall, ApiContext};
use crate::engine::storage::NodeStorage;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Maximum size of the new layers in an upload, with and without compression. Larger uploads are rejected.
const UPLOAD_BYTES_MAX: u64 = 8 << 30;
/// An upload may only have this part of the free space, because the engine stores it twice, and others can run concurrently.
const FREE_SPACE_DIVISOR: u64 = 8;
/// Maximum number of layers in an image.
const LAYERS_MAX: usize = 128;

/// Handles `POST /swarm/x/images/known-layers`. Returns the number of the lowest layers that the upload can omit.
pub(crate) async fn count_known_layers(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let BlobList { digests } = call.json(context).await?;
    let layers = digests.iter().take(LAYERS_MAX).map(|text| digest(text)).collect::<Result<Vec<_>, _>>()?;
    response::json(&storage(context)?.count_known_layers(&layers).await)
}

/// Handles `POST /swarm/x/images/upload?config=DIGEST`, whose body has the format of `docker save`.
pub(crate) async fn receive(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let config = digest(call.query().get("config"))?;
    let storage = storage(context)?;
    let _permit = context.uploads.try_acquire(&call.caller.author().await).ok_or_else(|| {
        ApiError::unavailable(
            "too many images are being uploaded. Deploy again when the other deployments have ended",
        )
    })?;
    let bytes_max = UPLOAD_BYTES_MAX.min(storage.measure().await.free / FREE_SPACE_DIVISOR);
    let body = Limited::new(call.take_body(), usize::try_from(bytes_max).unwrap_or(usize::MAX));
    let mut archive = ChunkReader::new(BodyDataStream::new(body).map_err(io::Error::other));
    let content = ImageContent { config, manifest: None, unpacked_bytes: bytes_max };
    let id = storage.load_upload(content, &mut archive).await.map_err(|reason| {
        ApiError::invalid(format!(
            "cannot load the image, whose new layers may have {} MiB: {}",
            bytes_max >> 20,
            Report(&*reason)
        ))
    })?;
    response::json(&EngineImage { id, ..EngineImage::default() })
}

fn storage(context: &ApiContext) -> Result<Arc<dyn NodeStorage>, ApiError> {
    context.control()?;
    context.host.storage().ok_or_else(ApiError::manager_not_ready)
}

fn digest(text: &str) -> Result<ImageDigest, ApiError> {
    parse_digest(text)
        .ok_or_else(|| ApiError::invalid("invalid digest: use sha256: and 64 hexadecimal digits"))
}
