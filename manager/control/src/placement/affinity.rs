//! Checks which nodes meet the relations of one service to others (`relations`), while its tasks are being placed.
//!
//! Running tasks never move because of a rule. `problems::affinity` reports the rules that they no longer meet.

use std::collections::BTreeMap;

use model::object::{NodeState, Service, ServiceId, Task};
use model::policy::placement::AffinityKind;
use store::Tables;

use super::PlacementState;
use super::filter::{FilterFailure, NodeFilter};
use super::nodes::{NodeIndex, NodeTable};
use super::relations::{NodeLocation, RelationStrength, ServiceRelation, relations_of, service_of_rule};

/// The relations of one service, with the locations of the related tasks.
#[derive(Debug, Default)]
pub struct NodeAffinity {
    relations: Vec<CountedRelation>,
}

#[derive(Debug)]
struct CountedRelation {
    kind: AffinityKind,
    strength: RelationStrength,
    /// Text that identifies a required affinity rule in messages for users.
    text: String,
    is_about_itself: bool,
    /// The first task may run anywhere, because the related tasks would otherwise wait for each other.
    is_mutual: bool,
    /// For each node, by its index: the index of the first node with the same location. Empty if each node is a location.
    locations: Vec<NodeIndex>,
    /// Number of related tasks in each location.
    tasks: Vec<u32>,
    tasks_total: u32,
}

/// The nodes whose rank has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AffectedNodes {
    One,
    All,
}

impl NodeAffinity {
    pub fn of(tables: &Tables, placement: &PlacementState, service: &Service) -> Self {
        let relations = relations_of(tables, service).into_iter();
        Self {
            relations: relations
                .map(|relation| CountedRelation::new(tables, placement, service.id, &relation))
                .collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.relations.is_empty()
    }

    pub fn permits(&self, node: NodeIndex) -> bool {
        self.unmet(node, RelationStrength::Required).next().is_none()
    }

    /// Names the first required rule that the node does not meet.
    pub fn explain_failure(&self, node: NodeIndex) -> Option<FilterFailure> {
        let relation = self.unmet(node, RelationStrength::Required).next()?;
        Some(FilterFailure { filter: NodeFilter::Affinity, detail: relation.text.clone() })
    }

    pub(super) fn count_unmet(&self, node: NodeIndex, strength: RelationStrength) -> usize {
        self.unmet(node, strength).count()
    }

    pub(super) fn is_about_itself(&self) -> bool {
        self.relations.iter().any(|relation| relation.is_about_itself)
    }

    /// Counts a new task of the service itself.
    pub(super) fn add_own_task(&mut self, node: NodeIndex) -> AffectedNodes {
        let own = self.relations.iter_mut().filter(|relation| relation.is_about_itself);
        own.map(|relation| relation.add(node, 1)).max().unwrap_or(AffectedNodes::One)
    }

    /// Removes (-1) or adds (1) an assigned task of the service itself. A task must not block its own successor.
    pub(super) fn count_predecessor(&mut self, nodes: &NodeTable, task: &Task, change: i32) -> AffectedNodes {
        let Some(node) = task.node.and_then(|node| nodes.number(node)) else { return AffectedNodes::One };
        let is_wanted = task.should_run() && !task.is_being_replaced;
        let own = self.relations.iter_mut().filter(|relation| relation.is_about_itself);
        let counting = own.filter(|relation| is_wanted || relation.counts_leaving_tasks(nodes, node));
        counting.map(|relation| relation.add(node, change)).max().unwrap_or(AffectedNodes::One)
    }

    fn unmet(&self, node: NodeIndex, strength: RelationStrength) -> impl Iterator<Item = &CountedRelation> {
        self.relations.iter().filter(move |relation| relation.strength == strength && !relation.is_met(node))
    }
}

impl CountedRelation {
    fn new(
        tables: &Tables,
        placement: &PlacementState,
        own: ServiceId,
        relation: &ServiceRelation<'_>,
    ) -> Self {
        let nodes = &placement.nodes;
        let needs_own = |other: &Service| {
            let mut near = other
                .spec()
                .policy()
                .placement
                .required_rules()
                .filter(|rule| rule.kind == AffinityKind::Near);
            near.any(|rule| service_of_rule(tables, other, rule).is_some_and(|named| named.id == own))
        };
        let mut counted = Self {
            kind: relation.kind,
            strength: relation.strength,
            text: relation
                .origin
                .map(|(owner, rule)| format!("{} of service {}", rule.text, owner.name()))
                .unwrap_or_default(),
            is_about_itself: relation.other == Some(own),
            is_mutual: relation
                .other
                .and_then(|other| tables.services.get(other))
                .is_some_and(|other| needs_own(other)),
            locations: locations(nodes, relation),
            tasks: vec![0; nodes.entries().len()],
            tasks_total: 0,
        };
        let Some(other) = relation.other.and_then(|other| placement.service_number(other)) else {
            return counted;
        };
        let other = &placement.services[other];
        let leaving: Vec<_> =
            other.leaving.iter().filter(|(node, _)| counted.counts_leaving_tasks(nodes, **node)).collect();
        for (node, tasks) in other.counts.iter().chain(leaving) {
            counted.add(*node, tasks.cast_signed());
        }
        counted
    }

    fn is_met(&self, node: NodeIndex) -> bool {
        let has_tasks = self.tasks[self.location(node)] > 0;
        match self.kind {
            AffinityKind::Near => has_tasks || (self.is_mutual && self.tasks_total == 0),
            AffinityKind::Apart => !has_tasks,
        }
    }

    /// Other tasks keep their distance until a task has ended, because a failed update can keep it running.
    fn counts_leaving_tasks(&self, nodes: &NodeTable, node: NodeIndex) -> bool {
        let is_up = nodes.entry(node).node.as_ref().is_some_and(|node| node.status.state != NodeState::Down);
        self.kind == AffinityKind::Apart && is_up
    }

    fn add(&mut self, node: NodeIndex, change: i32) -> AffectedNodes {
        let location = self.location(node);
        let was_empty = self.tasks[location] == 0;
        self.tasks[location] = self.tasks[location].saturating_add_signed(change);
        self.tasks_total = self.tasks_total.saturating_add_signed(change);
        let affects_others = self.is_mutual || !self.locations.is_empty();
        if affects_others && was_empty != (self.tasks[location] == 0) {
            AffectedNodes::All
        } else {
            AffectedNodes::One
        }
    }

    fn location(&self, node: NodeIndex) -> usize {
        self.locations.get(node as usize).copied().unwrap_or(node) as usize
    }
}

fn locations(nodes: &NodeTable, relation: &ServiceRelation<'_>) -> Vec<NodeIndex> {
    if relation.topology.is_none() {
        return Vec::new();
    }
    let mut first = BTreeMap::new();
    let locations = nodes
        .entries()
        .iter()
        .map(|entry| entry.node.as_ref().map(|node| NodeLocation::of(node, relation.topology)));
    locations.zip(0..).map(|(location, index)| *first.entry(location).or_insert(index)).collect()
}
