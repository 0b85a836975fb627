//! Finds the reasons why an automatic rollback would not restore a state that has worked. The update then pauses.
//!
//! Pure. Not here: the rollbacks of users, which are deployments and can also create and remove services.

use model::object::ports::PortConfig;
use model::object::service::ServiceSpecVersion;
use model::object::{Service, ServiceSpec};
use store::Tables;
use store::ports::is_conflict;

use super::deployment;
use crate::services::spec::revisions::{RestoredRevision, has_program};

/// A service that the rollback changes, with the spec that it gets.
pub(crate) type ReturningService<'a> = (&'a Service, &'a ServiceSpecVersion);

/// Returns why the services cannot return to their earlier specs together. `service` identifies their deployment.
pub(crate) fn find(tables: &Tables, service: &Service, returning: &[ReturningService<'_>]) -> Option<String> {
    let own = returning.iter().find(|(member, _)| member.id == service.id);
    let irreversible =
        deployment::irreversible(tables, service, own.map_or(u64::MAX, |(_, target)| target.number));
    if !irreversible.is_empty() {
        return Some(format!("the new version of {} may have changed data", irreversible.join(", ")));
    }
    let restored = deployment::restored_revision(tables, service);
    restored
        .and_then(|restored| difference(tables, &restored, returning))
        .or_else(|| taken_port(tables, returning))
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
        let is_restored =
            restored.includes_change_at(result.at) || has_program(tables, restored.revision, &result.spec);
        (!is_restored).then(|| format!("the service {name} cannot return to revision {number}"))
    })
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
