//! The part of the control loop for the cluster object: turns the steps of `decide::rotate_root` into changes.
//!
//! Pure. Runs after each change of a node or of the cluster object, and in each full pass. A step that depends on the
//! time is therefore at most `FULL_PASS_PERIOD` late.

use common::object::Cluster;
use common::random::Random;
use common::time::Timestamp;

use super::{ControlDecision, ControlReason};
use crate::decide::rotate_root::{RotationStep, decide_rotation};
use crate::root_ca::finish;
use crate::store::{ObjectWrite, ProposedChange, Tables};

/// Returns the next write to the cluster object, if one is due. The write causes the next decision.
pub fn decide_cluster(tables: &Tables, now: Timestamp, random: &mut dyn Random) -> ControlDecision {
    let Some((cluster, reason)) = rotate_root(tables, now, random) else { return ControlDecision::default() };
    let proposals = vec![vec![ProposedChange::Cluster(ObjectWrite::update(cluster))]];
    ControlDecision { proposals, reasons: vec![reason], ..ControlDecision::default() }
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
