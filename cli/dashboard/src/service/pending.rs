//! Why tasks are pending: what each node lacks to run one more task.

use askama::Template;
use askama::filters::HtmlSafe;
use model::engine_api::service::NodeVerdict;
use model::object::{NodeAvailability, NodeState, TaskState};

use super::ServiceData;
use crate::component::{Mark, Shape, Tone};
use crate::part::Part;
use crate::{link, text};

/// Maximum number of rows for single nodes, and also for groups of nodes.
const ROWS_MAX: usize = 8;
/// Maximum number of nodes that the row of a group lists by name.
const NAMES_MAX: usize = 3;
/// Width of the longest bar in SVG units. All bars have the same scale.
const BAR_WIDTH: f64 = 340.0;

#[derive(Template)]
#[template(path = "service/pending.html")]
struct Pending {
    title: String,
    /// Amount of the scarce resource that one task reserves. Empty if no node lacks memory or processors.
    needed: String,
    resource: &'static str,
    nodes: Vec<NodeRow>,
    groups: Vec<NodeGroup>,
}

/// The row of a node that accepts tasks, and that lacks the scarce resource or could run the task.
struct NodeRow {
    link: String,
    hostname: String,
    bar: Bar,
    free: String,
    verdict: String,
}

/// A row for all nodes with the same reason, such as an unmet constraint. Nodes that lack the scarce resource have
/// their own rows instead.
#[derive(Debug, PartialEq, Eq)]
struct NodeGroup {
    names: String,
    reason: String,
    mark: Option<Mark>,
    verdict: &'static str,
}

/// A bar that shows how much of a resource is reserved on a node, and how much the pending task needs in addition.
#[derive(Template)]
#[template(
    source = r#"<svg class="fit" viewBox="0 0 340 14" preserveAspectRatio="none" role="img" aria-label="{{ label }}"><rect class="cap" width="{{ total }}" height="14" rx="2"/><rect class="kept" width="{{ kept }}" height="14" rx="2"/><rect class="need" x="{{ kept }}" y="1" width="{{ need }}" height="12" rx="1"/><path class="end" d="M{{ total }} -2v18"/></svg>"#,
    ext = "html"
)]
struct Bar {
    label: String,
    total: String,
    kept: String,
    need: String,
}

impl HtmlSafe for Bar {}

/// The resource that is insufficient on the largest number of available nodes, and the amount that one task reserves.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ScarceResource {
    Cpus(f64),
    Memory(f64),
}

impl ScarceResource {
    /// Returns the resource, processors or memory, that is insufficient on the largest number of available nodes.
    /// Returns `None` if all available nodes have enough of both.
    fn of(data: &ServiceData) -> Option<Self> {
        let reserved = data.reserved();
        let all = [Self::Memory(reserved.memory_bytes as f64), Self::Cpus(reserved.cpus)];
        let lacking = |resource: &Self| {
            let nodes = data.explanation.nodes.iter().filter(|node| accepts_tasks(node));
            nodes.filter(|node| resource.free(node) < resource.needed()).count()
        };
        all.into_iter().filter(|resource| lacking(resource) > 0).max_by_key(lacking)
    }

    fn needed(self) -> f64 {
        match self {
            Self::Cpus(needed) | Self::Memory(needed) => needed,
        }
    }

    fn free(self, node: &NodeVerdict) -> f64 {
        match self {
            Self::Cpus(_) => node.free_cpus,
            Self::Memory(_) => node.free_memory_bytes as f64,
        }
    }

    fn total(self, node: &NodeVerdict) -> f64 {
        match self {
            Self::Cpus(_) => node.cpus,
            Self::Memory(_) => node.memory_bytes as f64,
        }
    }

    fn format(self, amount: f64) -> String {
        match self {
            Self::Cpus(_) => format!("{} CPU", text::rate(amount)),
            Self::Memory(_) => text::bytes(amount.max(0.0) as u64),
        }
    }
}

/// Returns `true` if the node is ready and active. Only a lack of resources or an unmet requirement can then prevent a
/// task from running there.
fn accepts_tasks(node: &NodeVerdict) -> bool {
    node.state == NodeState::Ready && node.availability == NodeAvailability::Active
}

