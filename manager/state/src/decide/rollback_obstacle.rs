//! Finds the reasons why an automatic rollback would not restore a state that has worked. The update then pauses.
//!
//! Pure. Not here: the rollbacks of users, which are deployments and can also create and remove services.

use model::object::ports::PortConfig;
use model::object::service::ServiceSpecVersion;
use model::object::{PayloadKind, Service, ServiceSpec};

use super::revisions::{RestoredRevision, portable};
use super::up_to_date::has_same_program;
use super::{deployment, failure};
use crate::store::Tables;
use crate::store::ports::is_conflict;

/// A service that the rollback changes, with the spec that it gets.
type ReturningService<'a> = (&'a Service, &'a ServiceSpecVersion);

/// Returns why the service and the other services of its deployment cannot return to their earlier specs. `target` is the
/// number of this spec for `service`.
pub(super) fn find(tables: &Tables, service: &Service, target: u64) -> Option<String> {
    let irreversible = deployment::irreversible(tables, service, target);
    if !irreversible.is_empty() {
        return Some(format!("the new version of {} may have changed data", irreversible.join(", ")));
    }
    let members = deployment::members_with(tables, service).into_iter();
    let returning: Vec<_> = members
        .filter_map(|member| Some((&**member, failure::rollback_target(tables, member)?)))
        .chain([(service, target)])
        .filter_map(|(member, number)| Some((member, member.version_at(number)?)))
        .collect();
    let restored = deployment::restored_revision(tables, service);
    restored
        .and_then(|restored| difference(tables, &restored, &returning))
        .or_else(|| taken_port(tables, &returning))
}

/// Compares the result of the rollback with the revision that it must restore, and describes the first difference.
fn difference(
    tables: &Tables,
    restored: &RestoredRevision<'_>,
    returning: &[ReturningService<'_>],
) -> Option<String> {
    let number = restored.revision.number;
    restored.revision.services.iter().find_map(|spec| {
        let name = &spec.name;
        let Some(service) = tables.service_by_name(name).filter(|service| !service.removed) else {
            return restored
                .replaced_at
                .map(|_| format!("the service {name} of revision {number} was removed"));
        };
        let target = returning.iter().find(|(member, _)| member.id == service.id);
        let result = target.map_or(&service.current, |(_, version)| version);
        let is_restored = restored.includes_change_at(result.at)
            || has_same_program(&comparable(tables, &result.spec), &comparable(tables, spec));
        (!is_restored).then(|| format!("the service {name} cannot return to revision {number}"))
    })
}

/// Removes what a rollback does not have to restore: rotations of secrets, and forced updates.
fn comparable(tables: &Tables, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = portable(tables, spec);
    spec.task.force_update = 0;
    for (kind, reference) in spec.task.container.references_mut() {
        if kind == PayloadKind::Secret {
            (reference.version, reference.version_is_set) = (0, false);
        }
    }
    spec
}

fn taken_port(tables: &Tables, returning: &[ReturningService<'_>]) -> Option<String> {
    let wanted: Vec<_> = returning.iter().flat_map(|(_, version)| requested_ports(&version.spec)).collect();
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
