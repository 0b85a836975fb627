//! Handler of `/swarm/x/services/{name}/explain`: whether a service works, why tasks wait, and which nodes could run
//! another task. With the parameter `limit`, also returns the newest task of each slot (`slots`). `details=false` then omits
//! the timelines of the tasks, and the nodes, because checking the nodes reads all tasks of the cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use control::load::LoadQuery;
use control::placement::{self, FilterFailure, NodeFilter, NodeSuitability};
use control::problems::ServiceJudge;
use control::services::{TaskHold, has_same_tasks};
use model::engine_api::convert::service_to_api;
use model::engine_api::service::{Explanation, NodeVerdict, RolloutProgress, UpdateProgress, WaitingTask};
use model::object::placement::Constraint;
use model::object::ports::{PortConfig, PortProtocol, PublishMode};
use model::object::{Node, NodeAvailability, NodeId, NodeState, Service, ServiceMode, Task, TaskState};
use model::policy::rollout::RolloutPolicy;
use model::policy::scaling::ReplicaRange;
use model::time::Timestamp;
use store::Tables;

use crate::access::redact;
use crate::context::{ApiCall, ApiContext, ClusterView};
use crate::http::response::{self, ApiResult};
use crate::lookup;
use crate::service::count::{status, updated_tasks};
use crate::service::slots;

/// Without a response of the leader in this time, the explanation omits the tasks that receive less traffic.
const EXCLUSIONS_WAIT: Duration = Duration::from_secs(1);

pub(crate) async fn explain(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let limit = call.query().number("limit")?;
    let with_details = call.query().get("details") != "false";
    let view = ClusterView::of(context, call.query()).await?;
    let service = lookup::service(&view.tables, name)?;
    let now = view.control.now();
    let tables = view.tables.clone();
    let has_leader = view.control.leader().is_some();
    let exclusions = if has_leader && limit.is_none() { exclusions(&view, &service).await } else { None };
    let explaining = context.compute(move || {
        let mut judge = ServiceJudge::new(&tables, now, has_leader);
        // Commands that wait for a change request no details. A doubt from before the change must not end their wait.
        let verdict = if with_details { judge.observed_verdict(&service) } else { judge.verdict(&service) };
        match limit {
            None => Explanation {
                verdict,
                nodes: verdicts(&tables, &service),
                exclusions: exclusions.unwrap_or_default(),
                ..explanation(&tables, &service, now)
            },
            Some(limit) => {
                Explanation { verdict, ..limited_explanation(&tables, &service, now, limit, with_details) }
            }
        }
    });
    let mut explanation = explaining.await?;
    explanation.verdict.causes.iter_mut().for_each(|cause| redact::problem(call.role(), cause));
    Ok(view.add_consistency_headers(response::json(&explanation)?))
}

async fn exclusions(view: &ClusterView, service: &Service) -> Option<Vec<String>> {
    let request = view.control.load(LoadQuery::Exclusions(service.id));
    let json = tokio::time::timeout(EXCLUSIONS_WAIT, request).await.ok()?.ok()?;
    serde_json::from_slice(&json).ok()
}

/// Returns an explanation with at most `limit` entries in each list, for clients that request it repeatedly. Includes
/// the nodes only if a task waits for a node, because checking the nodes reads all tasks of the cluster.
fn limited_explanation(
    tables: &Tables,
    service: &Service,
    now: Timestamp,
    limit: usize,
    with_details: bool,
) -> Explanation {
    let mut limited = explanation(tables, service, now);
    if with_details && limited.waiting.iter().any(|task| task.state == TaskState::Pending) {
        limited.nodes = verdicts(tables, service);
        // Put suitable nodes first, followed by the nodes that come closest to being suitable.
        limited.nodes.sort_by_key(|node| {
            let accepts_tasks =
                node.state == NodeState::Ready && node.availability == NodeAvailability::Active;
            let meets_constraints = node.unmet_constraints.is_empty();
            let likeness = (node.suitable, meets_constraints, accepts_tasks, node.free_memory_bytes);
            (Reverse(likeness), node.hostname.clone())
        });
        limited.nodes.truncate(limit);
    }
    limited.waiting.sort_by_key(|task| task.state != TaskState::Pending);
    limited.waiting.truncate(limit);
    let slots = slots::newest_tasks(tables, service);
    limited.slots = slots.len() as u64;
    limited.tasks =
        slots.into_iter().take(limit).map(|slot| slot.to_api(tables, now, with_details)).collect();
    limited
}

