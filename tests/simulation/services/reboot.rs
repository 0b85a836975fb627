//! `swarm node reboot` in scenarios. The script takes the place of the machines.

use control::maintenance::reboot;
use model::object::reboot::{BootReport, ClusterReboot};
use model::object::{Cluster, NodeState};
use store::{ObjectWrite, ProposedChange};

use super::cluster::ServiceWorld;
use super::node_age;

/// Runs `reboot NODE…`.
pub fn start(world: &mut ServiceWorld, names: &[&str]) {
    node_age::set_max(world, "off"); // creates the cluster object
    let nodes = names.iter().map(|name| (world.nodes[*name], "first".into())).collect();
    let stored = Cluster::clone(world.store.snapshot().cluster().expect("the cluster object exists"));
    let cluster = Cluster { reboot: Some(ClusterReboot { nodes, ..ClusterReboot::default() }), ..stored };
    world
        .write(vec![ProposedChange::Cluster(ObjectWrite::update(cluster))])
        .expect("the cluster has not changed");
}

/// Runs `cancel-reboot`.
pub fn cancel(world: &mut ServiceWorld) {
    let tables = world.store.snapshot();
    let cluster = tables.cluster().expect("the cluster object exists");
    let next = reboot::cancel(cluster.reboot.clone().expect("a reboot was started"));
    world.write(reboot::changes(&tables, cluster, next)).expect("the cluster has not changed");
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
    let reboot = tables.cluster().and_then(|cluster| cluster.reboot.clone()).unwrap_or_default();
    let phase: String = format!("{:?}", reboot.phase).chars().take_while(char::is_ascii_alphabetic).collect();
    let nodes = reboot.nodes.iter().filter_map(|(id, _)| tables.nodes.get(*id));
    let nodes: Vec<_> = nodes.map(|node| format!("{}={}", node.hostname(), node.spec.availability)).collect();
    vec![format!("{} done, {phase} [{}] {}", reboot.done, nodes.join(" "), reboot.obstacle).trim_end().into()]
}
