//! Estimates where the tasks of a node go if it is drained.
//!
//! Follows the scheduler: among the nodes that match the constraints and have enough free resources, it prefers nodes
//! with few tasks of the service, and then with few tasks. Platforms, plugins, host ports and recent failures are
//! ignored.

use std::collections::BTreeMap;

use model::engine_api::convert::node_spec_from_api;
use model::engine_api::node::Node as ApiNode;
use model::engine_api::overview::NodeOverview;
use model::object::node::{EngineDescription, NodeDescription, Platform};
use model::object::placement::Constraint;
use model::object::{Node, NodeAvailability, NodeRole, NodeState};

use super::tasks::NodeTask;
use super::{NodePageData, names};
use crate::component::{Mark, Shape, Tone};
use crate::task::Reserved;
use crate::text;

/// What happens to a task if its node is drained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrainEffect<'a> {
    Moves {
        to: &'a str,
    },
    /// The task stops, because no other node accepts tasks.
    NoNode,
    /// The task stops until another node can run it. `reason` describes why no other node can run it now.
    Waits {
        reason: String,
    },
    /// The task ends without a replacement, because its service is global and runs one task per active node.
    Ends,
}

impl DrainEffect<'_> {
    pub fn describe(&self) -> (Option<Mark>, String) {
        let stops = |reason: &str| (Some(Mark::new(Shape::Triangle, Tone::Warn)), format!("Stops: {reason}"));
        match self {
            Self::Moves { to } => (Some(Mark::new(Shape::Arrow, Tone::Plain)), (*to).into()),
            Self::NoNode => stops("no other node accepts tasks"),
            Self::Waits { reason } => stops(reason),
            Self::Ends => (None, "Stops: runs once per node".into()),
        }
    }
}

/// Another node that could run the tasks. The free resources decrease with each task that the estimate places on this
/// node.
struct Candidate<'a> {
    node: &'a NodeOverview,
    /// The node in the format that `Constraint::matches` needs. `None` if no task has constraints.
    object: Option<Node>,
    free_cpus: f64,
    free_memory_bytes: u64,
    tasks: u64,
    tasks_by_service: BTreeMap<&'a str, u64>,
}

