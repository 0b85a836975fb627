//! Handler of `/events`: streams the changes in the cluster, merged with the events of this node's Docker Engine. Works
//! on every manager.
//!
//! The change feed of the store keeps recent changes. With `since`, the stream therefore starts with past changes and
//! continues with new ones, without a gap. If a client reads so slowly that the feed has dropped changes that it still
//! needs, the stream ends instead of skipping them.

mod all_nodes;
mod rules;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use model::engine_api::event::Event;
use model::error_chain::Report;
use model::object::{AccessRole, Version};
use model::time::Timestamp;
use store::AppliedChange;
use tokio::sync::mpsc;
use tracing::debug;

use crate::container::forward::forward_to_engine;
use crate::context::{ApiCall, ApiContext, StackLimit};
use crate::events::all_nodes::EventsOfAllNodes;
use crate::events::rules::{event_of, events_of_runs};
use crate::host::ClusterControl;
use crate::http::body::{BoxError, HttpBody};
use crate::http::connection::SocketScope;
use crate::http::error::ApiError;
use crate::http::filter::Filters;
use crate::http::request::RequestTarget;
use crate::http::response::{self, ApiResult, BodyChunk};
use crate::http::time::{parse_time, wait_until_time};

/// Maximum length of one line in the event stream of the Docker Engine.
const EVENT_LINE_BYTES_MAX: usize = 256 << 10;

/// Filter keys that Docker accepts. Cluster events never match some of them, such as `container` and `image`.
const FILTER_KEYS: [&str; 14] = [
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];
const TASK_KEY: &str = "task";

/// Filters and time range of a request for events.
struct EventFilter {
    filters: Filters,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    limit: Option<StackLimit>,
}

/// Handles `GET /events`: streams the events of the cluster to a client. Events of the Docker Engine are included for
/// admins, and for tasks that can list all containers. Without an active manager, the node streams the events of its
/// engine only. `swarm events` gets an error instead, because its user expects the events of the cluster.
pub(crate) async fn stream(context: &ApiContext, call: ApiCall) -> ApiResult {
    if context.host.manager().is_none() && !call.is_from_swarm() {
        return forward_to_engine(context, call).await;
    }
    let includes_engine =
        call.role() == AccessRole::Admin || call.caller.is_task() && context.limit.is_none();
    respond(context, call, includes_engine).await
}

/// Handles `GET /swarm/x/events`, which streams only the events of the cluster. Workers forward this request to a manager,
/// but `/events` to their own engine.
pub(crate) async fn stream_of_cluster(context: &ApiContext, call: ApiCall) -> ApiResult {
    respond(context, call, false).await
}

async fn respond(context: &ApiContext, call: ApiCall, includes_engine: bool) -> ApiResult {
    let target = &call.target;
    let keys: Vec<&str> = FILTER_KEYS.into_iter().chain([TASK_KEY]).collect();
    let wanted = EventFilter {
        filters: Filters::parse(target.query.get("filters"), &keys)?,
        since: parse_time("since", target.query.get("since"))?,
        until: parse_time("until", target.query.get("until"))?,
        limit: context.limit.clone(),
    };
    let control = context.control()?;
    // Read the change feed before contacting the engine. Otherwise, changes would be missed while the engine responds.
    let feed = control.store().feed();
    let past = if wanted.since.is_some() { feed.all_changes() } else { (Vec::new(), feed.applied_version()) };
    let engine = if !includes_engine {
        EngineEvents::Unavailable { has_end: wanted.until.is_some() }
    } else if call.connection.scope == SocketScope::Cluster {
        EngineEvents::AllNodes(EventsOfAllNodes::new(context, target)?)
    } else {
        engine_events(context, target, &wanted).await?
    };
    let (sender, response) = response::streaming("application/json");
    let lines = sender.clone();
    let merged = sender.clone();
    let hides_commands = call.role() < AccessRole::Admin;
    context.tasks.spawn_until_stopped(async move {
        let ours = send_cluster_events(&*control, &wanted, past, &lines);
        let theirs = async {
            if hides_commands {
                forward_without_commands(engine, merged).await
            } else {
                forward_engine_events(engine, merged).await
            }
        };
        let both = async {
            if wanted.until.is_some() {
                tokio::join!(ours, theirs);
            } else {
                // Without `until`, the client expects an endless stream. If the events of the cluster or of the engine
                // end early, end the response, so that the client reconnects and receives both again.
                tokio::select! {
                    () = ours => {}
                    () = theirs => {}
                }
            }
        };
        tokio::select! {
            () = sender.closed() => {}
            () = control.stopped() => {}
            () = both => {}
        }
    });
    Ok(response)
}

