//! The maximum age of nodes in scenarios. The script takes the place of the admin's program.

use control::topic::{AdminProgramError, ControlEffect, EffectEvent};
use model::object::{Cluster, NodeAvailability};
use model::policy::node_age::{MAX_AGE_LABEL, REPLACE_PROGRAM_LABEL};
use store::{ObjectWrite, ProposedChange};

use super::cluster::ServiceWorld;
use crate::world::fixtures::new_cluster;

/// Runs `max-age DURATION` or `max-age off`.
pub fn set_max(world: &mut ServiceWorld, age: &str) {
    let stored = world.store.snapshot().cluster().map(|cluster| Cluster::clone(cluster));
    let new = new_cluster();
    let mut cluster = stored.clone().unwrap_or(new);
    cluster.spec.labels =
        [(MAX_AGE_LABEL.into(), age.into()), (REPLACE_PROGRAM_LABEL.into(), "/replace".into())].into();
    let write = if stored.is_some() { ObjectWrite::update(cluster) } else { ObjectWrite::create(cluster) };
    world.write(vec![ProposedChange::Cluster(write)]).expect("the cluster has not changed");
}

/// Runs `program-exits CODE`.
pub fn end_program(world: &mut ServiceWorld, code: i32) {
    let result = if code == 0 { Ok(()) } else { Err(AdminProgramError::Exited(code)) };
    world.report(EffectEvent::ReplaceProgramEnded(result));
}

/// Runs `replacements`: lists the drained nodes, and the new calls of the program.
pub fn show(world: &mut ServiceWorld) -> Vec<String> {
    let tables = world.store.snapshot();
    let drained = tables.nodes.iter().filter(|node| node.spec.availability == NodeAvailability::Drain);
    let drained: Vec<_> = drained.map(|node| node.hostname()).collect();
    let called = world.effects.drain(..).filter_map(|effect| match effect {
        ControlEffect::ReplaceNode { replacement, .. } => Some(replacement.name),
        _ => None,
    });
    vec![format!(
        "drained [{}], program called for [{}]",
        drained.join(" "),
        Vec::from_iter(called).join(" ")
    )]
}
