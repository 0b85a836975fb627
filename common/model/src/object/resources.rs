//! Resources: limits and reservations of tasks, and generic resources of nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Resource limits and reservations of a task. A limit or reservation of zero means that the user did not set it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requirements {
    pub limits: ResourceLimits,
    pub reservations: ResourceReservations,
    pub swap_bytes: Option<i64>,
    pub memory_swappiness: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceLimits {
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    pub pids: i64,
}

/// Resources that the scheduler reserves on a node for a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceReservations {
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    /// Generic resources to reserve, by kind.
    pub generic: BTreeMap<String, GenericRequest>,
}

impl ResourceReservations {
    pub fn is_empty(&self) -> bool {
        self.nano_cpus == 0
            && self.memory_bytes == 0
            && self.generic.values().all(|request| request.amount() == 0)
    }
}

/// Generic resources of one kind that a task reserves.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GenericRequest {
    pub names: BTreeSet<String>,
    /// Number of resources to reserve in addition to those in `names`.
    pub count: u64,
}

impl GenericRequest {
    pub fn amount(&self) -> u64 {
        self.count.saturating_add(self.names.len() as u64)
    }
}

/// Generic resources of one kind: those that a node has, or those that are assigned to a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GenericStock {
    Count(u64),
    /// Resources with individual names, such as two GPUs.
    Named(BTreeSet<String>),
}

impl GenericStock {
    pub fn amount(&self) -> u64 {
        match self {
            GenericStock::Count(amount) => *amount,
            GenericStock::Named(names) => names.len() as u64,
        }
    }
}

/// Generic resources of one kind that are assigned to a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenericGrant {
    pub kind: String,
    pub stock: GenericStock,
}
