//! Free resources of each node, and a list of recent node changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;
use std::sync::Arc;

use model::object::resources::{GenericGrant, GenericStock};
use model::object::{Node, NodeId, TaskId};

use super::ids::ById;
use super::needs::{HostPort, Needs};
use super::reserved::ReservationSums;

/// Maximum number of node changes that the scheduler remembers, to update its sorted node lists. A list that has missed
/// more changes is created again from all nodes.
const PLACING_NODE_CHANGES_MAX: usize = 1 << 16;

/// Index of a node in `NodeTable`, valid while the node exists or has tasks. Indexes are reused, so they must not be
/// displayed, and must not determine the order of nodes.
pub type NodeIndex = u32;

#[derive(Clone, Debug)]
pub struct NodeEntry {
    pub id: NodeId,
    /// The node object, or `None` if the node was removed from the cluster, but tasks still refer to it.
    pub node: Option<Arc<Node>>,
    /// Position of the node in `NodeTable::order`, the list of all nodes of the cluster, sorted by ID.
    pub position: usize,
    nano_cpus: i64,
    memory_bytes: i64,
    pub load: NodeLoad,
    /// Tasks that may only run on this node, and are not assigned yet.
    pub pinned: BTreeSet<TaskId>,
}

/// Resources of a node that its tasks use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Number of tasks that use resources of the node, including tasks that should stop.
    pub held: u32,
    /// Number of tasks that are assigned to the node and are not about to stop.
    pub tasks: u32,
    pub reserved: ReservationSums,
    ports: BTreeMap<HostPort, u32>,
    generic: BTreeMap<Box<str>, GenericUse>,
}

/// Use of one kind of generic resource: the amount that tasks use by count, and for each named resource, the number of
/// tasks that use it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct GenericUse {
    count: u64,
    names: BTreeMap<Box<str>, u32>,
}

impl NodeEntry {
    fn new(id: NodeId) -> Self {
        Self {
            id,
            node: None,
            position: 0,
            nano_cpus: 0,
            memory_bytes: 0,
            load: NodeLoad::default(),
            pinned: BTreeSet::new(),
        }
    }

    /// Creates the placement entry of a node, without the load of the tasks that run there.
    pub fn of(node: &Node) -> Self {
        let mut entry = Self::new(node.id);
        entry.set(Some(&Arc::new(node.clone())));
        entry
    }

    fn set(&mut self, node: Option<&Arc<Node>>) {
        let resources = node.and_then(|node| node.description.as_ref()).map(|described| &described.resources);
        (self.nano_cpus, self.memory_bytes) =
            resources.map_or((0, 0), |resources| (resources.nano_cpus, resources.memory_bytes));
        self.node = node.cloned();
    }

    pub fn has_room(&self, needs: &Needs) -> bool {
        (needs.nano_cpus == 0 || i128::from(needs.nano_cpus) <= self.free_nano_cpus())
            && (needs.memory_bytes == 0 || i128::from(needs.memory_bytes) <= self.free_memory_bytes())
            && needs.generic.iter().all(|(kind, request)| {
                request.amount() <= self.free_generic(kind)
                    && request.names.iter().all(|name| self.has_free(kind, name))
            })
    }

    /// Lists the required resources that the node lacks, each with the requested and the free amount.
    pub fn shortage(&self, needs: &Needs) -> String {
        fn amount(what: &str, requested: impl Display, free: impl Display) -> String {
            format!("{what}: {requested} requested, {free} free")
        }
        let cpus = |nano: i128| nano.max(0) as f64 / 1e9;
        let size = |bytes: i128| {
            let (unit, name) = if bytes >= 1 << 30 { (1 << 30, "GiB") } else { (1 << 20, "MiB") };
            format!("{} {name}", (bytes.max(0) as f64 / f64::from(unit) * 10.0).round() / 10.0)
        };
        let mut short = Vec::new();
        if i128::from(needs.nano_cpus) > self.free_nano_cpus() && needs.nano_cpus > 0 {
            short.push(amount("CPUs", cpus(needs.nano_cpus.into()), cpus(self.free_nano_cpus())));
        }
        if i128::from(needs.memory_bytes) > self.free_memory_bytes() && needs.memory_bytes > 0 {
            let requested = needs.memory_bytes.into();
            let free = self.free_memory_bytes();
            short.push(amount("memory", size(requested), size(free)));
        }
        for (kind, request) in &needs.generic {
            let requested = request.amount();
            let free = self.free_generic(kind);
            if requested > free {
                short.push(amount(kind, requested, free));
            }
            let missing = request.names.iter().filter(|name| !self.has_free(kind, name));
            short.extend(missing.map(|name| format!("{kind} {name}: not free")));
        }
        short.join(", ")
    }

