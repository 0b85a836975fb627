//! Finds the container of a task that a request refers to, and the node that runs it. Pure.
//!
//! A container is identified by its ID, or by the name of its task: `web.1`, or `web.1.<task id>` for one of several
//! tasks that the slot has had.
//!
//! A task that runs as a process has no container. The ID of the task is then used as the ID of its container.

use std::sync::Arc;

use hyper::Method;
use model::object::service::RuntimeKind;
use model::object::{Node, Task, TaskId};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use store::Tables;

use crate::container_id::{is_container_id, split_exec_id};
use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::request::{RequestTarget, shortened};
use crate::lookup;
use crate::process::exec_id;

/// A request for a container or for a process task, and the node that has to respond to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TaskContainerRequest {
    /// Node that has the container or runs the process task.
    pub node: Arc<Node>,
    /// Complete ID of the container, or the ID of the task if it runs as a process.
    pub container: String,
    /// The task, if it runs as a process.
    pub process: Option<TaskId>,
    /// Path and query of the request that `node` receives, with the IDs that its Docker Engine uses.
    pub uri: String,
}

impl TaskContainerRequest {
    /// Finds the task that a request for a container refers to, and the node that runs the task. Returns `None` if the
    /// request does not concern the container of a task. Returns an error if the task has neither a container nor a
    /// process.
    pub fn find(tables: &Tables, target: &RequestTarget) -> Result<Option<Self>, ApiError> {
        let [collection, name, ..] = target.segments.as_slice() else { return Ok(None) };
        let (found, exec) = match collection.as_str() {
            "containers" => (find_container(tables, name)?, None),
            "exec" => match (split_exec_id(name), exec_id::task_of(name)) {
                (Some((exec, container)), _) => (find_container(tables, container)?, Some(exec)),
                (None, Some(task)) => (find_process(tables, task), Some(name.as_str())),
                (None, None) => return Ok(None),
            },
            _ => return Ok(None),
        };
        let Some(TaskContainer { node, id, process }) = found else { return Ok(None) };
        Ok(Some(Self { process, ..Self::new(target, node, id, exec) }))
    }

    /// Creates the request for a container, or for the command `exec` that runs in the container.
    pub fn new(target: &RequestTarget, node: Arc<Node>, container: String, exec: Option<&str>) -> Self {
        let uri = engine_uri(target, exec.unwrap_or(&container));
        Self { node, container, process: None, uri }
    }

    pub fn task<'a>(&self, tables: &'a Tables) -> Option<&'a Arc<Task>> {
        tables.tasks_on_node(self.node.id).find(|task| {
            self.process == Some(task.id)
                || task.status.container.as_ref().is_some_and(|own| own.id == self.container)
        })
    }

    /// Rejects a request that changes the container. Programs for a single host, such as those that update containers,
    /// would work against the managers.
    pub fn check_unchanged(
        &self,
        tables: &Tables,
        method: &Method,
        target: &RequestTarget,
    ) -> Result<(), ApiError> {
        let service = self.task(tables).and_then(|task| tables.services.get(task.service));
        let name = service.map_or("SERVICE", |service| service.name());
        let command = match target.segments.get(2).map(String::as_str) {
            _ if target.segments[0] != "containers" => return Ok(()),
            None if method == Method::DELETE => format!("scale {name}=0"),
            Some("stop" | "pause") => format!("scale {name}=0"),
            Some("start" | "unpause" | "restart" | "kill") => format!("update --force {name}"),
            Some("update" | "rename") => format!("update {name}"),
            _ => return Ok(()),
        };
        Err(ApiError::conflict(format!(
            "the container belongs to the service {name}: use `docker service {command}`"
        )))
    }
}

/// Returns the path and query of a request, with another ID for its container or command.
pub(crate) fn engine_uri(target: &RequestTarget, id: &str) -> String {
    let mut uri = format!("/{}/{id}", target.segments[0]);
    for segment in target.segments.iter().skip(2) {
        uri.push('/');
        uri.extend(utf8_percent_encode(segment, NON_ALPHANUMERIC));
    }
    if let Some((_, query)) = target.raw.split_once('?') {
        uri.push('?');
        uri.push_str(query);
    }
    uri
}

/// The container of a task, or a task that runs as a process.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TaskContainer {
    node: Arc<Node>,
    /// Complete ID of the container, or the ID of the task.
    id: String,
    process: Option<TaskId>,
}

