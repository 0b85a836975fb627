//! Decides which nodes change to which version, and in which order. Pure.

use anyhow::{Context, bail, ensure};
use install::Version;
use model::engine_api::node::Node;
use model::engine_api::program::ProgramStatus;

#[derive(Clone, Debug)]
pub struct NodeProgram {
    pub id: String,
    pub name: String,
    pub version: Version,
    pub status: ProgramStatus,
}

#[derive(Debug)]
pub struct UpgradeStep {
    pub node: NodeProgram,
    pub to: Version,
}

impl NodeProgram {
    fn newest_of_last_switch(&self) -> Option<Version> {
        let switch = self.status.last_switch.as_ref()?;
        [&switch.from, &switch.to].into_iter().filter_map(|version| Version::parse(version).ok()).max()
    }
}

impl UpgradeStep {
    /// Returns the versions whose files the node needs.
    pub fn uploads(&self) -> Vec<&Version> {
        let new = (self.to > self.node.version).then_some(&self.to);
        new.into_iter().chain(self.node.status.needs_current_package.then_some(&self.node.version)).collect()
    }
}

/// Only a user may select an older version (`is_requested`). Otherwise, an outdated list of releases would undo an upgrade.
pub fn upgrade(nodes: &[NodeProgram], to: &Version, is_requested: bool) -> anyhow::Result<Vec<UpgradeStep>> {
    let step = |node: &NodeProgram| {
        ensure!(
            node.version < *to || (is_requested && node.status.previous == to.to_string()),
            "version {to} is older than version {} of node {}. Nodes only return to their previous program, with \
             `swarm upgrade --undo`",
            node.version,
            node.name
        );
        Ok(UpgradeStep { node: node.clone(), to: to.clone() })
    };
    nodes.iter().filter(|node| node.version != *to).map(step).collect()
}

/// Returns the steps that undo the newest upgrade, and the nodes that have its version but no previous program. Nodes that
/// this upgrade has not changed keep their version, although they may have a previous program from an earlier upgrade.
pub fn undo(nodes: &[NodeProgram]) -> anyhow::Result<(Vec<UpgradeStep>, Vec<&NodeProgram>)> {
    let reports = nodes.iter().filter_map(|node| Some((node.newest_of_last_switch()?, &node.name)));
    let (newest, reporter) = reports.max().context("there is no upgrade to undo")?;
    let mut steps = Vec::new();
    let mut staying = Vec::new();
    for node in nodes.iter().filter(|node| node.version == newest) {
        match node.status.previous.parse() {
            Ok(to) => steps.push(UpgradeStep { node: node.clone(), to }),
            Err(_) => staying.push(node),
        }
    }
    if steps.is_empty() && staying.is_empty() {
        let previous = &nodes[0].status.previous;
        let is_common = !previous.is_empty() && nodes.iter().all(|node| node.status.previous == *previous);
        let earlier = is_common
            .then(|| format!(". To undo the upgrade before it, run `swarm upgrade --to {previous}`"));
        bail!(
            "nothing to undo: the last upgrade of node {reporter} was to {newest}, which no node runs{}",
            earlier.unwrap_or_default()
        );
    }
    Ok((steps, staying))
}

/// Removes the next step: workers come first, and the current leader last.
pub fn take_next(steps: &mut Vec<UpgradeStep>, nodes: &[Node]) -> Option<UpgradeStep> {
    let managers: Vec<_> =
        nodes.iter().filter_map(|node| Some((&node.id, node.manager_status.as_ref()?.leader))).collect();
    let is_leader =
        |step: &UpgradeStep| managers.iter().find(|(id, _)| **id == step.node.id).map(|(_, leads)| *leads);
    let (index, _) = steps.iter().enumerate().min_by_key(|(_, step)| (is_leader(step), &step.node.name))?;
    Some(steps.remove(index))
}

#[cfg(test)]
mod tests {
    use model::engine_api::node::ManagerStatus;
    use model::engine_api::program::ProgramSwitch;

    use super::*;

    /// A node that has changed successfully from one major version to another.
    fn node(name: &str, from: u64, to: u64) -> NodeProgram {
        let text = |major| format!("{major}.0.0");
        let status = ProgramStatus {
            previous: if from < to { text(from) } else { String::new() },
            last_switch: (from != to).then(|| ProgramSwitch {
                from: text(from),
                to: text(to),
                ..Default::default()
            }),
            ..Default::default()
        };
        NodeProgram { id: name.into(), name: name.into(), version: Version::new(to, 0, 0), status }
    }

    #[test]
    fn undo_only_reverts_the_newest_upgrade() {
        let nodes = [node("upgraded", 2, 3), node("not reached", 1, 2), node("new", 3, 3)];
        let (steps, staying) = undo(&nodes).unwrap();
        assert!(matches!(&steps[..], [step] if step.node.name == "upgraded" && step.to.major == 2));
        assert!(matches!(staying[..], [node] if node.name == "new"));
        assert!(undo(&[node("undone", 3, 2), node("not reached", 1, 2)]).is_err());
        let mut returned = node("returned", 1, 2);
        returned.status.last_switch = node("", 2, 3).status.last_switch;
        assert!(undo(&[returned]).unwrap_err().to_string().ends_with("--to 1.0.0`"));
    }

    #[test]
    fn node_that_prevents_an_undo_is_named() {
        let error = undo(&[node("honest", 2, 3), node("liar", 99, 3)]).unwrap_err().to_string();
        assert!(error.contains("node liar was to 99.0.0"), "{error}");
    }

    #[test]
    fn outdated_list_of_releases_undoes_nothing() {
        let plan =
            |major, is_requested| upgrade(&[node("a", 2, 3)], &Version::new(major, 0, 0), is_requested);
        assert!(plan(2, false).is_err() && plan(1, true).is_err() && plan(2, true).is_ok());
    }

    #[test]
    fn workers_come_first_and_the_leader_last() {
        let manager = |id: &str, leader| {
            let status = ManagerStatus { leader, ..Default::default() };
            Node { id: id.into(), manager_status: Some(status), ..Default::default() }
        };
        let nodes = [manager("a", true), manager("b", false)];
        let mut steps =
            upgrade(&["a", "b", "c"].map(|name| node(name, 1, 1)), &Version::new(2, 0, 0), false).unwrap();
        let order: String = std::iter::from_fn(|| Some(take_next(&mut steps, &nodes)?.node.name)).collect();
        assert_eq!(order, "cba");
    }
}
