//! The topic for node objects: keeps the observations that are not in the store, and passes them to
//! `nodes::writes`.
//!
//! Pure. A new leader does not need this state: it checks every node again and receives new observations from the
//! nodes.

use std::collections::{BTreeMap, BTreeSet};

use model::engine_api::problem::Problem;
use model::limits::PROPOSAL_CHANGES_MAX;
use model::member_state::MemberState;
use model::object::{Node, NodeId, NodeState};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use model::wire::session::GoodbyeReason;
use store::{AppliedChange, Tables};

use super::abandoned;
use super::health::{ManagerProgress, NodeMeasurements};
use super::liveness::{GossipState, LivenessTimeouts, NodeSignals};
use super::self_doubt::SelfDoubt;
use super::wake::WakeSchedule;
use super::writes::{NodesView, ReceivedDescription, RejectedCopy, decide_nodes};
use crate::problems::ProblemView;
use crate::topic::{
    ControlDecision, ControlEvent, ControlReason, ControlView, SessionEvent, TermStart, Topic,
};

#[derive(Default)]
pub struct NodeControl {
    wake: WakeSchedule,
    /// `true` if the next decision must check every node.
    are_all_due: bool,
    me: NodeId,
    /// Time at which this manager became the leader or regained its majority.
    leading_since: Monotonic,
    /// Nodes of the decision that is being written.
    decided: BTreeSet<NodeId>,
    /// Time at which this leader noticed that a node's session is closed or silent. Nodes with an active session have
    /// no entry.
    lost_since: BTreeMap<NodeId, Monotonic>,
    /// Descriptions that nodes have sent and that are not in the store yet.
    described: BTreeMap<NodeId, ReceivedDescription>,
    /// The last rejected copy of each node.
    copies: BTreeMap<NodeId, RejectedCopy>,
    /// How far the other managers have replicated the Raft log, and since when a manager is behind.
    progress: ManagerProgress,
    /// Nodes that have announced over their session that they are stopping or leaving the cluster. Gossip reports this
    /// later.
    goodbyes: BTreeMap<NodeId, GoodbyeReason>,
    /// Nodes whose traffic process has responded to the last check.
    with_traffic: BTreeSet<NodeId>,
    self_doubt: SelfDoubt,
}

impl Topic for NodeControl {
    fn start(term: &TermStart<'_>) -> Self {
        Self { me: term.me.node, leading_since: term.now, ..Self::default() }
    }

    fn check_all(&mut self, _: &Tables) {
        self.are_all_due = true;
    }

    fn record_change(&mut self, change: &AppliedChange) {
        match change {
            AppliedChange::Node { before, after } => {
                self.record_node_change(before.as_deref(), after.as_deref())
            }
            AppliedChange::Cluster { before, after } => {
                // New timeouts invalidate the times of all scheduled checks.
                let [before, after] = [before, after].map(|cluster| Some(cluster.as_ref()?.spec.liveness));
                self.are_all_due |= before != after;
            }
            _ => {}
        }
    }

    fn record_event(&mut self, event: &ControlEvent, now: Monotonic) {
        match event {
            ControlEvent::Session(event) => self.handle_session_event(event, now),
            ControlEvent::GossipChanged(node) => self.wake.node(*node),
            ControlEvent::GossipMissed => self.are_all_due = true,
            ControlEvent::Traffic { node, responds } => self.record_traffic(*node, *responds),
            ControlEvent::RoleStepEnded { .. } | ControlEvent::Effect(_) => {}
        }
    }

    fn next_at(&self, now: Monotonic, _: Timestamp) -> Option<Monotonic> {
        if self.are_all_due { Some(now) } else { self.wake.next_at(now) }
    }

    fn retries_at_once(&self) -> bool {
        true
    }

    /// Decides about all nodes whose check is due.
    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        let now = view.now;
        self.decided = self.wake.take(now);
        if std::mem::take(&mut self.are_all_due) {
            self.decided.extend(tables.nodes.iter().map(|node| node.id));
        }
        if !view.has_majority {
            // Without a majority, this manager cannot write any decision. When the majority returns, other nodes may
            // return, too. Give them the same time to reconnect as after a change of the leader.
            self.leading_since = now;
            self.progress = ManagerProgress::default();
            return ControlDecision { is_postponed: true, ..ControlDecision::default() };
        }
        let patience =
            LivenessTimeouts::of(tables.cluster().map(|cluster| cluster.spec.liveness).unwrap_or_default());
        self.update_observations(tables, view, &patience);
        let doubted = self.decided.iter().copied().find(|node| {
            !tables.is_lost(*node)
                && matches!(
                    self.signals_of(*node, view, &patience).gossip,
                    GossipState::Suspect | GossipState::Dead
                )
        });
        // A new leader does not check its own network yet, because it is normal that no node has a session with it.
        let doubted = doubted.filter(|_| now >= self.leading_since.plus(patience.gossip_grace));
        let witnesses = doubted.map(|_| self.check_own_network(tables, view, &patience)).unwrap_or_default();
        let nodes_view = NodesView {
            signals: &|node| self.signals_of(node, view, &patience),
            measured: &|node| NodeMeasurements {
                clock_ahead_ms: (view.clock_ahead_ms)(node),
                log_behind_since: self.progress.behind_since(node, now),
            },
            lost_since: &self.lost_since,
            described: &self.described,
            copies: &self.copies,
            leading_since: self.leading_since,
            patience,
            now,
            wall: view.wall,
        };
        let decision = decide_nodes(tables, &self.decided, &nodes_view);
        for (at, node) in decision.wakes {
            let witnesses_due = now.plus(patience.witness_timeout());
            self.wake.node_at(if Some(node) == doubted { at.min(witnesses_due) } else { at }, node);
        }
        let updates = decision.changes.chunks(PROPOSAL_CHANGES_MAX).map(<[_]>::to_vec);
        ControlDecision {
            proposals: updates.chain(abandoned::removal(tables, &self.decided, view.wall)).collect(),
            probes: [decision.probes, witnesses].concat(),
            reasons: decision.reasons.into_iter().map(ControlReason::NodeState).collect(),
            ..ControlDecision::default()
        }
    }

    /// Checks all nodes of a failed decision again, because a single conflict rejects all changes of a proposal.
    fn decision_ended(&mut self, has_failed: bool) {
        for node in std::mem::take(&mut self.decided) {
            if has_failed {
                self.wake.node(node)
            } else {
                self.described.remove(&node);
            }
        }
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::problems::problems(view)
    }
}

