//! Sends requests of `cluster.sock` to the Docker Engines of nodes, including this one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use model::engine_api::ErrorBody;
use model::error_chain::Report;
use model::limits::{CLUSTER_VIEW_DOCUMENT_BYTES_MAX, ENGINE_STREAM_OPEN_WAIT};
use model::object::{Node, NodeId, NodeState};
use serde_json::Value;
use system::shutdown::BackgroundTasks;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;
use transport::OpenStreamError;

use crate::context::ApiContext;
use crate::engine::exchange::{exchange, start_http, with_uri};
use crate::engine::proxy::EngineProxy;
use crate::host::{ApiHost, ClusterControl};
use crate::http::body::{HttpBody, empty_body, read_response_body};
use crate::http::connection::ApiClientConnection;
use crate::http::error::ApiError;
use crate::http::request::RequestTarget;
use crate::http::response::ApiResult;
use crate::responder::mark::mark_cluster_view;

/// Maximum number of nodes that one request on `cluster.sock` queries at the same time.
const CLUSTER_VIEW_NODES_AT_ONCE_MAX: usize = 128;
/// Maximum memory for the parsed response of one node to a request on `cluster.sock`. It is estimated before the
/// response is parsed. A list of 10,000 containers needs about 130 MiB.
const CLUSTER_VIEW_DOCUMENT_MEMORY_MAX: u64 = 160 << 20;

/// Response header with the hostnames of the nodes that failed or did not respond in time.
const MISSING_NODES_HEADER: HeaderName = HeaderName::from_static("swarm-missing-nodes");

/// JSON response of one node's engine.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NodeDocument {
    pub node: NodeId,
    pub hostname: String,
    pub document: Value,
}

/// Client of the Docker Engines of all nodes. Background tasks can keep a clone.
#[derive(Clone)]
pub(crate) struct NodeEngines {
    host: Arc<dyn ApiHost>,
    control: Arc<dyn ClusterControl>,
    engine: Arc<EngineProxy>,
    tasks: BackgroundTasks,
}

/// Responses of all ready nodes to the same request.
#[derive(Default)]
pub(crate) struct NodeResponses {
    /// JSON responses of the nodes whose engine has accepted the request. This node comes first, then the others by
    /// hostname.
    pub documents: Vec<NodeDocument>,
    /// Error of a node whose engine has rejected the request, such as an unknown filter or container.
    pub rejection: Option<ApiError>,
    /// Hostnames of the nodes that did not respond in time or failed.
    pub missing: Vec<String>,
}

impl NodeEngines {
    /// Creates a client for the Docker Engines of all nodes. Returns an error if this node is not an active manager.
    pub fn of(context: &ApiContext) -> Result<Self, ApiError> {
        Ok(Self {
            host: context.host.clone(),
            control: context.control()?,
            engine: context.engine.clone(),
            tasks: context.tasks.clone(),
        })
    }

    pub fn control(&self) -> &dyn ClusterControl {
        &*self.control
    }

    /// Returns all nodes that are ready according to the state of this manager: first this node, then the others by
    /// hostname.
    pub fn ready_nodes(&self) -> Vec<Arc<Node>> {
        let me = self.host.node();
        let tables = self.control.local_tables();
        let is_available = |node: &&Arc<Node>| node.status.state == NodeState::Ready || Some(node.id) == me;
        let sorted: BTreeMap<(bool, String, NodeId), Arc<Node>> = tables
            .nodes
            .iter()
            .filter(is_available)
            .map(|node| ((Some(node.id) != me, node.hostname_or_id(), node.id), node.clone()))
            .collect();
        sorted.into_values().collect()
    }

    /// Sends a GET request to the engine of a node, and returns the response without buffering its body.
    pub async fn get(&self, node: NodeId, uri: &str) -> ApiResult {
        let mut request = with_uri(Request::new(empty_body()), uri)?;
        let connection = ApiClientConnection::new(Arc::new(()));
        if self.host.node() == Some(node) {
            let target = RequestTarget::parse(request.uri())?;
            return self.engine.forward(&target, request, connection).await;
        }
        mark_cluster_view(request.headers_mut());
        let opened = timeout(ENGINE_STREAM_OPEN_WAIT, self.control.open_engine(node)).await;
        let stream = opened
            .unwrap_or(Err(OpenStreamError::Timeout))
            .map_err(|error| ApiError::unavailable(error.to_string()))?;
        let failed = |error: hyper::Error| ApiError::unavailable(Report(&error).to_string());
        let sender =
            start_http(tokio::io::join(stream.recv, stream.send), &self.tasks).await.map_err(failed)?;
        exchange(sender, request, connection, &self.tasks).await.map_err(failed)
    }

