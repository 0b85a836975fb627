//! Selects the node of a task with local data: each slot runs on a node that has its data, or waits for this node.

use model::object::task_error::{TaskCause, TaskError};
use model::object::{LocalData, NodeId, NodeState, Service};
use model::policy::data::WRITERS_LABEL;
use store::Tables;

use super::PlacementState;
use super::copies::Exclusion;
use super::data::{DataLocation, DataUsers, spec_with_data};
use super::explain::no_suitable_node;
use super::filter::{NodeFilter, explain_failure};
use super::index::NodeRanking;
use super::nodes::NodeIndex;
use super::spread::SpreadTree;
use super::turn::GroupPlacement;
use crate::nodes::problems::node_reference;

/// Maximum number of nodes for which a waiting task explains why it cannot use their copies.
const EXCLUSIONS_MAX: usize = 3;

impl PlacementState {
    pub(super) fn best_node(
        &self,
        turn: &GroupPlacement<'_>,
        ranking: &mut NodeRanking,
        location: &DataLocation,
    ) -> Option<NodeIndex> {
        match location {
            DataLocation::Split { .. } | DataLocation::Excluded { .. } => None,
            DataLocation::OnNodes { nodes, .. } => {
                let indexes = nodes.iter().filter_map(|node| self.nodes.number(*node));
                let position = |node: NodeIndex| self.nodes.entry(node).position;
                let ranked = indexes.filter_map(|node| Some((ranking.rank(position(node))?, node)));

                ranked.min().map(|(_, node)| node)
            }
            DataLocation::Anywhere { excluded } => {
                let excluded: Vec<_> = excluded.keys().filter_map(|node| self.nodes.number(*node)).collect();
                excluded.iter().for_each(|node| ranking.hide(self.nodes.entry(*node).position));
                let view = turn.view(&self.nodes, &self.services);
                let best = if turn.needs.spread_over.is_empty() {
                    ranking.best()
                } else {
                    SpreadTree::new(&view, ranking).choose().or_else(|| ranking.best())
                };
                excluded.into_iter().for_each(|node| ranking.update(&view, node));
                best.map(|position| self.nodes.order()[position])
            }
        }
    }

    pub(super) fn waiting_reason(
        &self,
        turn: &GroupPlacement<'_>,
        ranking: &NodeRanking,
        tables: &Tables,
        location: &DataLocation,
    ) -> TaskError {
        let reason = match location {
            DataLocation::Anywhere { excluded } if ranking.passing() > 0 => {
                let is_suitable = |node: NodeId| {
                    let position = self.nodes.number(node).map(|index| self.nodes.entry(index).position);
                    position.is_some_and(|position| ranking.rank(position).is_some())
                };
                let suitable = excluded.iter().filter(|(node, _)| is_suitable(**node)).take(EXCLUSIONS_MAX);
                let reasons: Vec<_> =
                    suitable.map(|(node, why)| describe_exclusion(tables, why, *node)).collect();
                if reasons.is_empty() {
                    return no_suitable_node(ranking);
                }
                reasons.join("; ")
            }
            DataLocation::Anywhere { .. } => return no_suitable_node(ranking),
            DataLocation::OnNodes { nodes, data } => match nodes.first() {
                Some(node) => self.unavailable(turn, tables, data, *node),
                None => return no_suitable_node(ranking),
            },
            DataLocation::Excluded { node, exclusion } => describe_exclusion(tables, exclusion, *node),
            DataLocation::Split { .. } => describe_split(tables, location),
        };
        TaskError::new(TaskCause::WaitingForData, format!("no suitable node ({reason})"))
    }

    /// Describes why the node with the data of a task cannot run the task.
    fn unavailable(
        &self,
        turn: &GroupPlacement<'_>,
        tables: &Tables,
        data: &LocalData,
        node: NodeId,
    ) -> String {
        let found = self.nodes.number(node).map(|index| (index, self.nodes.entry(index)));
        let failure = found.and_then(|(index, entry)| {
            let tasks = self.tasks_of_service(turn.service, index);
            explain_failure(&turn.needs, entry, entry.node.as_ref()?, tasks)
                .or_else(|| turn.affinity.explain_failure(index))
        });
        let reason = match failure {
            None => "node was removed from the cluster".into(),
            Some(failure) if failure.filter == NodeFilter::Ready => failure.detail,
            Some(failure) => failure.to_string(),
        };
        format!("the {data} is on {}: {reason}", hostname_of_copy(tables, data, node))
    }
}

/// Describes for which node a task waits because of its data: `waits for node2, which is down and has the volume shop_data`.
pub fn awaited_data_text(tables: &Tables, data: &LocalData, node: NodeId) -> String {
    let state = match tables.nodes.get(node) {
        None => "was removed from the cluster".into(),
        Some(found) if found.status.state == NodeState::Ready => {
            format!("has the availability {}", found.spec.availability)
        }
        Some(found) => format!("is {}", found.status.state),
    };
    format!("waits for {}, which {state} and has the {data}", hostname_of_copy(tables, data, node))
}

