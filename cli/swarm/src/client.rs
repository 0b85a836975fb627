//! Client of the daemon's API: sends one HTTP request over a Unix socket, TLS or SSH, and returns one typed response or an
//! error.
//!
//! Each request uses its own connection, except over SSH (`reuse`). Every wait and every size is bounded.
//! Not here: the use of the responses (`command/`), and the JSON types (`model::engine_api`).

pub mod connect;
pub mod last_known;
mod local_socket;
mod responsive;
pub mod retry;
mod reuse;
pub mod stream;
pub mod transfer;
pub mod upgrade;

use std::future::Future;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use dashboard::cluster_options::ClusterOptions;
use http_body_util::Full;
use hyper::{Method, Request, Response, StatusCode, header};
use model::engine_api::{ApiErrorKind, ErrorBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use system::http_client::{self, HttpError, ResponseBody};
use system::paths::DaemonSocket;

use crate::context::endpoint::DaemonEndpoint;
use crate::exit::ExitReason;
use last_known::LeaderLost;
use reuse::IdleConnection;

/// How long the CLI waits for a response of the daemon. Longer than the daemon's own limit for a request.
const CLIENT_REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum size of a response of the daemon to the CLI.
const CLIENT_BODY_BYTES_MAX: usize = 256 << 20;

/// Client for the API of one daemon.
#[derive(Clone, Debug)]
pub struct ApiClient {
    endpoint: DaemonEndpoint,
    idle: IdleConnection,
    request_timeout: Duration,
    /// Set if GET requests may return an outdated state while there is no leader.
    leader_lost: Option<LeaderLost>,
    /// Options with which a command in a new terminal reaches the same cluster.
    pub options: ClusterOptions,
}

/// Why a request to the daemon failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(
        "cannot connect to the swarm daemon at {host}: {}. Is the daemon running? Start it with: swarm daemon",
        os_text(cause)
    )]
    Unreachable { host: String, cause: io::Error },
    #[error("cannot establish a TLS connection to the swarm daemon at {host}: {cause}")]
    TlsFailed { host: String, cause: io::Error },
    #[error(
        "cannot access the socket of the swarm daemon at {host}: {}. Run the command as the socket's owner, or as a member of the group `swarm`",
        os_text(cause)
    )]
    AccessDenied { host: String, cause: io::Error },
    #[error("cannot connect to {host}: {cause}")]
    SshFailed { host: String, cause: io::Error },
    #[error("cannot use any manager of the context {context}:{reasons}")]
    NoManager { context: String, reasons: String },
    #[error("Error response from daemon: {message}")]
    ErrorResponse { status: StatusCode, kind: ApiErrorKind, message: String },
    #[error("{method} {path}: cannot convert the request to JSON")]
    InvalidRequest { method: Method, path: String, source: serde_json::Error },
    #[error("{method} {path}: no response from the daemon within {waited:?}")]
    TimedOut { method: Method, path: String, waited: Duration },
    #[error(
        "the swarm daemon at {host} does not respond. Its process may be frozen, or its machine overloaded. Connect to another node with --host or --context"
    )]
    Unresponsive { host: String },
    #[error("{method} {path}: the response is larger than {CLIENT_BODY_BYTES_MAX} bytes")]
    TooLarge { method: Method, path: String },
    #[error("{method} {path}: connection to the daemon failed")]
    ConnectionFailed { method: Method, path: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("{method} {path}: cannot parse the daemon's response")]
    InvalidResponse { method: Method, path: String, source: serde_json::Error },
}

/// Returns the operating system's error text in lower case, without the suffix "(os error N)".
fn os_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

impl ClientError {
    pub fn exit(&self) -> ExitReason {
        match self {
            Self::ErrorResponse { status, kind, .. } => exit_for_response(*status, *kind),
            Self::TimedOut { .. } | Self::Unresponsive { .. } => ExitReason::TimedOut,
            Self::Unreachable { .. }
            | Self::SshFailed { .. }
            | Self::NoManager { .. }
            | Self::TlsFailed { .. }
            | Self::AccessDenied { .. }
            | Self::InvalidRequest { .. }
            | Self::TooLarge { .. }
            | Self::ConnectionFailed { .. }
            | Self::InvalidResponse { .. } => ExitReason::Failed,
        }
    }

