//! Buttons that change the node.

use model::object::{AccessRole, NodeAvailability, NodeRole};

use super::NodePageData;
use crate::component::Action;
use crate::text;

/// Returns the buttons that a user with this role may use. `drain` describes what happens if the node is drained.
pub fn actions(data: &NodePageData, drain: &str, role: AccessRole) -> Vec<Action> {
    let name = data.reference();
    let availability = |key, title: &str, value: &str, effect: &str| Action {
        key,
        title: title.into(),
        line: format!("swarm node update --availability {value} {name}"),
        effect: effect.into(),
        number: None,
    };
    let activate = || {
        let effect = "The node receives new tasks. Running tasks stay where they are until their services are updated or rebalanced.";
        availability('a', "Activate", "active", effect)
    };
    let drain = || availability('d', "Drain", "drain", drain);
    let pause = || availability('z', "Pause", "pause", "Keeps the tasks and starts no new ones here.");
    let mut actions = match data.node.spec.availability() {
        _ if role < AccessRole::Admin => return Vec::new(),
        Some(NodeAvailability::Active) => vec![drain(), pause()],
        Some(NodeAvailability::Pause) => vec![activate(), drain()],
        _ => vec![activate()],
    };
    actions.extend(change_role(data, name));
    actions
}

fn change_role(data: &NodePageData, name: &str) -> Option<Action> {
    let managers = data.overview.nodes.iter().filter(|node| node.role == NodeRole::Manager).count() as u64;
    let is_manager = data.node.spec.role() == Some(NodeRole::Manager);
    if is_manager && managers <= 1 {
        return None; // The cluster needs a manager.
    }
    let (title, verb, effect) = if is_manager {
        let leads = data.node.manager_status.as_ref().is_some_and(|manager| manager.leader);
        let election = if leads { " Another manager becomes the leader." } else { "" };
        let effect = format!("Leaves {}{election}", describe_managers(managers - 1));
        ("Demote to worker", "demote", effect)
    } else {
        ("Promote to manager", "promote", format!("Makes {}", describe_managers(managers + 1)))
    };
    let line = format!("swarm node {verb} {name}");
    Some(Action { key: 'm', title: title.into(), line, effect, number: None })
}

/// Describes how many managers can fail in a cluster with this number of managers.
fn describe_managers(managers: u64) -> String {
    let count = text::count(managers, "manager");
    match managers {
        0..=1 => format!(
            "{count}. If it fails, nothing in the cluster can be changed, and only a backup can restore it."
        ),
        2 => format!("{count}. If one of them fails, nothing in the cluster can be changed."),
        _ if managers.is_multiple_of(2) => {
            format!("{count}. An even number tolerates no more failures than {}.", managers - 1)
        }
        _ => format!("{count}, of which {} can fail.", (managers - 1) / 2),
    }
}
