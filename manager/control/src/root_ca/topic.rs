//! The topic for the steps of a CA rotation.
//!
//! Pure. Runs after each change of a node or of the cluster object, and in each full pass. A step that depends on the
//! time is therefore at most `FULL_PASS_PERIOD` late.

use model::object::Cluster;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ObjectWrite, ProposedChange, Tables};

use super::authority::finish;
use super::rotation::{RotationStep, decide_rotation};
use crate::topic::{ControlDecision, ControlReason, ControlView, TermStart, Topic};

#[derive(Default)]
pub struct RootCaControl {
    is_due: bool,
}

impl Topic for RootCaControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self::default()
    }

    fn check_all(&mut self, _: &Tables) {
        self.is_due = true;
    }

    fn record_change(&mut self, change: &AppliedChange) {
        self.is_due |= matches!(change, AppliedChange::Node { .. } | AppliedChange::Cluster { .. });
    }

    fn next_at(&self, now: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.is_due.then_some(now)
    }

    fn decide(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> ControlDecision {
        self.is_due = false;
        let Some((cluster, reason)) = rotate_root(tables, view.wall, random) else {
            return ControlDecision::default();
        };
        ControlDecision::write(vec![ProposedChange::Cluster(ObjectWrite::update(cluster))], reason)
    }

    fn decision_ended(&mut self, has_failed: bool) {
        self.is_due |= has_failed;
    }

    fn retries_at_once(&self) -> bool {
        true
    }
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
