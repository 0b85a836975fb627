//! Handlers of `/tasks`: list and inspect the tasks of services. Clients cannot create or change tasks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use control::placement;
use control::services::is_up_to_date;
use model::engine_api::convert::{task_network_to_api, task_spec_to_api, task_to_api};
use model::engine_api::task::{Task as ApiTask, TaskSpec};
use model::object::group::is_member_ready;
use model::object::task_error::TaskCause;
use model::object::{AccessRole, NodeId, Service, ServiceId, Task, TaskState};
use store::Tables;

use super::timeline::timeline;
use crate::access::redact;
use crate::context::{ApiCall, ApiContext, ClusterView};
use crate::http::error::ApiError;
use crate::http::filter::Filters;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};
use crate::lookup::{self, full_task_name};

/// Maximum number of converted task specs that are cached while the API lists tasks.
const SPECS_CACHED_MAX: usize = 256;

const FILTER_KEYS: [&str; 9] =
    ["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service", "selector"];

/// Handles `GET /tasks`. The parameter `limit` is an extension to Docker's API: clients that display a service with
/// thousands of tasks only request the most important ones.
pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let filters = Filters::parse(call.query().get("filters"), &FILTER_KEYS)?;
    let states = desired_states(&filters)?;
    let up_to_date = up_to_date(&filters)?;
    let limit = call.query().number("limit")?;
    let view = ClusterView::of(context, call.query()).await?;
    let tables = view.tables.clone();
    let wanted = TaskFilter {
        services: services(&tables, &filters)?,
        nodes: nodes(&tables, &filters)?,
        states,
        up_to_date,
        filters,
    };
    let mut tasks = candidates(&tables, &wanted).filter(|task| wanted.matches(&tables, task)).collect();
    if let Some(limit) = limit {
        keep_most_important(&mut tasks, limit);
    }
    let specs = TaskSpecCache::of(call.role());
    Ok(view
        .add_consistency_headers(response::json_list(tasks, move |task: &Task| shown(&tables, task, &specs))))
}

pub(crate) async fn inspect(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let view = ClusterView::of(context, call.query()).await?;
    let task = lookup::task(&view.tables, name)?;
    let shown = shown(&view.tables, &task, &TaskSpecCache::of(call.role()));
    let shown = ApiTask { timeline: timeline(&view.tables, &task), ..shown };
    Ok(view.add_consistency_headers(response::json(&shown)?))
}

/// Keeps at most `limit` tasks: those that should run but do not, and then those whose state has changed most recently.
fn keep_most_important(tasks: &mut Vec<Arc<Task>>, limit: usize) {
    tasks.sort_by_cached_key(|task| {
        let is_as_desired =
            !task.should_run() || matches!(task.status.state, TaskState::Running | TaskState::Complete);
        (is_as_desired, Reverse(task.state_since()), task.id)
    });
    tasks.truncate(limit);
}

/// Converts a task to its API format, including its spec and its network addresses.
fn shown(tables: &Tables, task: &Task, specs: &TaskSpecCache) -> ApiTask {
    let addresses = task.addresses.as_deref().unwrap_or_default().iter();
    let networks = addresses.filter_map(|(network, address)| {
        Some(task_network_to_api(&**tables.networks.get(*network)?, *address))
    });
    let service = tables.services.get(task.service).map(|service| &**service);
    let mut shown = task_to_api(task, service, specs.get(task, service));
    shown.status.output = redact::output(specs.role, &shown.status.output);
    shown.status.role = tables.role_of(task).into();
    shown.networks_attachments = networks.collect();
    shown.group = ready_containers(tables, task);
    if shown.status.err.is_empty() {
        shown.status.err = task.stop_reason.to_string();
    }
    if task.node.is_some()
        && let Some((data, node)) = placement::awaited_data(tables, task)
    {
        shown.status.err = placement::awaited_data_text(tables, &data, node);
    }
    shown
}

/// Returns a text such as `2/3` for a task of a group that should run, and otherwise an empty text.
fn ready_containers(tables: &Tables, task: &Task) -> String {
    let main = tables.main_task_or_self(task);
    if main.members().is_empty() || !task.should_run() {
        return String::new();
    }
    let is_main_ready = main.is_serving() || main.status.error.cause() == Some(TaskCause::WaitingForMember);
    let members =
        tables.member_tasks(main).filter(|member| member.should_run() && is_member_ready(&member.status));
    format!("{}/{}", members.count() + usize::from(is_main_ready), main.members().len() + 1)
}

/// Cache of task specs in API format, without the values that `role` must not see. Tasks with the same spec share one
/// conversion.
struct TaskSpecCache {
    role: AccessRole,
    converted: Mutex<BTreeMap<(ServiceId, u64), Arc<TaskSpec>>>,
}

impl TaskSpecCache {
    fn of(role: AccessRole) -> Self {
        Self { role, converted: Mutex::default() }
    }

