//! Handler of `/swarm/x/application`: the domains, volumes, schedules, scaling ranges and waiting rollouts of services.

use std::collections::BTreeSet;

use control::domains;
use control::rollouts::waits_for_user;
use model::engine_api::application::{ApplicationParts, ScaledService, WaitingRollout};
use model::engine_api::job::ScheduledJob;
use model::engine_api::volume::{VolumeCopySummary, VolumeNodeState};
use model::object::job_run::JobRunState;
use model::object::{Service, VolumeCopy, scaling};
use model::policy::scaling::ReplicaRange;
use model::time::Timestamp;
use store::Tables;

use super::services::{ServiceQuery, matches};
use crate::context::{ApiCall, ApiContext};
use crate::http::response::{self, ApiResult};
use crate::service::jobs;
use crate::volume;

/// Maximum length of each list. Further entries are omitted.
const ENTRIES_MAX: usize = 100;

/// The parameters `filter` and `stack` select services as in the overview, and `service` by the full name.
pub(crate) async fn parts(context: &ApiContext, call: ApiCall) -> ApiResult {
    let query = ServiceQuery::of(&call)?;
    let name = call.query().get("service").to_owned();
    let control = context.control()?;
    let describing =
        context.compute(move || describe(&control.observed_tables(), &query, &name, control.now()));
    response::json(&describing.await?)
}

fn describe(tables: &Tables, query: &ServiceQuery, name: &str, now: Timestamp) -> ApplicationParts {
    let is_selected = |service: &&Service| {
        !service.removed && matches(service, query) && (name.is_empty() || service.name() == name)
    };
    let mut services: Vec<&Service> =
        tables.services.iter().map(|service| &**service).filter(is_selected).collect();
    services.sort_by_key(|service| service.name());
    let names: BTreeSet<&str> = services.iter().map(|service| service.name()).collect();
    // Volumes of removed services are only listed if the query has no name, filter or stack.
    let is_all = name.is_empty() && query.filter.is_empty() && query.stack.is_empty();
    let is_used = |copy: &&VolumeCopy| is_all || copy.users.keys().any(|user| names.contains(&**user));
    let copies = tables.volume_copies.iter().map(|copy| &**copy).filter(is_used);
    let mut parts = ApplicationParts {
        rollouts: services.iter().filter_map(|service| waiting(service)).collect(),
        routes: Vec::new(),
        // The output of a job is hidden from viewers, and the dashboard does not need it.
        volumes: copies
            .map(|copy| VolumeCopySummary { job: None, ..volume::summary(tables, copy) })
            .collect(),
        jobs: services.iter().filter_map(|service| job(tables, service)).collect(),
        scaling: services.iter().filter_map(|service| scaled(service)).collect(),
        is_partial: false,
    };
    if services.iter().any(|service| domains::is_routed(tables, service)) {
        parts.routes = domains::status(tables, now).routes;
        parts.routes.retain(|route| names.contains(&*route.service));
    }
    parts.volumes.sort_by_cached_key(|copy| (copy.name.clone(), copy.outdated, copy.hostname.clone()));
    let are_cut = [
        cut(&mut parts.rollouts, |_| false),
        cut(&mut parts.routes, |route| !route.problem.is_empty()),
        cut(&mut parts.volumes, |copy| {
            !copy.backup_error.is_empty() || copy.node_state != VolumeNodeState::Ready
        }),
        cut(&mut parts.jobs, |job| job.runs.iter().any(|run| run.state == JobRunState::Failed)),
        cut(&mut parts.scaling, |_| false),
    ];
    ApplicationParts { is_partial: are_cut.contains(&true), ..parts }
}

/// Returns `true` if entries were removed.
fn cut<T>(entries: &mut Vec<T>, has_problem: fn(&T) -> bool) -> bool {
    let is_too_long = entries.len() > ENTRIES_MAX;
    if is_too_long {
        entries.sort_by_key(|entry| !has_problem(entry));
        entries.truncate(ENTRIES_MAX);
    }
    is_too_long
}

fn waiting(service: &Service) -> Option<WaitingRollout> {
    let status = waits_for_user(service)?;
    Some(WaitingRollout {
        service: service.name().into(),
        message: status.message.clone(),
        since: status.since.to_rfc3339(),
    })
}

fn job(tables: &Tables, service: &Service) -> Option<ScheduledJob> {
    let mut job = service.schedule.as_ref().and_then(|_| jobs::describe(tables, service))?;
    let last_result =
        job.runs.iter().position(|run| matches!(run.state, JobRunState::Complete | JobRunState::Failed));
    let runs = job.runs.into_iter().enumerate();
    job.runs =
        runs.filter(|(index, _)| *index == 0 || Some(*index) == last_result).map(|(_, run)| run).collect();
    Some(job)
}

fn scaled(service: &Service) -> Option<ScaledService> {
    let range = ReplicaRange::of(service.spec())?;
    let status = service.scaling.as_ref().filter(|status| !status.decision.is_empty());
    Some(ScaledService {
        service: service.name().into(),
        replicas: scaling::replicas(service.spec())?,
        min: range.min(),
        max: range.max(),
        decision: status.map(|status| status.decision.clone()).unwrap_or_default(),
        decided_at: status.map(|status| status.at.to_rfc3339()).unwrap_or_default(),
    })
}
