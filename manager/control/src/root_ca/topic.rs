//! The part of the control loop for the cluster object: the steps of a CA rotation, and the end of an upgrade.
//!
//! Pure. Runs after each change of a node or of the cluster object, and in each full pass. A step that depends on the
//! time is therefore at most `FULL_PASS_PERIOD` late.

use model::object::Cluster;
use model::random::Random;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use super::authority::finish;
use super::rotation::{RotationStep, decide_rotation};
use crate::nodes::topic::NodeControl;
use crate::topic::{ControlDecision, ControlReason};
use crate::upgrades::level::decide_upgrade;

/// Returns the next write to the cluster object, if one is due. The write causes the next decision.
pub fn decide_cluster(
    tables: &Tables,
    nodes: &NodeControl,
    now: Timestamp,
    random: &mut dyn Random,
) -> ControlDecision {
    let rotation = rotate_root(tables, now, random)
        .map(|(cluster, reason)| (ProposedChange::Cluster(ObjectWrite::update(cluster)), reason));
    let upgrade =
        || Some((decide_upgrade(tables, now, &|node| nodes.level_max(node))?, ControlReason::Upgrade));
    let Some((change, reason)) = rotation.or_else(upgrade) else { return ControlDecision::default() };
    ControlDecision { proposals: vec![vec![change]], reasons: vec![reason], ..ControlDecision::default() }
}

/// Returns the cluster object after the next step of the CA rotation, or `None` if no step is due.
fn rotate_root(tables: &Tables, now: Timestamp, random: &mut dyn Random) -> Option<(Cluster, ControlReason)> {
    let decision = decide_rotation(tables, now);
    let step = decision.step?;
    let mut cluster = Cluster::clone(tables.cluster()?);
    let authority = &mut cluster.authority;
    match &step {
        RotationStep::RequestRenewal(nodes) => authority.rotation.as_mut()?.renewal_requested.extend(nodes),
        RotationStep::Finish { missing } => *authority = finish(authority, *missing, now, random)?,
        RotationStep::DropIntermediates => authority.intermediates.clear(),
    }
    Some((cluster, ControlReason::Rotation { step, left: decision.waiting_for.len() }))
}
