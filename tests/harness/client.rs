//! API client for tests. It sends plain HTTP requests over a node's Unix socket, so that tests see the actual
//! responses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{HeaderMap, Method, Request};
use hyper_util::rt::TokioIo;
use model::engine_api::ErrorBody;
use model::engine_api::node::{Node, NodeSpec};
use model::engine_api::swarm::{InitRequest, JoinRequest, Swarm};
use model::engine_api::system::{RaftStatus, SwarmInfo};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;

/// Time limit for a response. It is longer than the API ever needs.
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub struct NodeClient {
    socket: PathBuf,
    deadline: Duration,
}

/// Response of the API with any status, including errors.
#[derive(Clone, Debug)]
pub struct ApiResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Reason why a request has no response. Only after `NotSent` is it certain that the request had no effect.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("connect to {}", .0.display())]
    NotSent(PathBuf, #[source] std::io::Error),
    #[error("{method} {path}: no response within {deadline:?}")]
    Late { method: Method, path: String, deadline: Duration },
    #[error("{method} {path}: connection lost")]
    Broken {
        method: Method,
        path: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl ApiResponse {
    pub fn is_ok(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns the message of an error without its gRPC code, or the whole body if the response is not an error.
    pub fn message(&self) -> String {
        serde_json::from_slice::<ErrorBody>(&self.body)
            .map_or_else(|_| String::from_utf8_lossy(&self.body).into_owned(), |error| error.text().into())
    }

    pub fn json<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        anyhow::ensure!(self.is_ok(), "status {}: {}", self.status, self.message());
        serde_json::from_slice(&self.body).with_context(|| String::from_utf8_lossy(&self.body).into_owned())
    }

    pub fn ok(self) -> anyhow::Result<ApiResponse> {
        anyhow::ensure!(self.is_ok(), "status {}: {}", self.status, self.message());
        Ok(self)
    }
}

impl NodeClient {
    pub fn new(socket: PathBuf) -> Self {
        Self { socket, deadline: ANSWER_DEADLINE }
    }

    pub fn within(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    pub async fn get(&self, path: &str) -> Result<ApiResponse, RequestError> {
        self.send(Method::GET, path, Bytes::new()).await
    }

    pub async fn delete(&self, path: &str) -> Result<ApiResponse, RequestError> {
        self.send(Method::DELETE, path, Bytes::new()).await
    }

    pub async fn post(&self, path: &str, body: &impl Serialize) -> Result<ApiResponse, RequestError> {
        let body = serde_json::to_vec(body).expect("request types can be serialized");
        self.send(Method::POST, path, body.into()).await
    }

    /// Sends one request on a new connection.
    pub async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<ApiResponse, RequestError> {
        let stream = UnixStream::connect(&self.socket)
            .await
            .map_err(|source| RequestError::NotSent(self.socket.clone(), source))?;
        let answer = exchange(stream, method.clone(), path, body);
        match tokio::time::timeout(self.deadline, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(source)) => Err(RequestError::Broken { method, path: path.into(), source }),
            Err(_) => Err(RequestError::Late { method, path: path.into(), deadline: self.deadline }),
        }
    }

    // The following methods send requests that many tests need.

    pub async fn init(&self, request: &InitRequest) -> anyhow::Result<String> {
        self.post("/swarm/init", request).await?.json()
    }

    pub async fn join(&self, request: &JoinRequest) -> anyhow::Result<()> {
        self.post("/swarm/join", request).await?.ok().map(drop)
    }

    pub async fn leave(&self, force: bool) -> anyhow::Result<()> {
        self.post(&format!("/swarm/leave?force={force}"), &()).await?.ok().map(drop)
    }

    pub async fn swarm(&self) -> anyhow::Result<Swarm> {
        self.get("/swarm").await?.json()
    }

    pub async fn info(&self) -> anyhow::Result<SwarmInfo> {
        let info: serde_json::Value = self.get("/info").await?.json()?;
        Ok(serde_json::from_value(info["Swarm"].clone())?)
    }

    pub async fn raft(&self) -> anyhow::Result<RaftStatus> {
        self.get("/swarm/x/raft").await?.json()
    }

    pub async fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        self.get("/nodes").await?.json()
    }

    /// Returns the nodes according to this manager's local state, which may be outdated.
    pub async fn nodes_local(&self) -> anyhow::Result<Vec<Node>> {
        self.get("/nodes?consistency=local").await?.json()
    }

    pub async fn node(&self, id: &str) -> anyhow::Result<Node> {
        self.get(&format!("/nodes/{id}")).await?.json()
    }

    pub async fn update_node(
        &self,
        id: &str,
        version: u64,
        spec: &NodeSpec,
    ) -> Result<ApiResponse, RequestError> {
        self.post(&format!("/nodes/{id}/update?version={version}"), spec).await
    }

    /// Reads a node, changes its spec and writes it back. Repeats this if another client changed the node in the
    /// meantime.
    pub async fn change_node(&self, id: &str, change: impl Fn(&mut NodeSpec)) -> anyhow::Result<()> {
        loop {
            let mut node = self.node(id).await?;
            change(&mut node.spec);
            let answer = self.update_node(id, node.version.index, &node.spec).await?;
            if answer.is_ok() || !answer.message().contains("update out of sequence") {
                return answer.ok().map(drop);
            }
        }
    }

    pub async fn set_role(&self, id: &str, role: &str) -> anyhow::Result<()> {
        self.change_node(id, |spec| spec.role = role.into()).await
    }

    pub async fn labels(&self, id: &str) -> anyhow::Result<BTreeMap<String, String>> {
        Ok(self.node(id).await?.spec.labels)
    }
}

pub type ExchangeError = Box<dyn std::error::Error + Send + Sync>;

/// Sends one request on an existing connection and closes the connection.
pub async fn exchange<S>(
    stream: S,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<ApiResponse, ExchangeError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("Host", "swarm")
        .header("Content-Type", "application/json")
        .body(Full::new(body))?;
    let mut answer = pin!(async move {
        let response = sender.send_request(request).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
        Ok(ApiResponse { status: head.status.as_u16(), headers: head.headers, body })
    });
    tokio::select! {
        answer = &mut answer => return answer,
        // The connection can end before the response has been processed completely. Continue with the received data
        // below.
        _ = connection => {}
    }
    answer.await
}