/// Returns the explanation without the verdict and the list of nodes.
fn explanation(tables: &Tables, service: &Service, now: Timestamp) -> Explanation {
    let awaited = |task: &Task| placement::awaited_data(tables, task);
    let waiting =
        tables.tasks_of_service(service.id).filter(|task| is_waiting(task) || awaited(task).is_some());
    let waiting: Vec<WaitingTask> = waiting
        .map(|task| WaitingTask {
            id: task.id.to_string(),
            slot: task.slot.number(),
            state: task.status.state,
            reason: match awaited(task) {
                Some((data, node)) => placement::awaited_data_text(tables, &data, node),
                None => reason(tables, task, now),
            },
        })
        .collect();
    Explanation {
        name: service.name().into(),
        service_status: status(tables, service),
        completions: match service.spec().mode {
            ServiceMode::ReplicatedJob { completions, .. } => completions,
            ServiceMode::GlobalJob => slots::newest_tasks(tables, service).len() as u64,
            ServiceMode::Replicated { .. } | ServiceMode::Global => 0,
        },
        update_status: service_to_api(service).update_status,
        update_progress: service.update.as_ref().map(|update| UpdateProgress {
            updated_tasks: updated_tasks(tables, service),
            failed_tasks: update.failed,
        }),
        time: now.to_rfc3339(),
        waiting_tasks: waiting.len() as u64,
        waiting,
        scaling: scaling(service),
        rollout: rollout(tables, service),
        ..Explanation::default()
    }
}

fn rollout(tables: &Tables, service: &Service) -> Option<RolloutProgress> {
    let status = service.rollout.as_ref()?;
    // After a change of the spec, the leader has not necessarily ended the rollout yet.
    let is_current = has_same_tasks(service.spec_at(status.split.new_version)?, service.spec());
    if !is_current || RolloutPolicy::of(service.spec()).is_none() {
        return None;
    }
    let ready = |is_new: bool| {
        let serving =
            tables.tasks_of_service(service.id).filter(|task| task.should_run() && task.is_serving());
        serving.filter(|task| status.split.is_new(task.spec) == is_new).count() as u64
    };
    Some(RolloutProgress {
        message: status.message.clone(),
        since: status.since.to_rfc3339(),
        old_tasks: ready(false),
        new_tasks: ready(true),
        can_promote: status.can_promote(),
        is_at_rest: control::rollouts::is_at_rest(service),
        gates: status.gates.clone(),
        is_worse: status.is_worse,
    })
}

fn scaling(service: &Service) -> Vec<String> {
    let Some(range) = ReplicaRange::of(service.spec()) else { return Vec::new() };
    let status = service.scaling.as_deref().cloned().unwrap_or_default();
    let mut sentences = vec![format!("The service is scaled automatically, with {range} replicas.")];
    sentences.extend(
        (!status.decision.is_empty()).then(|| format!("At {}, it was {}.", status.at, status.decision)),
    );
    sentences.extend(status.query_failure.map(|(_, reason)| format!("Its query fails: {reason}.")));
    sentences
}