    /// Sends the same GET request to all ready nodes, and waits at most `wait` for all of them together.
    pub async fn get_from_all(&self, uri: &str, wait: Duration) -> NodeResponses {
        let deadline = Instant::now() + wait;
        let request = |node: Arc<Node>| -> BoxFuture<'_, (Arc<Node>, Result<Value, ApiError>)> {
            Box::pin(async move {
                let document = async { read_document(self.get(node.id, uri).await?).await };
                let late = || ApiError::unavailable("the node did not respond in time");
                let document = timeout_at(deadline, document).await.unwrap_or_else(|_| Err(late()));
                (node, document)
            })
        };
        let requests: Vec<_> = self.ready_nodes().into_iter().map(request).collect();
        let mut responses = stream::iter(requests).buffered(CLUSTER_VIEW_NODES_AT_ONCE_MAX);
        let mut all = NodeResponses::default();
        while let Some((node, document)) = responses.next().await {
            all.add(&node, document);
        }
        all
    }
}

impl NodeResponses {
    fn add(&mut self, node: &Node, document: Result<Value, ApiError>) {
        let hostname = node.hostname_or_id();
        match document {
            Ok(document) => self.documents.push(NodeDocument { node: node.id, hostname, document }),
            Err(error) if error.status == StatusCode::NOT_IMPLEMENTED => {} // the node has no Docker Engine
            Err(error) if error.status.is_client_error() => self.rejection = Some(error),
            Err(error) => {
                warn!(node.id = %node.id, node.hostname = hostname, %error, "response on cluster.sock omitted a node");
                self.missing.push(hostname);
            }
        }
    }

    /// Returns the documents and the missing nodes. Fails if at least one engine has rejected the request and no engine
    /// has accepted it.
    pub fn accepted(self) -> Result<(Vec<NodeDocument>, MissingNodes), ApiError> {
        if self.documents.is_empty()
            && let Some(rejection) = self.rejection
        {
            return Err(rejection);
        }
        Ok(self.into_parts())
    }

    /// Returns the documents and the missing nodes, even if engines have rejected the request.
    pub fn into_parts(self) -> (Vec<NodeDocument>, MissingNodes) {
        (self.documents, MissingNodes(self.missing))
    }
}

/// Hostnames of the nodes whose data is missing in a response.
pub(super) struct MissingNodes(Vec<String>);

impl MissingNodes {
    /// Adds a header with the missing nodes to a response, if there are any.
    pub fn mark(&self, mut response: Response<HttpBody>) -> Response<HttpBody> {
        // If a hostname is not valid in a header, the whole header is omitted. The log still contains the hostnames.
        if !self.0.is_empty()
            && let Ok(names) = HeaderValue::from_str(&self.0.join(", "))
        {
            response.headers_mut().insert(MISSING_NODES_HEADER, names);
        }
        response
    }

    /// Returns a warning for `docker info` that lists the nodes that did not respond, or `None` if all responded.
    pub fn warning(&self) -> Option<String> {
        let names = self.0.join(", ");
        (!names.is_empty())
            .then(|| format!("WARNING: these nodes did not respond and are not counted: {names}"))
    }
}

/// Reads a response completely. A response with another status than 200 is an error with the message of the engine.
pub(crate) async fn read_document(response: Response<HttpBody>) -> Result<Value, ApiError> {
    let status = response.status();
    let body = read_response_body(response.into_body(), CLUSTER_VIEW_DOCUMENT_BYTES_MAX).await;
    let bytes = body.map_err(|error| ApiError::unavailable(format!("{error:#}")))?;
    if status == StatusCode::OK {
        return parse_document(&bytes).map_err(|error| ApiError::unavailable(format!("{error:#}")));
    }
    let message =
        serde_json::from_slice(&bytes).map_or_else(|_| status.to_string(), |body: ErrorBody| body.message);
    Err(ApiError::new(status, message))
}

/// Parses the response of a node. Rejects a response that would need far more memory than its text, for example because
/// it contains millions of small objects.
fn parse_document(json: &[u8]) -> anyhow::Result<Value> {
    let memory = |byte: &u8| match byte {
        b'{' => 640, // even a small object has space for 11 fields
        b'[' | b',' => 128,
        _ => 1,
    };
    if json.iter().map(memory).sum::<u64>() > CLUSTER_VIEW_DOCUMENT_MEMORY_MAX {
        bail!("the response contains too many values");
    }
    serde_json::from_slice(json).context("invalid response")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn responses_with_too_many_values_are_rejected() {
        let container = json!({
            "Id": "a".repeat(64), "Names": ["/web"], "Image": "nginx", "State": "running", "Mounts": [],
            "Ports": [{ "IP": "::", "PrivatePort": 80, "PublicPort": 80, "Type": "tcp" }],
            "Labels": { "com.docker.swarm.service.name": "web", "com.docker.swarm.task": "" },
            "NetworkSettings": { "Networks": { "bridge": { "IPAddress": "172.17.0.2", "IPPrefixLen": 16 } } },
        });
        #[rustfmt::skip]
        let cases = [ // entry of a list, number of entries, whether the list is accepted
            (container.to_string(), 10_000,    true),
            ("{\"\":0}".into(),     1_000_000, false),
            ("[0]".into(),          1_000_000, false),
        ];
        for (entry, count, accepted) in cases {
            let list = format!("[{}]", vec![entry.as_str(); count].join(","));
            assert!(list.len() < CLUSTER_VIEW_DOCUMENT_BYTES_MAX);
            assert_eq!(parse_document(list.as_bytes()).is_ok(), accepted, "{entry}");
        }
    }
}
