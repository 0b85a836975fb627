//! Handlers of `/swarm/x/jobs`: lists scheduled jobs and their runs, starts runs, and selects the labels of other
//! schedulers.
//!
//! Not here: when runs start, and their tasks (`control::services::start::schedule`).

use control::services::start::schedule;
use model::engine_api::job::{JobList, JobRunStatus, JobSettingsRequest, JobStarted, ScheduledJob};
use model::object::job_run::{JobRun, JobTrigger};
use model::object::schedule::split_time_zone;
use model::object::service::JobStatus;
use model::object::{Cluster, Service};
use model::policy::other_schedulers::foreign_job;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};
use crate::lookup;

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let tables = view.tables.clone();
    let listing = context.compute(move || {
        let settings = tables.cluster().map(|cluster| cluster.job_labels).unwrap_or_default();
        let services = tables.services.iter().filter(|service| !service.removed);
        let mut jobs: Vec<_> = services.filter_map(|service| describe(&tables, service)).collect();
        jobs.sort_by(|one, other| one.name.cmp(&other.name));
        JobList { cronjob_labels: settings.cronjob, ofelia_labels: settings.ofelia, jobs }
    });
    Ok(view.add_consistency_headers(response::json(&listing.await?)?))
}

pub(crate) async fn inspect(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let service = lookup::service(&view.tables, &call.name)?;
    let job = describe(&view.tables, &service).ok_or_else(|| {
        let name = service.name();
        ApiError::invalid(format!(
            "service {name} has no schedule. List its tasks with `swarm service ps {name}`"
        ))
    })?;
    Ok(view.add_consistency_headers(response::json(&job)?))
}

pub(crate) async fn run(context: &ApiContext, call: ApiCall) -> ApiResult {
    let user = call.caller.author().await;
    let control = context.control()?;
    let changes = |tables: &Tables| {
        let mut service = Service::clone(&*lookup::service(tables, &call.name)?);
        let started = start(tables, &mut service, &user, control.now())?;
        Ok((vec![ProposedChange::Service(ObjectWrite::update(service))], started))
    };
    response::json(&change(&*control, &call.caller, changes).await?)
}

pub(crate) async fn update_settings(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: JobSettingsRequest = call.json(context).await?;
    change(&*context.control()?, &call.caller, |tables| {
        let cluster =
            tables.cluster().ok_or_else(|| ApiError::conflict("the cluster is not initialized yet"))?;
        let mut next = Cluster::clone(cluster);
        let settings = &mut next.job_labels;
        settings.cronjob = request.cronjob_labels.unwrap_or(settings.cronjob);
        settings.ofelia = request.ofelia_labels.unwrap_or(settings.ofelia);
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Starts a run at the request of `user`. A job without a schedule runs again if none of its tasks is active.
fn start(tables: &Tables, service: &mut Service, user: &str, now: Timestamp) -> Result<JobStarted, ApiError> {
    let name = service.name().to_owned();
    let policy = schedule::policy(tables, service.spec());
    schedule::apply_policy(service, policy.as_ref(), now);
    if let Some(policy) = policy {
        let started = schedule::start_run(service, policy.overlap, JobTrigger::User(user.into()), now);
        return started.map(|number| JobStarted { number, has_history: true }).map_err(|active| {
            ApiError::conflict(format!(
                "cannot run job {name}: run {active} has not ended. Check it with `swarm job history {name}`"
            ))
        });
    }
    let Some(job) = service.job else {
        return Err(ApiError::invalid(format!(
            "service {name} is not a job. Run a command in its environment with `swarm run --like {name}`"
        )));
    };
    if tables.tasks_of_service(service.id).any(|task| task.should_run() && !task.status.state.is_final()) {
        return Err(ApiError::conflict(format!(
            "cannot run job {name}: it has not ended. Restart it with `swarm service update --force {name}`"
        )));
    }
    let number = job.iteration.saturating_add(1);
    service.job = Some(JobStatus { iteration: number, last_execution: now });
    Ok(JobStarted { number, has_history: false })
}

/// Returns `None` if the service has neither a schedule nor labels of another scheduler.
pub(crate) fn describe(tables: &Tables, service: &Service) -> Option<ScheduledJob> {
    let foreign = foreign_job(service.spec());
    let source = foreign.as_ref().map_or("swarm".into(), |job| job.tool.to_string());
    let job = ScheduledJob {
        id: service.id.to_string(),
        name: service.name().into(),
        source,
        ..Default::default()
    };
    let Some(policy) = schedule::policy(tables, service.spec()) else {
        let problem = foreign?.policy.err().map_or_else(
            || format!("the labels of {} are turned off", job.source),
            |error| error.to_string(),
        );
        return Some(ScheduledJob { problem, ..job });
    };
    let (zone, times) = split_time_zone(&policy.schedule);
    let status = service.schedule.as_deref();
    Some(ScheduledJob {
        schedule: times.into(),
        time_zone: zone.unwrap_or("UTC").into(),
        overlap: policy.overlap.to_string(),
        next_run: time_text(status.and_then(|status| status.next_at())),
        runs: status.iter().flat_map(|status| &status.runs).rev().map(describe_run).collect(),
        ..job
    })
}

fn describe_run(run: &JobRun) -> JobRunStatus {
    let (scheduled_at, user) = match &run.trigger {
        JobTrigger::Schedule(time) => (Some(*time), String::new()),
        JobTrigger::User(name) => (None, name.clone()),
    };
    JobRunStatus {
        number: run.number,
        state: run.state,
        scheduled_at: time_text(scheduled_at),
        user,
        started_at: time_text(run.state.has_started().then_some(run.started_at)),
        ended_at: time_text(run.ended_at),
        task_id: run.task.map(|task| task.to_string()).unwrap_or_default(),
        exit_code: run.exit_code,
        reason: run.reason.clone(),
    }
}

fn time_text(time: Option<Timestamp>) -> String {
    time.map(Timestamp::to_rfc3339).unwrap_or_default()
}
