//! Converts the changes of the daemon's state to orders for the traffic process.
//!
//! A daemon that has just started knows less than the traffic process that it adopts. The feed therefore only sends
//! what the daemon knows, and only removes what it has seen disappear.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use model::map_changes::map_changes;
use model::object::{ServiceId, TaskId};
use model::wire::http::{HttpDomain, HttpTable};
use model::wire::mesh::MeshUpdate;
use tokio::sync::watch;
use traffic::orders::{LocalTask, TaskLocation, TrafficOrder};
use traffic::table::MeshTable;

use super::listeners::ListenerFiles;
use super::{KnownNodes, MeshState};

/// Maximum number of services, endpoints or tasks in one order.
const ORDER_ITEMS_MAX: usize = 1_000;

/// An order and its files.
pub(super) type PreparedOrder = (TrafficOrder, Arc<Vec<OwnedFd>>);

/// The sources of the orders, each with what has been sent of it.
pub(super) struct OrderFeed {
    nodes: (watch::Receiver<KnownNodes>, Option<KnownNodes>),
    table: (watch::Receiver<Arc<MeshTable>>, Option<Arc<MeshTable>>),
    routes: (watch::Receiver<Arc<HttpTable>>, Option<Arc<HttpTable>>),
    containers: (watch::Receiver<u64>, BTreeMap<TaskId, Vec<IpAddr>>),
    locations: (watch::Receiver<BTreeMap<TaskId, TaskLocation>>, BTreeMap<TaskId, TaskLocation>),
    listeners: (watch::Receiver<ListenerFiles>, ListenerFiles),
    /// Whether a manager had responded when all tasks were last sent. `None` before they were sent.
    sent_tasks: Option<bool>,
}

impl OrderFeed {
    /// Creates a feed for a traffic process that has the listeners `open`.
    pub fn new(inner: &MeshState, open: ListenerFiles) -> Self {
        Self {
            nodes: (inner.nodes.subscribe(), None),
            table: (inner.table.clone(), None),
            routes: (inner.agent.shared.http.subscribe(), None),
            containers: (inner.containers.changed(), BTreeMap::new()),
            locations: (inner.locations.subscribe(), BTreeMap::new()),
            listeners: (inner.listeners.subscribe(), open),
            sent_tasks: None,
        }
    }

    /// Waits until `next_orders` may return orders. Cancel safe.
    pub async fn changed(&mut self, inner: &MeshState) {
        tokio::select! {
            () = inner.agent.mesh_tasks_changed() => {}
            () = inner.agent.wait_for_mesh(), if self.table.1.is_none() => {}
            Ok(()) = self.nodes.0.changed() => {}
            Ok(()) = self.table.0.changed() => {}
            Ok(()) = self.routes.0.changed() => {}
            Ok(()) = self.containers.0.changed() => {}
            Ok(()) = self.locations.0.changed() => {}
            Ok(()) = self.listeners.0.changed() => {}
        }
    }

    /// Returns the orders for all changes. Listeners come last, so that their first connections find everything else.
    pub fn next_orders(&mut self, inner: &MeshState) -> Vec<PreparedOrder> {
        let listeners = self.listeners.0.borrow_and_update().clone();
        self.containers.0.mark_unchanged();
        let mut containers: BTreeMap<TaskId, Vec<IpAddr>> = BTreeMap::new();
        inner
            .containers
            .all()
            .into_iter()
            .for_each(|(address, task)| containers.entry(task).or_default().push(address));
        containers.values_mut().for_each(|addresses| addresses.sort());

        let mut orders = Vec::new();
        self.add_nodes(&mut orders);
        self.add_table(inner, &mut orders);
        self.add_routes(&mut orders);
        self.add_tasks(inner, &mut orders);
        let mut changed = changed_entries(&self.containers.1, &containers);
        let removed = self.containers.1.keys().filter(|task| !containers.contains_key(task));
        changed.extend(removed.map(|task| (*task, Vec::new())));
        orders.extend(in_parts(&changed, TrafficOrder::Containers));
        self.containers.1 = containers;
        let locations = self.locations.0.borrow_and_update().clone();
        let mut changed = changed_entries(&self.locations.1, &locations);
        changed.retain(|(_, location)| !location.addresses.addresses.is_empty());
        orders.extend(in_parts(&changed, TrafficOrder::Locations));
        self.locations.1 = locations;

        let sent = std::mem::replace(&mut self.listeners.1, listeners.clone());
        let mut opened = Vec::new();
        for (id, _, files) in map_changes(&sent, &listeners) {
            match files {
                Some(files) => opened.push((TrafficOrder::Listen(*id), files.0.clone())),
                None => orders.push(TrafficOrder::Close(*id)),
            }
        }
        let without_files = orders.into_iter().map(|order| (order, Arc::default()));
        without_files.chain(opened).collect()
    }

    fn add_nodes(&mut self, orders: &mut Vec<TrafficOrder>) {
        let (source, sent) = &mut self.nodes;
        let Some(now) =
            Some(source.borrow_and_update()).filter(|now| sent.as_ref() != Some(now)).map(|now| now.clone())
        else {
            return;
        };
        let is_first = sent.is_none();
        let before = sent.replace(now.clone()).unwrap_or_default();
        orders.extend(
            now.identity.filter(|now| before.identity.as_ref() != Some(now)).map(TrafficOrder::Identity),
        );
        orders.extend((now.denied != before.denied).then_some(TrafficOrder::Deny(now.denied)));
        orders.extend((is_first || now.is_cut != before.is_cut).then_some(TrafficOrder::Cut(now.is_cut)));
        orders.extend(in_parts(&changed_entries(&before.addresses, &now.addresses), TrafficOrder::Nodes));
    }