/// Estimates for each task what happens to it if the node is drained.
pub fn estimate<'a>(data: &'a NodePageData, tasks: &[NodeTask<'a>]) -> Vec<DrainEffect<'a>> {
    let is_open = |node: &&NodeOverview| {
        node.id != data.node.id
            && node.state == NodeState::Ready
            && node.availability == NodeAvailability::Active
    };
    let mut candidates: Vec<Candidate<'a>> =
        data.overview.nodes.iter().filter(is_open).map(|node| Candidate::new(node, &data.nodes)).collect();
    tasks.iter().map(|task| place(task, &mut candidates)).collect()
}

fn place<'a>(task: &NodeTask<'a>, candidates: &mut [Candidate<'a>]) -> DrainEffect<'a> {
    if task.is_global() {
        return DrainEffect::Ends;
    }
    if candidates.is_empty() {
        return DrainEffect::NoNode;
    }
    let waits = |reason: String| DrainEffect::Waits { reason };
    if let Some(data) = task.task.bound_data() {
        return waits(format!("the {data} is on this node"));
    }
    let placement = task.task.spec.placement.as_ref();
    let constraints = placement.map_or(&[][..], |placement| &placement.constraints);
    let mut fitting: Vec<&mut Candidate<'a>> =
        candidates.iter_mut().filter(|candidate| candidate.meets(constraints)).collect();
    if fitting.is_empty() {
        return waits(format!("no other node has {}", constraints.join(", ")));
    }
    let Reserved { cpus, memory_bytes } = Reserved::of(&task.task.spec);
    fitting.retain(|candidate| candidate.has_room(cpus, memory_bytes));
    if fitting.is_empty() {
        let wanted = [
            (cpus > 0.0).then(|| format!("{cpus} CPUs")),
            (memory_bytes > 0).then(|| text::bytes(memory_bytes)),
        ];
        let wanted: Vec<String> = wanted.into_iter().flatten().collect();
        return waits(format!("no other node has {} free", wanted.join(" and ")));
    }
    let per_node_max = placement.map_or(0, |placement| placement.max_replicas);
    fitting.retain(|candidate| per_node_max == 0 || candidate.tasks_of(task.service) < per_node_max);
    let Some(best) = fitting
        .into_iter()
        .min_by_key(|candidate| (candidate.tasks_of(task.service), candidate.tasks, &candidate.node.id))
    else {
        return waits(format!("the other nodes already run {}", text::count(per_node_max, "task")));
    };
    best.tasks += 1;
    *best.tasks_by_service.entry(task.service).or_default() += 1;
    best.free_cpus -= cpus;
    best.free_memory_bytes = best.free_memory_bytes.saturating_sub(memory_bytes);
    DrainEffect::Moves { to: &best.node.hostname }
}

impl<'a> Candidate<'a> {
    fn new(node: &'a NodeOverview, nodes: &[ApiNode]) -> Self {
        let mut tasks_by_service = BTreeMap::new();
        node.tasks.iter().for_each(|task| *tasks_by_service.entry(&*task.service).or_default() += 1);
        Self {
            node,
            object: nodes.iter().find(|described| described.id == node.id).and_then(to_object),
            free_cpus: node.cpus - node.reserved_cpus,
            free_memory_bytes: node.memory_bytes.saturating_sub(node.reserved_memory_bytes),
            tasks: node.running_tasks,
            tasks_by_service,
        }
    }

    fn tasks_of(&self, service: &str) -> u64 {
        self.tasks_by_service.get(service).copied().unwrap_or_default()
    }

    fn meets(&self, constraints: &[String]) -> bool {
        let meets = |text: &String| {
            Constraint::parse(text)
                .is_ok_and(|constraint| self.object.as_ref().is_some_and(|object| constraint.matches(object)))
        };
        constraints.iter().all(meets)
    }

    fn has_room(&self, cpus: f64, memory_bytes: u64) -> bool {
        const ROUNDING: f64 = 1e-6;
        (cpus == 0.0 || cpus <= self.free_cpus + ROUNDING)
            && (memory_bytes == 0 || memory_bytes <= self.free_memory_bytes)
    }
}

/// Converts a node of the API into the format that `Constraint::matches` needs. Omits properties that constraints
/// cannot compare.
fn to_object(node: &ApiNode) -> Option<Node> {
    let mut object = Node::new(node.id.parse().ok()?, NodeRole::Worker, NodeAvailability::Active);
    object.spec = node_spec_from_api(node.spec.clone()).ok()?;
    object.status.addr.clone_from(&node.status.addr);
    let platform = &node.description.platform;
    object.description = Some(NodeDescription {
        hostname: node.description.hostname.clone(),
        platform: Platform { architecture: platform.architecture.clone(), os: platform.os.clone() },
        engine: EngineDescription { labels: node.description.engine.labels.clone(), ..Default::default() },
        ..NodeDescription::default()
    });
    Some(object)
}

/// Describes what a drain does to all tasks of the node. The confirmation dialog shows this text.
pub fn summary(tasks: &[NodeTask<'_>], effects: &[DrainEffect<'_>]) -> String {
    let with = |matches: fn(&DrainEffect<'_>) -> bool| -> Vec<&NodeTask<'_>> {
        tasks.iter().zip(effects).filter(|(_, effect)| matches(effect)).map(|(task, _)| task).collect()
    };
    let moved = with(|effect| matches!(effect, DrainEffect::Moves { .. }));
    let stranded = with(|effect| matches!(effect, DrainEffect::NoNode));
    let waiting = with(|effect| matches!(effect, DrainEffect::Waits { .. }));
    let ended = with(|effect| matches!(effect, DrainEffect::Ends));
    let count = |tasks: &[&NodeTask<'_>]| text::count(tasks.len() as u64, "task");
    let listed = |tasks: &[&NodeTask<'_>]| names(tasks.iter().copied());
    #[rustfmt::skip]
    let sentences = [
        (&stranded,     format!("This is the last node that accepts tasks. Stops {} until another node does.", listed(&stranded))),
        (&moved,        format!("Moves {} to other nodes.", count(&moved))),
        (&waiting,      format!("Stops {}, which cannot run elsewhere.", listed(&waiting))),
        (&ended,        format!("Ends {} of services that run on every node.", count(&ended))),
    ];
    let sentences: Vec<String> =
        sentences.into_iter().filter(|(tasks, _)| !tasks.is_empty()).map(|(_, sentence)| sentence).collect();
    if sentences.is_empty() {
        "The node has no tasks, and receives no new ones.".into()
    } else {
        sentences.join(" ")
    }
}
