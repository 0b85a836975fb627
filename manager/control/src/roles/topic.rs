//! The topic for promotions and demotions: when to call `roles::steps`, and what each step writes
//! to the store.
//!
//! Pure. Only one step runs at a time, and its end causes the next check.

use model::limits::ROLES_CHECK_PERIOD;
use model::object::node::ManagerRecord;
use model::object::{Cluster, Node, NodeRole};
use model::peer::Peer;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ObjectWrite, ProposedChange, Tables};

use super::steps::{GroupMember, RaftMembership, RoleDecision, RoleStep, decide_roles};
use crate::nodes::NodeReason;
use crate::topic::{
    ControlDecision, ControlEvent, ControlReason, ControlView, PlannedRoleStep, SessionEvent, TermStart,
    Topic,
};

pub struct RoleControl {
    me: Peer,
    check_at: Option<Monotonic>,
    is_step_running: bool,
    /// Reasons why role changes are delayed, as last returned. They are only returned again if they change.
    waiting: Vec<NodeReason>,
}

impl Topic for RoleControl {
    fn start(term: &TermStart<'_>) -> Self {
        Self { me: term.me, check_at: None, is_step_running: false, waiting: Vec::new() }
    }

    fn check_all(&mut self, _: &Tables) {
        self.check();
    }

    fn record_change(&mut self, change: &AppliedChange) {
        match change {
            AppliedChange::Node { before, after } => {
                self.record_node_change(before.as_deref(), after.as_deref())
            }
            // The leader steps down before its own machine is replaced.
            AppliedChange::Maintenance { .. } => self.check(),
            _ => {}
        }
    }

    fn record_event(&mut self, event: &ControlEvent, now: Monotonic) {
        match event {
            ControlEvent::Session(SessionEvent::Opened(_))
            | ControlEvent::GossipChanged(_)
            | ControlEvent::GossipMissed => self.check(),
            ControlEvent::RoleStepEnded { succeeded } => self.step_ended(*succeeded, now),
            _ => {}
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.check_at.filter(|_| !self.is_step_running)
    }

    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        self.check_at = None;
        let mut decision = ControlDecision::default();
        let Some(group) = membership(view, self.me) else { return decision };
        let address = |node| {
            if node == self.me.node {
                Some(self.me.addr)
            } else {
                (view.gossip)(node).filter(|member| member.state.is_active()).map(|member| member.addr)
            }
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

impl RoleControl {
    /// Makes a check due immediately.
    fn check(&mut self) {
        self.check_at = Some(Monotonic::default());
    }

    fn record_node_change(&mut self, before: Option<&Node>, after: Option<&Node>) {
        let role = |node: &Node| {
            let reverted = node.description.as_ref().and_then(|description| description.reverted_raft_id);
            (node.spec.role, node.role, node.manager.clone(), reverted)
        };
        if before.map(role) != after.map(role) {
            self.check();
        }
    }

    fn step_ended(&mut self, succeeded: bool, now: Monotonic) {
        self.is_step_running = false;
        self.check_at = Some(if succeeded { now } else { now.plus(ROLES_CHECK_PERIOD) });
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
    use model::random::SeededRandom;

    use super::*;
    use store::ClusterStore;

    #[test]
    fn check_after_a_failed_step_waits_for_a_pause_or_an_event() {
        let store = ClusterStore::new();
        let me = Peer { node: Default::default(), addr: ([10, 0, 0, 1], 1).into() };
        let now = Monotonic::default().plus(ROLES_CHECK_PERIOD);
        let wall = Timestamp::default();
        let mut roles = RoleControl::start(&TermStart { me, tables: &store.snapshot(), now, tasks_max: 1 });
        roles.step_ended(false, now);
        assert_eq!(roles.next_at(now, wall), Some(now.plus(ROLES_CHECK_PERIOD)));
        roles.check();
        assert!(roles.next_at(now, wall).is_some_and(|at| at <= now));
        roles.decide(
            &store.snapshot(),
            &ControlView::new(&store, now, wall),
            &mut SeededRandom::new(1, "roles"),
        );
        assert_eq!(roles.next_at(now, wall), None);
    }
}
