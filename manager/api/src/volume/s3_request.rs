//! Signs and sends single requests to an S3 server (AWS Signature Version 4).
//!
//! The server is not trusted: the time, the attempts and the response of each request are limited, and redirects are errors.

use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use common::clock::SystemClock;
use http_body_util::Full;
use hyper::{Method, Request, Response, StatusCode, Uri, header};
use model::identity::token::to_hex;
use model::object::backup_target::S3Location;
use model::time::{Clock, Timestamp};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::http::client::HttpClient;

/// Number of attempts for a request while the server is unreachable or reports a temporary error.
const ATTEMPTS_MAX: u32 = 4;
/// Pause before the second attempt. Each further pause is three times as long.
const RETRY_PAUSE: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 500 });
/// Maximum time of one attempt. A part of the usual size therefore needs about 300 kbit/s.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(240);
/// Maximum size of a response. A larger one is an error.
const RESPONSE_BYTES_MAX: usize = 9 << 20;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub struct S3Server {
    location: S3Location,
    url: Uri,
    client: HttpClient,
}

#[derive(Default)]
pub struct S3Request {
    pub method: Method,
    /// Starts with a slash, and needs no escaping.
    pub path: String,
    pub query: Vec<(&'static str, String)>,
    /// First and last byte to read.
    pub range: Option<(u64, u64)>,
    pub body: Bytes,
}

impl S3Server {
    pub async fn new(location: &S3Location, url: Uri) -> Result<Self, String> {
        let is_https = url.scheme_str() == Some("https");
        let client = if is_https { HttpClient::with_tls("").await? } else { HttpClient::default() };
        Ok(Self { location: location.clone(), url, client })
    }

    /// Returns the response if the request has succeeded.
    pub async fn send(&self, request: S3Request) -> Result<Response<Bytes>, String> {
        let mut reason = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                tokio::time::sleep(RETRY_PAUSE * 3_u32.pow(attempt - 1)).await;
            }
            let response = match timeout(ATTEMPT_TIME_MAX, self.attempt(&request))
                .await
                .unwrap_or(Err("timeout".into()))
            {
                Ok(response) => response,
                Err(error) => {
                    reason = format!("did not respond: {error}");
                    continue;
                }
            };
            let status = response.status();
            if status.is_success() && request.range.is_some() {
                return Ok(response);
            }
            // The completion of an upload can fail after the server has sent the status 200.
            let text = String::from_utf8_lossy(response.body());
            let Some(error) = elements(&text, "Error").next().or((!status.is_success()).then_some("")) else {
                return Ok(response);
            };
            // The message is left out, because it can quote the credentials.
            let code =
                elements(error, "Code").flat_map(str::chars).filter(char::is_ascii_alphanumeric).take(64);
            reason = format!("returned status {} {}", status.as_u16(), code.collect::<String>());
            if !status.is_success() && !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
                break;
            }
        }
        Err(format!("the S3 server {} {}", self.host(), reason.trim_end()))
    }

    fn host(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    async fn attempt(&self, request: &S3Request) -> Result<Response<Bytes>, String> {
        let request = signed(&self.location, self.host(), request, SystemClock.now());
        self.client.send(&self.url, request.map_err(|error| error.to_string())?, RESPONSE_BYTES_MAX).await
    }
}

/// Returns the content of each XML element with this name. S3's responses need no complete parser.
pub fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let found: Vec<_> = xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect();
    found.into_iter()
}

pub fn signed(
    location: &S3Location,
    host: &str,
    request: &S3Request,
    now: Timestamp,
) -> hyper::http::Result<Request<Full<Bytes>>> {
    let S3Request { method, path, query, range, body } = request;
    let mut query: Vec<_> =
        query.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED))).collect();
    query.sort();
    let (query, time, hash) = (query.join("&"), now.to_compact(), sha256(body));
    let names = "host;x-amz-content-sha256;x-amz-date";
    let canonical = format!(
        "{method}\n{path}\n{query}\nhost:{host}\nx-amz-content-sha256:{hash}\nx-amz-date:{time}\n\n{names}\n{hash}"
    );
    let scope = [&time[..8], &location.region, "s3", "aws4_request"];
    let message = format!("AWS4-HMAC-SHA256\n{time}\n{}\n{}", scope.join("/"), sha256(canonical.as_bytes()));
    let mut key = Zeroizing::new([b"AWS4", location.secret_key.reveal().as_bytes()].concat());
    for part in scope.into_iter().chain([&*message]) {
        key = Zeroizing::new(
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec(),
        );
    }
    let credential = format!("{}/{}", location.access_key, scope.join("/"));
    let mut signed = Request::builder()
        .method(method)
        .uri(if query.is_empty() { path.clone() } else { format!("{path}?{query}") })
        .header(header::HOST, host)
        .header(header::CONTENT_LENGTH, body.len())
        .header("x-amz-content-sha256", hash)
        .header("x-amz-date", &time)
        .header(
            header::AUTHORIZATION,
            format!(
                "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={}",
                to_hex(&key)
            ),
        );
    if let Some((first, last)) = range {
        signed = signed.header(header::RANGE, format!("bytes={first}-{last}"));
    }
    signed.body(Full::new(body.clone()))
}

fn sha256(bytes: &[u8]) -> String {
    to_hex(digest::digest(&digest::SHA256, bytes).as_ref())
}
