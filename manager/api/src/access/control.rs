//! Records which services operators control, so that the store can keep these services away from privileged ones. Pure.
//!
//! Not here: the rule itself (`network_sharing` of the store).

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use common::object::{AccessRole, PayloadId, Service, StackRevision};

use super::payloads::is_rotated;
use super::services::runs_the_same;

/// Marks each service that an operator creates, or whose program or data an operator changes. Tasks with a `refresh`
/// setting receive new data of a secret or config without an update of their service. In this case, adds a change that
/// marks the service.
pub fn record_control(role: AccessRole, tables: &Tables, changes: &mut Vec<ProposedChange>) {
    if role >= AccessRole::Admin {
        return;
    }
    let mut rotated = BTreeSet::new();
    for change in &mut *changes {
        match change {
            ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
                let current = tables.services.get(next.id);
                if !current.is_some_and(|current| runs_the_same(current.spec(), next.spec())) {
                    Arc::make_mut(next).controlled_by_operators = true;
                }
            }
            ProposedChange::Payload(ObjectWrite::Update { value, .. }) if is_rotated(tables, value) => {
                rotated.insert(value.id);
            }
            ProposedChange::Service(ObjectWrite::Remove { .. })
            | ProposedChange::Payload(_)
            | ProposedChange::Cluster(_)
            | ProposedChange::Node(_)
            | ProposedChange::Task(_)
            | ProposedChange::Network(_)
            | ProposedChange::StackRevision(_)
            | ProposedChange::VolumeCopy(_)
            | ProposedChange::TrialRecord(_)
            | ProposedChange::Attachment(_) => {}
        }
    }
    let services = tables.services.iter().filter(|service| !service.controlled_by_operators);
    for service in services.filter(|service| follows_newest(service, &rotated)) {
        let written = changes.iter_mut().find_map(|change| match change {
            ProposedChange::Service(ObjectWrite::Update { value, .. }) if value.id == service.id => {
                Some(value)
            }
            _ => None,
        });
        match written {
            Some(next) => Arc::make_mut(next).controlled_by_operators = true,
            None => {
                let marked = Service { controlled_by_operators: true, ..Service::clone(service) };
                changes.push(ProposedChange::Service(ObjectWrite::update(marked)));
            }
        }
    }
}

/// Records in a new revision of a stack which of its services belong to operators after the changes.
pub fn record_revision(tables: &Tables, changes: &mut [ProposedChange]) {
    let Some((ProposedChange::StackRevision(ObjectWrite::Create(revision)), others)) =
        changes.split_first_mut()
    else {
        return;
    };
    let mut after = tables.clone();
    others.iter().for_each(|change| change.preview(&mut after));
    let services = revision.services.iter().filter_map(|spec| after.service_by_name(&spec.name));
    let names =
        services.filter(|service| service.controlled_by_operators).map(|service| service.name().into());
    let names = names.collect();
    Arc::make_mut(revision).services_of_operators = names;
}

/// Marks the services that get the spec of an operator from a revision, also if an admin has requested the rollback.
pub fn record_restored(revision: &StackRevision, changes: &mut [ProposedChange]) {
    for change in changes {
        if let ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) =
            change
            && revision.services_of_operators.iter().any(|name| name == next.name())
        {
            Arc::make_mut(next).controlled_by_operators = true;
        }
    }
}

/// Returns `true` if tasks of the service receive the newest version of one of these secrets and configs while they run.
fn follows_newest(service: &Service, payloads: &BTreeSet<PayloadId>) -> bool {
    let versions = service.earlier.values().chain([&service.current]);
    let mut references = versions.flat_map(|version| version.spec.task.container.references());
    references.any(|(_, reference)| {
        reference.refresh.is_some() && reference.payload().is_some_and(|payload| payloads.contains(&payload))
    })
}

#[cfg(test)]
#[path = "control_test.rs"]
mod tests;
