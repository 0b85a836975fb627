//! Handler of `/swarm/x/overview`: the state of the whole cluster in one response, for the first page of the dashboard.
//!
//! The response never waits long, because users need it most when the cluster does not work. It shows the local state
//! of this manager, so that it works without a leader. Only the load comes from the leader, and is omitted if the
//! leader does not respond in time.
//!
//! - `counts`: numbers of tasks by node and service.
//! - `services`: which services the response contains, and their state.
//! - `nodes`, `tasks`: nodes with their tasks, and tasks without a node.
//! - `application`: a second endpoint, with the domains, volumes and schedules of the services.

pub(crate) mod application;
mod counts;
mod nodes;
mod services;
mod tasks;
#[cfg(test)]
mod tests;

use std::time::Duration;

use control::history::HistorySubject;
use control::load::{LoadQuery, OverviewLoad};
use control::problems::ServiceJudge;
use control::upgrades::level::upgrade_status;
use model::engine_api::overview::ClusterOverview;
use model::engine_api::problem::Problem;
use model::limits::{OVERVIEW_PROBLEMS_MAX, OVERVIEW_SERVICES_MAX};
use model::object::NodeId;
use model::time::Timestamp;
use store::Tables;

use self::counts::ClusterCounts;
use self::services::ServiceQuery;
use crate::access::redact;
use crate::context::{ApiCall, ApiContext};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// How long `/swarm/x/overview` waits for the leader, which knows the load. After this time, the response contains no
/// load.
const OVERVIEW_LOAD_WAIT: Duration = Duration::from_millis(300);
/// Period in which the overview counts the requests of routes.
const OVERVIEW_REQUEST_SECONDS: u64 = 600;

/// State of the cluster as this manager knows it.
struct OverviewView<'a> {
    tables: &'a Tables,
    /// Current time, by the clock of this manager.
    now: Timestamp,
    leader: Option<NodeId>,
    problems: Vec<Problem>,
}

/// Handles `GET /swarm/x/overview`. The parameter `filter` selects services by a part of their name, stack or image,
/// and `stack` by the name of their stack. If more than `OVERVIEW_SERVICES_MAX` services match, `offset` returns
/// further ones.
pub(crate) async fn overview(context: &ApiContext, call: ApiCall) -> ApiResult {
    let query = ServiceQuery::of(&call)?;
    let control = context.control()?;
    let describing = context.compute({
        let control = control.clone();
        move || {
            let now = control.now();
            let leader = control.leader();
            let problems = control.problems();
            describe(&OverviewView { tables: &control.observed_tables(), now, leader, problems }, &query)
        }
    });
    let mut shown = describing.await?;
    shown.problems.iter_mut().for_each(|problem| redact::problem(call.role(), problem));
    let load = load(&*control, &shown).await;
    add_load(&mut shown, &load);
    add_requests(&mut shown, &*control);
    response::json(&shown)
}

impl ServiceQuery {
    fn of(call: &ApiCall) -> Result<Self, ApiError> {
        Ok(Self {
            filter: call.query().get("filter").to_lowercase(),
            stack: call.query().get("stack").into(),
            offset: call.query().number("offset")?.unwrap_or_default(),
            count_max: OVERVIEW_SERVICES_MAX,
        })
    }
}

/// Requests the load of all nodes and of the services in the response from the leader. Returns no load if the leader does
/// not respond in time.
async fn load(control: &dyn ClusterControl, shown: &ClusterOverview) -> OverviewLoad {
    if control.leader().is_none() {
        return OverviewLoad::default();
    }
    let services = shown.services.iter().filter_map(|service| service.id.parse().ok()).collect();
    let answer = tokio::time::timeout(OVERVIEW_LOAD_WAIT, control.load(LoadQuery::Overview(services))).await;
    let json = answer.ok().and_then(Result::ok);
    json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
}

/// Describes the cluster without its load.
fn describe(view: &OverviewView<'_>, query: &ServiceQuery) -> ClusterOverview {
    let tables = view.tables;
    let counts = ClusterCounts::of(tables);
    let services = services::select(tables, &counts, &view.problems, query);
    let mut judge = ServiceJudge::new(tables, view.now, view.leader.is_some());
    let leader = view.leader.and_then(|leader| tables.nodes.get(leader));
    ClusterOverview {
        time: view.now.to_rfc3339(),
        leader: leader.map(|node| node.hostname_or_id()).unwrap_or_default(),
        known_problems: view.problems.iter().filter(|problem| problem.known).count() as u64,
        problems: view
            .problems
            .iter()
            .filter(|problem| !problem.known)
            .take(OVERVIEW_PROBLEMS_MAX)
            .cloned()
            .collect(),
        nodes: nodes::nodes(view, &counts),
        services: services
            .shown
            .iter()
            .map(|row| services::describe(tables, row, judge.observed_verdict(&row.service).state))
            .collect(),
        service_count: services.count,
        running_tasks: services.running_tasks,
        desired_tasks: services.desired_tasks,
        upgrade: Some(upgrade_status(tables)),
        stacks: services::stacks(tables, &services.shown),
        unassigned: tasks::unassigned(tables, &counts.unassigned),
        unassigned_count: counts.unassigned.len() as u64,
    }
}

fn add_requests(shown: &mut ClusterOverview, control: &dyn ClusterControl) {
    for service in &mut shown.services {
        let Ok(id) = service.id.parse() else { continue };
        let history = control.history(HistorySubject::Service(id), OVERVIEW_REQUEST_SECONDS);
        service.requests = history.total(|point| point.requests);
        service.request_errors = history.total(|point| point.errors);
    }
}

fn add_load(shown: &mut ClusterOverview, load: &OverviewLoad) {
    for node in &mut shown.nodes {
        let usage = node.id.parse().ok().and_then(|id| load.nodes.get(&id));
        node.used_cpus = usage.and_then(|usage| usage.cpus);
        node.used_memory_bytes = usage.and_then(|usage| usage.memory_bytes);
    }
    for service in &mut shown.services {
        let Some(trend) = service.id.parse().ok().and_then(|id| load.services.get(&id)) else { continue };
        service.load.clone_from(&trend.load);
        service.connections.clone_from(&trend.connections);
        service.failures.clone_from(&trend.failures);
    }
}