    /// Selects the generic resources that a task with these requirements gets on the node. If the node names its
    /// resources, the task gets the names that it requests, and in addition as many free ones as it requests by number.
    /// Returns `None` if the task requests no generic resources.
    pub fn grants(&self, needs: &Needs) -> Option<Box<[GenericGrant]>> {
        let grants = needs.generic.iter().filter_map(|(kind, request)| {
            let stock = match self.stock(kind)? {
                GenericStock::Count(_) => GenericStock::Count(request.amount()),
                GenericStock::Named(names) => {
                    let count = usize::try_from(request.count).unwrap_or(usize::MAX);
                    let others = names.difference(&request.names).filter(|name| self.has_free(kind, name));
                    GenericStock::Named(request.names.iter().chain(others.take(count)).cloned().collect())
                }
            };
            Some(GenericGrant { kind: kind.as_ref().into(), stock })
        });
        let grants: Box<[GenericGrant]> = grants.collect();
        (!grants.is_empty()).then_some(grants)
    }

    /// Returns a message about the first generic resource that a task was granted and that the node no longer has.
    /// Returns `None` if the node still has all of them.
    pub fn missing(&self, granted: &[GenericGrant]) -> Option<String> {
        let is_there = |grant: &&GenericGrant| match (&grant.stock, self.stock(&grant.kind)) {
            (GenericStock::Named(names), Some(GenericStock::Named(there))) => names.is_subset(there),
            (GenericStock::Count(_) | GenericStock::Named(_), Some(_)) => {
                grant.stock.amount() <= self.free_generic(&grant.kind)
            }
            (GenericStock::Count(_) | GenericStock::Named(_), None) => false,
        };
        let lost = granted.iter().find(|grant| !is_there(grant))?;
        Some(format!("{}: granted resources are no longer available", lost.kind))
    }

    /// Returns the sum of the shares of CPUs and memory that would stay free next to a task, in millionths.
    pub fn free_share_with(&self, needs: &Needs) -> u32 {
        let share = |free: i128, reserved: i64, total: i64| {
            (free - i128::from(reserved)).max(0) * 1_000_000 / i128::from(total.max(1))
        };
        let cpus = share(self.free_nano_cpus(), needs.nano_cpus, self.nano_cpus);
        let memory = share(self.free_memory_bytes(), needs.memory_bytes, self.memory_bytes);
        u32::try_from(cpus + memory).unwrap_or(u32::MAX)
    }

    /// Returns the sum of the shares of its reservations and ports that a task would lack, in millionths.
    pub fn missing_share(&self, needs: &Needs) -> i128 {
        let amounts = [
            (needs.nano_cpus.into(), self.free_nano_cpus()),
            (needs.memory_bytes.into(), self.free_memory_bytes()),
        ];
        let generic = needs
            .generic
            .iter()
            .map(|(kind, request)| (request.amount().into(), self.free_generic(kind).into()));
        let ports = needs.host_ports.iter().map(|port| (1, i128::from(!self.load.uses_port(port))));
        let all = amounts.into_iter().chain(generic).chain(ports);
        all.filter(|(wanted, _)| *wanted > 0)
            .map(|(wanted, free): (i128, i128)| (wanted - free).max(0) * 1_000_000 / wanted)
            .sum()
    }

    pub fn free_nano_cpus(&self) -> i128 {
        i128::from(self.nano_cpus) - self.load.reserved.nano_cpus
    }

    pub fn free_memory_bytes(&self) -> i128 {
        i128::from(self.memory_bytes) - self.load.reserved.memory_bytes
    }

    /// Returns the free amount of a kind of generic resource. A node can switch from counted to named resources, so
    /// both sorts of use are subtracted.
    fn free_generic(&self, kind: &str) -> u64 {
        let Some(stock) = self.stock(kind) else { return 0 };
        let Some(used) = self.load.generic.get(kind) else { return stock.amount() };
        match stock {
            GenericStock::Count(amount) => {
                amount.saturating_sub(used.count).saturating_sub(used.names.len() as u64)
            }
            GenericStock::Named(names) => {
                let free = names.iter().filter(|name| !used.names.contains_key(name.as_str())).count();
                (free as u64).saturating_sub(used.count)
            }
        }
    }

