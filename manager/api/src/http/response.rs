//! Responses: JSON documents, lists, streams and errors.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue, UPGRADE};
use hyper::{Response, StatusCode};
use model::limits::API_CHUNKS_WAITING_MAX;
use serde::Serialize;
use tokio::sync::mpsc;

use crate::http::body::{BoxError, HttpBody, empty_body, full_body};
use crate::http::error::ApiError;

/// Result of a request handler: a response, or an error that becomes an error response.
pub type ApiResult = Result<Response<HttpBody>, ApiError>;

/// Number of list items in one chunk of the response body.
const LIST_PIECE_ITEMS: usize = 64;

/// ID of the object that a request has created. The audit log reads it from the extensions of the response.
#[derive(Clone, Debug)]
pub(crate) struct CreatedObjectId(pub String);

/// Returns status 200 with an empty body. Docker responds in this way to most successful changes.
pub(crate) fn empty_ok() -> Response<HttpBody> {
    Response::new(empty_body())
}

/// Returns status 101: the connection becomes a raw stream.
pub(crate) fn switching_protocols() -> Response<HttpBody> {
    let mut response = Response::new(empty_body());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static("tcp"));
    response
}

/// Returns status 204. Docker responds in this way to some successful changes, such as the removal of a network.
pub(crate) fn no_content() -> Response<HttpBody> {
    let mut response = empty_ok();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

pub(crate) fn json<T: Serialize>(value: &T) -> ApiResult {
    json_with_status(StatusCode::OK, value)
}

/// Returns status 201 with `value` as JSON. If `value` has an ID, the audit log records it as the created object.
pub(crate) fn created<T: Serialize>(value: &T) -> ApiResult {
    let mut response = json_with_status(StatusCode::CREATED, value)?;
    let id = serde_json::to_value(value).ok().and_then(|value| {
        // Docker writes `Id` for networks, and `ID` for the other objects of a cluster.
        value.get("ID").or_else(|| value.get("Id"))?.as_str().map(str::to_owned)
    });
    if let Some(id) = id {
        response.extensions_mut().insert(CreatedObjectId(id));
    }
    Ok(response)
}

/// Chunk of a streaming response. An error aborts the connection, so that the client does not mistake an incomplete
/// response for a complete one.
pub(crate) type BodyChunk = Result<Bytes, BoxError>;

/// Creates a streaming response, and the sender for its chunks. The response ends when the sender is dropped. If the
/// client disconnects, the sender is closed.
pub(crate) fn streaming(content_type: &'static str) -> (mpsc::Sender<BodyChunk>, Response<HttpBody>) {
    let (sender, mut pieces) = mpsc::channel::<BodyChunk>(API_CHUNKS_WAITING_MAX);
    let body = stream::poll_fn(move |context| {
        pieces.poll_recv(context).map(|piece| piece.map(|piece| piece.map(Frame::data)))
    });
    let mut response = Response::new(BodyExt::boxed(StreamBody::new(body)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    (sender, response)
}

fn json_with_status<T: Serialize>(status: StatusCode, value: &T) -> ApiResult {
    let bytes = serde_json::to_vec(value)
        .map_err(|error| ApiError::internal(format!("cannot serialize the response: {error}")))?;
    let mut response = json_text(bytes);
    *response.status_mut() = status;
    Ok(response)
}

/// Returns a response with a JSON document that was already serialized.
pub(crate) fn json_text(mut bytes: Vec<u8>) -> Response<HttpBody> {
    bytes.push(b'\n');
    let mut response = Response::new(full_body(bytes));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Estimated size of a list item as JSON, for the initial capacity of a chunk's buffer. Most items are smaller.
const ITEM_BYTES: usize = 1 << 10;

/// Returns `items` as a JSON array, which is serialized in chunks while the client reads it. A client that stops
/// reading therefore occupies memory for references to the items, not for megabytes of JSON.
pub(crate) fn json_list<T, U>(
    items: Vec<Arc<T>>,
    shown: impl Fn(&T) -> U + Send + Sync + 'static,
) -> Response<HttpBody>
where
    T: Send + Sync + 'static,
    U: Serialize,
{
    // One additional chunk contains the end of the JSON array.
    let pieces = items.len().div_ceil(LIST_PIECE_ITEMS) + 1;
    let body = stream::iter(0..pieces).map(move |piece| -> Result<_, BoxError> {
        let start = piece * LIST_PIECE_ITEMS;
        let mut bytes = Vec::with_capacity(items.len().min(LIST_PIECE_ITEMS) * ITEM_BYTES);
        for (offset, item) in items.iter().skip(start).take(LIST_PIECE_ITEMS).enumerate() {
            bytes.push(if start + offset == 0 { b'[' } else { b',' });
            serde_json::to_writer(&mut bytes, &shown(item))?;
        }
        if start >= items.len() {
            bytes.extend_from_slice(if items.is_empty() { b"[]\n" } else { b"]\n" });
        }
        Ok(Frame::data(Bytes::from(bytes)))
    });
    let mut response = Response::new(BodyExt::boxed(StreamBody::new(body)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(crate) fn plain(text: &'static str) -> Response<HttpBody> {
    let mut response = Response::new(full_body(text));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// Converts an error to a response with a JSON body, as in Docker.
pub(crate) fn error(error: ApiError) -> Response<HttpBody> {
    let status = error.status;
    let mut response = json_with_status(status, &error.into_body()).unwrap_or_else(|_| empty_ok());
    *response.status_mut() = status;
    if matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::PAYLOAD_TOO_LARGE) {
        // The request body was not read completely. Close the connection instead of reading the rest.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunked_list_is_valid_json() {
        for count in [0, 1, 63, 64, 65, 1_000] {
            let items: Vec<Arc<u32>> = (0..count).map(Arc::new).collect();
            let body = json_list(items, |item| item * 2).into_body().collect().await.expect("complete body");
            let read: Vec<u32> = serde_json::from_slice(&body.to_bytes()).expect("valid JSON");
            assert_eq!(read, (0..count).map(|item| item * 2).collect::<Vec<_>>(), "{count}");
        }
    }
}
