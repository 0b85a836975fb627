//! Finds out which resource the waiting tasks of a service lack, and with which smaller reservation they would fit.
//!
//! Pure. Users see the result as advice, so checking some of the nodes is sufficient in a large cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Node, NodeId, Service};
use store::Tables;

use super::filter::{first_failure, static_failure};
use super::needs::Needs;
use super::nodes::NodeEntry;

/// If no node has enough free memory or processors for the waiting tasks of a service, Swarm suggests a smaller
/// reservation. This is the maximum number of nodes that it checks for the suggestion.
const RESERVATION_ADVICE_NODES_MAX: usize = 100;

const MIB: i64 = 1 << 20;

/// A resource that prevents the waiting tasks of a service from getting a node. All amounts are in bytes of memory, or
/// in billionths of a CPU.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceShortage {
    pub resource: ReservedResource,
    /// Amount that each task reserves.
    pub reserved: i64,
    /// Among the checked nodes that meet all other requirements, the node with the largest free amount of the resource.
    pub node: NodeId,
    /// Free amount of the resource on `node`.
    pub free: i64,
    /// A smaller reservation per task with which all waiting tasks fit, if there is one. It is at least about half of
    /// the current reservation, because tasks are unlikely to manage with much less.
    pub fitting: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservedResource {
    Memory,
    Cpus,
}

/// Free resources of the nodes, computed when they are first needed.
#[derive(Default)]
pub struct FreeResources(BTreeMap<NodeId, NodeEntry>);

/// Free amount of one resource on a node that meets all other requirements of a task.
struct NodeRoom {
    node: NodeId,
    free: i128,
    /// How many more tasks of the service the node accepts if its free resources are ignored. `u64::MAX` for no limit.
    tasks_max: u64,
}

impl FreeResources {
    /// Returns the resource that prevents `waiting` tasks of a service from getting a node. Returns `None` if there is
    /// another reason, or if several resources are missing, on the same node or on different ones.
    pub fn shortage(&mut self, tables: &Tables, service: &Service, waiting: u64) -> Option<ResourceShortage> {
        let needs = Needs::of(service.spec());
        if needs.nano_cpus == 0 && needs.memory_bytes == 0 {
            return None;
        }
        let suitable = tables.nodes.iter().filter(|node| static_failure(&needs, node).is_none());
        let suitable: Vec<_> = suitable.take(RESERVATION_ADVICE_NODES_MAX).collect();
        let mut own_tasks: BTreeMap<NodeId, u32> = BTreeMap::new();
        let own = tables.tasks_of_service(service.id).filter(|task| task.is_on_node() && task.should_run());
        own.filter_map(|task| task.node).for_each(|node| *own_tasks.entry(node).or_default() += 1);
        let resources = [ReservedResource::Memory, ReservedResource::Cpus].into_iter();
        let mut shortages = resources.filter_map(|resource| {
            let (reserved, others) = resource.separate(&needs);
            let room = |node: &&Arc<Node>| {
                let entry = self.entry(tables, node);
                let tasks = own_tasks.get(&node.id).copied().unwrap_or_default();
                let fits = first_failure(&others, None, entry, tasks).is_none();
                let tasks_max = match others.replicas_max_per_node {
                    _ if !others.host_ports.is_empty() => 1,
                    0 => u64::MAX,
                    most => most.saturating_sub(tasks.into()),
                };
                fits.then(|| NodeRoom { node: node.id, free: resource.free(entry).max(0), tasks_max })
            };
            let rooms: Vec<NodeRoom> = suitable.iter().filter_map(room).collect();
            let largest = rooms.iter().max_by_key(|room| room.free)?;
            let is_short = reserved > 0 && largest.free < i128::from(reserved);
            is_short.then(|| ResourceShortage {
                resource,
                reserved,
                node: largest.node,
                free: i64::try_from(largest.free).unwrap_or(i64::MAX),
                fitting: fitting(resource, reserved, &rooms, waiting),
            })
        });
        shortages.next().filter(|_| shortages.next().is_none())
    }

    pub(super) fn entry(&mut self, tables: &Tables, node: &Node) -> &NodeEntry {
        self.0.entry(node.id).or_insert_with(|| with_tasks(tables, node))
    }
}

impl ReservedResource {
    /// Returns the reserved amount of this resource, and all other requirements.
    fn separate(self, needs: &Needs) -> (i64, Needs) {
        match self {
            Self::Memory => (needs.memory_bytes, Needs { memory_bytes: 0, ..needs.clone() }),
            Self::Cpus => (needs.nano_cpus, Needs { nano_cpus: 0, ..needs.clone() }),
        }
    }

    fn free(self, entry: &NodeEntry) -> i128 {
        match self {
            Self::Memory => entry.free_memory_bytes(),
            Self::Cpus => entry.free_nano_cpus(),
        }
    }

    /// Suggested reservations are a multiple of this amount.
    fn unit(self) -> i64 {
        match self {
            Self::Memory => MIB,
            Self::Cpus => 100_000_000,
        }
    }
}

/// Returns the placement entry of a node with the resources that its tasks use.
fn with_tasks(tables: &Tables, node: &Node) -> NodeEntry {
    let mut entry = NodeEntry::of(node);
    for task in tables.tasks_on_node(node.id).filter(|task| task.is_on_node()) {
        let needs = Needs::of_task(tables, task);
        entry.load.add(needs.as_ref(), task.granted.as_deref().unwrap_or_default(), task.should_run());
    }
    entry
}

/// Returns the largest round amount below `reserved` with which `waiting` tasks fit into `rooms`.
fn fitting(resource: ReservedResource, reserved: i64, rooms: &[NodeRoom], waiting: u64) -> Option<i64> {
    let unit = resource.unit();
    let fits = |units: i64| {
        let tasks = |room: &NodeRoom| {
            let tasks = room.free / i128::from(units.saturating_mul(unit));
            u64::try_from(tasks).unwrap_or(u64::MAX).min(room.tasks_max)
        };
        rooms.iter().map(tasks).fold(0, u64::saturating_add) >= waiting
    };
    let smallest = (reserved / 2 / unit).max(1);
    let mut too_large = reserved / unit;
    let mut fitting = smallest;
    if fitting >= too_large || !fits(fitting) {
        return None;
    }
    while too_large - fitting > 1 {
        let middle = fitting + (too_large - fitting) / 2;
        if fits(middle) {
            fitting = middle;
        } else {
            too_large = middle;
        }
    }
    // Keep the highest bits of an amount of memory: users expect 3.5 GiB rather than 3,788 MiB.
    let rounded = match resource {
        ReservedResource::Memory => fitting & !((1 << fitting.ilog2().saturating_sub(2)) - 1),
        ReservedResource::Cpus => fitting,
    };
    Some(rounded.max(smallest) * unit)
}
