//! The part of the Docker Engine API that daemons use. Any other request fails the run, so that the model stays complete.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::unfold;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use system::shutdown::BackgroundTasks;
use tokio::net::UnixListener;
use tokio::time::sleep;

use super::engine::{EngineRefusal, ModelContainer, SharedEngine, missing, repository};
use super::programs;
use crate::program::{items, text};

const PULL_TIME: Duration = Duration::from_secs(2);
/// Time in which a container is created or started.
const CHANGE_TIME: Duration = Duration::from_millis(200);

struct ModelRequest {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    body: Value,
}

/// Starts the engine. Like Docker without `live-restore`, it kills the containers of its predecessor.
pub fn start(shared: &SharedEngine) -> io::Result<()> {
    let tasks = BackgroundTasks::new();
    let mut engine = shared.lock();
    engine.kill_all();
    engine.history.clear();
    engine.api = tasks.token();
    let socket = engine.folder.join("engine.sock");
    let _ = std::fs::remove_file(&socket); // missing at the first start
    tasks.spawn_until_stopped(accept(UnixListener::bind(socket)?, shared.clone(), tasks.clone()));
    Ok(())
}

async fn accept(listener: UnixListener, engine: SharedEngine, tasks: BackgroundTasks) {
    while let Ok((stream, _)) = listener.accept().await {
        let engine = engine.clone();
        let service = service_fn(move |request| respond(engine.clone(), request));
        tasks.spawn_until_stopped(async move {
            // Like Docker, the model completes the request of a daemon that was killed.
            let _ =
                http1::Builder::new().half_close(true).serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn respond(
    engine: SharedEngine,
    request: Request<Incoming>,
) -> hyper::Result<Response<UnsyncBoxBody<Bytes, Infallible>>> {
    let (head, body) = request.into_parts();
    let request = ModelRequest {
        method: head.method.to_string(),
        path: head.uri.path().replace("%3A", ":"),
        query: url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes())
            .into_owned()
            .collect(),
        body: serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap_or_default(),
    };
    if request.path.ends_with("/events") && !request.parameter("until").is_empty() {
        let engine = engine.lock();
        let past = engine.history.iter().filter(|event| {
            request.permits("container", text(&event["Actor"]["ID"]))
                && request.permits("event", text(&event["Action"]))
        });
        return Ok(Response::new(
            Full::from(String::from_iter(past.map(|event| format!("{event}\n")))).boxed_unsync(),
        ));
    }
    if request.path.ends_with("/events") {
        let events = unfold(engine.lock().events.subscribe(), |mut events| async {
            let line = format!("{}\n", events.recv().await.ok()?);
            Some((Ok(Frame::data(line.into())), events))
        });
        return Ok(Response::new(StreamBody::new(events).boxed_unsync()));
    }
    if request.path.ends_with("/logs") {
        return Ok(Response::default()); // the programs write no output
    }

    let (status, body) = match handle(&engine, &request).await {
        Ok(body) => (200, body),
        Err(EngineRefusal(status, message)) => (status, json!({ "message": message })),
    };
    let response = Response::builder().status(status).header("content-type", "application/json");
    Ok(response.body(Full::from(format!("{body}\n")).boxed_unsync()).expect("the status is valid"))
}

async fn handle(engine: &SharedEngine, request: &ModelRequest) -> Result<Value, EngineRefusal> {
    let path: Vec<&str> =
        request.path.split('/').skip_while(|part| part.is_empty() || part.starts_with("v1.")).collect();
    match (request.method.as_str(), path.as_slice()) {
        (_, ["_ping"]) => Ok("OK".into()),
        ("GET", ["version"]) => Ok(json!({ "ApiVersion": "1.47", "Version": "27.0.0" })),
        ("GET", ["info"]) => Ok(json!({
            "ServerVersion": "27.0.0", "DockerRootDir": engine.lock().folder,
            "Plugins": { "Volume": ["local"], "Network": ["bridge", "null"], "Log": ["json-file"] },
        })),
        ("GET", ["networks"]) => Ok(json!([])),
        ("GET" | "DELETE", ["networks", name]) => Err(missing("network", name)),
        ("GET", ["images", "json"]) => Ok(engine.lock().list_images()),
        ("POST", ["images", _, "tag"]) => Ok(Value::Null),
        ("DELETE", ["images", name]) => engine.lock().remove_image(name),
        ("GET", ["images", name, "json"]) => engine.lock().image(name),
        ("POST", ["images", "create"]) => pull(engine, repository(request.parameter("fromImage"))).await,
        ("GET", ["volumes"]) => {
            let engine = engine.lock();
            let listed = engine.volumes.values().filter(|volume| request.selects_labels(&volume["Labels"]));
            Ok(json!({ "Volumes": Vec::from_iter(listed) }))
        }
        ("GET", ["volumes", name]) => {
            engine.lock().volumes.get(*name).cloned().ok_or_else(|| missing("volume", name))
        }
        ("POST", ["volumes", "create"]) => {
            Ok(engine.lock().create_volume(text(&request.body["Name"]), &request.body["Labels"]))
        }
        ("DELETE", ["volumes", name]) => engine.lock().remove_volume(name).map(Value::from),
        ("GET", ["containers", "json"]) => Ok(engine
            .lock()
            .containers
            .iter()
            .rev()
            .filter(|container| request.selects(container))
            .map(summary)
            .collect()),
        ("GET", ["containers", name, "json"]) => Ok(engine.lock().find(name)?.description.clone()),
        ("POST", ["containers", "create"]) => {
            sleep(CHANGE_TIME).await;
            engine.lock().create(request.parameter("name"), request.body.clone())
        }
        ("POST", ["containers", id, action]) => control(engine, id, action).await.map(Value::from),
        ("DELETE", ["containers", id]) => {
            let mut engine = engine.lock();
            if engine.find(id)?.has_process() && request.parameter("force") != "true" {
                return Err(EngineRefusal(409, "container is running".into()));
            }
            engine.remove(id, request.parameter("v") == "true").map(Value::from)
        }
        (method, _) => panic!("the model of the engine lacks {method} {}", request.path),
    }
}

async fn pull(engine: &SharedEngine, name: &str) -> Result<Value, EngineRefusal> {
    if !engine.lock().images.contains(name) {
        sleep(PULL_TIME).await;
    }
    if name == "missing" {
        return Err(EngineRefusal(404, "manifest unknown".into()));
    }
    engine.lock().images.insert(name.into());
    Ok(json!({ "status": "Pull complete" }))
}

async fn control(engine: &SharedEngine, id: &str, action: &str) -> Result<(), EngineRefusal> {
    if action == "start" {
        sleep(CHANGE_TIME).await;
    }
    let status = engine.lock().find(id)?.status().to_owned();
    match (action, status.as_str()) {
        ("start", "created" | "exited") => programs::start(engine, id),
        ("kill", _) => {
            engine.lock().kill(id);
            Ok(())
        }
        ("stop", "running" | "paused") => {
            engine.lock().find(id)?.stop_signal.cancel();
            let ended = engine.lock().find(id)?.ended.clone();
            ended.cancelled().await;
            Ok(())
        }
        ("pause", "running") => engine.lock().change(id, action, "paused").map(drop),
        ("unpause", "paused") => engine.lock().change(id, action, "running").map(drop),
        ("start", "running") | ("stop", _) => Ok(()),
        ("start" | "pause" | "unpause", _) => Err(EngineRefusal(409, format!("container {id} is {status}"))),
        _ => panic!("the model of the engine lacks the action {action}"),
    }
}

fn summary(container: &ModelContainer) -> Value {
    let all = &container.description;
    json!({
        "Id": all["Id"], "Names": [all["Name"]], "Labels": all["Config"]["Labels"], "Mounts": all["Mounts"],
        "State": container.status(),
    })
}

impl ModelRequest {
    fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    fn filter(&self, name: &str) -> Vec<String> {
        let filters: Value = serde_json::from_str(self.parameter("filters")).unwrap_or_default();
        items(&filters[name]).map(|value| text(value).into()).collect()
    }

    fn selects(&self, container: &ModelContainer) -> bool {
        self.selects_labels(&container.description["Config"]["Labels"])
            && self.filter("volume").iter().all(|volume| container.mounts(volume))
            && self.permits("status", container.status())
    }

    fn permits(&self, filter: &str, value: &str) -> bool {
        let values = self.filter(filter);
        values.is_empty() || values.iter().any(|permitted| permitted == value)
    }

    fn selects_labels(&self, labels: &Value) -> bool {
        self.filter("label").iter().all(|label| match label.split_once('=') {
            Some((name, value)) => labels[name] == value,
            None => labels.get(label).is_some(),
        })
    }
}
