//! Decides the result of each deployment of a stack (G18). This folder is pure.
//!
//! A failure is stored in the same proposal as its consequences. As soon as a client can read the result, the deployment
//! therefore updates no further task.
//!
//! - `progress`: the state of one service of a deployment. `reachability`: whether clients can use its tasks.
//!
//! Not here: what a failure does to the services (`services::rollback::failed_deployment`).

mod progress;
mod reachability;
pub(crate) mod topic;

use model::limits::{PROPOSAL_BYTES_MAX, PROPOSAL_CHANGES_MAX};
use model::object::service::UpdateCause;
use model::object::stack::{DeploymentFailure, DeploymentResult};
use model::object::{Service, StackRevision, Version};
use model::time::Timestamp;
use model::wire::codec::encoded_bytes;
use store::apply::apply;
use store::{ObjectWrite, Proposal, ProposedChange, Tables};

use self::progress::{DeploymentJudge, ServiceFailure, ServiceProgress};
use crate::services::rollback::failed_deployment::FailedDeployment;
use crate::services::spec::revisions::{has_program, open_revisions};

/// Returns one proposal for each deployment whose result changes. If it is not written, the next call returns it again.
pub fn decide(tables: &Tables, now: Timestamp) -> Vec<Vec<ProposedChange>> {
    open_revisions(tables)
        .filter_map(|revision| decide_result(tables, revision, now.max(tables.newest)))
        .collect()
}

fn decide_result(tables: &Tables, revision: &StackRevision, now: Timestamp) -> Option<Vec<ProposedChange>> {
    let mut judge = DeploymentJudge::new(tables, revision, now);
    let services = revision.awaited.iter().filter_map(|id| tables.services.get(*id));
    let services =
        services.filter(|service| !service.removed && has_program(tables, revision, service.spec()));
    let states: Vec<_> = services.map(|service| (service, judge.progress(service))).collect();
    let exists = |wanted: ServiceProgress| states.iter().any(|(_, progress)| *progress == wanted);
    for (service, progress) in &states {
        match progress {
            ServiceProgress::Failing(_) if exists(ServiceProgress::Advancing) => {}
            ServiceProgress::Failed(failure) | ServiceProgress::Failing(failure) => {
                return Some(fail(tables, revision, service, failure, now));
            }
            _ => {}
        }
    }
    if exists(ServiceProgress::Advancing) || exists(ServiceProgress::Blocked) {
        return None;
    }
    let resting = states.iter().filter(|(_, progress)| *progress == ServiceProgress::Resting);
    let awaited: Vec<_> = resting.map(|(service, _)| service.id).collect();
    let result = if states.len() < revision.awaited.len() {
        DeploymentResult::Overridden
    } else if awaited.is_empty() {
        DeploymentResult::Succeeded
    } else {
        DeploymentResult::Waiting
    };
    (result != revision.result).then(|| vec![write(StackRevision { result, awaited, ..revision.clone() })])
}

fn fail(
    tables: &Tables,
    revision: &StackRevision,
    service: &Service,
    failure: &ServiceFailure,
    now: Timestamp,
) -> Vec<ProposedChange> {
    let of_update = service
        .update
        .as_ref()
        .filter(|update| update.state.is_paused())
        .and_then(|update| update.cause.clone());
    let cause = of_update.unwrap_or_else(|| UpdateCause::Deployment(failure.summary.clone()));
    let failed = FailedDeployment { tables, revision, service, cause, now };
    let changes = failure_changes(&failed, failure, failed.rollback_obstacle());
    let proposal = Proposal { id: u64::MAX, at: now, changes: changes.clone() };
    let is_small = encoded_bytes(&proposal) <= PROPOSAL_BYTES_MAX;
    let obstacle = match apply(&mut tables.clone(), Version(tables.version.0 + 1), proposal).0 {
        Ok(_) if is_small => return changes,
        Ok(_) => "the changes are too large for one step".into(),
        Err(rejection) => format!("the old settings are no longer possible: {rejection}"),
    };
    // Truncate the changes to fit one proposal. The deployment's result is the last change, so it stays unset until
    // later proposals have halted the remaining services.
    let mut changes = failure_changes(&failed, failure, Some(obstacle));
    while changes.len() > 1
        && (changes.len() > PROPOSAL_CHANGES_MAX || encoded_bytes(&changes) > PROPOSAL_BYTES_MAX / 2)
    {
        changes.truncate(changes.len() / 2);
    }
    changes
}

fn failure_changes(
    failed: &FailedDeployment<'_>,
    failure: &ServiceFailure,
    rollback_obstacle: Option<String>,
) -> Vec<ProposedChange> {
    let services = failed.changed_services(rollback_obstacle.as_deref());
    let mut revision = failed.revision.clone();
    let is_rolled_back =
        |service: &Service| service.update.as_ref().is_some_and(|update| update.state.is_rollback());
    revision
        .awaited
        .retain(|id| !services.iter().any(|service| service.id == *id && is_rolled_back(service)));
    let (kind, goal) =
        if failed.service.job.is_some() { ("job", "complete") } else { ("service", "converge") };
    revision.result = DeploymentResult::Failed(DeploymentFailure {
        service: failed.service.id,
        reason: format!("{kind} {} cannot {goal}: {}", failed.service.name(), failure.summary),
        task: failure.task,
        rollback_obstacle,
    });
    let services = services.into_iter().map(|service| ProposedChange::Service(ObjectWrite::update(service)));
    services.chain([write(revision)]).collect()
}

fn write(revision: StackRevision) -> ProposedChange {
    ProposedChange::StackRevision(ObjectWrite::update(revision))
}
