//! Status of the Raft group, without types of openraft.

use std::time::Duration;

use model::object::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::{Instant, ServerState};
use store::MemberStatus;
use transport::Peer;

use super::acknowledged::Acknowledgements;
use super::handle::RaftHandle;
use super::network::{AddressResolver, peer_of};
use super::types::TypeConfig;

/// The current leader, from the view of this manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// Node and address of the leader, if both are known.
    pub leader: Option<Peer>,
    pub leader_raft_id: Option<u64>,
    pub is_me: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    Learner,
    Follower,
    Candidate,
    Leader,
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftGroupStatus {
    pub raft_id: u64,
    pub term: u64,
    pub role: RaftRole,
    pub leader: Option<u64>,
    /// Index of the last entry in the log, or `None` if the log is empty. The fields `committed`, `applied`, `snapshot`
    /// and `purged` are also `None` if there is no such entry.
    pub last_log: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub purged: Option<u64>,
    /// Time since a majority last responded. Only set on the leader.
    pub since_quorum_contact: Option<Duration>,
    /// `true` while members of the Raft group are being added, removed or changed.
    pub changing: bool,
    pub members: Vec<MemberStatus>,
}

impl RaftGroupStatus {
    /// Returns the Raft ID of a node, if the node is a member.
    pub fn raft_id_of(&self, node: NodeId) -> Option<u64> {
        self.members.iter().rev().find(|member| member.node == node).map(|member| member.raft_id)
    }

    pub fn member(&self, raft_id: u64) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.raft_id == raft_id)
    }
}

impl RaftHandle {
    pub fn status(&self) -> RaftGroupStatus {
        let metrics = self.shared.instance().raft.metrics();
        let metrics = metrics.borrow_watched().clone();
        status(&metrics, &self.shared.setup.acknowledgements)
    }
}

fn status(metrics: &RaftMetrics<TypeConfig>, acknowledgements: &Acknowledgements) -> RaftGroupStatus {
    let membership = &metrics.membership_config;
    let voters: Vec<u64> = membership.voter_ids().collect();
    let members = membership.nodes().map(|(raft_id, member)| {
        let progress = metrics.replication.as_ref().and_then(|replication| replication.get(raft_id));
        let matched = progress.map(|matched| matched.map(|matched| matched.index()));
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let last_contact =
            metrics.heartbeat.as_ref().and_then(|contacts| contacts.get(raft_id)).copied().flatten();
        MemberStatus {
            raft_id: *raft_id,
            node: member.node,
            addr: member.addr.clone(),
            voter: voters.contains(raft_id),
            matched: matched.flatten(),
            lag: matched.map(|matched| next(metrics.last_log_index).saturating_sub(next(matched))),
            since_contact: last_contact.map(|last_contact| last_contact.elapsed()),
            reverted: acknowledgements.is_lost(*raft_id),
        }
    });
    RaftGroupStatus {
        raft_id: metrics.id,
        term: metrics.current_term,
        role: role(metrics.state),
        leader: metrics.current_leader,
        last_log: metrics.last_log_index,
        committed: metrics.local_committed.map(|last| last.index()),
        applied: metrics.last_applied.map(|last| last.index()),
        snapshot: metrics.snapshot.map(|last| last.index()),
        purged: metrics.purged.map(|last| last.index()),
        since_quorum_contact: metrics.last_quorum_acked.map(|last_contact| last_contact.elapsed()),
        changing: *metrics.membership_config != *metrics.committed_membership_config
            || membership.get_joint_config().len() > 1,
        members: members.collect(),
    }
}

fn role(state: ServerState) -> RaftRole {
    match state {
        ServerState::Learner => RaftRole::Learner,
        ServerState::Follower => RaftRole::Follower,
        ServerState::Candidate => RaftRole::Candidate,
        ServerState::Leader => RaftRole::Leader,
        ServerState::Shutdown => RaftRole::Stopped,
    }
}

pub(crate) fn leadership(metrics: &RaftServerMetrics<TypeConfig>, resolve: &AddressResolver) -> Leadership {
    let leader = metrics.current_leader;
    Leadership {
        term: metrics.vote.leader_id.term,
        leader: leader
            .and_then(|leader| metrics.membership_config.get_node(&leader))
            .and_then(|member| peer_of(member, resolve)),
        leader_raft_id: leader,
        is_me: metrics.state == ServerState::Leader && leader == Some(metrics.id),
    }
}