/// Returns the part of the page that explains why tasks are pending, or `None` if no task waits for a node.
pub fn part(data: &ServiceData) -> Option<Part> {
    let explanation = &data.explanation;
    let first = explanation.waiting.iter().find(|task| task.state == TaskState::Pending)?;
    if explanation.nodes.is_empty() {
        return None;
    }
    let pending = explanation.waiting.iter().filter(|task| task.state == TaskState::Pending).count();
    let scarce = ScarceResource::of(data);
    let has_row = |node: &&NodeVerdict| {
        accepts_tasks(node)
            && scarce.is_some_and(|scarce| node.suitable || scarce.free(node) < scarce.needed())
    };
    let (rows, others): (Vec<&NodeVerdict>, Vec<&NodeVerdict>) = explanation.nodes.iter().partition(has_row);
    let rows = scarce.map(|scarce| node_rows(&rows, scarce)).unwrap_or_default();
    let template = Pending {
        title: match pending {
            1 => {
                format!("Why {} is pending", data.task_name((!data.kind().is_global()).then_some(first.slot)))
            }
            _ => "Why tasks are pending".into(),
        },
        needed: scarce.map(|scarce| scarce.format(scarce.needed())).unwrap_or_default(),
        resource: if matches!(scarce, Some(ScarceResource::Cpus(_))) { "processors" } else { "memory" },
        nodes: rows,
        groups: groups(&others),
    };
    Some(Part::new("pending", &template))
}

fn node_rows(nodes: &[&NodeVerdict], scarce: ScarceResource) -> Vec<NodeRow> {
    let needed = scarce.needed();
    let end = |node: &&NodeVerdict| scarce.total(node).max(scarce.total(node) - scarce.free(node) + needed);
    let scale = BAR_WIDTH / nodes.iter().map(end).fold(f64::MIN_POSITIVE, f64::max);
    let width = |amount: f64| format!("{:.1}", amount.max(0.0) * scale);
    let row = |node: &&NodeVerdict| {
        let free = scarce.free(node);
        let total = scarce.total(node);
        let amounts = [total - free, total, needed].map(|amount| scarce.format(amount));
        NodeRow {
            link: link::node(&node.node_id),
            hostname: node.hostname.clone(),
            bar: Bar {
                label: format!("{} of {} reserved, {} needed", amounts[0], amounts[1], amounts[2]),
                total: width(total),
                kept: width(total - free),
                need: width(needed),
            },
            free: scarce.format(free),
            verdict: if node.suitable {
                "Yes".into()
            } else {
                format!("No, {} short", scarce.format(needed - free))
            },
        }
    };
    nodes.iter().take(ROWS_MAX).map(row).collect()
}

/// Combines nodes with the same reason into one row.
fn groups(nodes: &[&NodeVerdict]) -> Vec<NodeGroup> {
    let mut groups: Vec<(String, Vec<&NodeVerdict>)> = Vec::new();
    for node in nodes {
        let reason = node.reasons.join(", ");
        match groups.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, nodes)) => nodes.push(node),
            None => groups.push((reason, vec![node])),
        }
    }
    let group = |(reason, nodes): (String, Vec<&NodeVerdict>)| {
        let names: Vec<&str> = nodes.iter().take(NAMES_MAX).map(|node| node.hostname.as_str()).collect();
        let more = nodes.len().saturating_sub(NAMES_MAX);
        NodeGroup {
            names: names.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() },
            reason,
            verdict: if nodes[0].suitable { "Yes" } else { "No" },
            mark: (nodes[0].state == NodeState::Down).then(|| Mark::new(Shape::CrossedSquare, Tone::Bad)),
        }
    };
    groups.into_iter().map(group).take(ROWS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    #[test]
    fn each_node_shows_what_it_lacks() {
        let html = part(&sample::pending()).expect("a task is pending").to_html();
        for text in [
            "Why worker.4 is pending",
            "8.0 GiB needed",
            "No, 2.0 GiB short",
            "manager1, manager2",
            "disk == ssd",
            "node is down",
        ] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains("NaN"), "{html}");
        assert_eq!(part(&sample::running()), None);
    }

    #[test]
    fn scarce_resource_is_the_one_that_most_nodes_lack() {
        let mut data = sample::pending();
        assert_eq!(ScarceResource::of(&data), Some(ScarceResource::Memory(f64::from(8 << 10) * 1_048_576.0)));
        data.explanation.nodes.iter_mut().for_each(|node| node.free_memory_bytes = 64 << 30);
        assert_eq!(ScarceResource::of(&data), None);
        data.explanation.nodes.iter_mut().for_each(|node| node.free_cpus = 0.5);
        assert_eq!(ScarceResource::of(&data), Some(ScarceResource::Cpus(2.0)));
    }

    #[test]
    fn nodes_with_the_same_reason_share_a_row() {
        let node = |number: u32| NodeVerdict {
            hostname: format!("n{number}"),
            state: NodeState::Ready,
            reasons: vec!["missing runtime: container".into()],
            ..NodeVerdict::default()
        };
        let nodes: Vec<NodeVerdict> = (1..=1000).map(node).collect();
        let groups = groups(&nodes.iter().collect::<Vec<_>>());
        assert_eq!(groups.len(), 1);
        assert_eq!(groups[0].names, "n1, n2, n3 and 997 more");
    }
}
