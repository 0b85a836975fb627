//! The part of the control loop for promotions and demotions: when to call `decide::roles`, and what each step writes
//! to the store.
//!
//! Pure. Only one step runs at a time, and its end causes the next check.

use model::limits::ROLES_CHECK_PERIOD;
use model::object::node::ManagerRecord;
use model::object::{Cluster, Node, NodeRole};
use model::peer::Peer;
use model::time::{Monotonic, Timestamp};
use store::{ObjectWrite, ProposedChange, Tables};

use super::steps::{GroupMember, RaftMembership, RoleDecision, RoleStep, decide_roles};
use crate::nodes::NodeReason;
use crate::topic::{ControlDecision, ControlReason, ControlView, PlannedRoleStep};

#[derive(Default)]
pub struct RoleControl {
    check_at: Option<Monotonic>,
    is_step_running: bool,
    /// Reasons why role changes are delayed, as last returned. They are only returned again if they change.
    waiting: Vec<NodeReason>,
}

impl RoleControl {
    /// Makes a check due immediately.
    pub fn check(&mut self) {
        self.check_at = Some(Monotonic::default());
    }

    pub fn next_at(&self) -> Option<Monotonic> {
        self.check_at.filter(|_| !self.is_step_running)
    }

    pub fn record_change(&mut self, before: Option<&Node>, after: Option<&Node>) {
        let role = |node: &Node| {
            let reverted = node.description.as_ref().and_then(|description| description.reverted_raft_id);
            (node.spec.role, node.role, node.manager.clone(), reverted)
        };
        if before.map(role) != after.map(role) {
            self.check();
        }
    }

    pub fn step_ended(&mut self, succeeded: bool, now: Monotonic) {
        self.is_step_running = false;
        self.check_at = Some(if succeeded { now } else { now.plus(ROLES_CHECK_PERIOD) });
    }

    pub fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, me: Peer) -> ControlDecision {
        self.check_at = None;
        let mut decision = ControlDecision::default();
        let Some(group) = membership(view, me) else { return decision };
        let address = |node| match node == me.node {
            true => Some(me.addr),
            false => (view.gossip)(node).filter(|member| member.state.is_active()).map(|member| member.addr),
        };
        let RoleDecision { step, waiting } = decide_roles(tables, &group, &address);
        if waiting != self.waiting {
            decision.reasons = waiting.iter().cloned().map(ControlReason::RoleDelayed).collect();
            self.waiting = waiting;
        }
        decision.role_step = step
            .and_then(|step| Some(PlannedRoleStep { changes: changes_of(&step, tables, view.wall)?, step }));
        self.is_step_running = decision.role_step.is_some();
        if !self.waiting.is_empty() {
            // The progress of a learner causes no event, so check again after a short time.
            self.check_at = Some(view.now.plus(ROLES_CHECK_PERIOD));
        }
        decision
    }
}

/// Returns the Raft group, or `None` if the leader is not a member.
fn membership(view: &ControlView<'_>, me: Peer) -> Option<RaftMembership> {
    let members = view.members.iter().map(|member| GroupMember {
        raft_id: member.raft_id,
        node: member.node,
        addr: member.addr.clone(),
        voter: member.voter,
        reachable: member.node == me.node || view.runs_manager(member.node),
        // Treat the lag as unknown until the member has responded. Otherwise, a new member would count as up to date.
        lag: member.matched.and(member.lag),
    });
    // A node that has lost its data is a member twice. Its current Raft ID is the higher one.
    let leader = view.members.iter().rfind(|member| member.node == me.node)?;
    Some(RaftMembership { me: leader.raft_id, members: members.collect() })
}

/// Returns the changes that a step writes to the store, or `None` if the store lacks one of their objects.
fn changes_of(step: &RoleStep, tables: &Tables, now: Timestamp) -> Option<Vec<ProposedChange>> {
    let mut cluster = Cluster::clone(tables.cluster()?);
    let stored = |node| tables.nodes.get(node).map(|node| Node::clone(node));
    let (node, has_changed_managers) = match step {
        RoleStep::Admit { node, addr } => {
            let manager = Some(ManagerRecord { raft_id: cluster.next_raft_id, addr: addr.to_string() });
            cluster.next_raft_id += 1;
            (Node { role: NodeRole::Manager, manager, ..stored(*node)? }, true)
        }
        RoleStep::Dismiss { node } => {
            let node = stored(*node)?;
            let was_member = node.manager.is_some();
            // The remaining managers must encrypt their data with new keys, because the demoted manager may have kept
            // the old ones.
            cluster.at_rest.data_key_version += 1;
            (Node { role: NodeRole::Worker, manager: None, ..node }, was_member)
        }
        RoleStep::UpdateAddress { raft_id, node, addr } => {
            let manager = Some(ManagerRecord { raft_id: *raft_id, addr: addr.clone() });
            (Node { manager, ..stored(*node)? }, false)
        }
        RoleStep::AddLearner { .. }
        | RoleStep::AddVoter { .. }
        | RoleStep::Remove { .. }
        | RoleStep::TransferLeadership { .. } => return Some(Vec::new()),
    };
    let mut changes = vec![ProposedChange::Node(ObjectWrite::update(node))];
    if has_changed_managers {
        cluster.managers_changed_at = now;
        changes.push(ProposedChange::Cluster(ObjectWrite::update(cluster)));
    }
    Some(changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use store::ClusterStore;

    #[test]
    fn check_after_a_failed_step_waits_for_a_pause_or_an_event() {
        let (mut roles, now) = (RoleControl::default(), Monotonic::default().plus(ROLES_CHECK_PERIOD));
        roles.step_ended(false, now);
        assert_eq!(roles.next_at(), Some(now.plus(ROLES_CHECK_PERIOD)));
        roles.check();
        assert!(roles.next_at().is_some_and(|at| at <= now));
        let (store, me) =
            (ClusterStore::new(), Peer { node: Default::default(), addr: ([10, 0, 0, 1], 1).into() });
        roles.decide(&store.snapshot(), &ControlView::new(&store, now, Timestamp::default()), me);
        assert_eq!(roles.next_at(), None);
    }
}