    /// Returns `true` if no daemon accepts connections at the address, so that the caller can start a daemon.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    /// Returns `true` if the same request can succeed a few seconds later without any user action.
    ///
    /// This is the case while the managers elect a leader or while a daemon restarts. Commands that wait for an
    /// operation, such as an update, can keep waiting, because the cluster continues the operation.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::ErrorResponse { .. } => self.exit() == ExitReason::NoManager,
            Self::Unreachable { .. }
            | Self::SshFailed { .. }
            | Self::NoManager { .. }
            | Self::TimedOut { .. }
            | Self::Unresponsive { .. }
            | Self::ConnectionFailed { .. } => true,
            Self::AccessDenied { .. }
            | Self::TlsFailed { .. }
            | Self::InvalidRequest { .. }
            | Self::TooLarge { .. }
            | Self::InvalidResponse { .. } => false,
        }
    }

    pub fn is_conflict(&self) -> bool {
        self.exit() == ExitReason::Conflict
    }
}

/// Returns the exit code for an error response. Docker's own daemon sends no kinds. It responds with the status 503 if it
/// is not a manager.
fn exit_for_response(status: StatusCode, kind: ApiErrorKind) -> ExitReason {
    match kind {
        ApiErrorKind::NoLeader | ApiErrorKind::NotAManager => ExitReason::NoManager,
        ApiErrorKind::AlreadyInASwarm | ApiErrorKind::OutOfSequence | ApiErrorKind::NameConflict => {
            ExitReason::Conflict
        }
        ApiErrorKind::Timeout => ExitReason::TimedOut,
        ApiErrorKind::Unavailable => ExitReason::Failed,
        ApiErrorKind::NeedsRole
        | ApiErrorKind::PortInUse
        | ApiErrorKind::InvalidJson
        | ApiErrorKind::NoSuchContainer
        | ApiErrorKind::NoContainer
        | ApiErrorKind::NotRunning
        | ApiErrorKind::NoSuchFile
        | ApiErrorKind::Other => match status {
            StatusCode::NOT_FOUND => ExitReason::NotFound,
            StatusCode::CONFLICT => ExitReason::Conflict,
            StatusCode::GATEWAY_TIMEOUT => ExitReason::TimedOut,
            StatusCode::SERVICE_UNAVAILABLE => ExitReason::NoManager,
            _ => ExitReason::Failed,
        },
    }
}

impl ApiClient {
    pub fn new(host: DaemonSocket) -> Self {
        Self::for_endpoint(DaemonEndpoint::Socket(host))
    }

    pub fn for_endpoint(at: DaemonEndpoint) -> Self {
        Self {
            endpoint: at,
            idle: IdleConnection::default(),
            request_timeout: CLIENT_REQUEST_TIME_MAX,
            leader_lost: None,
            options: ClusterOptions::default(),
        }
    }

    pub fn with_options(self, options: ClusterOptions) -> Self {
        Self { options, ..self }
    }

