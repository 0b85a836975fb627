//! Endpoints below `/swarm/x/blobs`, with which a client uploads large project files before it deploys a stack, and the
//! check that these files are never left without enough copies. `context::change` checks new configs.
//!
//! Not here: the format of blobs (`model::object::project_blobs`), and their replication (`manager/server/src/blobs`).

mod copies;

use std::collections::BTreeSet;

use model::engine_api::stack::BlobList;
use model::object::image::{format_digest, parse_digest};
use model::object::project_blobs::{BLOB_BYTES_MAX, BlobDigest, blobs_of_config};
use model::object::{Node, NodeRole};
use model::wire::blobs::BLOB_DIGESTS_MAX;
use store::Tables;

use crate::context::{ApiCall, ApiContext};
use crate::host::ClusterControl;
use crate::http::body::read_whole_body;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Stores the request body on a majority of the managers, and returns its digest.
pub(crate) async fn upload(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let blob = std::mem::take(&mut *read_whole_body(call.take_body(), &context.large_bodies).await?);
    if blob.is_empty() || blob.len() > BLOB_BYTES_MAX {
        return Err(ApiError::invalid(format!("a blob must have between 1 and {BLOB_BYTES_MAX} bytes")));
    }
    let digest = context.control()?.store_blob(blob.into()).await.map_err(|reasons| {
        ApiError::unavailable(format!(
            "cannot store large project files on a majority of the managers: {reasons:#}. Check the managers with \
             `swarm doctor`, and deploy again"
        ))
    })?;
    response::json(&format_digest(&digest))
}

/// Returns the blobs of the request that the client must upload.
pub(crate) async fn missing(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let BlobList { digests } = call.json(context).await?;
    let digests: Option<BTreeSet<BlobDigest>> = digests.iter().map(|text| parse_digest(text)).collect();
    let digests = digests.filter(|digests| digests.len() <= BLOB_DIGESTS_MAX).ok_or_else(|| {
        ApiError::invalid(format!("Digests must contain at most {BLOB_DIGESTS_MAX} SHA-256 digests"))
    })?;
    let copies = context.control()?.keep_blobs(&digests).await;
    let missing = digests.iter().filter(|digest| !copies.has_majority(digest));
    response::json(&BlobList { digests: missing.map(format_digest).collect() })
}

/// Returns an error if a manager has blobs that the remaining managers lack, because a demotion deletes its blobs.
pub(crate) async fn check_demotion(
    control: &dyn ClusterControl,
    tables: &Tables,
    node: &Node,
) -> Result<(), ApiError> {
    let copies = control.keep_blobs(&needed_blobs(tables)).await;
    let remains = |id| tables.nodes.get(id).is_some_and(|other| other.spec.role == NodeRole::Manager);
    if copies.has_last_copy(node.id, remains) {
        return Err(ApiError::unavailable(format!(
            "cannot demote node {}: no other manager has received all of its large project files yet. Try again in a \
             minute. If this fails again, check the logs of the other managers",
            node.id
        )));
    }
    Ok(())
}

/// Returns the blobs to which the configs of the cluster refer.
pub fn needed_blobs(tables: &Tables) -> BTreeSet<BlobDigest> {
    tables.payloads.iter().flat_map(|payload| blobs_of_config(payload)).collect()
}
