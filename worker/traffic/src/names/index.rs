//! Keeps the indexes of a `Zone` in step with its services.
//!
//! Pure.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use model::object::ServiceId;
use model::wire::mesh::{RoutedEndpoint, RoutedService};

use super::{AddressOwner, Zone};
use crate::table::KnownService;

impl Zone {
    /// Adds or replaces these services.
    pub fn add_services<'a>(&mut self, services: impl Iterator<Item = &'a Arc<KnownService>>) {
        services.for_each(|known| self.set(known.service.id, Some(known)));
    }

    /// Adds or replaces a service, or removes it if `known` is `None`.
    pub fn set(&mut self, id: ServiceId, known: Option<&Arc<KnownService>>) {
        let before = match known {
            Some(known) => self.services.insert(id, known.clone()),
            None => self.services.remove(&id),
        };
        let before = before.as_deref();
        let now = known.map(Arc::as_ref);
        for name in before.into_iter().flat_map(|before| names(&before.service)) {
            take_out(&mut self.by_name, &name, &id);
        }
        for name in now.into_iter().flat_map(|now| names(&now.service)) {
            self.by_name.entry(name).or_default().insert(id);
        }
        for hostname in before.into_iter().flat_map(hostnames) {
            take_out(&mut self.by_hostname, hostname, &id);
        }
        for hostname in now.into_iter().flat_map(hostnames) {
            self.by_hostname.entry(hostname.clone()).or_default().insert(id);
        }
        for (address, owner) in before.into_iter().flat_map(|before| addresses_without(before, now)) {
            take_out(&mut self.by_address, &address, &owner);
        }
        for (address, owner) in now.into_iter().flat_map(|now| addresses_without(now, before)) {
            self.by_address.entry(address).or_default().insert(owner);
        }
    }
}

/// Returns the entries of a service and its tasks for the index `by_address`. Skips tasks that have the same addresses
/// in `other`, the previous or next version of the service, because their entries can stay: an update often changes
/// only one of thousands of tasks.
fn addresses_without<'a>(
    known: &'a KnownService,
    other: Option<&'a KnownService>,
) -> impl Iterator<Item = (IpAddr, AddressOwner)> + 'a {
    let id = known.service.id;
    let is_other = move |endpoint: &&RoutedEndpoint| {
        let same = other.and_then(|other| other.endpoint(endpoint.task));
        same.is_none_or(|same| same.addresses != endpoint.addresses)
    };
    let of_tasks = known.endpoints.iter().filter(is_other).flat_map(move |endpoint| {
        endpoint.addresses.iter().map(move |(_, address)| (*address, AddressOwner::Task(id, endpoint.task)))
    });
    let vips = known.service.networks.iter().filter_map(|attachment| attachment.vip);
    vips.map(move |address| (address, AddressOwner::Service(id))).chain(of_tasks)
}

/// Returns the name of a service and its aliases on all networks, in lower case.
fn names(service: &RoutedService) -> impl Iterator<Item = String> {
    let aliases = service.networks.iter().flat_map(|attachment| &attachment.aliases);
    std::iter::once(&service.name).chain(aliases).map(|name| name.to_ascii_lowercase())
}

fn hostnames(known: &KnownService) -> impl Iterator<Item = &String> {
    known.endpoints.iter().map(|endpoint| &endpoint.hostname).filter(|hostname| !hostname.is_empty())
}

fn take_out<K: std::hash::Hash + Eq, V: Ord>(sets: &mut HashMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}