/// Finds the container of a task by the name of the task, such as `web.1`, or by the ID of the container. Finds a task
/// that runs as a process by its name or ID.
fn find_container(tables: &Tables, name: &str) -> Result<Option<TaskContainer>, ApiError> {
    if let Some(process) = name.parse().ok().and_then(|task| find_process(tables, task)) {
        return Ok(Some(process));
    }
    if is_container_id(name) {
        return Ok(find_by_id(tables, name));
    }
    if !name.contains('.') {
        return Ok(None); // the name does not refer to a task
    }
    let Ok(task) = lookup::task(tables, name) else { return Ok(None) };
    let runtime = runtime_of(tables, &task);
    if !matches!(runtime, RuntimeKind::Container | RuntimeKind::Process) {
        // With status 501 and the words "not supported", `docker inspect` continues and shows the task instead of the
        // container.
        return Err(ApiError::not_implemented(format!(
            "{} has no container, so requests for containers are not supported. Use `docker service logs {}` to read its output",
            shortened(name),
            task.id
        )));
    }
    if let Some(process) = find_process(tables, task.id) {
        return Ok(Some(process));
    }
    match container_of(tables, &task) {
        Some(found) => Ok(Some(found)),
        None => Err(ApiError::not_found(format!(
            "{} has no container: the task is {}",
            shortened(name),
            task.status.state
        ))
        .with_kind(ApiErrorKind::NoContainer)),
    }
}

/// Returns the task if it runs as a process and is assigned to a node.
fn find_process(tables: &Tables, task: TaskId) -> Option<TaskContainer> {
    let task = tables.tasks.get(task).filter(|task| runtime_of(tables, task) == RuntimeKind::Process)?;
    let node = tables.nodes.get(task.node?)?.clone();
    Some(TaskContainer { node, id: task.id.to_string(), process: Some(task.id) })
}

fn runtime_of(tables: &Tables, task: &Task) -> RuntimeKind {
    let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
    spec.map(|spec| spec.task.runtime).unwrap_or_default()
}

/// Finds a task's container by the start of its container ID. Returns `None` if no container or several containers
/// match. Searches all tasks, which takes about 20 ms for 100,000 tasks.
fn find_by_id(tables: &Tables, id: &str) -> Option<TaskContainer> {
    let matches = |task: &&Arc<Task>| {
        task.status.container.as_ref().is_some_and(|container| container.id.starts_with(id))
    };
    let mut found = tables.tasks.iter().filter(matches);
    let first = found.next()?;
    if found.next().is_some() { None } else { container_of(tables, first) }
}

fn container_of(tables: &Tables, task: &Task) -> Option<TaskContainer> {
    let node = tables.nodes.get(task.node?)?.clone();
    Some(TaskContainer { node, id: task.status.container.as_ref()?.id.clone(), process: None })
}

#[cfg(test)]
mod tests {
    use model::object::task::ContainerStatus;
    use model::object::{
        NodeAvailability, NodeId, NodeRole, Service, ServiceId, ServiceSpec, TaskSlot, TaskState,
    };
    use model::time::Timestamp;

    use super::*;

    const WEB: ServiceId = ServiceId(1);
    const BATCH: ServiceId = ServiceId(2);

    /// Returns the ID of container 1 to 9.
    fn container(number: u128) -> String {
        format!("{number}abcdef{number:057x}")
    }

    /// Creates the cluster state for the tests: the services `web` with containers and `batch` with processes, and the
    /// tasks in the table below.
    fn tables() -> Tables {
        use TaskState::{Failed, Pending, Preparing, Running};
        let global = TaskSlot::Node(NodeId(2));
        let slot = TaskSlot::Number;
        #[rustfmt::skip]
        let tasks = [ // number, service, slot, node, state, container
            (1, WEB,   slot(1), Some(2), Running,   Some(container(1))),
            (2, WEB,   slot(1), Some(1), Failed,    Some(container(2))),
            (3, WEB,   slot(2), Some(1), Preparing, None),
            (4, WEB,   slot(2), Some(2), Failed,    Some(container(4))),
            (5, WEB,   slot(3), None,    Pending,   None),
            (6, WEB,   global,  Some(2), Running,   Some(container(6))),
            (7, BATCH, slot(1), Some(2), Running,   Some("process-812".into())),
        ];
        let mut tables = Tables::default();
        for id in [NodeId(1), NodeId(2)] {
            tables.set(id, Some(Arc::new(Node::new(id, NodeRole::Worker, NodeAvailability::Active))));
        }
        for (id, name, runtime) in
            [(WEB, "web", RuntimeKind::Container), (BATCH, "batch", RuntimeKind::Process)]
        {
            let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
            spec.task.runtime = runtime;
            tables.set(id, Some(Arc::new(Service::new(id, spec, Timestamp(1)))));
        }
        for (number, service, slot, node, state, container) in tasks {
            let mut task = Task::new(TaskId(number), service, slot, 1, TaskState::Running);
            task.node = node.map(NodeId);
            task.meta.created_at = Timestamp(number as u64);
            task.status.state = state;
            task.status.container =
                container.map(|id| Box::new(ContainerStatus { id, ..ContainerStatus::default() }));
            tables.set(task.id, Some(Arc::new(task)));
        }
        tables
    }