impl NodeControl {
    fn handle_session_event(&mut self, event: &SessionEvent, now: Monotonic) {
        match *event {
            SessionEvent::Opened(node) => {
                self.goodbyes.remove(&node);
                self.lost_since.remove(&node);
                self.wake.node(node);
            }
            SessionEvent::Closed(node) => {
                self.lost_since.entry(node).or_insert(now);
                self.wake.node(node);
            }
            SessionEvent::Described { node, ref description, ref addr } => {
                self.described.insert(
                    node,
                    ReceivedDescription { description: *description.clone(), addr: addr.clone() },
                );
                self.wake.node(node);
            }
            // If the leader's own node is stopping, it also announces this to the leader. Ignore the announcement,
            // because this manager is still running.
            SessionEvent::Goodbye(node, _) if node == self.me => {}
            SessionEvent::Goodbye(node, reason) => {
                self.goodbyes.insert(node, reason);
                self.wake.node(node);
            }
            SessionEvent::Copied { node, ref addr } => {
                self.copies.insert(node, RejectedCopy { addr: addr.clone(), at: now });
                self.wake.node(node);
            }
            SessionEvent::Reports { .. } | SessionEvent::Wake(_) => {}
        }
    }

    fn record_traffic(&mut self, node: NodeId, responds: bool) {
        if responds {
            self.with_traffic.insert(node)
        } else {
            self.with_traffic.remove(&node)
        };
        self.wake.node(node);
    }

    /// Checks a node again if its stored state has changed. This includes changes by a write that seemed to have
    /// failed, but was applied later.
    fn record_node_change(&mut self, before: Option<&Node>, after: Option<&Node>) {
        let state = |node: &Node| node.status.state;
        if let Some(node) = after.or(before).filter(|_| before.map(state) != after.map(state)) {
            self.wake.node(node.id);
        }
    }

    fn update_observations(&mut self, tables: &Tables, view: &ControlView<'_>, patience: &LivenessTimeouts) {
        for node in &self.decided {
            if tables.nodes.get(*node).is_none() {
                // The node was deleted, and its ID is never used again.
                self.lost_since.remove(node);
                self.goodbyes.remove(node);
                self.copies.remove(node);
            } else if (view.session)(*node).is_none_or(|session| session.is_silent(patience, view.now)) {
                self.lost_since.entry(*node).or_insert(view.now);
            } else {
                self.lost_since.remove(node);
            }
        }
        let others = view.members.iter().filter(|member| member.voter && member.node != self.me);
        // Check only running managers. A stopped manager is a different problem, and gets time to catch up when it
        // starts again.
        let running = others.filter(|member| view.runs_manager(member.node));
        let matched = running.map(|member| (member.node, member.matched));
        self.progress.update(matched, view.last_log, view.now, view.wall);
    }

    /// Returns the nodes to probe as witnesses.
    fn check_own_network(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        patience: &LivenessTimeouts,
    ) -> Vec<NodeId> {
        let expected = tables
            .nodes
            .iter()
            .filter(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown));
        let others = expected.filter(|node| node.id != self.me && !self.goodbyes.contains_key(&node.id));
        self.self_doubt.observe(others.map(|node| (node.id, (view.session)(node.id))), patience, view.now)
    }

    fn signals_of(&self, node: NodeId, view: &ControlView<'_>, patience: &LivenessTimeouts) -> NodeSignals {
        let goodbye = self.goodbyes.get(&node).copied();
        let gossip = match goodbye {
            _ if node == self.me => GossipState::Alive,
            Some(GoodbyeReason::Leaves) => GossipState::Left,
            Some(GoodbyeReason::Stops) => GossipState::Stopped,
            None => match (view.gossip)(node).map(|member| member.state) {
                None => GossipState::Unknown,
                Some(MemberState::Alive) => GossipState::Alive,
                Some(MemberState::Suspect) => GossipState::Suspect,
                Some(MemberState::Down) => GossipState::Dead,
                // Gossip does not report whether the node will return, so assume that it will.
                Some(MemberState::Left) => GossipState::Stopped,
            },
        };
        let session = if goodbye.is_some() { None } else { (view.session)(node) };
        NodeSignals {
            session,
            gossip,
            has_traffic: self.with_traffic.contains(&node),
            is_leader_in_doubt: self.self_doubt.is_active(patience, view.now),
        }
    }
}
