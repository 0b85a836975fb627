//! Decides who responds to an API request: this node, another node, all nodes, a manager, or the Docker Engine. Pure.
//!
//! - `all_nodes`: requests on `cluster.sock` that concern the engines of all nodes. `mark`: header of these requests.
//! - `task_container`: finds the container of a task, and its node.
//!
//! Handlers on a manager write and read through the leader (`ClusterControl`), so any manager can respond. Some handlers
//! forward their requests to the Docker Engine, for example after they have changed the body: see `for_engine`.

pub(crate) mod all_nodes;
pub(crate) mod mark;
pub(crate) mod task_container;

use model::object::{TaskId, TaskState};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use store::Tables;

use crate::container_id::{is_container_id, split_exec_id};
use crate::context::ApiCall;
use crate::http::connection::SocketScope;
use crate::http::error::ApiError;
use crate::http::request::{RequestTarget, shortened};
use crate::process::exec_id;
use all_nodes::ClusterViewRequest;
use task_container::{TaskContainerRequest, engine_uri};

/// The role of this node, and what it knows about the object of a request.
#[derive(Debug)]
pub(crate) enum NodeFacts {
    /// An active manager knows the tasks of all nodes.
    Manager(Box<Tables>),
    /// A node that is not an active manager only knows its own tasks.
    Worker {
        /// `true` if the caller may use the cluster.
        has_access: bool,
        /// `true` if the request names a process task of this node by its ID.
        has_process: bool,
        /// Container and state of the task of this node that has the name in the request.
        container: Option<(String, TaskState)>,
    },
}

/// Who responds to a request. `uri` is the path and query with the IDs that the Docker Engine of this node uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Responder {
    /// The handler of the endpoint on this node.
    Handler,
    /// A manager, to which this worker forwards the request.
    Manager,
    /// The Docker Engines of all nodes. This manager combines their responses.
    AllNodes(ClusterViewRequest),
    /// The node that runs a task, which can be this node.
    NodeOfTask(TaskContainerRequest),
    /// The Docker Engine or a process task of this node.
    Engine { uri: String },
    /// The Docker Engine of this node if it has the object at the path `object`. Otherwise, a manager.
    EngineOrManager { object: String, uri: String },
    /// The Docker Engine of this node. If it does not have the container `name`, another node may have it, but the
    /// caller has no access to the cluster.
    EngineWithoutAccess { name: String },
}

/// Selects who responds to a request that has arrived on this node. `has_handler` is `true` if the table of endpoints
/// contains the request.
pub(crate) fn for_request(
    call: &ApiCall,
    has_handler: bool,
    node: &NodeFacts,
) -> Result<Responder, ApiError> {
    let path = &call.target.segments;
    let first = path.first().map_or("", String::as_str);
    // These requests never go to the Docker Engine, which can have a swarm of its own.
    if !has_handler && (concerns_cluster(path) || ["_ping", "info", "swarm", "version"].contains(&first)) {
        return Err(ApiError::page_not_found());
    }
    if call.caller.is_on_other_node() && !is_accepted_from_other_nodes(call) {
        let what = format!("{} /{}", call.method(), shortened(&path.join("/")));
        return Err(ApiError::not_found(format!(
            "{what} concerns a single node, so managers do not accept it"
        )));
    }
    let has_access = matches!(node, NodeFacts::Worker { has_access: true, .. });
    match of_all_nodes(call) {
        wanted if has_access && (wanted.is_some() || concerns_cluster(path)) => Ok(Responder::Manager),
        Some(wanted) => Ok(Responder::AllNodes(wanted)),
        None if has_handler => Ok(Responder::Handler),
        None => for_engine(&call.target, node),
    }
}

/// Returns the kind of a request that concerns the engines of all nodes.
pub(crate) fn of_all_nodes(call: &ApiCall) -> Option<ClusterViewRequest> {
    let request = ClusterViewRequest::of(call.method(), &call.target.segments);
    request.filter(|_| call.connection.scope == SocketScope::Cluster)
}

/// Returns `true` if a manager accepts the request from a user of another node. Requests that concern a single node are
/// rejected: a worker never forwards them, and they would affect the manager instead of the worker.
fn is_accepted_from_other_nodes(call: &ApiCall) -> bool {
    let path = &call.target.segments;
    let is_network = path.len() <= 2 && path.first().is_some_and(|first| first == "networks");
    let is_for_container = ClusterViewRequest::of(call.method(), path) == Some(ClusterViewRequest::Container);
    concerns_cluster(path) || is_network || is_for_container || of_all_nodes(call).is_some()
}

