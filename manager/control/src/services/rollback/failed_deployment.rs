//! Ends a deployment that has failed: rolls its services back if this is safe, and otherwise halts them (G18).
//!
//! Pure. Not here: when a deployment has failed (`crate::deployments`).

use model::object::lifecycle::FailureAction;
use model::object::service::{UpdateCause, UpdateState, UpdateStatus};
use model::object::{Service, StackRevision, TaskState};
use model::time::Timestamp;
use store::Tables;

use super::{deployment, failure, obstacle};
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::spec::halted::outdated_task;
use crate::services::spec::revisions::last_working_revision;
use crate::services::start::start_order::has_completed;

pub struct FailedDeployment<'a> {
    pub tables: &'a Tables,
    pub revision: &'a StackRevision,
    /// The service that has failed.
    pub service: &'a Service,
    pub cause: UpdateCause,
    pub now: Timestamp,
}

impl FailedDeployment<'_> {
    /// Returns why the services must not be rolled back, as the end of a sentence after "because".
    pub fn rollback_obstacle(&self) -> Option<String> {
        let Self { tables, revision, service, .. } = *self;
        let action = service.spec().update.as_ref().and_then(|config| config.failure_action);
        if revision.restored.is_some() {
            return Some("the deployment is a rollback".into());
        }
        // The old tasks of a rollout still run, so the rollout always returns to them.
        if let Some(action) =
            action.filter(|action| *action != FailureAction::Rollback && service.rollout.is_none())
        {
            return Some(format!("{} has the failure action {action}", service.name()));
        }
        if last_working_revision(tables, revision).is_none() && service.last_working_version().is_none() {
            return Some("no earlier revision has worked".into());
        }
        let members = deployment::undone_services(tables, &revision.stack);
        let returning: Vec<_> = members
            .iter()
            .filter_map(|member| {
                Some((&***member, member.version_at(deployment::rollback_target(tables, member)?)?))
            })
            .collect();
        if members.iter().any(|member| member.id == service.id) {
            obstacle::find(tables, service, &returning)
        } else {
            Some(format!("the version of {} is not from this deployment", service.name()))
        }
    }

    /// Returns the services that change: all are rolled back, unless there is an `obstacle`. New services stay.
    pub fn changed_services(&self, obstacle: Option<&str>) -> Vec<Service> {
        let members = deployment::undone_services(self.tables, &self.revision.stack).into_iter();
        // A user's rollback continues, because the user needs the old version of all other services.
        let members = members.filter(|member| {
            self.revision.restored.is_none() || member.id == self.service.id && member.job.is_some()
        });
        members
            .filter_map(|member| Some(self.end(member, obstacle)).filter(|next| next != &**member))
            .collect()
    }

    fn end(&self, member: &Service, obstacle: Option<&str>) -> Service {
        let tables = self.tables;
        let mut next = member.clone();
        let is_cause = member.id == self.service.id;
        let cause =
            if is_cause { self.cause.clone() } else { UpdateCause::OtherService(self.service.name().into()) };
        // A scheduled job and an idle service have no old tasks that could continue, so they need their old spec.
        let starts_later = member.schedule.is_some() || deployment::was_idle(member);
        let target = deployment::rollback_target(tables, member).and_then(|number| member.version_at(number));
        let sees_newer_files = (member.job.is_none() || member.schedule.is_some())
            && target.is_some_and(|old| deployment::sees_newer_files(tables, member, &old.spec));
        // Only new tasks with the old spec restore the code that a failed job has replaced. After a successful job, other
        // services may already need the new code.
        let needs_old_spec = if sees_newer_files { member.waiting.is_some() } else { starts_later };
        let returns = obstacle.is_none() || needs_old_spec && !deployment::is_irreversible(tables, member);
        let is_open_job = member.job.is_some()
            && member.schedule.is_none()
            && !has_completed(member, tables.tasks_of_service(member.id));
        if let Some(target) = target.filter(|_| returns) {
            failure::roll_back(&mut next, target.number, cause, self.now);
            if sees_newer_files {
                replace_all_tasks(&mut next);
            }
            next.is_halted = is_open_job;
        } else if member.job.is_some() || member.waiting.is_some() {
            next.is_halted = is_open_job || member.schedule.is_some() || member.waiting.is_some();
        } else {
            next.is_halted = outdated_task(tables, member).is_some();
            if next.is_halted || is_cause && member.update.is_some() {
                let update =
                    next.update.get_or_insert_with(|| UpdateStatus::new(UpdateState::Paused, "", self.now));
                (update.state, update.message) =
                    (UpdateState::Paused, format!("update paused due to {cause}"));
                update.cause = Some(cause);
                update.rollback_obstacle = obstacle.map(Into::into);
            }
        }
        next
    }
}

/// Gives a service that is rolled back a copy of its spec, as `service update --force` does.
fn replace_all_tasks(service: &mut Service) {
    let restored = service.current.clone();
    service.current.number = service.newest_number() + 1;
    service.force_new_tasks();
    service.earlier.insert(restored.number, restored);
}

/// Stops the tasks of a halted job that have not started. A running migration is never interrupted.
pub(crate) fn stop_waiting_attempts(pass: &mut PlanningPass, context: &ServiceContext) {
    let service = &context.service;
    if service.is_halted && service.job.is_some() && service.schedule.is_none() {
        let tasks = pass.tables().tasks_of_service(service.id);
        let waiting = tasks.filter(|task| task.should_run() && task.status.state < TaskState::Starting);
        for task in Vec::from_iter(waiting.map(|task| task.id)) {
            pass.stop_and_delete(task);
        }
    }
}
