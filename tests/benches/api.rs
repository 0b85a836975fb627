//! API client with a persistent connection, so that benchmarks do not measure the time to connect.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use model::engine_api::ErrorBody;
use model::engine_api::node::Node;
use serde_json::Value;
use system::shutdown::BackgroundTasks;
use tokio::net::UnixStream;

/// Time limit for a response. It is longer than the API ever needs.
const DEADLINE: Duration = Duration::from_secs(30);

/// Error message of the API if a request contains an outdated version.
pub const CONFLICT: &str = "update out of sequence";

pub struct ApiConnection {
    socket: PathBuf,
    tasks: BackgroundTasks,
    connection: Option<SendRequest<Full<Bytes>>>,
}

pub struct ConnectionResponse {
    pub ok: bool,
    pub body: Bytes,
}

impl ConnectionResponse {
    pub fn message(&self) -> String {
        serde_json::from_slice::<ErrorBody>(&self.body)
            .map_or_else(|_| String::from_utf8_lossy(&self.body).into_owned(), |error| error.message)
    }
}

impl ApiConnection {
    pub fn new(socket: PathBuf) -> Self {
        Self { socket, tasks: BackgroundTasks::new(), connection: None }
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<ConnectionResponse> {
        let exchange = async {
            // The server closes connections that were idle for too long.
            let mut connection = match self.connection.take().filter(|open| !open.is_closed()) {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header("Host", "swarm")
                .header("Content-Type", "application/json")
                .body(Full::new(body))?;
            let response = connection.send_request(request).await?;
            let ok = response.status().is_success();
            let body = response.into_body().collect().await?.to_bytes();
            connection.ready().await?;
            self.connection = Some(connection);
            anyhow::Ok(ConnectionResponse { ok, body })
        };
        tokio::time::timeout(DEADLINE, exchange).await.with_context(|| format!("{path}: no response"))?
    }

    /// Sends a request with a JSON body and returns the JSON response. An error response becomes an error with its
    /// message.
    pub async fn request_json(&mut self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        let body = if body.is_null() { Bytes::new() } else { serde_json::to_vec(body)?.into() };
        let answer = self.send(method, path, body).await?;
        anyhow::ensure!(answer.ok, "{path}: {}", answer.message());
        Ok(if answer.body.is_empty() { Value::Null } else { serde_json::from_slice(&answer.body)? })
    }

    async fn connect(&self) -> anyhow::Result<SendRequest<Full<Bytes>>> {
        let stream = UnixStream::connect(&self.socket).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        self.tasks.spawn_until_stopped(async move {
            let _ = connection.await; // the sender reports errors of the connection
        });
        Ok(sender)
    }

    /// Returns a node according to this manager's local state, which may be outdated.
    pub async fn node(&mut self, id: &str) -> anyhow::Result<Node> {
        let answer = self.send(Method::GET, &format!("/nodes/{id}?consistency=local"), Bytes::new()).await?;
        anyhow::ensure!(answer.ok, "{}", answer.message());
        Ok(serde_json::from_slice(&answer.body)?)
    }

    pub async fn nodes(&mut self) -> anyhow::Result<Vec<Node>> {
        let answer = self.send(Method::GET, "/nodes?consistency=local", Bytes::new()).await?;
        anyhow::ensure!(answer.ok, "{}", answer.message());
        Ok(serde_json::from_slice(&answer.body)?)
    }

    /// Sets a label of a node to a new value.
    pub async fn set_label(&mut self, mut node: Node, value: u64) -> anyhow::Result<ConnectionResponse> {
        node.spec.labels.insert("measured".into(), value.to_string());
        let path = format!("/nodes/{}/update?version={}", node.id, node.version.index);
        self.send(Method::POST, &path, serde_json::to_vec(&node.spec)?.into()).await
    }
}

impl Drop for ApiConnection {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}