    fn find(path: &str) -> Result<Option<(u128, String)>, String> {
        let target = RequestTarget::parse(&path.parse().expect("valid path")).expect("valid target");
        let found = TaskContainerRequest::find(&tables(), &target);
        found.map(|found| found.map(|found| (found.node.id.0, found.uri))).map_err(|error| error.message)
    }

    #[test]
    fn requests_for_containers_of_tasks_are_sent_to_the_node_of_the_task() {
        let (one, four, six) = (container(1), container(4), container(6));
        let exec = "e".repeat(64);
        #[rustfmt::skip]
        let cases = [ // request, expected node and request to the engine of this node
            ("/v1.41/containers/web.1/json?size=1".into(),          Some((2, format!("/containers/{one}/json?size=1")))),
            (format!("/containers/web.1.{}/logs", TaskId(1)),       Some((2, format!("/containers/{one}/logs")))),
            (format!("/containers/web.1.{}", TaskId(2)),            Some((1, format!("/containers/{}", container(2))))),
            // No task of the slot is running, so the logs of the last container are more useful than an error.
            ("/containers/web.2/attach/ws".into(),                  Some((2, format!("/containers/{four}/attach/ws")))),
            (format!("/containers/web.{}/top", NodeId(2)),          Some((2, format!("/containers/{six}/top")))),
            (format!("/containers/{one}/top"),                      Some((2, format!("/containers/{one}/top")))),
            (format!("/containers/{}/top", &one[..12]),             Some((2, format!("/containers/{one}/top")))),
            (format!("/exec/{exec}{one}/start"),                    Some((2, format!("/exec/{exec}/start")))),
            // These requests do not identify the container of a task, and can concern other containers of this node.
            (format!("/containers/{}/top", &one[..11]),             None),
            ("/containers/web/top".into(),                          None),
            ("/containers/web.9/top".into(),                        None),
            ("/containers/other.1/top".into(),                      None),
            (format!("/containers/{}/top", TaskId(1)),              None),
            (format!("/containers/{}/top", "f".repeat(64)),         None),
            (format!("/exec/{exec}/start"),                         None),
            (format!("/exec/{exec}{}/start", "f".repeat(64)),       None),
            ("/containers/json".into(),                             None),
            ("/containers/create?name=web.1".into(),                None),
            ("/images/web.1/json".into(),                           None),
        ];
        for (path, expected) in cases {
            assert_eq!(find(&path), Ok(expected), "{path}");
        }
    }

    #[test]
    fn the_task_id_identifies_a_process() {
        let (task, exec) = (TaskId(7), exec_id::new(5, TaskId(7)));
        #[rustfmt::skip]
        let cases = [ // request, expected node and request to this node
            ("/containers/batch.1/exec".into(),                 Some((2, format!("/containers/{task}/exec")))),
            (format!("/containers/batch.1.{task}/top?a=b"),     Some((2, format!("/containers/{task}/top?a=b")))),
            (format!("/containers/{task}/json"),                Some((2, format!("/containers/{task}/json")))),
            (format!("/exec/{exec}/start"),                     Some((2, format!("/exec/{exec}/start")))),
            // The ID has the format for a command in a process task, but this task runs in a container.
            (format!("/exec/{}/start", exec_id::new(5, TaskId(1))), None),
        ];
        for (path, expected) in cases {
            assert_eq!(find(&path), Ok(expected), "{path}");
        }
    }

    #[test]
    fn tasks_without_a_container_are_reported() {
        assert_eq!(find("/containers/web.3/json"), Err("web.3 has no container: the task is pending".into()));
    }

    #[test]
    fn ambiguous_container_id_matches_no_task() {
        let mut tables = tables();
        let prefix = &container(1)[..12];
        let mut task = Task::clone(tables.tasks.get(TaskId(2)).expect("the task exists"));
        task.status.container.as_mut().expect("the task has a container").id = format!("{prefix}{:052}", 0);
        tables.set(task.id, Some(Arc::new(task)));
        assert_eq!(find_by_id(&tables, prefix), None);
        assert!(find_by_id(&tables, &container(1)).is_some());
    }
}
