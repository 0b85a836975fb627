//! `swarm node reboot` in scenarios. The script takes the place of the machines.

use control::maintenance::{procedure, reboot};
use model::object::maintenance::{BootReport, Maintenance, MaintenanceAction};
use model::object::{MaintenanceId, NodeState};

use super::cluster::ServiceWorld;
use super::node_age;

/// Runs `reboot NODE…`.
pub fn start(world: &mut ServiceWorld, names: &[&str]) {
    node_age::set_max(world, "off"); // creates the cluster object
    let nodes: Vec<_> = names.iter().map(|name| world.nodes[*name]).collect();
    let action = MaintenanceAction::Reboot(nodes.iter().map(|node| (*node, "first".into())).collect());
    let tables = world.store.snapshot();
    let reboot = Maintenance::new(MaintenanceId(tables.version.0.into()), action, nodes);
    world.write(procedure::begin(&tables, reboot)).expect("no other maintenance is in progress");
}

/// Runs `cancel-reboot`.
pub fn cancel(world: &mut ServiceWorld) {
    let tables = world.store.snapshot();
    let last = tables.last_reboot().expect("a reboot was started");
    world
        .write(procedure::changes(&tables, last, reboot::cancel(last.clone())))
        .expect("the reboot has not changed");
}

/// Runs `booted NODE`.
pub fn end_boot(world: &mut ServiceWorld, name: &str) {
    world.edit_node(name, |node| {
        node.status.state = NodeState::Ready;
        node.description.get_or_insert_default().boot =
            Some(BootReport { id: "second".into(), failure: None });
    });
}

/// Runs `reboots`: shows the progress, and the availability of each node.
pub fn show(world: &ServiceWorld) -> Vec<String> {
    let tables = world.store.snapshot();
    let reboot = tables.last_reboot().expect("a reboot was started");
    let phase: String = format!("{:?}", reboot.phase).chars().take_while(char::is_ascii_alphabetic).collect();
    let nodes = reboot.nodes.iter().filter_map(|id| tables.nodes.get(*id));
    let nodes: Vec<_> = nodes.map(|node| format!("{}={}", node.hostname(), node.spec.availability)).collect();
    vec![format!("{} done, {phase} [{}] {}", reboot.done, nodes.join(" "), reboot.obstacle).trim_end().into()]
}
