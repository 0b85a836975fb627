//! Load that `/swarm/x/overview` shows: current values of all nodes, and short histories of some services. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::engine_api::load::Load;
use model::object::{NodeId, ServiceId};
use model::time::Monotonic;
use serde::{Deserialize, Serialize};

use super::windows::LoadWindows;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OverviewLoad {
    /// Nodes with recent measurements.
    pub nodes: BTreeMap<NodeId, NodeUsage>,
    pub services: BTreeMap<ServiceId, ServiceTrend>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeUsage {
    pub cpus: Option<f64>,
    pub memory_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceTrend {
    /// Current load, or `None` if no task was measured recently.
    pub load: Option<Load>,
    /// New connections per second in each of the last intervals, oldest first. `failures` contains the failed
    /// connections per second in the same intervals. The intervals are the same for all services.
    pub connections: Vec<f64>,
    pub failures: Vec<f64>,
}

/// Returns the load of all nodes and of the given services.
pub fn overview(windows: &LoadWindows, services: &[ServiceId], now: Monotonic) -> OverviewLoad {
    let nodes = windows.current_nodes(now).map(|(node, values)| {
        let load = values.to_api();
        (node, NodeUsage { cpus: load.cpus, memory_bytes: load.memory_bytes })
    });
    let wanted: BTreeSet<ServiceId> = services.iter().copied().collect();
    let sums = windows.service_sums(now, |service| wanted.contains(&service));
    let intervals = windows.complete_intervals(now);
    let trend = |service: ServiceId| {
        let history = windows.history_of_service(service);
        let loads: Vec<Load> = match history {
            Some(history) => history.means(intervals.clone()).map(|mean| mean.to_api()).collect(),
            None => intervals.clone().map(|_| Load::default()).collect(),
        };
        ServiceTrend {
            load: sums.get(&service).map(|sum| sum.values.to_api()),
            connections: loads.iter().map(|load| load.new_connections_per_second).collect(),
            failures: loads.iter().map(|load| load.failed_connections_per_second).collect(),
        }
    };
    OverviewLoad {
        nodes: nodes.collect(),
        services: wanted.iter().map(|service| (*service, trend(*service))).collect(),
    }
}