/// Sends an event for each matching change, first for `changes`, and then for those after `version`. Ends at
/// `wanted.until`, when the client disconnects, or when the feed has dropped changes that were not sent yet.
async fn send_cluster_events(
    control: &dyn ClusterControl,
    wanted: &EventFilter,
    (mut changes, mut version): (Vec<AppliedChange>, Version),
    lines: &mpsc::Sender<BodyChunk>,
) {
    let store = control.store();
    let mut newest = Timestamp::default();
    loop {
        let tables = store.snapshot();
        let view = wanted.limit.as_ref().map(|limit| limit.view(&tables));
        for changed in
            changes.iter().filter(|changed| view.as_ref().is_none_or(|view| view.shows_change(changed)))
        {
            newest = changed.updated_at().unwrap_or(newest).max(newest);
            // A removal has no timestamp. Use the newest timestamp of the earlier changes, so that time never runs
            // backwards.
            let at = if newest.0 == 0 { control.now() } else { newest };
            for event in event_of(changed, &tables, at).into_iter().chain(events_of_runs(changed)) {
                if wanted.includes(&event) && lines.send(Ok(line(&event))).await.is_err() {
                    return;
                }
            }
        }
        (changes, version) = tokio::select! {
            biased;
            () = wait_until_time(wanted.until) => return,
            next = store.feed().wait_for_changes_after(version) => match next {
                Ok(next) => next,
                Err(error) => return debug!(%error, "event stream ended because the client was too slow"),
            },
        };
    }
}

impl EventFilter {
    fn includes(&self, event: &Event) -> bool {
        let at = Timestamp(u64::try_from(event.time_nano).unwrap_or_default());
        let filters = &self.filters;
        let Event { kind, action, actor, scope, .. } = event;
        let name = actor.attributes.get("name").map_or("", String::as_str);
        // As in Docker, a filter such as `network=front` matches the start of a network's ID or name, and excludes
        // events of other types.
        let is = |key: &str| {
            let has_type = kind == key || (kind == "job" && key == "service");
            filters.any(key, |start| has_type && (actor.id.starts_with(start) || name.starts_with(start)))
        };
        let attribute = |name: &str| actor.attributes.get(name).map_or("", String::as_str);
        // The filters `service` and `node` also match events of the tasks of this service or node.
        let of = |key: &str, named: &str| {
            let is_its = |start: &str| attribute(key).starts_with(start) || named.starts_with(start);
            kind == TASK_KEY && filters.any(key, is_its)
        };
        self.since.is_none_or(|since| at >= since)
            && self.until.is_none_or(|until| at <= until)
            && filters.any("type", |wanted| wanted == kind)
            && filters.any("event", |wanted| wanted == action)
            && filters.any("scope", |wanted| wanted == scope)
            && filters.labels("label", &actor.attributes)
            && (is("service") || of("service", name))
            && (is("node") || of("node", attribute("hostname")))
            && ["config", "container", "daemon", "image", "network", "plugin", "secret", "volume", TASK_KEY]
                .into_iter()
                .all(is)
    }
}

