//! Predicts whether the tasks of a service get a node, with the filters that the placement itself uses.

use std::collections::BTreeMap;

use model::object::{AccessRole, Node, NodeId, Service, ServiceMode, ServiceSpec};
use model::policy::stack::DOCKER_SOCKET_LABEL;
use store::Tables;

use super::explain::describe_rejection;
use super::filter::{NodeFilter, explain_failure, first_failure, static_failure, unfit};
use super::needs::Needs;
use super::nodes::NodeEntry;
use super::shortage::FreeResources;

/// Returns `true` if the node could run a task with this spec if the node were available and had no other tasks.
pub fn could_run(node: &Node, spec: &ServiceSpec) -> bool {
    let needs = Needs::of(spec);
    node.description.is_none() || unfit(&needs, node).is_none() && NodeEntry::of(node).has_room(&needs)
}

/// Describes the nodes that a global service skips only because their users are no admins. The user has not excluded them.
pub fn skipped_nodes(tables: &Tables, service: &Service) -> Option<String> {
    let spec = service.spec();
    let is_global = matches!(spec.mode, ServiceMode::Global | ServiceMode::GlobalJob);
    if !is_global || spec.task.container.granted_role() != Some(AccessRole::Admin) {
        return None;
    }
    let needs = Needs { admin_access: false, ..Needs::of(spec) };
    let is_skipped = |node: &Node| !node.has_admin_access() && unfit(&needs, node).is_none();
    let skipped = tables.nodes.iter().filter(|node| is_skipped(node)).count();
    (skipped > 0).then(|| {
        format!(
            "it skips {skipped} of {} nodes, because tasks with the role admin need a manager, or a node with the label \
             swarm.access=admin. An agent for each node needs {DOCKER_SOCKET_LABEL}=engine in `deploy.labels` instead",
            tables.nodes.len()
        )
    })
}

/// Nodes that fail the same filter, with the details about the one that has the most free memory.
#[derive(Default)]
struct RejectedNodes {
    count: u32,
    closest: Option<(i128, String)>,
}

impl FreeResources {
    /// Returns a warning if tasks of the service fit on no node, next to the current tasks of other services.
    pub fn forecast(&mut self, tables: &Tables, service: &Service) -> Option<String> {
        let wanted = match service.spec().mode {
            ServiceMode::Replicated { replicas } => replicas,
            // Room for one task is enough in these modes. A job also completes if its tasks run one after the other.
            ServiceMode::Global | ServiceMode::GlobalJob | ServiceMode::ReplicatedJob { .. } => 1,
        };
        let Some(warning) = self.forecast_tasks(tables, service, wanted, false) else {
            return skipped_nodes(tables, service);
        };
        Some(match service.spec().policy().placement.priority {
            1.. => format!("{warning}. Tasks with a lower priority make room, if this helps"),
            _ => warning,
        })
    }

    /// Returns a warning if `wanted` further tasks of the service do not fit next to all current tasks.
    pub fn forecast_additional(&mut self, tables: &Tables, service: &Service, wanted: u64) -> Option<String> {
        self.forecast_tasks(tables, service, wanted, true)
    }

    fn forecast_tasks(
        &mut self,
        tables: &Tables,
        service: &Service,
        wanted: u64,
        keeps_own: bool,
    ) -> Option<String> {
        let needs = Needs::of_new_task(tables, service);
        let uses_resources = needs.reserves() || !needs.host_ports.is_empty();
        let mut own_tasks: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for task in tables
            .tasks_of_service(service.id)
            .filter(|task| (uses_resources || keeps_own) && task.is_on_node())
        {
            task.node.into_iter().for_each(|node| own_tasks.entry(node).or_default().push(task));
        }
        let mut rejected: BTreeMap<NodeFilter, RejectedNodes> = BTreeMap::new();
        let mut left = wanted;
        for node in tables.nodes.iter() {
            let mut entry =
                if uses_resources { self.entry(tables, node).clone() } else { NodeEntry::of(node) };
            let mut tasks = 0;
            for task in own_tasks.remove(&node.id).unwrap_or_default() {
                if keeps_own {
                    tasks += if task.should_run() { 1 } else { 0 };
                    continue;
                }
                let reserved = Needs::of_task(tables, task);
                let granted = task.granted.as_deref().unwrap_or_default();
                entry.load.remove(reserved.as_ref(), granted, task.should_run());
            }
            let properties = static_failure(&needs, node);
            while left > 0 && first_failure(&needs, properties, &entry, tasks).is_none() {
                if !uses_resources && needs.replicas_max_per_node == 0 {
                    return None;
                }
                let granted = entry.grants(&needs).unwrap_or_default();
                entry.load.add(Some(&needs), &granted, true);
                left -= 1;
                tasks += 1;
            }
            let failure = explain_failure(&needs, &entry, node, tasks).filter(|_| left > 0)?;
            let nodes = rejected.entry(failure.filter).or_default();
            nodes.count += 1;
            nodes.closest = nodes.closest.take().max(Some((entry.free_memory_bytes(), failure.detail)));
        }
        let describe = |(filter, nodes): (NodeFilter, RejectedNodes)| {
            let (_, detail) = nodes.closest.unwrap_or_default();
            format!("{} ({detail})", describe_rejection(filter, nodes.count))
        };
        let reasons: Vec<String> = rejected.into_iter().map(describe).collect();
        let tasks = match left {
            _ if left == wanted => "its tasks fit".into(),
            1 => format!("1 of its {wanted} tasks fits"),
            _ => format!("{left} of its {wanted} tasks fit"),
        };
        (!reasons.is_empty()).then(|| format!("{tasks} on no node: {}", reasons.join("; ")))
    }
}
