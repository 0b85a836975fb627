//! Adds, removes and moves members of the Raft group. The leader makes one change at a time.

use std::collections::{BTreeMap, BTreeSet};

use model::object::NodeId;
use openraft::ChangeMembers;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::sync::MutexGuard;
use tracing::info;
use transport::Peer;

use super::handle::{RaftHandle, RaftShared};
use super::types::{RaftMember, TypeConfig};

/// Why a change of the Raft group's members or a leadership transfer failed. Membership changes can be retried safely,
/// because repeating a completed change succeeds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("this manager is not the leader")]
    NotLeader { leader: Option<Peer> },
    #[error("another membership change of the Raft group is in progress")]
    InProgress,
    #[error("Raft ID {raft_id} is not a member of the Raft group")]
    Unknown { raft_id: u64 },
    #[error("Raft ID {raft_id} is the last voter of the Raft group")]
    LastVoter { raft_id: u64 },
    #[error("Raft ID {raft_id} belongs to another node")]
    Taken { raft_id: u64 },
    #[error("no other manager is ready to become the leader")]
    NoSuccessor,
    #[error("the outcome of the membership change is unknown")]
    Uncertain,
    #[error("invalid membership change of the Raft group: {0}")]
    Refused(String),
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

type MembershipChange = ChangeMembers<u64, RaftMember>;

