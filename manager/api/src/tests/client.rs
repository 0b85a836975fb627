//! Starts the API on a Unix socket and sends requests to it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper::{HeaderMap, Request};
use hyper_util::rt::TokioIo;
use model::engine_api::ErrorBody;
use serde_json::Value;
use system::shutdown::BackgroundTasks;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use crate::audit::Audit;
use crate::{ApiHost, ApiServer, EngineSettings, serve};

/// API server for one test. It stops when this value is dropped.
pub struct TestApi {
    folder: TempDir,
    tasks: BackgroundTasks,
}

pub struct TestResponse {
    pub status: u16,
    pub headers: HeaderMap,
    /// Response body as text. Invalid UTF-8 is replaced.
    pub text: String,
    pub bytes: Bytes,
}

impl TestResponse {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    /// Returns the status and the message of an error, without the gRPC code in the message.
    pub fn error(&self) -> (u16, String) {
        let body: ErrorBody = serde_json::from_str(&self.text).unwrap_or_else(|_| panic!("{}", self.text));
        (self.status, body.text().into())
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("the header is text"))
    }
}

impl TestApi {
    pub fn new(host: Arc<dyn ApiHost>) -> Self {
        Self::with_engine(host, EngineSettings::default())
    }

    pub fn with_engine(host: Arc<dyn ApiHost>, engine: EngineSettings) -> Self {
        Self::start(|listener, tasks| serve(listener, host, engine, tasks))
    }

    /// Serves `cluster.sock`, with the containers of all nodes.
    pub fn with_cluster_socket(host: Arc<dyn ApiHost>, engine: EngineSettings) -> Self {
        Self::start(|listener, tasks| {
            ApiServer::new(host, engine, Audit::default(), tasks).serve_cluster_socket(listener)
        })
    }

    /// Serves the socket that tasks with this role mount.
    pub fn for_tasks(host: Arc<dyn ApiHost>, grant: model::object::task_socket::TaskGrant) -> Self {
        Self::start(|listener, tasks| {
            let (sender, sockets) = tokio::sync::mpsc::channel(1);
            let socket = crate::TaskListener { listener, grant, closed: Default::default() };
            assert!(sender.try_send(socket).is_ok());
            ApiServer::new(host, EngineSettings::default(), Audit::default(), tasks).serve_tasks(sockets)
        })
    }

    fn start<F>(serve: impl FnOnce(UnixListener, BackgroundTasks) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let tasks = BackgroundTasks::new();
        let listener = UnixListener::bind(folder.path().join("api.sock")).expect("listen on the socket");
        tasks.spawn(serve(listener, tasks.clone()));
        Self { folder, tasks }
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("api.sock")
    }

    pub async fn get(&self, target: &str) -> TestResponse {
        self.send("GET", target, "").await
    }

    pub async fn get_as_swarm(&self, target: &str) -> TestResponse {
        let request =
            Request::get(target).header("host", "x").header("user-agent", "swarm/1").body(Full::default());
        self.exchange(request.expect("valid request")).await
    }

    pub async fn post(&self, target: &str, body: &str) -> TestResponse {
        self.send("POST", target, body).await
    }

    pub async fn send(&self, method: &str, target: &str, body: impl AsRef<[u8]>) -> TestResponse {
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header("host", "x")
            .body(Full::new(Bytes::copy_from_slice(body.as_ref())))
            .expect("valid request");
        self.exchange(request).await
    }

    pub async fn exchange(&self, request: Request<Full<Bytes>>) -> TestResponse {
        let stream = UnixStream::connect(self.socket()).await.expect("connect to the API");
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.expect("start HTTP");
        let connection = self.tasks.spawn_until_stopped(async move { drop(connection.await) });
        let response = sender.send_request(request).await.expect("receive the response");
        let (head, body) = response.into_parts();
        let bytes = body.collect().await.expect("receive the response body").to_bytes();
        connection.abort();
        TestResponse {
            status: head.status.as_u16(),
            headers: head.headers,
            text: String::from_utf8_lossy(&bytes).into_owned(),
            bytes,
        }
    }

    /// Sends raw bytes and reads until the server closes the connection or the response contains `enough`.
    pub async fn raw(&self, bytes: &[u8], enough: &str) -> String {
        let mut stream = self.connect().await;
        // The server may close the connection before it has read all bytes. This is not an error.
        let _ = stream.write_all(bytes).await;
        read_until(&mut stream, enough).await
    }

    pub async fn connect(&self) -> UnixStream {
        UnixStream::connect(self.socket()).await.expect("connect to the API")
    }

    pub async fn stop(self) {
        self.tasks.stop().await;
    }
}

impl Drop for TestApi {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

/// Reads until the received bytes contain `enough` or the peer closes the connection.
pub async fn read_until(stream: &mut (impl AsyncReadExt + Unpin), enough: &str) -> String {
    let mut read = Vec::new();
    let mut chunk = [0; 4096];
    let reading = async {
        while let Ok(count @ 1..) = stream.read(&mut chunk).await {
            read.extend_from_slice(&chunk[..count]);
            if !enough.is_empty() && String::from_utf8_lossy(&read).contains(enough) {
                break;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(120), reading).await.expect("the response must end in time");
    String::from_utf8_lossy(&read).into_owned()
}
