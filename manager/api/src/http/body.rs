//! Request and response bodies. Request bodies are read with a limit on their size and time.

use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Empty, Full};
use hyper::StatusCode;
use hyper::body::Body as _;
use model::limits::{API_BODY_BYTES_MAX, API_DISCARD_TIME_MAX};
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use crate::http::error::ApiError;
use crate::http::json::{self, RequestBody};

/// Maximum time that a client can take to send the body of an API request about cluster objects.
const API_BODY_TIME_MAX: Duration = Duration::from_secs(10);
/// Size up to which a request body needs no permit. A larger body needs one of `API_LARGE_BODIES_MAX` permits.
const API_SMALL_BODY_BYTES_MAX: usize = 64 << 10;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// Body of a request or response. It is a stream, which may not have arrived completely.
pub type HttpBody = BoxBody<Bytes, BoxError>;

/// Reads a request body completely. Fails if the body is too large, or does not arrive within `API_BODY_TIME_MAX`. To
/// limit the memory for bodies, a body over `API_SMALL_BODY_BYTES_MAX` waits for a permit from `large`.
pub(crate) async fn read_whole_body(
    body: HttpBody,
    large: &Semaphore,
) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    tokio::time::timeout(API_BODY_TIME_MAX, read_body(body, large)).await.map_err(|_| {
        ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("the request body did not arrive within {} s", API_BODY_TIME_MAX.as_secs()),
        )
    })?
}

/// Reads the complete response of a Docker Engine. Returns the reason if reading fails, or if the response is larger
/// than `bytes_max`.
pub(crate) async fn read_response_body(mut body: HttpBody, bytes_max: usize) -> anyhow::Result<Vec<u8>> {
    let mut read = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(anyhow::Error::from_boxed)?;
        read.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        if read.len() > bytes_max {
            bail!("the response is larger than {bytes_max} bytes");
        }
    }
    Ok(read)
}

pub(crate) fn from_json<T: RequestBody>(bytes: &[u8]) -> Result<T, ApiError> {
    if bytes.is_empty() {
        return Err(ApiError::invalid_json("got EOF while reading request body"));
    }
    json::read(bytes).map_err(ApiError::invalid_json)
}

/// Reads a request body, limited in size. The returned buffer is overwritten with zeros when it is dropped, because the
/// body may contain a secret.
async fn read_body(mut body: HttpBody, large: &Semaphore) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let too_large = || {
        ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the request body is larger than {API_BODY_BYTES_MAX} bytes"),
        )
    };
    if body.size_hint().lower() > API_BODY_BYTES_MAX as u64 {
        discard_rest(&mut body).await;
        return Err(too_large());
    }
    let mut read = Zeroizing::new(Vec::new());
    let mut slot = None;
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| ApiError::invalid(format!("cannot read the request body: {error}")))?;
        let Ok(data) = frame.into_data() else { continue };
        if read.len() + data.len() > API_BODY_BYTES_MAX {
            discard_rest(&mut body).await;
            return Err(too_large());
        }
        if slot.is_none() && read.len() + data.len() > API_SMALL_BODY_BYTES_MAX {
            slot = Some(large.acquire().await.expect("the semaphore is open"));
        }
        append(&mut read, &data);
    }
    Ok(read)
}

/// Appends `data` to the buffer. Unlike `extend_from_slice`, this function overwrites the old memory with zeros if the
/// buffer must move to grow, so that no copy of a secret remains.
fn append(read: &mut Zeroizing<Vec<u8>>, data: &[u8]) {
    if read.capacity() - read.len() < data.len() {
        let mut larger = Zeroizing::new(Vec::with_capacity((read.len() + data.len()) * 2));
        larger.extend_from_slice(read);
        *read = larger;
    }
    read.extend_from_slice(data);
}

/// Reads and discards the rest of a body, for at most `API_DISCARD_TIME_MAX`. A client that is still sending its
/// request would otherwise miss the error response.
pub(super) async fn discard_rest(body: &mut HttpBody) {
    let all = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = tokio::time::timeout(API_DISCARD_TIME_MAX, all).await; // a slower client may miss the response
}

pub(crate) fn empty_body() -> HttpBody {
    Empty::new().map_err(|never| match never {}).boxed()
}

pub(crate) fn full_body(bytes: impl Into<Bytes>) -> HttpBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed()
}
