//! Which services belong to the deployment of a stack, and whether their new versions may have changed data.
//!
//! Pure. A service leaves the deployment as soon as it gets another spec, unless it was only scaled.
//! A deployment that has replaced an unfinished one includes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::container::MountKind;
use model::object::project::has_other_shared_files;
use model::object::scaling::replicas;
use model::object::service::ServiceSpecVersion;
use model::object::stack::{DeployedSpec, STACK_LABEL};
use model::object::task::TaskMilestone;
use model::object::volume::local_data;
use model::object::{LocalData, Service, ServiceSpec, StackRevision, Task, TaskState};
use model::policy::data::{LostDataPolicy, lost_data_policy};
use store::Tables;
use store::privileged::check_spec;

use crate::boundary::forbidden_references;
use crate::placement;
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::spec::retired_secrets::keep_rotated_secrets;
use crate::services::spec::revisions::{
    RestoredRevision, has_program, is_version, open_revisions, undone_revisions,
};
use crate::services::spec::up_to_date::{has_same_program, has_same_tasks};

/// Returns the services that prevent a rollback of a deployed service to the spec `target`. This includes the services of
/// earlier deployments that the rollback would also undo.
pub(crate) fn irreversible(tables: &Tables, service: &Service, target: u64) -> Vec<String> {
    let undone = revisions_of(tables, service);
    let Some(first) = undone.first() else { return Vec::new() };
    let is_undone = |revision: &&Arc<StackRevision>| {
        revision.number >= first.number
            || revision
                .deployed
                .iter()
                .any(|deployed| deployed.service == service.id && deployed.number > target)
    };
    let undone = tables.revisions_of_stack(&first.stack).into_iter().filter(is_undone);
    let members = undone
        .flat_map(|revision| members(tables, revision))
        .filter(|member| is_irreversible(tables, member));
    // A service can be a member of several revisions.
    let names: BTreeSet<_> = members.map(|member| member.name().to_owned()).collect();
    names.into_iter().collect()
}

/// Returns `true` if a failed update of the service fails a deployment, which then decides about the rollback.
pub(crate) fn is_awaited(tables: &Tables, service: &Service) -> bool {
    let is_rotation = service.update.as_ref().is_some_and(|update| update.started_by_rotation);
    !is_rotation
        && open_revisions(tables).any(|revision| {
            revision.awaited.contains(&service.id) && has_program(tables, revision, service.spec())
        })
}

/// Returns `true` if the service was idle before its current spec, so that no old task runs next to the new task.
pub fn was_idle(service: &Service) -> bool {
    let previous = service.previous.and_then(|number| service.spec_at(number));
    previous.is_some_and(|spec| spec.policy().scaling.range.is_some() && replicas(spec) == Some(0))
}

/// Returns the services of a stack that are rolled back together.
pub(crate) fn undone_services<'a>(tables: &'a Tables, stack: &str) -> Vec<&'a Arc<Service>> {
    let mut services: Vec<_> =
        undone_revisions(tables, stack).into_iter().flat_map(|revision| members(tables, revision)).collect();
    services.sort_by_key(|service| service.id);
    services.dedup_by_key(|service| service.id);
    services
}

/// Returns the revision that an automatic rollback of `service` restores. If no deployment has started the update, this is
/// the newest revision.
pub(crate) fn restored_revision<'a>(tables: &'a Tables, service: &Service) -> Option<RestoredRevision<'a>> {
    let revisions = tables.revisions_of_stack(service.spec().labels.get(STACK_LABEL)?).into_iter();
    let mut revisions = revisions.filter(|revision| !revision.result.is_rolled_back());
    let Some(first) = revisions_of(tables, service).into_iter().next() else {
        return Some(RestoredRevision { revision: revisions.next_back()?, replaced_at: None });
    };
    let deployed_at = first.deployed.iter().map(|deployed| deployed.at).min();
    Some(RestoredRevision {
        revision: revisions.rfind(|revision| revision.number < first.number)?,
        replaced_at: Some(deployed_at.unwrap_or(first.meta.created_at)),
    })
}