fn line(event: &Event) -> Bytes {
    let mut line = serde_json::to_vec(event).unwrap_or_default();
    line.push(b'\n');
    line.into()
}

enum EngineEvents {
    Stream(Response<Incoming>),
    /// Events of the Docker Engines of all nodes, for a client of `cluster.sock`.
    AllNodes(EventsOfAllNodes),
    /// The stream contains no events of a Docker Engine: the client has requested only events of the cluster or is not
    /// an admin, or the engine is not configured or did not respond. If the client has set an end time (`has_end`), the
    /// response can end after the events of the cluster.
    Unavailable {
        has_end: bool,
    },
}

/// Requests events from the Docker Engine of this node, with the same query as the client's.
async fn engine_events(
    context: &ApiContext,
    target: &RequestTarget,
    wanted: &EventFilter,
) -> Result<EngineEvents, ApiError> {
    let silent = EngineEvents::Unavailable { has_end: wanted.until.is_some() };
    if !context.engine.is_configured() {
        return Ok(silent);
    }
    match context.engine.open(&target.raw).await {
        Ok(response) if response.status() == StatusCode::OK => Ok(EngineEvents::Stream(response)),
        // The engine rejected the query, so the client must correct it.
        Ok(response) if response.status().is_client_error() => {
            Err(ApiError::invalid(format!("the Docker Engine rejected the request: {}", response.status())))
        }
        Ok(response) => {
            debug!(status = %response.status(), "engine events not available");
            Ok(silent)
        }
        Err(error) => {
            debug!(error = %Report(&error), "engine events not available");
            Ok(silent)
        }
    }
}

/// Like `forward_engine_events`, but omits the events of `docker exec` and of health checks. Their commands can contain secrets.
async fn forward_without_commands(engine: EngineEvents, lines: mpsc::Sender<BodyChunk>) {
    let (sender, mut chunks) = mpsc::channel::<BodyChunk>(1);
    let filter = async {
        while let Some(Ok(chunk)) = chunks.recv().await {
            for line in chunk.split_inclusive(|byte| *byte == b'\n').filter(|line| !is_command(line)) {
                let _ = lines.send(Ok(chunk.slice_ref(line))).await; // the caller notices a closed stream
            }
        }
    };
    tokio::join!(forward_engine_events(engine, sender), filter);
}

fn is_command(line: &[u8]) -> bool {
    let event: serde_json::Value = serde_json::from_slice(line).unwrap_or_default();
    event["Action"].as_str().is_none_or(|action| action.starts_with("exec_"))
}

/// Forwards the events of the engine, or of all engines, to the client.
async fn forward_engine_events(engine: EngineEvents, lines: mpsc::Sender<BodyChunk>) {
    let body = match engine {
        EngineEvents::Stream(response) => response.into_body().map_err(BoxError::from).boxed(),
        EngineEvents::AllNodes(events) => return events.forward(lines).await,
        EngineEvents::Unavailable { has_end: false } => return std::future::pending().await,
        EngineEvents::Unavailable { has_end: true } => return,
    };
    if let Err(error) = forward_lines(body, &lines).await {
        let _ = lines.send(Err(error)).await;
    }
}

/// Forwards the events of one engine until they end or the client disconnects. Sends complete lines only, so that no
/// other event is inserted into the middle of a line.
pub(crate) async fn forward_lines(
    mut body: HttpBody,
    lines: &mpsc::Sender<BodyChunk>,
) -> Result<(), BoxError> {
    let mut rest: Vec<u8> = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        rest.extend_from_slice(&data);
        if let Some(end) = rest.iter().rposition(|byte| *byte == b'\n') {
            let whole: Vec<u8> = rest.drain(..=end).collect();
            if lines.send(Ok(whole.into())).await.is_err() {
                return Ok(());
            }
        }
        if rest.len() > EVENT_LINE_BYTES_MAX {
            debug!("received a line without end from the engine's event stream");
            return Ok(());
        }
    }
    Ok(())
}