impl RaftHandle {
    /// Adds a member that receives the log but does not vote. Does not wait until the member has caught up.
    pub async fn add_learner(&self, raft_id: u64, node: NodeId, addr: &str) -> Result<(), MembershipError> {
        let _only = self.begin()?;
        match self.status().member(raft_id) {
            Some(member) if member.node == node => return Ok(()),
            Some(_) => return Err(MembershipError::Taken { raft_id }),
            None => {}
        }
        let member = RaftMember { node, addr: addr.into() };
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(raft_id, member)])), true).await
    }

    /// Changes a learner into a voter.
    pub async fn add_voter(&self, raft_id: u64) -> Result<(), MembershipError> {
        let _only = self.begin()?;
        self.known(raft_id)?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([raft_id])), true).await
    }

    /// Makes exactly these members the voters. All other members become learners.
    pub async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), MembershipError> {
        let _only = self.begin()?;
        voters.iter().try_for_each(|raft_id| self.known(*raft_id))?;
        self.change(ChangeMembers::ReplaceAllVoters(voters), true).await
    }

    /// Removes a voter or learner from the group. Its Raft ID must never be used again.
    pub async fn remove(&self, raft_id: u64) -> Result<(), MembershipError> {
        let _only = self.begin()?;
        let status = self.status();
        let ids = BTreeSet::from([raft_id]);
        match status.member(raft_id) {
            None => Ok(()),
            Some(member) if !member.voter => self.change(ChangeMembers::RemoveNodes(ids), false).await,
            Some(_) if status.members.iter().filter(|member| member.voter).count() == 1 => {
                Err(MembershipError::LastVoter { raft_id })
            }
            Some(_) => self.change(ChangeMembers::RemoveVoters(ids), false).await,
        }
    }

    /// Updates the address of a member.
    pub async fn update_address(&self, raft_id: u64, addr: &str) -> Result<(), MembershipError> {
        let _only = self.begin()?;
        let status = self.status();
        let member = status.member(raft_id).ok_or(MembershipError::Unknown { raft_id })?;
        if member.addr == addr {
            return Ok(());
        }
        let member = RaftMember { node: member.node, addr: addr.into() };
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(raft_id, member)])), true).await
    }

    /// Transfers the leadership to a voter, and waits until another manager is the leader.
    pub async fn transfer_leadership(&self, to: u64) -> Result<(), MembershipError> {
        let _only = self.begin()?;
        match self.status().member(to) {
            Some(member) if member.voter => self.transfer(to).await,
            _ => Err(MembershipError::Unknown { raft_id: to }),
        }
    }

    /// Transfers the leadership to the voter with the most complete log, among those that have responded recently. Does
    /// nothing if this manager is not the leader.
    pub async fn step_down(&self) -> Result<(), MembershipError> {
        if !self.watch_leadership().borrow().is_me {
            return Ok(());
        }
        let _only = self.begin()?;
        let status = self.status();
        let near = self.shared.instance().timing.election_max * 2;
        let successor = status
            .members
            .iter()
            .filter(|member| member.voter && member.raft_id != status.raft_id)
            .filter(|member| member.since_contact.is_some_and(|elapsed| elapsed < near))
            .min_by_key(|member| (member.lag.unwrap_or(u64::MAX), member.raft_id))
            .ok_or(MembershipError::NoSuccessor)?;
        self.transfer(successor.raft_id).await
    }

    fn begin(&self) -> Result<MutexGuard<'_, ()>, MembershipError> {
        let leadership = *self.watch_leadership().borrow();
        if !leadership.is_me {
            return Err(MembershipError::NotLeader { leader: leadership.leader });
        }
        self.shared.changing.try_lock().map_err(|_| MembershipError::InProgress)
    }

    fn known(&self, raft_id: u64) -> Result<(), MembershipError> {
        self.status().member(raft_id).map(drop).ok_or(MembershipError::Unknown { raft_id })
    }

    /// Changes the membership. If an earlier leader has left a change incomplete, completes that change first. With
    /// `retain`, voters that the change removes stay in the group as learners.
    async fn change(&self, changes: MembershipChange, retain: bool) -> Result<(), MembershipError> {
        let half_done = {
            let metrics = self.shared.instance().raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.get_joint_config().len() > 1
        };
        if half_done {
            self.apply(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await?;
        }
        info!(%changes, "Raft membership change started");
        self.apply(changes, retain).await
    }

    async fn apply(&self, changes: MembershipChange, retain: bool) -> Result<(), MembershipError> {
        let shared = &self.shared;
        let (instance, _call) = shared.call().await;
        let change = async {
            // A new leader refuses changes until its first entry is committed. A linearizable read waits for this entry.
            let _ = instance.raft.ensure_linearizable(ReadPolicy::ReadIndex).await; // the change reports errors, too
            instance.raft.change_membership(changes, retain).await
        };
        match shared.wait_unless_quorum_lost(change).await {
            None => Err(MembershipError::Uncertain),
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(shared.change_error(error)),
        }
    }

    async fn transfer(&self, to: u64) -> Result<(), MembershipError> {
        let shared = &self.shared;
        let (instance, _call) = shared.call().await;
        let mut leadership = self.watch_leadership();
        info!(to, "leadership transfer started");
        let triggered = instance.raft.trigger().transfer_leader(to).await;
        triggered.map_err(|_| MembershipError::Stopped(shared.stop_reason()))?;
        let handed_over = leadership.wait_for(|now| !now.is_me && now.leader_raft_id.is_some());
        // If the transfer fails, the members elect a leader, because the present one sends no heartbeats during the
        // transfer. This timeout leaves enough time for the election.
        match tokio::time::timeout(instance.timing.election_max * 4, handed_over).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(MembershipError::Stopped(shared.stop_reason())),
            Err(_) => Err(MembershipError::Uncertain),
        }
    }
}

impl RaftShared {
    fn change_error(&self, error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                MembershipError::NotLeader { leader: self.leader(&forward) }
            }
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => MembershipError::Uncertain,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
                ChangeMembershipError::InProgress(_) => MembershipError::InProgress,
                ChangeMembershipError::LearnerNotFound(missing) => {
                    MembershipError::Unknown { raft_id: missing.node_id }
                }
                // The change would remove the last voter, which is this leader. `remove` checks this first, but its
                // member count can be outdated.
                ChangeMembershipError::EmptyMembership(_) => {
                    MembershipError::LastVoter { raft_id: self.raft_id }
                }
                ChangeMembershipError::UnsupportedMembershipTransition(_)
                | ChangeMembershipError::UncommittedLeaderLog(_)
                | ChangeMembershipError::UnprovenReadWriteIntersection(_)
                | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
                | ChangeMembershipError::UserDefined(_)
                | ChangeMembershipError::NodeMetadataChanged(_) => {
                    MembershipError::Refused(error.to_string())
                }
            },
            RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => {
                MembershipError::Refused(error.to_string())
            }
            RaftError::Fatal(_) => MembershipError::Stopped(self.stop_reason()),
        }
    }
}
