//! The topic for backups of the cluster: starts one at a time, and records its outcome.

use model::engine_api::problem::Problem;
use model::limits::CONTROL_RETRY;
use model::object::Cluster;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ProposedChange, Tables};

use super::{ClusterBackupOutcome, next_due, record};
use crate::problems::ProblemView;
use crate::topic::paced::PacedCheck;
use crate::topic::{
    ControlDecision, ControlEffect, ControlEvent, ControlView, EffectEvent, TermStart, Topic,
};

pub struct ClusterBackupControl {
    check: PacedCheck,
    progress: BackupProgress,
    /// `false` if no target gets backups of the cluster, so that only a change of the targets needs a check.
    has_targets: bool,
}

enum BackupProgress {
    /// Contains the time at which the next backup is due.
    Idle(Option<Timestamp>),
    Running,
    /// The outcome is not stored yet.
    Ended(String, ClusterBackupOutcome),
}

impl Topic for ClusterBackupControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self {
            check: PacedCheck::new(CONTROL_RETRY),
            progress: BackupProgress::Idle(None),
            has_targets: false,
        }
    }

    fn check_all(&mut self, tables: &Tables) {
        self.has_targets = tables.cluster().is_some_and(|cluster| has_targets(cluster));
        self.request_check();
    }

    fn record_change(&mut self, change: &AppliedChange) {
        match change {
            AppliedChange::Cluster { after, .. } => {
                self.has_targets = after.as_deref().is_some_and(has_targets);
                self.request_check();
            }
            AppliedChange::StackRevision { before: None, .. }
            | AppliedChange::Payload { .. }
            | AppliedChange::VolumeCopy { before: None, .. } => self.request_check(),
            AppliedChange::Service { before, after: Some(after) }
                if before.as_ref().is_none_or(|before| {
                    (before.current.at, before.removed) != (after.current.at, after.removed)
                }) =>
            {
                self.request_check();
            }
            _ => {}
        }
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        if let ControlEvent::Effect(EffectEvent::ClusterBackedUp { target, outcome }) = event {
            self.progress = BackupProgress::Ended(target.clone(), outcome.clone());
            self.check.request();
        }
    }

    fn next_at(&self, now: Monotonic, wall: Timestamp) -> Option<Monotonic> {
        let BackupProgress::Idle(Some(due)) = self.progress else { return self.check.next_at() };
        self.check.next_at().into_iter().chain([now.plus(due.since(wall))]).min()
    }

    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        let mut decision = ControlDecision::default();
        self.check.take_if_due(view.now);
        let unrecorded = match &self.progress {
            BackupProgress::Running => return decision,
            BackupProgress::Ended(target, outcome) => record(tables, target, outcome),
            BackupProgress::Idle(_) => None,
        };
        match (unrecorded, next_due(tables)) {
            (Some(change), _) => decision.proposals.push(vec![change]),
            (None, Some((target, due))) if due <= view.wall => {
                decision.effects.push(ControlEffect::BackUpCluster(target.clone()));
                self.progress = BackupProgress::Running;
            }
            (None, next) => self.progress = BackupProgress::Idle(next.map(|(_, due)| due)),
        }
        decision
    }

    fn proposal_failed(&mut self, _: &[ProposedChange]) {
        self.check.request();
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::problems::find(view)
    }
}

impl ClusterBackupControl {
    fn request_check(&mut self) {
        if self.has_targets {
            self.check.request();
        }
    }
}

fn has_targets(cluster: &Cluster) -> bool {
    cluster.backup_targets.values().any(|target| target.cluster.is_some())
}
