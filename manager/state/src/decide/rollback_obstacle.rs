//! Finds the reasons why an automatic rollback would not restore a state that has worked. The update then pauses.
//!
//! Pure. Not here: the rollbacks of users, which are deployments and can also create and remove services.

use model::object::ports::{PortConfig, PublishMode};
use model::object::stack::STACK_LABEL;
use model::object::{Service, ServiceSpec};

use super::up_to_date::has_same_program;
use super::{deployment, failure};
use crate::store::Tables;

/// Returns why the service and the other services of its deployment cannot return to their earlier specs. `target` is the
/// number of this spec for `service`.
pub(super) fn find(tables: &Tables, service: &Service, target: u64) -> Option<String> {
    let irreversible = deployment::irreversible(tables, service, target);
    if !irreversible.is_empty() {
        return Some(format!("the new version of {} may have changed data", irreversible.join(", ")));
    }
    removed_service(tables, service)
        .or_else(|| taken_port(tables, service, target))
        .or_else(|| wrong_target(service, target))
}

/// Returns why a service of a stack must not return to the spec `target`. A failed rotation must only undo the
/// rotation, because the other services do not roll back with it. A failed update must not return to an unproven spec
/// just because the working spec is no longer allowed, for example after the rotation of its secret.
fn wrong_target(service: &Service, target: u64) -> Option<String> {
    let target = service.version_at(target).filter(|_| service.spec().labels.contains_key(STACK_LABEL))?;
    let differs_from = |spec| !has_same_program(&without_values(&target.spec), &without_values(spec));
    if service.update.as_ref().is_some_and(|update| update.started_by_rotation) {
        return differs_from(service.spec())
            .then(|| "the update before the rotation had not completed".into());
    }
    let working = service.last_working_version().filter(|_| !target.worked)?;
    let is_skipped = working.at < target.at && differs_from(&working.spec);
    is_skipped.then(|| {
        "the last version that has worked has a secret or a setting that it may no longer use".into()
    })
}

/// Removes the versions of secrets and configs.
fn without_values(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.task.container.references_mut().for_each(|(_, reference)| reference.version = 0);
    spec
}

fn removed_service(tables: &Tables, service: &Service) -> Option<String> {
    let restored = deployment::restored_revision(tables, service)?;
    let is_removed = |name: &str| tables.service_by_name(name).is_none_or(|service| service.removed);
    let removed = restored.services.iter().find(|spec| is_removed(&spec.name))?;
    Some(format!("the service {} of revision {} was removed", removed.name, restored.number))
}

fn taken_port(tables: &Tables, service: &Service, target: u64) -> Option<String> {
    let members = deployment::members_with(tables, service).into_iter();
    let returning: Vec<_> = members
        .filter_map(|member| Some((&**member, failure::rollback_target(tables, member)?)))
        .chain([(service, target)])
        .collect();
    let specs = returning.iter().filter_map(|(member, number)| member.spec_at(*number));
    let wanted: Vec<_> = specs.flat_map(|spec| requested_ports(spec)).collect();
    let stays = |other: &Service| !other.removed && returning.iter().all(|(member, _)| member.id != other.id);
    tables.services.iter().filter(|other| stays(other)).find_map(|other| {
        let mut ports = requested_ports(other.spec()).chain(&other.ports);
        let taken = ports.find(|port| wanted.iter().any(|wanted| is_conflict(wanted, port)))?;
        Some(format!("the service {} now publishes port {}", other.name(), taken.published))
    })
}

fn requested_ports(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| port.published != 0)
}

/// Two services can have the same port in host mode, because their tasks can run on different nodes.
fn is_conflict(left: &PortConfig, right: &PortConfig) -> bool {
    (left.protocol, left.published) == (right.protocol, right.published)
        && [left.mode, right.mode].contains(&PublishMode::Ingress)
}