/// Returns `true` if the request concerns the cluster, and not the node that receives it. Returns `false` for containers
/// and networks, because they exist both on nodes and in the cluster: the name decides which of them the client means.
fn concerns_cluster(path: &[String]) -> bool {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    match path.as_slice() {
        ["nodes" | "services" | "tasks" | "secrets" | "configs", ..] => true,
        ["swarm", "x", "gossip" | "mesh" | "metrics" | "debug" | "lab" | "restore" | "way-back", ..] => false,
        ["swarm", "init" | "join" | "leave" | "unlock", ..] => false,
        ["swarm", ..] => true,
        _ => false,
    }
}

/// Selects who responds to a request for the Docker Engine, which can concern a container on another node.
pub(crate) fn for_engine(target: &RequestTarget, node: &NodeFacts) -> Result<Responder, ApiError> {
    let engine = Responder::Engine { uri: target.raw.clone() };
    let (has_access, container) = match node {
        NodeFacts::Manager(tables) => {
            let found = TaskContainerRequest::find(tables, target)?;
            return Ok(found.map_or(engine, Responder::NodeOfTask));
        }
        NodeFacts::Worker { has_process: true, .. } => return Ok(engine),
        NodeFacts::Worker { has_access, container, .. } => (*has_access, container),
    };
    let engine_or_manager = |collection: &str, name: &str, uri: String| {
        let object = format!("/{collection}/{}/json", utf8_percent_encode(name, NON_ALPHANUMERIC));
        Responder::EngineOrManager { object, uri }
    };
    let (name, uri) = match target.segments.as_slice() {
        [collection, name, ..] if collection == "containers" => (name.as_str(), target.raw.clone()),
        [collection, id, ..] if collection == "exec" => match split_exec_id(id) {
            Some((exec, container)) => (container, engine_uri(target, exec)),
            // The command can run in a process task on another node. A command in a container of this node can have an
            // ID in the same format.
            None if has_access && exec_id::task_of(id).is_some() => {
                return Ok(engine_or_manager("exec", id, target.raw.clone()));
            }
            None => return Ok(engine),
        },
        _ => return Ok(engine),
    };
    Ok(match container {
        Some((container, state)) if !has_access || refers_to_local_task(name, *state) => {
            Responder::Engine { uri: engine_uri(target, container) }
        }
        _ if !can_be_on_other_node(name) => engine,
        _ if has_access => engine_or_manager("containers", name, uri),
        _ => Responder::EngineWithoutAccess { name: name.into() },
    })
}

/// Returns `true` if `name` refers to the task that this node has found for it, and whose state is `state`. If the task
/// `web.1` has ended, the name refers to its replacement, which can run on another node. `web.1.<task id>` is always
/// the same task.
fn refers_to_local_task(name: &str, state: TaskState) -> bool {
    state == TaskState::Running || name.split('.').count() > 2
}

