//! `POST /swarm/x/images/built?id=ID&new=true&name=NAME`: records that Swarm has built an image in the engine of this
//! manager. If the image was new in the engine, the node removes it when the cluster no longer needs it.

use hyper::Method;
use model::object::image::parse_digest;

use crate::context::{ApiCall, ApiContext};
use crate::engine::remote;
use crate::engine::storage::BUILT_PATH;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

pub(crate) async fn record_build(context: &ApiContext, call: ApiCall) -> ApiResult {
    if parse_digest(call.query().get("id")).is_none() {
        return Err(ApiError::invalid("the parameter `id` must be the complete ID of an image"));
    }
    let control = context.control()?;
    let node = context.host.node().ok_or_else(|| ApiError::unavailable("this node is leaving"))?;
    let (_, query) = call.target.raw.split_once('?').unwrap_or_default();
    let path = format!("/{}?{query}", BUILT_PATH.join("/"));
    let recorded = remote::call::<()>(control.open_engine(node), Method::POST, &path, &context.tasks).await;
    recorded.map_err(|error| ApiError::unavailable(error.to_string()))?;
    Ok(response::no_content())
}
