//! The messages about a lost quorum. Nothing can be stored in the cluster then, so one manager sends them by itself, and
//! keeps the progress on its own disk.

use std::collections::BTreeSet;

use model::engine_api::problem::Problem;
use model::object::notification::{Notification, NotificationTarget, OpenProblem};
use model::object::{NodeId, NotificationTargetId};
use model::time::Timestamp;
use serde::{Deserialize, Serialize};
use store::Tables;

use super::watch::SETTLE_TIME;
use super::{begun, ended, message, opened};

/// A loss of the quorum that this manager reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumAlarm {
    beginning: Notification,
    problem: OpenProblem,
    /// Targets that have accepted the message about the beginning, but not the one about the end.
    informed: BTreeSet<NotificationTargetId>,
}

/// The state of the managers, as one of them knows it.
pub struct QuorumView<'a> {
    pub tables: &'a Tables,
    pub me: NodeId,
    pub has_leader: bool,
    pub is_reachable: &'a dyn Fn(NodeId) -> bool,
    pub now: Timestamp,
}

impl QuorumAlarm {
    /// Returns an alarm if the leader has been missing for long enough, and if this manager is responsible: it has the lowest
    /// ID of all managers that it can reach.
    pub fn raise(view: &QuorumView<'_>, problems: &[Problem]) -> Option<Self> {
        let problem = problems.iter().find(|problem| problem.is_missing_leader())?;
        let since = Timestamp::from_rfc3339(&problem.since)?;
        let is_other_responsible =
            view.tables.managers().any(|node| node.id < view.me && (view.is_reachable)(node.id));
        if view.now.since(since) < SETTLE_TIME || is_other_responsible {
            return None;
        }
        // The other managers can still have a quorum, if only this manager is cut off.
        let summary = format!("{} from {}", problem.summary, view.tables.hostname_or_id(view.me));
        let problem = Problem { summary, ..problem.clone() };
        let id = format!("{}-{}", view.me.short(), view.now.0);
        let beginning = message(id, view.now, vec![begun(&problem)])?;
        Some(Self { beginning, problem: opened(&problem), informed: BTreeSet::new() })
    }

    /// Returns the message that a target still needs.
    pub fn due(&self, view: &QuorumView<'_>, target: &NotificationTarget) -> Option<Notification> {
        match (view.has_leader, self.informed.contains(&target.id)) {
            (false, false) => target.gets_messages().then(|| self.beginning.clone()),
            (true, true) => {
                message(format!("{}-end", self.beginning.id), view.now, vec![ended(self.problem.clone())])
            }
            (false, true) | (true, false) => None,
        }
    }

    /// Records that a target has accepted the message from `due`, or has refused its content.
    pub fn delivered(&mut self, target: NotificationTargetId) {
        if !self.informed.remove(&target) {
            self.informed.insert(target);
        }
    }

    pub fn is_over(&self, view: &QuorumView<'_>) -> bool {
        view.has_leader && self.informed.iter().all(|id| view.tables.notification_targets.get(*id).is_none())
    }
}