/// Returns `true` if the name can refer to a task on another node. Other names, such as `db`, always refer to containers
/// of this node, as on managers.
fn can_be_on_other_node(name: &str) -> bool {
    let is_task_name = |(service, slot): (&str, &str)| !service.is_empty() && !slot.is_empty();
    is_container_id(name) || name.parse::<TaskId>().is_ok() || name.split_once('.').is_some_and(is_task_name)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hyper::Request;
    use model::object::NodeId;

    use super::*;
    use crate::access::caller::{ApiCaller, CallerIdentity};
    use crate::http::body::empty_body;
    use crate::http::connection::ApiClientConnection;
    use crate::routes;

    fn target(path: &str) -> RequestTarget {
        RequestTarget::parse(&path.parse().expect("valid path")).expect("valid target")
    }

    #[test]
    fn each_request_has_one_responder() {
        use SocketScope::{Cluster, Node};
        let respond = |request: &str, scope, who: &CallerIdentity, node: &NodeFacts| {
            let (method, path) = request.split_once(' ').expect("a method and a path");
            let mut connection = ApiClientConnection::new(Arc::new(()));
            connection.scope = scope;
            let call = ApiCall {
                target: target(&format!("/{path}")),
                name: String::new(),
                request: Request::builder().method(method).body(empty_body()).expect("valid method"),
                caller: Arc::new(ApiCaller { from: String::new(), who: who.clone() }),
                connection,
            };
            let has_handler = routes::find(method, &call.target.segments).is_some();
            match for_request(&call, has_handler, node) {
                Ok(Responder::Handler) => "handler".into(),
                Ok(Responder::Manager) => "manager".into(),
                Ok(Responder::AllNodes(kind)) => format!("{kind:?}"),
                Ok(Responder::Engine { .. }) => "engine".into(),
                Ok(Responder::EngineOrManager { .. }) => "engine?".into(),
                Ok(other) => panic!("{other:?}"),
                Err(_) => "nobody".into(),
            }
        };
        let user = CallerIdentity::User { uid: None, gid: None, pid: None };
        let other = CallerIdentity::NodeUser { node: NodeId(1), role: None, user: Default::default() };
        let manager = NodeFacts::Manager(Box::default());
        let worker = NodeFacts::Worker { has_access: true, has_process: false, container: None };
        #[rustfmt::skip]
        let cases = [ // `node` and `cluster` are the scopes of the two sockets
            // responder on                    a manager                       a manager, for users of other noa worker with access
            // request                         node        cluster             node        cluster             node        cluster
            ("GET services",                  ["handler",  "handler",          "handler",  "handler",          "manager",  "manager"]),
            ("POST services/web/update",      ["handler",  "handler",          "handler",  "handler",          "manager",  "manager"]),
            ("GET swarm",                     ["handler",  "handler",          "handler",  "handler",          "manager",  "manager"]),
            ("POST swarm/update",             ["handler",  "handler",          "handler",  "handler",          "manager",  "manager"]),
            ("GET swarm/x/audit",             ["handler",  "handler",          "handler",  "handler",          "manager",  "manager"]),
            ("POST swarm/x/stacks/shop",      ["handler",  "handler",          "handler",  "handler",          "manager",  "manager"]),
            ("POST containers/web.1/exec",    ["engine",   "Container",        "engine",   "Container",        "engine?",  "manager"]),
            ("DELETE containers/web.1",       ["engine",   "Container",        "engine",   "Container",        "engine?",  "manager"]),
            ("POST exec/0123/start",          ["engine",   "Container",        "engine",   "Container",        "engine",   "manager"]),
            ("GET networks/front",            ["handler",  "handler",          "handler",  "handler",          "handler",  "handler"]),
            ("POST networks/create",          ["handler",  "handler",          "handler",  "handler",          "handler",  "handler"]),
            ("POST networks/front/connect",   ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("GET containers/json",           ["engine",   "Containers",       "nobody",   "Containers",       "engine",   "manager"]),
            ("GET images/json",               ["engine",   "Images",           "nobody",   "Images",           "engine",   "manager"]),
            ("GET info",                      ["handler",  "Info",             "nobody",   "Info",             "handler",  "manager"]),
            ("GET events",                    ["handler",  "Events",           "nobody",   "Events",           "handler",  "manager"]),
            ("GET _ping",                     ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("GET version",                   ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST swarm/leave",              ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST swarm/join",               ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST swarm/init",               ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST swarm/unlock",             ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST swarm/x/lab/cut",          ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST swarm/x/restore",          ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("GET swarm/x/debug",             ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("GET swarm/x/metrics",           ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST containers/create",        ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("POST containers/prune",         ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("POST build",                    ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("GET distribution/nginx/json",   ["handler",  "handler",          "nobody",   "nobody",           "handler",  "handler"]),
            ("GET volumes",                   ["engine",   "Volumes",          "nobody",   "Volumes",          "engine",   "manager"]),
            ("GET system/df",                 ["engine",   "DiskUsage",        "nobody",   "DiskUsage",        "engine",   "manager"]),
            ("DELETE containers/db",          ["engine",   "Container",        "engine",   "Container",        "engine",   "manager"]),
            ("GET containers/db/json",        ["engine",   "Container",        "engine",   "Container",        "engine",   "manager"]),
            ("POST containers/db/exec",       ["engine",   "Container",        "engine",   "Container",        "engine",   "manager"]),
            ("HEAD containers/db/archive",    ["engine",   "Container",        "engine",   "Container",        "engine",   "manager"]),
            ("GET containers/db/attach/ws",   ["handler",  "Container",        "handler",  "Container",        "handler",  "manager"]),
            ("GET images/a/b:1/json",         ["engine",   "ObjectOfAnyNode",  "nobody",   "ObjectOfAnyNode",  "engine",   "manager"]),
            ("GET images/a/history",          ["engine",   "ObjectOfAnyNode",  "nobody",   "ObjectOfAnyNode",  "engine",   "manager"]),
            ("GET volumes/data",              ["engine",   "ObjectOfAnyNode",  "nobody",   "ObjectOfAnyNode",  "engine",   "manager"]),
            ("DELETE images/a/json",          ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("DELETE images",                 ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("POST images/create",            ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("POST images/a/push",            ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("GET images/a/get",              ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("DELETE volumes/data",           ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("POST volumes/create",           ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("GET networks",                  ["handler",  "handler",          "handler",  "handler",          "handler",  "handler"]),
            ("GET plugins",                   ["engine",   "engine",           "nobody",   "nobody",           "engine",   "engine"]),
            ("GET services/web/tasks",         ["nobody"; 6]),
        ];
        for (request, expected) in cases {
            let seen = [(&user, &manager), (&other, &manager), (&user, &worker)]
                .map(|(who, node)| [Node, Cluster].map(|scope| respond(request, scope, who, node)));
            assert_eq!(seen.as_flattened(), expected, "{request}");
        }
    }

    #[test]
    fn workers_find_containers_of_their_tasks_and_of_other_nodes() {
        use TaskState::{Failed, Running};
        let (id, exec, task) = ("0123456789abcdef".repeat(4), "e".repeat(64), TaskId(u128::MAX));
        let local = "/containers/local/top".to_owned();
        let respond = |path: &str, has_access, state: Option<TaskState>| {
            let container = state.map(|state| ("local".to_owned(), state));
            let node = NodeFacts::Worker { has_access, has_process: false, container };
            for_engine(&target(path), &node).expect("a worker always finds a responder")
        };
        #[rustfmt::skip]
        let cases = [ // path, state of the task with this name on this node, responder with and without access to the cluster
            ("/containers/web.1/top".to_owned(),           None,          ["engine?", "no access"]),
            ("/containers/web.1.x5/top".into(),            None,          ["engine?", "no access"]),
            (format!("/containers/{task}/top"),            None,          ["engine?", "no access"]),
            (format!("/containers/{id}/top"),              None,          ["engine?", "no access"]),
            (format!("/containers/{}/top", &id[..12]),     None,          ["engine?", "no access"]),
            (format!("/containers/{}/top", &id[..11]),     None,          ["engine",  "engine"]),
            ("/containers/db/top".into(),                  None,          ["engine",  "engine"]),
            ("/containers/.1/top".into(),                  None,          ["engine",  "engine"]),
            ("/containers/web./top".into(),                None,          ["engine",  "engine"]),
            ("/containers/web.1/top".into(),               Some(Running), ["task",    "task"]),
            // A task that has ended does not hide its replacement, which can run on another node.
            ("/containers/web.1/top".into(),               Some(Failed),  ["engine?", "task"]),
            (format!("/containers/web.1.{task}/top"),      Some(Running), ["task",    "task"]),
            (format!("/containers/web.1.{task}/top"),      Some(Failed),  ["task",    "task"]),
            (format!("/exec/{exec}{id}/json"),             None,          ["engine?", "no access"]),
            (format!("/exec/{exec}/json"),                 None,          ["engine?", "engine"]),
            ("/exec/0123/json".into(),                     None,          ["engine",  "engine"]),
            ("/images/json".into(),                        None,          ["engine",  "engine"]),
            ("/info".into(),                               None,          ["engine",  "engine"]),
        ];
        for (path, state, expected) in cases {
            let seen = [true, false].map(|has_access| match respond(&path, has_access, state) {
                Responder::Engine { uri } if uri == path => "engine",
                Responder::Engine { uri } if uri == local => "task",
                Responder::EngineOrManager { .. } => "engine?",
                Responder::EngineWithoutAccess { .. } => "no access",
                other => panic!("{path}: {other:?}"),
            });
            assert_eq!(seen, expected, "{path} {state:?}");
        }
        let (object, uri) = (format!("/containers/{id}/json"), format!("/exec/{exec}/json"));
        let command = respond(&format!("/exec/{exec}{id}/json"), true, None);
        assert_eq!(command, Responder::EngineOrManager { object, uri });
        assert!(!can_be_on_other_node(""));
    }
}