/// Checks for each node whether it could run another task of the service.
fn verdicts(tables: &Tables, service: &Service) -> Vec<NodeVerdict> {
    let mut tasks: BTreeMap<NodeId, u64> = BTreeMap::new();
    for node in
        tables.tasks_of_service(service.id).filter(|task| task.should_run()).filter_map(|task| task.node)
    {
        *tasks.entry(node).or_default() += 1;
    }
    let constraints = service.spec().task.placement.constraints.iter();
    let constraints: Vec<_> = constraints.map(|text| (text, Constraint::parse(text))).collect();
    let unmet = |node: &Node| {
        let is_unmet = |(_, parsed): &&(_, Result<Constraint, _>)| {
            !parsed.as_ref().is_ok_and(|constraint| constraint.matches(node))
        };
        constraints.iter().filter(is_unmet).map(|(text, _)| String::clone(text)).collect()
    };
    let cpus = |nano: i128| nano.max(0) as f64 / 1e9;
    let bytes = |bytes: i128| u64::try_from(bytes.max(0)).unwrap_or(u64::MAX);
    let verdict = |found: NodeSuitability| {
        let node = tables.nodes.get(found.node)?;
        let resources = node.description.as_ref().map(|description| &description.resources);
        Some(NodeVerdict {
            node_id: node.id.to_string(),
            hostname: hostname(tables, node.id),
            suitable: found.failure.is_none(),
            tasks: tasks.get(&node.id).copied().unwrap_or_default(),
            reasons: found
                .failure
                .iter()
                .map(|failure| explain_refusal(tables, service, node.id, failure))
                .collect(),
            failed_check: found.failure.iter().map(|failure| failure.filter.name()).collect(),
            state: node.status.state,
            availability: node.spec.availability,
            cpus: resources.map_or(0.0, |resources| cpus(resources.nano_cpus.into())),
            memory_bytes: resources.map_or(0, |resources| bytes(resources.memory_bytes.into())),
            free_cpus: cpus(found.free_nano_cpus),
            free_memory_bytes: bytes(found.free_memory_bytes),
            unmet_constraints: unmet(node),
        })
    };
    placement::explain(tables, None, service, service.current.number)
        .into_iter()
        .filter_map(verdict)
        .collect()
}

pub(super) fn hostname(tables: &Tables, node: NodeId) -> String {
    tables.nodes.get(node).map(|node| node.hostname().to_owned()).unwrap_or_default()
}

/// Returns `true` if the task should run but has not started yet.
fn is_waiting(task: &Task) -> bool {
    task.should_run() && task.status.state < TaskState::Running
}

pub(super) fn reason(tables: &Tables, task: &Task, now: Timestamp) -> String {
    let status = &task.status;
    match TaskHold::of(tables, task, now) {
        _ if !status.error.is_empty() => status.error.to_string(),
        Some(TaskHold::RestartDelay { until }) => {
            format!("the restart delay ({} s left)", until.since(now).as_secs_f64().ceil())
        }
        // Until the node has prepared the task, show the progress of this preparation instead.
        Some(TaskHold::Predecessor { .. }) if status.state == TaskState::Ready => {
            "the end of the old task".into()
        }
        Some(TaskHold::PreviousSlot { .. }) if status.state == TaskState::Ready => "the previous slot".into(),
        _ if status.message.is_empty() => status.state.default_message().into(),
        _ => status.message.to_string(),
    }
}

/// Describes why a node cannot run another task. If a host port is in use, also names the services that use it.
fn explain_refusal(tables: &Tables, service: &Service, node: NodeId, refusal: &FilterFailure) -> String {
    if refusal.filter != NodeFilter::HostPorts {
        return refusal.to_string();
    }
    let wanted: BTreeSet<_> = host_ports(service, service.current.number).collect();
    let on_node = tables.tasks_on_node(node).filter(|task| task.is_on_node());
    let users = on_node.filter_map(|task| {
        let user = tables.services.get(task.service)?;
        host_ports(user, task.spec).any(|port| wanted.contains(&port)).then(|| user.name())
    });
    let users: BTreeSet<&str> = users.collect();
    format!("{refusal}, used by {}", users.into_iter().collect::<Vec<_>>().join(", "))
}

fn host_ports(service: &Service, spec: u64) -> impl Iterator<Item = (PortProtocol, u16)> {
    let endpoint = service.spec_at(spec).and_then(|spec| spec.endpoint.as_ref());
    let ports = endpoint.into_iter().flat_map(|endpoint| &endpoint.ports);
    let is_fixed = |port: &&PortConfig| port.mode == PublishMode::Host && port.published != 0;
    ports.filter(is_fixed).map(|port| (port.protocol, port.published))
}
