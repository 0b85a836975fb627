//! Extends the protection of a privileged service to the other services of its group. Pure.
//!
//! These services can reach its ports, processes and files. Their volumes, images and secrets can therefore also give root
//! access to a node.
//!
//! Not here: refusing the services of operators in such a group (`store::groups`).

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use model::object::{Service, ServiceId, ServiceSpec};
use model::policy::group::main_service_name;

use super::control::written_services;
use super::privileges::is_privileged;

/// Marks all specs in the groups of the written services as privileged, if one of them has privileged settings.
pub(super) fn share_privileges(tables: &Tables, changes: &mut Vec<ProposedChange>) {
    let is_in_group = |service: &Service| {
        service.spec().policy().group.is_member() || tables.others_in_group(service).next().is_some()
    };
    if !written_services(changes).any(|next| is_in_group(next)) {
        return;
    }
    let mut after = tables.clone();
    changes.iter().for_each(|change| change.preview(&mut after));
    let mut unmarked: BTreeSet<ServiceId> = BTreeSet::new();
    for next in written_services(changes).filter(|next| !next.removed) {
        let group = || after.others_in_group(next).chain([&*next]);
        if group().flat_map(|service| service.versions()).any(|version| is_privileged(&version.spec.task)) {
            unmarked.extend(group().filter(|service| needs_mark(service)).map(|service| service.id));
        }
    }
    for next in written_services(changes).filter(|next| unmarked.remove(&next.id)) {
        mark(Arc::make_mut(next));
    }
    for stored in unmarked.into_iter().filter_map(|id| tables.services.get(id)) {
        let mut next = Service::clone(stored);
        mark(&mut next);
        changes.push(ProposedChange::Service(ObjectWrite::update(next)));
    }
}

/// Returns `true` if the spec, or another one of its group in the same stack, has privileged settings.
pub fn is_in_privileged_group(spec: &ServiceSpec, stack: &[ServiceSpec]) -> bool {
    let group = |spec: &ServiceSpec| main_service_name(&spec.labels).unwrap_or_else(|| spec.name.clone());
    let own = group(spec);
    stack.iter().chain([spec]).any(|other| group(other) == own && is_privileged(&other.task))
}

/// The service of an operator gets no mark, which would take it out of its sandbox.
fn needs_mark(service: &Service) -> bool {
    !service.controlled_by_operators && service.versions().any(|version| !version.privileged)
}

fn mark(service: &mut Service) {
    service.current.privileged = true;
    service.earlier.values_mut().for_each(|version| version.privileged = true);
}