    fn get(&self, task: &Task, service: Option<&Service>) -> Arc<TaskSpec> {
        let mut known = self.converted.lock().expect("no holder panics");
        if known.len() > SPECS_CACHED_MAX {
            known.clear();
        }
        let show = || {
            let Some(spec) = service.and_then(|service| service.spec_at(task.spec)) else {
                return Arc::default();
            };
            let mut shown = task_spec_to_api(&spec.task);
            redact::task_spec(self.role, &mut shown);
            Arc::new(shown)
        };
        known.entry((task.service, task.spec)).or_insert_with(show).clone()
    }
}

/// Filters of a request for a list of tasks. A filter with the value `None` matches every task.
struct TaskFilter {
    services: Option<BTreeSet<ServiceId>>,
    nodes: Option<BTreeSet<NodeId>>,
    states: Option<BTreeSet<TaskState>>,
    up_to_date: Option<bool>,
    filters: Filters,
}

impl TaskFilter {
    fn matches(&self, tables: &Tables, task: &Task) -> bool {
        let filters = &self.filters;
        let service = tables.services.get(task.service);
        let no_labels = Default::default();
        let labels = service.map_or(&no_labels, |service| &service.spec().labels);
        let runtime = || {
            let spec = service.and_then(|service| service.spec_at(task.spec));
            spec.map(|spec| spec.task.runtime.to_string()).unwrap_or_default()
        };
        let name = |start: &str| full_task_name(tables, task).is_some_and(|name| name.starts_with(start));
        let current =
            |wanted: bool| service.is_some_and(|service| is_current(tables, task, service)) == wanted;
        self.services.as_ref().is_none_or(|services| services.contains(&task.service))
            && self.nodes.as_ref().is_none_or(|nodes| task.node.is_some_and(|node| nodes.contains(&node)))
            && self.states.as_ref().is_none_or(|states| states.contains(&task.desired))
            && self.up_to_date.is_none_or(current)
            && filters.prefix("id", &task.id)
            && filters.any("name", name)
            && filters.labels("label", labels)
            && filters.selects(labels)
            && filters.any("runtime", |wanted| wanted == runtime())
    }
}

/// Returns `true` if the task matches the current spec of its service, so that an update would not replace the task.
fn is_current(tables: &Tables, task: &Task, service: &Service) -> bool {
    let node = task.node.and_then(|node| tables.nodes.get(node));
    !service.removed && is_up_to_date(service, task, node.map(|node| &**node))
}

/// Returns the tasks that can match the filters. If the client filters by service or node, only the tasks of these
/// services or nodes are read, through an index.
fn candidates<'a>(tables: &'a Tables, wanted: &TaskFilter) -> Box<dyn Iterator<Item = Arc<Task>> + 'a> {
    match (&wanted.services, &wanted.nodes) {
        (Some(services), _) => {
            let services: Vec<ServiceId> = services.iter().copied().collect();
            Box::new(services.into_iter().flat_map(|service| tables.tasks_of_service(service)).cloned())
        }
        (None, Some(nodes)) => {
            let nodes: Vec<NodeId> = nodes.iter().copied().collect();
            Box::new(nodes.into_iter().flat_map(|node| tables.tasks_on_node(node)).cloned())
        }
        (None, None) => Box::new(tables.tasks.iter().cloned()),
    }
}

/// Returns the services that the filter `service` selects by ID, name or ID prefix, or `None` without this filter.
fn services(tables: &Tables, filters: &Filters) -> Result<Option<BTreeSet<ServiceId>>, ApiError> {
    let meant = |name: &str| {
        // A removed service is stored until its tasks are deleted. Clients that wait for the deletion still filter by
        // the ID of the service, which `lookup::service` does not find any more.
        let removed = name.parse().ok().filter(|id| tables.services.get(*id).is_some());
        removed.map_or_else(|| lookup::service(tables, name).map(|service| service.id), Ok)
    };
    let services: BTreeSet<ServiceId> = filters.values("service").map(meant).collect::<Result<_, _>>()?;
    Ok((!services.is_empty()).then_some(services))
}

/// Returns the nodes that the filter `node` selects by ID, hostname, name or ID prefix, or `None` without this filter.
fn nodes(tables: &Tables, filters: &Filters) -> Result<Option<BTreeSet<NodeId>>, ApiError> {
    let meant = |name: &str| lookup::node(tables, name).map(|node| node.id);
    let nodes: BTreeSet<NodeId> = filters.values("node").map(meant).collect::<Result<_, _>>()?;
    Ok((!nodes.is_empty()).then_some(nodes))
}

fn desired_states(filters: &Filters) -> Result<Option<BTreeSet<TaskState>>, ApiError> {
    let read = |word: &str| {
        word.parse()
            .map_err(|_| ApiError::invalid(format!("Invalid desired-state filter: '{}'", shortened(word))))
    };
    let states: BTreeSet<TaskState> = filters.values("desired-state").map(read).collect::<Result<_, _>>()?;
    Ok((!states.is_empty()).then_some(states))
}

fn up_to_date(filters: &Filters) -> Result<Option<bool>, ApiError> {
    let mut wanted = None;
    for word in filters.values("_up-to-date") {
        wanted = Some(match word {
            "1" | "true" => true,
            "0" | "false" => false,
            _ => {
                return Err(ApiError::invalid(format!("Invalid _up-to-date filter: '{}'", shortened(word))));
            }
        });
    }
    Ok(wanted)
}