    pub fn with_request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout, ..self }
    }

    pub fn endpoint(&self) -> &DaemonEndpoint {
        &self.endpoint
    }

    /// Checks that a daemon responds at the client's address.
    pub async fn ping(&self) -> Result<(), ClientError> {
        self.request(Method::GET, "/_ping", None, None).await.map(drop)
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let body = self.get_bytes(path).await?;
        parse(Method::GET, path, &body)
    }

    /// Sends a GET request and returns the unmodified response body, for output that must not be reformatted.
    pub async fn get_bytes(&self, path: &str) -> Result<Bytes, ClientError> {
        self.read(path).await
    }

    /// Sends the same request as `get`, with credentials for an image registry.
    pub async fn get_with<T: DeserializeOwned>(
        &self,
        path: &str,
        registry_auth: Option<&str>,
    ) -> Result<T, ClientError> {
        let body = self.request(Method::GET, path, None, registry_auth).await?;
        parse(Method::GET, path, &body)
    }

    /// Sends a POST request and ignores the body of the response.
    pub async fn post(&self, path: &str, body: &impl Serialize) -> Result<(), ClientError> {
        self.post_bytes(path, body, None).await.map(drop)
    }

    pub async fn post_for<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.post_with(path, body, None).await
    }

    /// Sends the same request as `post_for`, with credentials for an image registry.
    pub async fn post_with<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        registry_auth: Option<&str>,
    ) -> Result<T, ClientError> {
        let answer = self.post_bytes(path, body, registry_auth).await?;
        parse(Method::POST, path, &answer)
    }

    pub async fn post_empty(&self, path: &str) -> Result<(), ClientError> {
        self.request(Method::POST, path, None, None).await.map(drop)
    }

    pub async fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.request(Method::DELETE, path, None, None).await.map(drop)
    }

    pub async fn delete_for<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let answer = self.request(Method::DELETE, path, None, None).await?;
        parse(Method::DELETE, path, &answer)
    }

    async fn post_bytes(
        &self,
        path: &str,
        body: &impl Serialize,
        registry_auth: Option<&str>,
    ) -> Result<Bytes, ClientError> {
        let body = serde_json::to_vec(body).map_err(|source| ClientError::InvalidRequest {
            method: Method::POST,
            path: path.into(),
            source,
        })?;
        self.request(Method::POST, path, Some(body), registry_auth).await
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        registry_auth: Option<&str>,
    ) -> Result<Bytes, ClientError> {
        let exchange = self.exchange(method.clone(), path, body, registry_auth);
        self.respond_in_time(method, path, exchange).await
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        registry_auth: Option<&str>,
    ) -> Result<Bytes, ClientError> {
        let request = request(&method, path, body, registry_auth)
            .map_err(|error| stream::broken(&method, path, error))?;
        if let Some(response) = self.idle.send(self.endpoint.ssh_address(), &request).await {
            return successful_body(Ok(response), &method, path);
        }
        let (endpoint, stream) = self.select_and_connect().await?;
        successful_body(self.idle.send_on_new(endpoint.ssh_address(), stream, request).await, &method, path)
    }
}

fn request(
    method: &Method,
    path: &str,
    body: Option<Vec<u8>>,
    registry_auth: Option<&str>,
) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
    let mut request = Request::builder()
        .method(method.clone())
        .uri(path)
        .header(header::HOST, "swarm")
        .header(header::USER_AGENT, concat!("swarm/", env!("CARGO_PKG_VERSION")));
    if body.is_some() {
        request = request.header(header::CONTENT_TYPE, "application/json");
    }
    if let Some(auth) = registry_auth {
        request = request.header("X-Registry-Auth", auth);
    }
    request.body(Full::new(Bytes::from(body.unwrap_or_default())))
}

/// Returns the body of a successful response, or the error that the response contains.
async fn read_response(
    response: Response<ResponseBody>,
    method: &Method,
    path: &str,
) -> Result<Bytes, ClientError> {
    successful_body(http_client::receive(response, CLIENT_BODY_BYTES_MAX).await, method, path)
}

fn successful_body(
    received: Result<Response<Bytes>, HttpError>,
    method: &Method,
    path: &str,
) -> Result<Bytes, ClientError> {
    let method = method.clone();
    let path = path.to_owned();
    match received {
        Ok(response) if response.status().is_success() => Ok(response.into_body()),
        Ok(response) => Err(error_from_response(response.status(), response.body())),
        Err(HttpError::TooLarge) => Err(ClientError::TooLarge { method, path }),
        Err(HttpError::Connection(source)) => Err(ClientError::ConnectionFailed { method, path, source }),
    }
}

/// Runs the asynchronous part of a command. One thread is sufficient, because commands mostly wait for the daemon.
pub fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(work);
    runtime.shutdown_background(); // does not wait for a blocked write to standard output
    result
}

fn parse<T: DeserializeOwned>(method: Method, path: &str, body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|source| ClientError::InvalidResponse {
        method,
        path: path.into(),
        source,
    })
}

