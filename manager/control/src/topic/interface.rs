//! What a topic can read when it decides, and what it returns.
//!
//! Pure.

use std::net::SocketAddr;

use model::member_state::MemberState;
use model::object::NodeId;
use model::object::maintenance::MaintenancePhase;
use model::time::{Monotonic, Timestamp};
use store::{ClusterStore, MemberStatus, ProposedChange};

use super::ControlEffect;
use crate::domains::orders::OrderFailure;
use crate::load::LeaderLoad;
use crate::nodes::NodeReason;
use crate::nodes::liveness::SessionActivity;
use crate::roles::steps::RoleStep;
use crate::root_ca::rotation::RotationStep;
use crate::services::pass::ServiceReason;
use crate::volumes::StoredJob;

/// The time and the leader's observations at the moment of a call. The state machine only reads them.
pub struct ControlView<'a> {
    pub store: &'a ClusterStore,
    pub now: Monotonic,
    pub wall: Timestamp,
    /// Returns the activity on a node's session, or `None` if the node has no session.
    pub session: &'a dyn Fn(NodeId) -> Option<SessionActivity>,
    /// Returns by how many milliseconds a node's clock is ahead of the leader's clock, if this is known.
    pub clock_ahead_ms: &'a dyn Fn(NodeId) -> Option<i64>,
    pub gossip: &'a dyn Fn(NodeId) -> Option<GossipSighting>,
    /// `true` if a majority of the managers has recently responded to the leader.
    pub has_majority: bool,
    /// Members of the Raft group, ordered by Raft ID.
    pub members: &'a [MemberStatus],
    /// Index of the last entry in the leader's Raft log.
    pub last_log: u64,
    /// The load that the nodes have reported.
    pub load: LeaderLoad,
}

/// What gossip currently reports about a node.
#[derive(Clone, Copy, Debug)]
pub struct GossipSighting {
    pub state: MemberState,
    pub addr: SocketAddr,
    pub is_manager: bool,
}

impl<'a> ControlView<'a> {
    /// Returns the view of a leader that has a majority and no observations.
    pub fn new(store: &'a ClusterStore, now: Monotonic, wall: Timestamp) -> Self {
        Self {
            store,
            now,
            wall,
            session: &|_| None,
            clock_ahead_ms: &|_| None,
            gossip: &|_| None,
            has_majority: true,
            members: &[],
            last_log: 0,
            load: LeaderLoad::default(),
        }
    }

    /// Returns `true` if the node is a reachable voter of the Raft group. `me` is the leader.
    pub(crate) fn is_voting(&self, node: NodeId, me: NodeId) -> bool {
        self.members.iter().any(|member| member.node == node && member.voter && !member.reverted)
            && (node == me || self.runs_manager(node))
    }

    /// Returns `true` if the node is alive and its manager is running.
    pub(crate) fn runs_manager(&self, node: NodeId) -> bool {
        (self.gossip)(node).is_some_and(|member| member.state.is_active() && member.is_manager)
    }
}

/// What the caller must do after a decision.
#[derive(Debug, Default)]
pub struct ControlDecision {
    /// Proposals to write, one inner list each. They can be written concurrently. The result of each must be passed to
    /// `ControlMachine::proposal_ended`.
    pub proposals: Vec<Vec<ProposedChange>>,
    /// Nodes to probe over their sessions.
    pub probes: Vec<NodeId>,
    /// Step to start in the background. Its result must be passed as `ControlEvent::RoleStepEnded`.
    pub role_step: Option<PlannedRoleStep>,
    /// Effects to start before the proposals are written. Their events must be passed as `ControlEvent::Effect`.
    pub effects: Vec<ControlEffect>,
    pub reasons: Vec<ControlReason>,
    /// `true` if the topic cannot decide now, for example without a majority. This counts as a failed write.
    pub is_postponed: bool,
}

impl ControlDecision {
    /// Returns a decision with a single proposal.
    pub fn write(changes: Vec<ProposedChange>, reason: ControlReason) -> Self {
        Self { proposals: vec![changes], reasons: vec![reason], ..Self::default() }
    }
}

/// One step of a promotion or demotion.
#[derive(Debug)]
pub struct PlannedRoleStep {
    pub step: RoleStep,
    /// Changes to propose after the step has changed the Raft group, or immediately if it does not change the group.
    pub changes: Vec<ProposedChange>,
}

/// Explanation of a decision, for the log.
#[derive(Debug)]
pub enum ControlReason {
    NodeState(NodeReason),
    RoleDelayed(NodeReason),
    /// A step of the CA rotation. `left` is the number of nodes that the rotation waits for.
    Rotation {
        step: RotationStep,
        left: usize,
    },
    /// All managers have supported a higher feature level for `FINISH_DELAY`, or the level has just risen.
    Upgrade,
    Service(ServiceReason),
    ReplaceProgramCalled(NodeId),
    EntryMoved(Option<NodeId>),
    Maintenance {
        node: NodeId,
        phase: MaintenancePhase,
        obstacle: String,
    },
    VolumeJobEnded(Box<StoredJob>),
    /// The result is the time at which the new certificate expires.
    OrderEnded {
        domain: String,
        result: Result<Timestamp, OrderFailure>,
    },
}