    /// Returns `true` if the node has this named resource, and no task uses it.
    fn has_free(&self, kind: &str, name: &str) -> bool {
        let is_used = || self.load.generic.get(kind).is_some_and(|used| used.names.contains_key(name));
        matches!(self.stock(kind), Some(GenericStock::Named(names)) if names.contains(name)) && !is_used()
    }

    fn stock(&self, kind: &str) -> Option<&GenericStock> {
        self.node.as_ref()?.description.as_ref()?.resources.generic.get(kind)
    }

    /// Returns `true` if the node was removed and no task refers to it any more, so that its entry can be deleted.
    fn is_idle(&self) -> bool {
        self.node.is_none() && self.load.held == 0 && self.pinned.is_empty()
    }
}

impl NodeLoad {
    pub fn add(&mut self, needs: Option<&Needs>, grants: &[GenericGrant], wanted: bool) {
        self.held += 1;
        self.tasks += u32::from(wanted);
        if let Some(needs) = needs {
            self.reserved.nano_cpus += i128::from(needs.nano_cpus);
            self.reserved.memory_bytes += i128::from(needs.memory_bytes);
            needs.host_ports.iter().for_each(|port| *self.ports.entry(*port).or_default() += 1);
        }
        for grant in grants {
            let used = self.generic.entry(grant.kind.as_str().into()).or_default();
            match &grant.stock {
                GenericStock::Count(amount) => used.count = used.count.saturating_add(*amount),
                GenericStock::Named(names) => {
                    names.iter().for_each(|name| *used.names.entry(name.as_str().into()).or_default() += 1);
                }
            }
        }
    }

    /// Subtracts the resources of a task from the node's load. The arguments must be the same as in the earlier call of
    /// `add`.
    pub fn remove(&mut self, needs: Option<&Needs>, grants: &[GenericGrant], wanted: bool) {
        self.held -= 1;
        self.tasks -= u32::from(wanted);
        if let Some(needs) = needs {
            self.reserved.nano_cpus -= i128::from(needs.nano_cpus);
            self.reserved.memory_bytes -= i128::from(needs.memory_bytes);
            needs.host_ports.iter().for_each(|port| decrement(&mut self.ports, port));
        }
        for grant in grants {
            let Some(used) = self.generic.get_mut(grant.kind.as_str()) else { continue };
            match &grant.stock {
                GenericStock::Count(amount) => used.count = used.count.saturating_sub(*amount),
                GenericStock::Named(names) => {
                    names.iter().for_each(|name| decrement(&mut used.names, name.as_str()));
                }
            }
            if *used == GenericUse::default() {
                self.generic.remove(grant.kind.as_str());
            }
        }
    }

    pub fn uses_port(&self, port: &HostPort) -> bool {
        self.ports.contains_key(port)
    }
}

/// Decrements the count for `key` and removes the entry at zero.
pub fn decrement<K: Ord + std::borrow::Borrow<Q>, Q: Ord + ?Sized>(counts: &mut BTreeMap<K, u32>, key: &Q) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

/// A change of a node. `properties_changed` is `false` if only the load of the node has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeTouch {
    pub node: NodeIndex,
    pub properties_changed: bool,
}

/// Version of the node table: the number of changes so far, and how often nodes were added or removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeTableVersion {
    pub membership: u64,
    touch: u64,
}

/// All nodes with their free resources.
#[derive(Clone, Debug, Default)]
pub struct NodeTable {
    entries: Vec<NodeEntry>,
    free: Vec<NodeIndex>,
    by_id: HashMap<NodeId, NodeIndex, ById>,
    /// All nodes of the cluster, sorted by ID. Omits removed nodes to which tasks still refer. Only up to date after a
    /// call of `update_order`.
    order: Vec<NodeIndex>,
    is_settled: bool,
    /// Incremented when a node is added or removed, because this changes the positions of other nodes.
    membership: u64,
    /// The most recent node changes. Changes with a number below `first_touch` were dropped.
    touches: Vec<NodeTouch>,
    first_touch: u64,
}

