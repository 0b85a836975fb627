//! Merges the events of all Docker Engines for a client of `cluster.sock`. Engines that restart and nodes that join
//! later are included.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hyper::StatusCode;
use model::error_chain::Report;
use model::object::NodeId;
use model::time::{Clock, Timestamp};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use system::clock::SystemClock;
use tokio::sync::mpsc;
use tracing::debug;

use crate::context::ApiContext;
use crate::events::forward_lines;
use crate::http::error::ApiError;
use crate::http::request::RequestTarget;
use crate::http::response::BodyChunk;
use crate::node_engines::NodeEngines;

/// Pause before the events of a node are requested again for a client of `cluster.sock`. Also the interval at which new
/// nodes are added.
const CLUSTER_VIEW_EVENTS_RETRY: Duration = Duration::from_secs(2);

pub(super) struct EventsOfAllNodes {
    engines: NodeEngines,
    /// The client's query parameters `since`, `until` and `filters`.
    since: String,
    until: String,
    filters: String,
    requested_at: Timestamp,
}

impl EventsOfAllNodes {
    pub fn new(context: &ApiContext, target: &RequestTarget) -> Result<Self, ApiError> {
        let parameter = |name: &str| target.query.get(name).to_owned();
        Ok(Self {
            engines: NodeEngines::of(context)?,
            since: parameter("since"),
            until: parameter("until"),
            filters: parameter("filters"),
            requested_at: SystemClock.now(),
        })
    }

    /// Forwards the events until the client disconnects. If the client has set an end time, ends when the events of all
    /// engines have ended.
    pub async fn forward(self, lines: mpsc::Sender<BodyChunk>) {
        let mut streams = FuturesUnordered::new();
        let mut open = BTreeSet::new();
        // Time from which to request the events of each node whose stream has ended or could not be opened.
        let mut next_since: BTreeMap<NodeId, String> = BTreeMap::new();
        // Without `since`, engines only send new events. The client would then miss the events between its request and
        // the response of an engine.
        let mut since = if self.since.is_empty() { unix_time(self.requested_at) } else { self.since.clone() };
        loop {
            for node in self.engines.ready_nodes().iter().map(|node| node.id) {
                if open.insert(node) {
                    let since = next_since.remove(&node).unwrap_or_else(|| since.clone());
                    let events: BoxFuture<'_, (NodeId, String)> =
                        Box::pin(self.forward_node(node, since, &lines));
                    streams.push(events);
                }
            }
            if !self.until.is_empty() {
                while streams.next().await.is_some() {}
                return;
            }
            since = unix_time(SystemClock.now());
            let mut pause = std::pin::pin!(tokio::time::sleep(CLUSTER_VIEW_EVENTS_RETRY));
            loop {
                tokio::select! {
                    Some((node, since)) = streams.next() => {
                        open.remove(&node);
                        next_since.insert(node, since);
                    }
                    () = &mut pause => break,
                }
            }
        }
    }

    /// Forwards the events of one engine until they end. Returns its node, and the time from which to request its next
    /// events.
    async fn forward_node(
        &self,
        node: NodeId,
        since: String,
        lines: &mpsc::Sender<BodyChunk>,
    ) -> (NodeId, String) {
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let mut uri = format!("/events?since={}", encode(&since));
        for (name, value) in [("until", &self.until), ("filters", &self.filters)] {
            if !value.is_empty() {
                uri.push_str(&format!("&{name}={}", encode(value)));
            }
        }
        match self.engines.get(node, &uri).await {
            Ok(response) if response.status() == StatusCode::OK => {
                if let Err(error) = forward_lines(response.into_body(), lines).await {
                    debug!(node.id = %node, error = %Report(&*error), "event stream of a node failed");
                }
                return (node, unix_time(SystemClock.now()));
            }
            Ok(response) => {
                debug!(node.id = %node, status = %response.status(), "could not read the events of a node")
            }
            Err(error) => debug!(node.id = %node, %error, "could not read the events of a node"),
        }
        (node, since)
    }
}

/// Formats a time as Docker expects it in the query of `/events`: seconds, a dot and nanoseconds.
fn unix_time(at: Timestamp) -> String {
    format!("{}.{:09}", at.0 / 1_000_000_000, at.0 % 1_000_000_000)
}
