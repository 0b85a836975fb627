//! Signs and sends single requests to an S3 server.
//!
//! The server is not trusted: the time, the attempts and the response of each request are limited, and redirects are errors.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use hyper::{Request, Response, StatusCode, Uri, header};
use model::backoff::Backoff;
use model::error_chain::Report;
use model::object::backup_target::S3Location;
use model::time::{Clock, Timestamp};
use rusty_s3::Method;
use system::clock::SystemClock;
use system::http_client::HttpError;
use tokio::time::timeout;
use transport::outside_http::{NoCaCertificates, OutsideClient};
use url::Url;

/// Number of attempts for a request while the server is unreachable or reports a temporary error.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));
/// Maximum time of one attempt. A part of the usual size therefore needs about 300 kbit/s.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(240);
/// How long a signature is valid. The clock of the server can be ahead by this time.
const SIGNATURE_TIME: Duration = Duration::from_secs(15 * 60);
/// Maximum size of a response. A larger one is an error.
const RESPONSE_BYTES_MAX: usize = 9 << 20;
/// Maximum length of an error code. A longer one is not shown, because it can be a signature.
const CODE_BYTES_MAX: usize = 36;

pub struct S3Server {
    location: S3Location,
    host: String,
    client: OutsideClient,
    pub retry_pauses: Backoff,
}

pub struct S3Request {
    pub method: Method,
    /// Starts with a slash, and needs no escaping.
    pub path: String,
    pub query: Vec<(&'static str, String)>,
    /// First and last byte to read.
    pub range: Option<(u64, u64)>,
    pub body: Bytes,
}

#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("invalid URL: use https://HOST/BUCKET or https://HOST/BUCKET/FOLDER")]
    InvalidUrl,
    #[error(transparent)]
    NoCaCertificates(#[from] NoCaCertificates),
    #[error("the S3 server {host} did not respond: timeout")]
    Timeout { host: String },
    #[error("the S3 server {host} did not respond: {}", Report(cause))]
    NoResponse { host: String, cause: HttpError },
    #[error("the S3 server {host} returned status {}", format!("{} {code}", status.as_u16()).trim_end())]
    Rejected { host: String, status: StatusCode, code: String },
    #[error("the S3 server has sent an invalid list")]
    InvalidList,
    #[error("the bucket contains too many objects: use a folder of its own for backups")]
    TooManyObjects,
    #[error("the S3 server has sent {received} bytes instead of {length}")]
    WrongLength { received: usize, length: u64 },
    #[error("the S3 server has not started the upload")]
    UploadNotStarted,
    #[error("the S3 server has not confirmed a part")]
    PartNotConfirmed,
}

impl S3Error {
    fn is_temporary(&self) -> bool {
        match self {
            Self::Timeout { .. } | Self::NoResponse { .. } => true,
            Self::Rejected { status, .. } => {
                status.is_success() || status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            Self::InvalidUrl
            | Self::NoCaCertificates(_)
            | Self::InvalidList
            | Self::TooManyObjects
            | Self::WrongLength { .. }
            | Self::UploadNotStarted
            | Self::PartNotConfirmed => false,
        }
    }
}

impl S3Server {
    pub async fn new(location: &S3Location, url: &Uri) -> Result<Self, S3Error> {
        let host = url.authority().ok_or(S3Error::InvalidUrl)?.to_string();
        let client = OutsideClient::for_server(url).await?;
        Ok(Self { location: location.clone(), host, client, retry_pauses: RETRY_PAUSES })
    }

    /// Returns the response if the request has succeeded.
    pub async fn send(&self, request: S3Request) -> Result<Response<Bytes>, S3Error> {
        let mut pauses = self.retry_pauses;
        for _ in 1..ATTEMPTS_MAX {
            match self.attempt(&request).await {
                Err(error) if error.is_temporary() => tokio::time::sleep(pauses.next_pause()).await,
                result => return result,
            }
        }
        self.attempt(&request).await
    }

    async fn attempt(&self, request: &S3Request) -> Result<Response<Bytes>, S3Error> {
        let host = self.host.clone();
        let signed = request.signed(&self.location, SystemClock.now(), SIGNATURE_TIME)?;
        let response = match timeout(ATTEMPT_TIME_MAX, self.client.send(signed, RESPONSE_BYTES_MAX)).await {
            Ok(Ok(response)) => response,
            Ok(Err(cause)) => return Err(S3Error::NoResponse { host, cause }),
            Err(_) => return Err(S3Error::Timeout { host }),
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
        // Show only the code of an S3 error, because its message can quote the credentials.
        let code = elements(error, "Code").find(|code| self.can_show(code)).unwrap_or_default().into();
        Err(S3Error::Rejected { host, status, code })
    }

    fn can_show(&self, code: &str) -> bool {
        code.len() <= CODE_BYTES_MAX
            && code.bytes().all(|byte| byte.is_ascii_alphanumeric())
            && !code.contains(self.location.secret_key.reveal())
    }
}

impl S3Request {
    pub fn new(method: Method, path: String, query: Vec<(&'static str, String)>) -> Self {
        Self { method, path, query, range: None, body: Bytes::new() }
    }

    pub fn signed(
        &self,
        location: &S3Location,
        now: Timestamp,
        valid_time: Duration,
    ) -> Result<Request<Bytes>, S3Error> {
        let mut url = Url::parse(&location.url).map_err(|_| S3Error::InvalidUrl)?;
        url.set_path(&self.path);
        let mut query: Vec<_> = self.query.iter().map(|(name, value)| (*name, value.as_str())).collect();
        query.sort();
        // The signature only covers the body through this header.
        let checksum = (!self.body.is_empty()).then(|| BASE64.encode(md5::compute(&self.body).0));
        let checksum = checksum.as_deref().map(|value| ("content-md5", value));
        let url = rusty_s3::signing::sign(
            &jiff::Timestamp::from_nanosecond(now.0.into()).expect("64 bits of nanoseconds are in the range"),
            self.method,
            url,
            &location.access_key,
            location.secret_key.reveal(),
            None,
            &location.region,
            valid_time.as_secs(),
            query.into_iter(),
            checksum.into_iter(),
        );
        let mut request = Request::builder()
            .method(self.method.to_str())
            .uri(url.as_str())
            .header(header::CONTENT_LENGTH, self.body.len());
        if let Some((name, value)) = checksum {
            request = request.header(name, value);
        }
        if let Some((first, last)) = self.range {
            request = request.header(header::RANGE, format!("bytes={first}-{last}"));
        }
        request.body(self.body.clone()).map_err(|_| S3Error::InvalidUrl)
    }
}

/// Returns the content of each XML element with this name.
///
/// The parser of rusty-s3 0.12 rejects responses without Amazon's XML namespace, and accepts a truncated list.
pub fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let start = format!("<{name}>");
    let end = format!("</{name}>");
    let found: Vec<_> = xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect();
    found.into_iter()
}