impl NodeTable {
    pub fn find(&self, id: NodeId) -> Option<(NodeIndex, &NodeEntry)> {
        self.by_id.get(&id).map(|index| (*index, &self.entries[*index as usize]))
    }

    pub fn number(&self, id: NodeId) -> Option<NodeIndex> {
        self.by_id.get(&id).copied()
    }

    pub fn entry(&self, index: NodeIndex) -> &NodeEntry {
        &self.entries[index as usize]
    }

    /// Returns the entries by their index, including unused ones.
    pub fn entries(&self) -> &[NodeEntry] {
        &self.entries
    }

    pub fn entry_mut(&mut self, index: NodeIndex) -> &mut NodeEntry {
        &mut self.entries[index as usize]
    }

    /// Returns the index of a node in the node table. If the table has no entry for the node, creates it.
    pub fn index_of(&mut self, id: NodeId) -> NodeIndex {
        if let Some(index) = self.by_id.get(&id) {
            return *index;
        }
        let index = match self.free.pop() {
            Some(index) => {
                self.entries[index as usize] = NodeEntry::new(id);
                index
            }
            None => {
                self.entries.push(NodeEntry::new(id));
                (self.entries.len() - 1) as NodeIndex
            }
        };
        self.by_id.insert(id, index);
        index
    }

    /// Removes the entry of a node if the node was removed from the cluster and no task refers to it.
    pub fn forget_if_idle(&mut self, index: NodeIndex) {
        let id = self.entry(index).id;
        let is_idle = self.entry(index).is_idle();
        if is_idle && self.by_id.remove(&id).is_some() {
            self.free.push(index);
        }
    }

    /// Replaces the node object. Returns `false` if no property has changed that matters for the placement.
    pub fn set(&mut self, index: NodeIndex, node: Option<&Arc<Node>>) -> bool {
        let entry = &mut self.entries[index as usize];
        let came_or_went = entry.node.is_some() != node.is_some();
        let is_same = match (&entry.node, node) {
            (None, None) => true,
            (Some(before), Some(after)) => Arc::ptr_eq(before, after) || is_same_to_tasks(before, after),
            (Some(_), None) | (None, Some(_)) => false,
        };
        entry.set(node);
        if is_same {
            return false;
        }
        if came_or_went {
            self.is_settled = false;
            self.membership += 1;
        }
        self.touch(NodeTouch { node: index, properties_changed: true });
        true
    }

    /// Sorts the nodes again if nodes were added or removed.
    pub fn update_order(&mut self) {
        if std::mem::replace(&mut self.is_settled, true) {
            return;
        }
        let present = |index: &NodeIndex| self.entries[*index as usize].node.is_some();
        let mut order: Vec<NodeIndex> = self.by_id.values().copied().filter(present).collect();
        order.sort_unstable_by_key(|index| self.entries[*index as usize].id);
        for (position, index) in order.iter().enumerate() {
            self.entries[*index as usize].position = position;
        }
        self.order = order;
    }

    /// Returns all nodes of the cluster, sorted by ID, as of the last call of `update_order`.
    pub fn order(&self) -> &[NodeIndex] {
        &self.order
    }

    pub fn touch(&mut self, touch: NodeTouch) {
        if self.touches.len() >= PLACING_NODE_CHANGES_MAX {
            let forgotten = self.touches.len() / 2;
            self.touches.drain(..forgotten);
            self.first_touch += forgotten as u64;
        }
        self.touches.push(touch);
    }

    /// Returns the current version of the table, which `touches_since` accepts later.
    pub fn seen(&self) -> NodeTableVersion {
        NodeTableVersion { membership: self.membership, touch: self.first_touch + self.touches.len() as u64 }
    }

    /// Returns the node changes since `seen`. Returns `None` if some of them were dropped, or if nodes were added or
    /// removed.
    pub fn touches_since(&self, seen: NodeTableVersion) -> Option<&[NodeTouch]> {
        let from = seen.touch.checked_sub(self.first_touch)?;
        if seen.membership != self.membership {
            return None;
        }
        self.touches.get(usize::try_from(from).ok()?..)
    }
}

/// Returns `true` if the scheduler treats both versions of the node the same.
fn is_same_to_tasks(one: &Node, other: &Node) -> bool {
    one.spec == other.spec
        && one.status.state == other.status.state
        && one.status.addr == other.status.addr
        && one.description == other.description
}