/// Records whether a task that is about to be deleted may have changed data, because a later rollback depends on this.
pub(crate) fn record_deleted_task(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task) {
    let service = &context.service;
    if task.spec > service.last_spec_of_deleted_writers
        && !service.removed
        && service.spec().labels.contains_key(STACK_LABEL)
        && may_have_written(pass.tables(), service, task)
    {
        context.edit(pass, |service| service.last_spec_of_deleted_writers = task.spec);
    }
}

/// Returns the number of the first spec that a rollback of the deployment undoes, if the deployment has set the current spec.
pub(crate) fn first_undone_spec(tables: &Tables, service: &Service) -> Option<u64> {
    let mut deployed = revisions_of(tables, service).into_iter().flat_map(|revision| &revision.deployed);
    deployed.find(|deployed| deployed.service == service.id).map(|deployed| deployed.number)
}

/// Returns the revisions that a rollback undoes together, if one of them has set the current spec of the service.
fn revisions_of<'a>(tables: &'a Tables, service: &Service) -> Vec<&'a Arc<StackRevision>> {
    let stack = service.spec().labels.get(STACK_LABEL);
    let undone = stack.map(|stack| undone_revisions(tables, stack)).unwrap_or_default();
    let mut deployed = undone.iter().flat_map(|revision| &revision.deployed);
    let has_set_spec =
        deployed.any(|deployed| deployed.service == service.id && is_member(service, deployed));
    if has_set_spec { undone } else { Vec::new() }
}

/// Returns the services that still have their spec from this deployment.
fn members<'a>(tables: &'a Tables, revision: &'a StackRevision) -> impl Iterator<Item = &'a Arc<Service>> {
    revision.deployed.iter().filter_map(|deployed| {
        let member = tables.services.get(deployed.service);
        member.filter(|member| !member.removed && is_member(member, deployed))
    })
}

fn is_member(service: &Service, deployed: &DeployedSpec) -> bool {
    let was_rolled_back = || {
        service.earlier.values().any(|version| version.number < deployed.number && version.at > deployed.at)
    };
    is_version(&service.current, deployed)
        || is_scaled(service, &service.current, deployed) && !was_rolled_back()
}

/// Returns `true` if `version` follows the deployed spec, and only has another number of replicas.
fn is_scaled(service: &Service, version: &ServiceSpecVersion, deployed: &DeployedSpec) -> bool {
    let original = service.version_at(deployed.number).filter(|original| is_version(original, deployed));
    original.filter(|_| version.number > deployed.number).is_some_and(|original| {
        *version.spec == ServiceSpec { mode: version.spec.mode, ..ServiceSpec::clone(&original.spec) }
    })
}

/// Returns `true` if the current spec may have migrated data, which the old program could then destroy.
pub(crate) fn is_irreversible(tables: &Tables, service: &Service) -> bool {
    if service.spec().policy().stack.is_rollback_safe {
        return false;
    }
    if let Some(status) = &service.schedule {
        let mut started = status.runs.iter().filter(|run| run.state.has_started());
        return service.waiting.is_none()
            && started.any(|run| run.ended_at.is_none_or(|end| end >= service.current.at));
    }
    if service.job.is_some() {
        return may_have_run(tables, service);
    }
    let Some(target) = rollback_target(tables, service).and_then(|number| service.version_at(number)) else {
        return false;
    };
    let writers = tables.tasks_of_service(service.id).filter(|task| may_have_written(tables, service, task));
    writers.map(|task| task.spec).chain([service.last_spec_of_deleted_writers]).any(|number| {
        let is_newer = number > target.number || number == service.current.number;
        is_newer && service.spec_at(number).is_none_or(|spec| !has_same_program(&target.spec, spec))
    })
}