/// Converts an unsuccessful response into an error. The body can be JSON, plain text or empty.
fn error_from_response(status: StatusCode, body: &[u8]) -> ClientError {
    const TEXT_CHARS_MAX: usize = 2_000;
    let (kind, message) = match ErrorBody::parse(body) {
        Ok(body) => (body.kind, body.text().to_owned()),
        Err(_) => {
            let text = String::from_utf8_lossy(body);
            (ApiErrorKind::Other, text.trim().chars().take(TEXT_CHARS_MAX).collect())
        }
    };
    let message = if message.is_empty() { status.to_string() } else { adapt_message(kind, &message) };
    ClientError::ErrorResponse { status, kind, message }
}

/// Adapts an error message of the API for users of `swarm`. The API returns Docker's exact messages, which mention
/// commands of `docker`, and do not say how to resolve a port conflict or how to find missing managers.
fn adapt_message(kind: ApiErrorKind, message: &str) -> String {
    let message = message.replace("\"docker swarm ", "\"swarm ").replace("\"docker info\"", "\"swarm info\"");
    match kind {
        ApiErrorKind::NoLeader => format!("{message} `swarm doctor` shows the missing managers."),
        ApiErrorKind::PortInUse => format!(
            "{message}. Publish another port, or remove this port from the other service: \
             swarm service update --publish-rm TARGET SERVICE"
        ),
        _ => message,
    }
}

