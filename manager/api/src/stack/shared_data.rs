//! Refuses a deployment whose services cannot all use the same copy of their data (G5). Pure.
//!
//! Not here: services whose other volumes are on different nodes (`writers`).

use std::collections::{BTreeMap, BTreeSet};

use control::placement::fits;
use model::object::replica_data::{declared_as_shared, exclusive_data};
use model::object::scaling::replicas;
use model::object::volume::local_data;
use model::object::{LocalData, NodeId, Service, ServiceSpec, VolumeCopy};
use model::policy::data::{LostDataPolicy, WRITERS_LABEL, lost_data_policy};
use store::Tables;

use super::host_paths::hostnames;
use crate::http::error::ApiError;

/// Checks the services of a request. `tables` already contain their new specs.
pub fn check(tables: &Tables, specs: &[ServiceSpec]) -> Result<(), ApiError> {
    let mut users: BTreeMap<LocalData, Vec<&Service>> = BTreeMap::new();
    let placed = specs.iter().filter(|spec| !spec.mode.is_global() && replicas(spec) != Some(0));
    for service in placed.filter_map(|spec| tables.service_by_name(&spec.name)) {
        for data in local_data(&service.spec().task.container) {
            users.entry(data).or_default().push(service);
        }
    }
    let is_on_network = |data: &LocalData| {
        tables.nodes.iter().flat_map(|node| &node.description).any(|node| data.is_on_network(node))
    };
    users.retain(|data, _| !data.is_project() && !data.name().contains("{{") && !is_on_network(data));
    for (data, services) in &users {
        // Services of one group count as a single user of the data, because each replica of the group has its own copy.
        let group =
            |service: &&Service| tables.main_service(service.spec()).map_or(service.id, |main| main.id);
        if BTreeSet::from_iter(services.iter().map(group)).len() > 1 {
            check_replicas(data, services)?;
            check_constraints(tables, data, services)?;
            check_copies(tables, data, services)?;
        } else if services.iter().any(|service| declared_as_shared(service.spec()).contains(data)) {
            check_copies(tables, data, services)?;
        }
    }
    Ok(())
}

fn check_replicas(data: &LocalData, services: &[&Service]) -> Result<(), ApiError> {
    let has_own_copies = |service: &&&Service| {
        replicas(service.spec()) > Some(1) && exclusive_data(service, service.spec(), 2).contains(data)
    };
    let Some(replicated) = services.iter().find(has_own_copies) else { return Ok(()) };
    Err(ApiError::conflict(format!(
        "{} share the {data}, but each replica of {} needs its own copy. If the replicas can safely write to the same \
         files, add `{WRITERS_LABEL}: many` to its `deploy.labels`. Otherwise, add `:ro` to its mount, or use one replica",
        names(services),
        replicated.name()
    )))
}

/// A service that fits on no node can still wait for a new node, so it is no reason for a refusal.
fn check_constraints(tables: &Tables, data: &LocalData, services: &[&Service]) -> Result<(), ApiError> {
    let suitable = |service: &&Service| -> BTreeSet<NodeId> {
        tables.nodes.iter().filter(|node| fits(node, service.spec()).is_ok()).map(|node| node.id).collect()
    };
    let common =
        services.iter().map(suitable).filter(|nodes| !nodes.is_empty()).reduce(|one, other| &one & &other);
    if common.is_none_or(|nodes| !nodes.is_empty()) {
        return Ok(());
    }
    Err(ApiError::conflict(format!(
        "{} share the {data}, so they must run on one node, but no node meets all their constraints. Change the \
         constraints. If they only read files of the project, add `:ro` to all mounts",
        names(services)
    )))
}

fn check_copies(tables: &Tables, data: &LocalData, services: &[&Service]) -> Result<(), ApiError> {
    let is_used = |copy: &VolumeCopy| {
        services.iter().any(|service| {
            let mut slots = copy.users.get(service.name()).into_iter().flatten();
            slots.any(|slot| (1..=replicas(service.spec()).unwrap_or_default()).contains(slot))
        })
    };
    let nodes: BTreeSet<_> = tables
        .copies_of(data)
        .filter(|copy| !copy.is_outdated && is_used(copy))
        .map(|copy| copy.node)
        .collect();
    let is_cache =
        services.iter().all(|service| lost_data_policy(service.spec(), data) == LostDataPolicy::Empty);
    if nodes.len() <= 1 || is_cache {
        return Ok(());
    }
    Err(ApiError::conflict(format!(
        "the tasks of {} must share the {data}, but it has different files on {}. Merge them into the first replica with \
         `swarm cp`, and scale the service to 1. Then delete the other copies with `swarm volume rm --node NODE {}`",
        names(services),
        hostnames(tables, &nodes),
        data.name_in_command()
    )))
}

fn names(services: &[&Service]) -> String {
    Vec::from_iter(services.iter().map(|service| service.name())).join(", ")
}
