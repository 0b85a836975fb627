//! The IDs with which users follow a request from the client through the access log to the task.

use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};

static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// A longer request ID is replaced, and a longer `traceparent` is not logged.
const ID_BYTES_MAX: usize = 128;

pub struct RequestIds {
    request: HeaderValue,
    traceparent: Option<HeaderValue>,
}

impl RequestIds {
    /// Reads the IDs from the headers of a request, and sets `X-Request-Id` unless it is valid.
    pub fn assign(headers: &mut HeaderMap) -> Self {
        let request = headers.get(&REQUEST_ID).cloned().filter(is_valid).unwrap_or_else(create);
        let ids = Self { request, traceparent: headers.get("traceparent").cloned().filter(is_valid) };
        ids.set_header(headers);
        ids
    }

    pub fn set_header(&self, headers: &mut HeaderMap) {
        headers.insert(&REQUEST_ID, self.request.clone());
    }

    pub fn request(&self) -> &str {
        self.request.to_str().unwrap_or_default()
    }

    pub fn traceparent(&self) -> Option<&str> {
        self.traceparent.as_ref()?.to_str().ok()
    }
}

fn is_valid(id: &HeaderValue) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"'<>\\".contains(byte);
    (1..=ID_BYTES_MAX).contains(&id.len()) && id.as_bytes().iter().all(is_plain)
}

/// Hashes a counter with a random key. This needs no system call, and does not reveal the number of requests.
fn create() -> HeaderValue {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    let number = COUNTER.fetch_add(2, Ordering::Relaxed);
    let mut digits = [0_u8; 32];
    write!(&mut digits[..], "{:016x}{:016x}", KEY.hash_one(number), KEY.hash_one(number + 1))
        .expect("two numbers have 32 digits");
    HeaderValue::from_bytes(&digits).expect("digits are valid in a header")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_request_id_is_passed_on_and_others_are_replaced() {
        let long = "x".repeat(ID_BYTES_MAX + 1);
        for (id, is_kept) in [("a-1", true), ("", false), ("a b", false), ("a\"", false), (&long, false)] {
            let mut headers = HeaderMap::new();
            headers.insert("x-request-id", id.parse().unwrap());
            headers.insert("traceparent", id.parse().unwrap());
            let ids = RequestIds::assign(&mut headers);
            assert_eq!((ids.request() == id, ids.traceparent().is_some()), (is_kept, is_kept), "{id}");
            assert_eq!(headers["x-request-id"], ids.request());
            assert_eq!(headers["traceparent"], id);
        }
        assert_ne!(create(), create());
    }
}
