//! Finds the reasons why an automatic rollback would not restore a state that has worked. The update then pauses.
//!
//! Pure. Not here: the rollbacks of users, which are deployments and can also create and remove services.

use model::object::ports::{PortConfig, PublishMode};
use model::object::{Service, ServiceSpec};

use super::{deployment, failure};
use crate::store::Tables;

/// Returns why the service and the other services of its deployment cannot return to their earlier specs. `target` is the
/// number of this spec for `service`.
pub(super) fn find(tables: &Tables, service: &Service, target: u64) -> Option<String> {
    let irreversible = deployment::irreversible(tables, service, target);
    if !irreversible.is_empty() {
        return Some(format!("the new version of {} may have changed data", irreversible.join(", ")));
    }
    removed_service(tables, service).or_else(|| taken_port(tables, service, target))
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
