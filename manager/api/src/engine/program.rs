//! Handles the requests of managers about the program of this node. `cluster::program` sends them.

use std::sync::Arc;
use std::time::Duration;

use hyper::{Method, Request};
use model::engine_api::program::{ProgramStatus, RELEASE_FILE_BYTES_MAX, ReleaseProof};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::http::body::{HttpBody, read_response_body};
use crate::http::error::ApiError;
use crate::http::request::Query;
use crate::http::response::{self, ApiResult};

/// Path of the requests, which managers send on a stream of the kind `Engine`.
pub(crate) const PROGRAM_PATH: [&str; 3] = ["swarm", "x", "program"];
/// Timeout of an upload. Sufficient for a client with a slow connection.
pub(crate) const UPLOAD_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// Limits the memory for uploads. Further uploads wait. The second permit is for a client that repeats a stalled upload.
static UPLOADS: Semaphore = Semaphore::const_new(2);

/// The installed program of this node. The functions block.
pub trait NodeProgram: Send + Sync {
    fn status(&self) -> Result<ProgramStatus, ApiError>;

    /// Verifies and stores an archive or a package.
    fn store(&self, proof: &ReleaseProof, content: &[u8]) -> Result<(), ApiError>;

    /// Starts the change to a stored version.
    fn switch(&self, version: &str) -> Result<(), ApiError>;
}

pub(crate) async fn serve(
    program: Option<Arc<dyn NodeProgram>>,
    query: &Query,
    request: Request<HttpBody>,
) -> ApiResult {
    let program = program.ok_or_else(|| {
        ApiError::precondition(
            "the daemon cannot replace its program, because it does not run as the unit swarm.service. Stop the daemon, \
             and run `sudo swarm machine install` on this machine",
        )
    })?;
    if request.method() == Method::GET {
        return response::json(&blocking(move || program.status()).await?);
    }
    let version = query.get("switch").to_owned();
    if !version.is_empty() {
        return response::json(&blocking(move || program.switch(&version)).await?);
    }
    let _permit = UPLOADS.acquire().await;
    let body =
        timeout(UPLOAD_TIME_MAX, read_response_body(request.into_body(), RELEASE_FILE_BYTES_MAX)).await;
    let body = body.map_err(|_| ApiError::invalid("the release file did not arrive in time"))?;
    let body =
        body.map_err(|error| ApiError::invalid(format!("cannot receive the release file: {error:#}")))?;
    let store = move || {
        let mut parts = body.splitn(2, |byte| *byte == b'\n');
        let proof =
            serde_json::from_slice(parts.next().unwrap_or_default()).map_err(ApiError::invalid_json)?;
        program.store(&proof, parts.next().unwrap_or_default())
    };
    response::json(&blocking(store).await?)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ApiError::internal(error.to_string()))?
}