/// A job starts without a further decision, unless it waits for another service or its nodes reject its tasks.
fn may_have_run(tables: &Tables, job: &Service) -> bool {
    let tasks = || tables.tasks_of_service(job.id).filter(|task| task.spec == job.current.number);
    let is_rejected = |task: &Arc<Task>| task.status.state == TaskState::Rejected;
    let cannot_start =
        tasks().any(is_rejected) && tasks().all(|task| is_rejected(task) || task.desired == TaskState::Ready);
    first_undone_spec(tables, job) != Some(job.current.number) || job.waiting.is_none() && !cannot_start
}

/// Returns `true` if a task of the deployment may have replaced files that the tasks of the spec `old` also mount. These tasks
/// may have loaded the new code, so they are no longer the old version.
pub fn sees_newer_files(tables: &Tables, service: &Service, old: &ServiceSpec) -> bool {
    let data = local_data(&old.task.container);
    let has_applied = |member: &&Arc<Service>| {
        let has_started = |task: &Arc<Task>| task.spec == member.current.number && may_have_started(task);
        !local_data(&member.spec().task.container).is_disjoint(&data)
            && tables.tasks_of_service(member.id).any(has_started)
    };
    has_other_shared_files(&old.task.container, &service.spec().task.container)
        && old
            .labels
            .get(STACK_LABEL)
            .is_some_and(|stack| undone_services(tables, stack).iter().any(has_applied))
}

fn may_have_written(tables: &Tables, service: &Service, task: &Task) -> bool {
    may_have_started(task)
        && service
            .spec_at(task.spec)
            .is_some_and(|spec| has_data(spec) || placement::has_anonymous_volumes(tables, service))
}

/// Returns `true` if tasks write to a volume or folder that is not a cache.
fn has_data(spec: &ServiceSpec) -> bool {
    spec.task.container.mounts.iter().filter(|mount| !mount.read_only).any(|mount| match LocalData::of_mount(
        mount,
    ) {
        Some(data) => lost_data_policy(spec, &data) == LostDataPolicy::Wait,
        None => mount.kind == MountKind::Volume && !mount.source.is_empty(),
    })
}

/// A node reports the start of a task with a delay, so each task counts that its node is allowed to start.
fn may_have_started(task: &Task) -> bool {
    let has_started =
        task.reached_at(TaskMilestone::Started).is_some() || task.status.state == TaskState::Failed;
    has_started || (task.desired == TaskState::Running && task.is_on_node())
}

/// Returns the number of the spec for an automatic rollback: the last spec that worked before the deployment, or else the
/// previous one. Skips specs with `rollback_forbidden`, and specs that may no longer use one of their objects. Only a failed
/// rotation returns to the old value of a secret.
pub(crate) fn rollback_target(tables: &Tables, service: &Service) -> Option<u64> {
    let is_rotation = service.update.as_ref().is_some_and(|update| update.started_by_rotation);
    let has_retired_secret = |version: &ServiceSpecVersion| {
        !keep_rotated_secrets(tables, &mut version.spec.task.clone(), Some(&service.spec().task)).is_empty()
    };
    let is_allowed = |version: &ServiceSpecVersion| {
        !version.rollback_forbidden
            && (is_rotation || !has_retired_secret(version))
            && check_spec(tables, service, version).is_ok()
            && forbidden_references(tables, service, &version.spec).is_empty()
    };
    let before_deployment = first_undone_spec(tables, service).and_then(|first| {
        let is_candidate = |version: &ServiceSpecVersion| version.number < first && is_allowed(version);
        let working = service.last_working_version_if(is_candidate);
        // Also accept specs with the same tasks as the last working spec. They caused no update that
        // could mark them as working.
        let is_alike = |version: &ServiceSpecVersion| {
            working.is_none_or(|working| has_same_tasks(&version.spec, &working.spec))
        };
        let candidates =
            service.earlier.values().filter(|version| is_candidate(version) && is_alike(version));
        candidates.max_by_key(|version| version.at)
    });
    let previous = || service.earlier.get(&service.previous?).filter(|version| is_allowed(version));
    let working = before_deployment.or_else(|| service.last_working_version_if(is_allowed));
    working.or_else(previous).map(|version| version.number)
}