/// Characters that `escape` encodes: all except for the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes one segment of a URL path, or one value of a URL query.
pub fn escape(text: &str) -> String {
    // A path segment of `.` or `..` would otherwise be interpreted as a relative path.
    if text.bytes().all(|byte| byte == b'.') {
        return text.replace('.', "%2E");
    }
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_responses_determine_exit_codes() {
        #[rustfmt::skip]
        let cases = [
            (404, ApiErrorKind::Other,           ExitReason::NotFound),
            (409, ApiErrorKind::NameConflict,    ExitReason::Conflict),
            (500, ApiErrorKind::OutOfSequence,   ExitReason::Conflict),
            (500, ApiErrorKind::NoLeader,        ExitReason::NoManager),
            (503, ApiErrorKind::NotAManager,     ExitReason::NoManager),
            (503, ApiErrorKind::AlreadyInASwarm, ExitReason::Conflict),
            (503, ApiErrorKind::Unavailable,     ExitReason::Failed), // for example, the node is not part of a swarm
            (503, ApiErrorKind::Timeout,         ExitReason::TimedOut),
            // Docker's own daemon
            (400, ApiErrorKind::Other,           ExitReason::Failed),
            (409, ApiErrorKind::Other,           ExitReason::Conflict),
            (500, ApiErrorKind::Other,           ExitReason::Failed),
            (503, ApiErrorKind::Other,           ExitReason::NoManager),
            (504, ApiErrorKind::Other,           ExitReason::TimedOut),
        ];
        for (status, kind, expected) in cases {
            let status = StatusCode::from_u16(status).expect("a status");
            assert_eq!(exit_for_response(status, kind), expected, "{status} {kind:?}");
        }
    }

    #[test]
    fn error_body_can_be_json_text_or_empty() {
        #[rustfmt::skip]
        let cases: [(&[u8], &str); 7] = [
            (br#"{"message":"node n9 not found"}"#, "Error response from daemon: node n9 not found"),
            (br#"{"message":"rpc error: code = Unknown desc = update out of sequence"}"#, "Error response from daemon: update out of sequence"),
            (br#"{"message":"Use \"docker swarm init\" or \"docker info\""}"#, r#"Error response from daemon: Use "swarm init" or "swarm info""#),
            (br#"{"message":"port '80' is already in use by service 'web' (id) as an ingress port","Kind":"port-in-use"}"#,
             "Error response from daemon: port '80' is already in use by service 'web' (id) as an ingress port. Publish \
              another port, or remove this port from the other service: swarm service update --publish-rm TARGET SERVICE"),
            (b"plain text\n", "Error response from daemon: plain text"),
            (b"", "Error response from daemon: 500 Internal Server Error"),
            (b"\xff\xfe", "Error response from daemon: \u{fffd}\u{fffd}"),
        ];
        for (body, expected) in cases {
            assert_eq!(error_from_response(StatusCode::INTERNAL_SERVER_ERROR, body).to_string(), expected);
        }
    }

    #[test]
    fn escape_prevents_path_traversal() {
        let cases = [("n1", "n1"), ("a/b?c", "a%2Fb%3Fc"), ("ü", "%C3%BC"), ("..", "%2E%2E"), ("a.b", "a.b")];
        for (text, expected) in cases {
            assert_eq!(escape(text), expected);
        }
    }

    /// Sends a GET request to a fake daemon that responds with `answer`, and returns the result. The daemon then closes
    /// the connection unless `stays_open` is `true`.
    async fn ask(answer: &'static [u8], stays_open: bool) -> Result<serde_json::Value, ClientError> {
        send_to_fake_daemon(answer, stays_open, async |client| client.get("/swarm").await).await
    }

    /// Starts a fake daemon that responds with `answer`, and returns the result of `send`. The daemon then closes the
    /// connection unless `stays_open` is `true`.
    async fn send_to_fake_daemon<T>(
        answer: &'static [u8],
        stays_open: bool,
        send: impl AsyncFnOnce(&ApiClient) -> T,
    ) -> T {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let folder = tempfile::tempdir().expect("temporary folder");
        let socket = folder.path().join("swarm.sock");
        let listener = tokio::net::UnixListener::bind(&socket).expect("listen");
        let serve = async {
            let (mut stream, _) = listener.accept().await.expect("accept a connection");
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(answer).await;
            if stays_open {
                std::future::pending::<()>().await;
            }
            drop(stream);
            std::future::pending::<()>().await;
        };
        let client = ApiClient {
            idle: IdleConnection::default(),
            endpoint: DaemonEndpoint::Socket(DaemonSocket::from_socket(&socket)),
            request_timeout: Duration::from_millis(300),
            leader_lost: None,
            options: ClusterOptions::default(),
        };
        tokio::select! {
            answer = send(&client) => answer,
            () = serve => unreachable!("`serve` never completes"),
        }
    }

    #[tokio::test]
    async fn invalid_responses_return_errors_in_time() {
        #[rustfmt::skip]
        let cases: [(&[u8], bool, &str); 8] = [
            (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", true, "answer"),
            (b"HTTP/1.1 200 OK\r\n\r\n{}", false, "answer"),
            (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{x", true, "GET /swarm: cannot parse the daemon's response"),
            (b"", true, "GET /swarm: no response from the daemon within 300ms"),
            (b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{", true, "GET /swarm: no response from the daemon within 300ms"),
            (b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{", false, "GET /swarm: connection to the daemon failed"),
            (b"", false, "GET /swarm: connection to the daemon failed"),
            (b"SSH-2.0-OpenSSH\r\n", true, "GET /swarm: connection to the daemon failed"),
        ];
        for (answer, stays_open, expected) in cases {
            let seen = match ask(answer, stays_open).await {
                Ok(_) => "answer".to_owned(),
                Err(error) => error.to_string(),
            };
            assert_eq!(seen, expected, "{}", String::from_utf8_lossy(answer));
        }
        let too_long = b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n{";
        assert!(matches!(ask(too_long, true).await, Err(ClientError::TooLarge { .. })));
        assert_eq!(ask(b"", true).await.unwrap_err().exit(), ExitReason::TimedOut);
        let upload = async |client: &ApiClient| {
            client.upload::<serde_json::Value>("/swarm", &[], Box::new(std::io::empty())).await
        };
        let uploaded = send_to_fake_daemon(too_long, true, upload).await;
        assert!(matches!(uploaded, Err(ClientError::TooLarge { .. })), "{uploaded:?}");
    }

    #[tokio::test]
    async fn request_that_is_not_valid_json_is_reported() {
        let client = ApiClient::new(DaemonSocket::from_socket("/nonexistent"));
        let body = std::collections::BTreeMap::from([((1, 2), "JSON keys are strings")]);
        let error = client.post("/swarm", &body).await.expect_err("no daemon is needed");
        assert_eq!(error.to_string(), "POST /swarm: cannot convert the request to JSON");
    }
}
