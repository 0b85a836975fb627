//! Describes the Raft group for the API, including whether its leader can still lead.

use std::sync::atomic::Ordering;
use std::time::Duration;

use model::engine_api::system as api_system;
use model::object::NodeId;
use model::time::Timestamp;
use raft::{RaftGroupStatus, RaftRole};

use super::ManagerHandle;

/// Time after its start in which a manager expects gossip to find the leader.
const FIRST_CONTACT_WAIT: Duration = Duration::from_secs(8);

impl ManagerHandle {
    pub(super) fn report(&self) -> api_system::RaftStatus {
        let status = self.forward.raft.status();
        let tables = self.forward.store.snapshot();
        let hostname =
            |node: NodeId| tables.nodes.get(node).map(|node| node.hostname().to_owned()).unwrap_or_default();
        let works = self.leader_lost_for(&status).is_none();
        let leader = status.leader.filter(|_| works).and_then(|leader| status.member(leader));
        api_system::RaftStatus {
            term: status.term,
            state: match status.role {
                RaftRole::Leader if !works => "leader without a majority".into(),
                role => format!("{role:?}").to_lowercase(),
            },
            leader_id: leader.map(|member| member.node.to_string()).unwrap_or_default(),
            no_leader_since: self.no_leader_since(&status).map(Timestamp::to_rfc3339).unwrap_or_default(),
            last_log_index: status.last_log.unwrap_or_default(),
            committed_index: status.committed.unwrap_or_default(),
            applied_index: status.applied.unwrap_or_default(),
            snapshot_index: status.snapshot.unwrap_or_default(),
            purged_index: status.purged.unwrap_or_default(),
            data_key_version: self.forward.raft.data_key_version(),
            unlock_key_version: self.unlock_key_version.load(Ordering::Relaxed),
            members: status
                .members
                .iter()
                .map(|member| api_system::RaftMemberStatus {
                    raft_id: member.raft_id,
                    node_id: member.node.to_string(),
                    hostname: hostname(member.node),
                    addr: member.addr.clone(),
                    voter: member.voter,
                    leader: leader.is_some_and(|leader| leader.raft_id == member.raft_id),
                    matched_index: member.matched,
                    lag: member.lag,
                    heard_ms_ago: member
                        .since_contact
                        .filter(|_| member.raft_id != status.raft_id)
                        .map(|ago| ago.as_millis() as u64),
                })
                .collect(),
        }
    }

    /// Returns the time since which the cluster has no working leader, as far as this manager knows. Returns `None` if
    /// there is a leader.
    fn no_leader_since(&self, status: &RaftGroupStatus) -> Option<Timestamp> {
        let lost_at = |ago: Duration| {
            let ago = u64::try_from(ago.as_nanos()).unwrap_or(u64::MAX);
            Timestamp(self.forward.clock.now().0.saturating_sub(ago))
        };
        let unknown_since = *self.no_leader_since.lock().expect("no holder panics");
        self.leader_lost_for(status).map(lost_at).or(unknown_since)
    }

    /// Returns how long the leader in `status` has not been able to lead. Returns `None` if it can, or if `status`
    /// contains no leader.
    pub(super) fn leader_lost_for(&self, status: &RaftGroupStatus) -> Option<Duration> {
        // A leader that has lost its majority still considers itself the leader, until it learns about another one.
        let is_powerless = status.role == RaftRole::Leader && !self.forward.raft.has_majority();
        let unanswered = status.since_quorum_contact.filter(|_| is_powerless);
        // If most managers have failed, the others cannot elect a new leader, and `status` still contains the failed
        // one. Gossip reports whether that leader has failed.
        let leader = status.leader.and_then(|leader| status.member(leader)).map(|member| member.node);
        let failed = leader.filter(|leader| *leader != self.forward.me).and_then(|leader| {
            let now = self.forward.clock.monotonic();
            match self.gossip.member(leader) {
                Some(member) => (!member.state.is_active()).then(|| now.since(member.since)),
                // After a restart, `status` contains the leader from the disk, which may never return.
                None => Some(now.since(self.started_at)).filter(|waited| *waited >= FIRST_CONTACT_WAIT),
            }
        });
        unanswered.or(failed)
    }
}