fn describe_exclusion(tables: &Tables, exclusion: &Exclusion, node: NodeId) -> String {
    let hostname = tables.hostname_or_id(node);
    match exclusion {
        Exclusion::Outdated(data) => format!("{hostname} has an outdated copy of the {data}"),
        Exclusion::Copying(data) => match tables.copy_on(data, node).and_then(|copy| tables.active_job(copy))
        {
            Some(job) if job.kind.backup_target().is_none() => {
                format!("the {data} is moving to {}", tables.hostname_or_id(job.target))
            }
            _ => format!("the {data} is being backed up or restored"),
        },
        Exclusion::OfSlot(data, slot) => format!(
            "the {data} on {hostname} belongs to {slot}, and replicas only share it with the label {WRITERS_LABEL}=many"
        ),
        Exclusion::Unrecorded(data, doubtful) => {
            let nodes = doubtful.iter().filter_map(|node| tables.nodes.get(*node));
            let nodes = Vec::from_iter(nodes.map(|node| node_reference(tables, node))).join(", ");
            format!(
                "an earlier cluster has left the {data} on {nodes}, and its latest state is unknown. Select a copy with `swarm \
                 volume accept {name} --node NODE`. To start empty, run `docker volume rm {name}` on each of these nodes",
                name = data.name_in_command()
            )
        }
        Exclusion::UnsuitableFor(service) => {
            format!("{service} shares the data, and cannot run on {hostname}")
        }
    }
}

/// Returns the services that can no longer run on one node with all services that share their data, with the reason.
pub fn split_groups<'a>(
    tables: &Tables,
    services: impl Iterator<Item = &'a Service>,
) -> Vec<(&'a Service, String)> {
    let mut with_data = services.filter(|service| spec_with_data(service.spec()).is_some()).peekable();
    if with_data.peek().is_none() {
        return Vec::new();
    }
    let users = DataUsers::of_services(tables);
    let split = with_data.filter_map(|service| Some((service, users.split_of_group(tables, service)?)));
    split.map(|(service, split)| (service, describe_split(tables, &split))).collect()
}

/// Returns the hostname of a node with a copy, also if the node was removed from the cluster.
fn hostname_of_copy(tables: &Tables, data: &LocalData, node: NodeId) -> String {
    let recorded = || tables.copies_of(data).find(|copy| copy.node == node).map(|copy| copy.hostname.clone());
    match tables.nodes.get(node) {
        Some(node) => node.hostname_or_id(),
        None => recorded().unwrap_or_else(|| node.to_string()),
    }
}

/// Describes why no node has all data of a task.
pub fn describe_split(tables: &Tables, location: &DataLocation) -> String {
    let DataLocation::Split { first, second } = location else { return String::new() };
    let name = |(data, node): &(LocalData, NodeId)| {
        format!("the {data} is on {}", hostname_of_copy(tables, data, *node))
    };
    let text = format!("{}, but {}", name(first), name(second));
    // Only volumes can move.
    let ((data, from), (_, to)) =
        if matches!(second.0, LocalData::Volume(_)) { (second, first) } else { (first, second) };
    let can_move = matches!(data, LocalData::Volume(_)) && tables.is_ready(*from) && tables.is_ready(*to);
    let Some(target) = tables.nodes.get(*to).filter(|_| can_move) else { return text };
    let (name, node) = (data.name_in_command(), node_reference(tables, target));
    if tables.copy_on(data, *to).is_some_and(|copy| copy.is_outdated && !copy.is_standby) {
        return format!(
            "{text}. If no task has used the {data} since it left {node}, return to the copy there with `swarm volume recover \
             {name} --node {node}`. Otherwise, delete that copy, and run `swarm volume move {name} --to {node}`"
        );
    }
    format!("{text}. Move the volume with `swarm volume move {name} --to {node}`")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::{VolumeCopy, VolumeCopyId};

    use super::*;
    use crate::problems::testing::TestView;

    #[test]
    fn volume_is_brought_to_the_folder_of_its_task() {
        let mut view = TestView::new(1, 1);
        let volume = LocalData::Volume("data".into());
        let split = DataLocation::Split {
            first: (volume.clone(), NodeId(1)),
            second: (LocalData::Folder("/srv/a".into()), NodeId(2)),
        };
        let command =
            |view: &TestView| describe_split(&view.tables, &split).split('`').nth(1).map(str::to_owned);
        assert_eq!(command(&view).as_deref(), Some("swarm volume move data --to n2"));
        let earlier = VolumeCopy { is_outdated: true, ..VolumeCopy::new(VolumeCopyId(1), volume, NodeId(2)) };
        view.tables.set(earlier.id, Some(Arc::new(earlier)));
        assert_eq!(command(&view).as_deref(), Some("swarm volume recover data --node n2"));
    }
}