    fn add_table(&mut self, inner: &MeshState, orders: &mut Vec<TrafficOrder>) {
        let is_known = inner.agent.knows_mesh();
        let table = self.table.0.borrow_and_update().clone();
        if !is_known || self.table.1.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &table)) {
            return;
        }
        let before = self.table.1.replace(table.clone());
        let MeshUpdate { services, services_removed, endpoints, endpoints_removed } =
            difference(before.as_deref().unwrap_or(&MeshTable::default()), &table);
        let part = TrafficOrder::TablePart;
        let none = MeshUpdate::default;
        orders.push(part(MeshUpdate { services_removed, endpoints_removed, ..none() }));
        orders.extend(in_parts(&services, |services| part(MeshUpdate { services, ..none() })));
        orders.extend(in_parts(&endpoints, |endpoints| part(MeshUpdate { endpoints, ..none() })));
        orders.push(TrafficOrder::TableEnd { is_whole: before.is_none() });
    }

    /// The routes are known as soon as the services are, because the leader sends them first.
    fn add_routes(&mut self, orders: &mut Vec<TrafficOrder>) {
        let routes = self.routes.0.borrow_and_update().clone();
        if self.table.1.is_none() || self.routes.1.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &routes)) {
            return;
        }
        let before = self.routes.1.replace(routes.clone());
        orders.extend(routes.parts_since(before.as_deref()).into_iter().map(TrafficOrder::Routes));
        // A route makes the tasks of its service reachable, so `add_tasks` must check all of them.
        let before = before.unwrap_or_default();
        if map_changes(&before.domains, &routes.domains)
            .any(|(_, old, new)| services_of(old) != services_of(new))
        {
            self.sent_tasks = None;
        }
    }

    fn add_tasks(&mut self, inner: &MeshState, orders: &mut Vec<TrafficOrder>) {
        // If the journal was lost, the daemon does not know the running tasks until a manager responds.
        let is_known = self.table.1.is_some();
        let is_whole = self.sent_tasks.replace(is_known) != Some(is_known);
        let tasks = inner.agent.take_mesh_tasks(is_whole);
        if is_whole && is_known {
            orders
                .push(TrafficOrder::KeepTasks(tasks.iter().map(|(task, _)| *task).collect::<BTreeSet<_>>()));
        }
        orders.extend(in_parts(&tasks, TrafficOrder::Tasks));
        // `survey` finds the locations of the tasks that can receive connections.
        let is_reachable = |task: &LocalTask| {
            let is_routed = || self.routes.1.iter().any(|table| table.has_routes_of(task.service));
            task.has_started
                && (!task.published.is_empty() || !task.client.networks.is_empty() || is_routed())
        };
        inner.locations.send_if_modified(|locations| {
            let mut is_changed = false;
            for (id, task) in &tasks {
                is_changed |= match task.as_ref().is_some_and(is_reachable) {
                    true if locations.contains_key(id) => false,
                    true => locations.insert(*id, TaskLocation::default()).is_none(),
                    false => locations.remove(id).is_some(),
                };
            }
            is_changed
        });
    }
}

fn services_of(domain: Option<&Arc<HttpDomain>>) -> BTreeSet<ServiceId> {
    domain.into_iter().flat_map(|domain| &domain.routes).map(|route| route.service).collect()
}

/// Returns the update that converts `before` to `now`.
fn difference(before: &MeshTable, now: &MeshTable) -> MeshUpdate {
    let mut update = MeshUpdate::default();
    for (id, earlier, known) in now.changes_since(before) {
        let Some(known) = known else {
            update.services_removed.push(*id);
            continue;
        };
        if earlier.is_none_or(|earlier| earlier.service != known.service) {
            update.services.push(known.service.clone());
        }
        let changed =
            known.endpoints.iter().filter(|one| earlier.and_then(|all| all.endpoint(one.task)) != Some(one));
        update.endpoints.extend(changed.cloned());
        let tasks = earlier.into_iter().flat_map(|earlier| &earlier.endpoints).map(|one| one.task);
        update.endpoints_removed.extend(tasks.filter(|task| known.endpoint(*task).is_none()));
    }
    update
}

fn changed_entries<K: Ord + Copy, V: PartialEq + Clone>(
    before: &BTreeMap<K, V>,
    now: &BTreeMap<K, V>,
) -> Vec<(K, V)> {
    let changed = now.iter().filter(|(key, value)| before.get(key) != Some(value));
    changed.map(|(key, value)| (*key, value.clone())).collect()
}

fn in_parts<T: Clone>(items: &[T], order: impl Fn(Vec<T>) -> TrafficOrder) -> Vec<TrafficOrder> {
    items.chunks(ORDER_ITEMS_MAX).map(|part| order(part.to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use traffic::table::MeshChange;
    use traffic::testing::{endpoint, service, table};

    fn any_table() -> impl Strategy<Value = MeshTable> {
        let services = prop::collection::btree_map(1..4u128, 80..82u16, 0..4);
        let endpoints = prop::collection::btree_map(0..9u128, (1..3u128, any::<bool>()), 0..9);
        (services, endpoints).prop_map(|(services, endpoints)| {
            let services: Vec<_> = services.into_iter().map(|(id, port)| service(id, port)).collect();
            let one = |(task, (node, is_leaving))| endpoint(task, task % 3 + 1, node, is_leaving);
            table(&services, &endpoints.into_iter().map(one).collect::<Vec<_>>())
        })
    }

    proptest! {
        #[test]
        fn difference_converts_one_table_to_the_other(before in any_table(), now in any_table()) {
            let mut change = MeshChange::default();
            change.add(difference(&before, &now));
            prop_assert_eq!(before.with(&change, false), now);
        }
    }
}
