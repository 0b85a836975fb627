//! `POST /swarm/x/images/push?image=NAME&node=NODE`: sends an image of this manager's Docker Engine to other nodes.
//!
//! Each node gets the order to fetch the image, and requests it from this manager like an image of its tasks. The response
//! contains the progress of all nodes, as one JSON document per line.

use std::sync::Arc;

use anyhow::{Context, bail};
use futures_util::{FutureExt, StreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Method, StatusCode};
use model::engine_api::image::{EngineImage, ImagePushEvent, ImagePushState};
use model::error_chain::Report;
use model::limits::IMAGE_PUSH_LINE_BYTES_MAX;
use model::object::service::RuntimeKind;
use model::object::{NodeId, NodeState};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use store::Tables;
use system::shutdown::BackgroundTasks;
use tokio::sync::mpsc;

use super::list::names;
use super::name::ImageName;
use crate::context::{ApiCall, ApiContext};
use crate::engine::fetch::{FETCH_PATH, line};
use crate::engine::proxy::EngineError;
use crate::engine::remote::{self, image_path};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::request::{Query, shortened};
use crate::http::response::{self, ApiResult, BodyChunk};
use crate::lookup;

/// Maximum number of nodes to which one `image push` sends images at the same time.
const IMAGE_PUSH_NODES_MAX: usize = 256;

/// An `image push` in progress.
struct ImagePush {
    control: Arc<dyn ClusterControl>,
    tasks: BackgroundTasks,
    /// This manager, from which the other nodes request the image.
    manager: NodeId,
    /// Reference with the ID of the image as its digest.
    image: String,
}

pub(crate) async fn push(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let manager = context.host.node().ok_or_else(|| ApiError::unavailable("this node is leaving"))?;
    let image = pinned_image(context, call.query().get("image")).await?;
    let tables = control.local_tables();
    let nodes = receivers(&tables, call.query(), manager)?;
    let push = ImagePush { control, tasks: context.tasks.clone(), manager, image };
    let (lines, response) = response::streaming("application/json");
    context.tasks.spawn_until_stopped(async move {
        let transfers =
            nodes.into_iter().map(|node| push.send_to(node, tables.hostname_or_id(node), &lines).boxed());
        let all = stream::iter(transfers).buffer_unordered(IMAGE_PUSH_NODES_MAX).collect::<()>();
        tokio::select! {
            () = lines.closed() => {}
            () = all => {}
        }
    });
    Ok(response)
}

/// Finds the image in the engine of this manager, and returns its name with its ID as the digest.
async fn pinned_image(context: &ApiContext, text: &str) -> Result<String, ApiError> {
    if text.is_empty() {
        return Err(ApiError::invalid("the parameter `image` is missing"));
    }
    let name = ImageName::parse(text);
    let path = format!("/images/{}/json", image_path(name.digest.unwrap_or(text)));
    let image: EngineImage = context.engine.get_json(&path).await.map_err(|error| match error {
        EngineError::ErrorStatus { status: StatusCode::NOT_FOUND, .. } => ApiError::not_found(format!(
            "no such image on this manager: {}. `swarm image ls` shows which nodes have an image",
            shortened(text)
        )),
        error => ApiError::unavailable(format!(
            "cannot find the image {} on this manager: {}",
            shortened(text),
            Report(&error)
        )),
    })?;
    // The user may have identified the image by its ID, but the other nodes need a name.
    let tagged = name.tagged();
    let name = names(&image).find(|own| **own == tagged).or_else(|| names(&image).next());
    let name = name.ok_or_else(|| {
        let text = shortened(text);
        ApiError::invalid(format!("the image {text} has no name. Add one with `docker tag {text} NAME`"))
    })?;
    Ok(format!("{name}@{}", image.id))
}

/// Returns the nodes that must receive the image: those that the client has selected, or by default all ready nodes
/// that can run containers. Omits this manager, because it already has the image.
fn receivers(tables: &Tables, query: &Query, manager: NodeId) -> Result<Vec<NodeId>, ApiError> {
    let selected = query.all("node").map(|name| Ok(lookup::node(tables, name)?.id));
    let mut nodes = selected.collect::<Result<Vec<NodeId>, ApiError>>()?;
    if nodes.is_empty() {
        let engine = RuntimeKind::Container.node_runtime();
        let runs_containers = tables.nodes.iter().filter(|node| {
            let runtimes = node.description.iter().flat_map(|description| &description.runtimes);
            node.status.state == NodeState::Ready && runtimes.into_iter().any(|runtime| *runtime == engine)
        });
        nodes = runs_containers.map(|node| node.id).collect();
    }
    nodes.sort_unstable();
    nodes.dedup();
    nodes.retain(|node| *node != manager);
    Ok(nodes)
}

impl ImagePush {
    /// Orders a node to fetch the image, and forwards its progress to the client. The last line contains the result.
    async fn send_to(&self, node: NodeId, hostname: String, lines: &mpsc::Sender<BodyChunk>) {
        let _permit = self.control.permit_fetch(node, &self.image);
        let forward = |event: ImagePushEvent| {
            let event = ImagePushEvent { hostname: hostname.clone(), ..event };
            lines.send(Ok(line(&event))).map(drop) // the caller notices a closed response
        };
        let failed =
            |error| ImagePushEvent { state: ImagePushState::Failed, error, ..ImagePushEvent::default() };
        let image = utf8_percent_encode(&self.image, NON_ALPHANUMERIC);
        let path = format!("/{}?manager={}&image={image}", FETCH_PATH.join("/"), self.manager);
        let opened = remote::open(self.control.open_engine(node), Method::POST, &path, &self.tasks).await;
        let mut events = match opened {
            Ok(response) => ProgressReader { body: response.into_body(), received: Vec::new() },
            Err(error) => return forward(failed(error.to_string())).await,
        };
        loop {
            let event = events.next().await.unwrap_or_else(|error| failed(format!("{error:#}")));
            let is_final = event.state.is_final();
            forward(event).await;
            if is_final {
                return;
            }
        }
    }
}

/// Reads the progress that a node sends as JSON lines.
struct ProgressReader {
    body: Incoming,
    received: Vec<u8>,
}

impl ProgressReader {
    async fn next(&mut self) -> anyhow::Result<ImagePushEvent> {
        loop {
            if let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.received.drain(..=end).collect();
                return serde_json::from_slice(&line).context("invalid progress");
            }
            if self.received.len() > IMAGE_PUSH_LINE_BYTES_MAX {
                bail!("invalid progress: the line is too long");
            }
            let frame = self.body.frame().await.context("the node ended the transfer without a result")?;
            let frame = frame.context("lost the connection to the node")?;
            self.received.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
    }
}
