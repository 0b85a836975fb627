//! Raft groups with real members: elections, writes, failed members and membership changes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use model::object::NodeId;
use model::object::cluster::LivenessPreset;
use model::time::Clock;
use store::{RaftLeaderTerm, Rejection};
use system::clock::SystemClock;

use super::create_node;
use super::group::{RaftTestGroup, address_of, retry_until_ready, wait_until};
use crate::{MembershipError, ProposeError, RaftRole, RaftTiming, SnapshotPolicy};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_and_comes_back() {
    let mut group = RaftTestGroup::of(3).await;
    let mut written = 0;
    for _ in 0..3 {
        for _ in 0..10 {
            group.write(&create_node(written, 50)).await;
            written += 1;
        }
        let leader = group.leader().await;
        group.stop(leader).await;
        group.write(&create_node(written, 50)).await;
        written += 1;
        group.start(leader).await.unwrap();
    }
    let version = group.write(&create_node(written, 50)).await;
    group.all_reach(version).await;
    assert_eq!(group.members[&1].store.snapshot().nodes.len() as u64, written + 1);
    // A repeated proposal or a new leader can still add an entry, which the members apply at different times.
    wait_until("the members have the same state", || {
        let states: Vec<_> = group.members.values().map(|member| member.store.snapshot()).collect();
        states.iter().all(|state| *state == states[0])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_pauses_between_attempts_that_fail_at_once() {
    let mut group = RaftTestGroup::of(3).await;
    let follower = group.leader().await % 3 + 1;
    group.stop(follower).await;
    group.members.values().for_each(|member| member.transport.deny([NodeId(follower.into())].into()));
    group.write(&create_node(1, 0)).await;
    let start = SystemClock.monotonic();
    group.lookups.store(0, Ordering::Relaxed);
    wait_until("further attempts", || group.lookups.load(Ordering::Relaxed) >= 30).await;
    let attempts = group.lookups.load(Ordering::Relaxed) as f64;
    let per_second = attempts / SystemClock.monotonic().since(start).as_secs_f64();
    assert!(per_second < 100.0, "{per_second:.0} attempts per second");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_sent_twice_is_written_once() {
    let group = RaftTestGroup::of(1).await;
    let version = group.write(&create_node(1, 0)).await;
    assert_eq!(group.write(&create_node(1, 0)).await, version);
    let mut other = create_node(1, 0);
    other.id = 99;
    let rejected = group.members[&1].raft.propose(&other).await;
    assert!(matches!(rejected, Err(ProposeError::Rejected(Rejection::Exists { .. }))), "{rejected:?}");
    let huge = group.members[&1].raft.propose(&create_node(2, 4 << 20)).await;
    assert!(matches!(huge, Err(ProposeError::Rejected(Rejection::Invalid { .. }))), "{huge:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_name_the_leader_and_reads_ask_it() {
    let group = RaftTestGroup::of(3).await;
    let version = group.write(&create_node(1, 0)).await;
    let leader = group.leader().await;
    assert!(group.members[&leader].raft.read_index().await.unwrap() >= version);
    for (raft_id, member) in group.members.iter().filter(|(raft_id, _)| **raft_id != leader) {
        let node = NodeId(leader.into());
        wait_until("a follower knows the leader", || {
            member.raft.watch_leadership().borrow().leader.is_some_and(|peer| peer.node == node)
        })
        .await;
        match member.raft.propose(&create_node(2, 0)).await {
            Err(ProposeError::NotLeader { leader: Some(peer) }) => {
                assert_eq!((peer.node, peer.addr), (node, address_of(node)));
            }
            other => panic!("member {raft_id}: {other:?}"),
        }
        member.raft.read_index().await.unwrap_err();
        wait_until("the member is a voting follower", || member.raft.status().role == RaftRole::Follower)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_absent_member_catches_up_by_snapshot() {
    absent_member_catches_up(RaftTestGroup::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_absent_member_catches_up_over_quic() {
    absent_member_catches_up(RaftTestGroup::over_quic()).await;
}

async fn absent_member_catches_up(mut group: RaftTestGroup) {
    group.policy = SnapshotPolicy { interval: 20, log_entries_kept: 5 };
    group.grow_to(3).await;
    let leader = group.leader().await;
    let absent = group.members.keys().copied().find(|raft_id| *raft_id != leader).unwrap();
    let was_at = group.stop(absent).await.store.feed().applied_version();
    let mut version = was_at;
    // The state must be larger than one snapshot chunk, so that several chunks are sent.
    for number in 0..60 {
        version = group.write(&create_node(number, 20_000)).await;
    }
    let leader = group.leader().await;
    wait_until("the log no longer reaches back to the absent member", || {
        group.members[&leader].raft.status().purged.is_some_and(|purged| purged > was_at.0 + 1)
    })
    .await;
    group.start(absent).await.unwrap();
    group.all_reach(version).await;
    assert!(group.members[&absent].raft.status().snapshot.is_some_and(|snapshot| snapshot > was_at.0));
    let tables = group.members[&absent].store.snapshot();
    assert_eq!(tables.nodes, group.members[&leader].store.snapshot().nodes);
    // After a restart, the member starts from the snapshot that it received.
    group.stop(absent).await;
    group.start(absent).await.unwrap();
    group.all_reach(version).await;
    assert_eq!(group.members[&absent].store.snapshot().nodes, tables.nodes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_can_be_added_moved_and_removed() {
    let mut group = RaftTestGroup::of(3).await;
    let leader = group.leader().await;
    group.start(4).await.unwrap();
    let raft = group.members[&leader].raft.clone();
    retry_until_ready(|| raft.add_learner(4, NodeId(4), "127.0.0.1:9")).await.unwrap();
    retry_until_ready(|| raft.add_learner(4, NodeId(4), "127.0.0.1:9")).await.unwrap();
    let taken = retry_until_ready(|| raft.add_learner(4, NodeId(5), "x")).await;
    assert_eq!(taken, Err(MembershipError::Taken { raft_id: 4 }));
    assert!(!raft.status().member(4).unwrap().voter);
    let version = group.write(&create_node(1, 0)).await;
    group.all_reach(version).await;
    wait_until("the leader reports that the learner has caught up", || {
        raft.status().member(4).unwrap().lag == Some(0)
    })
    .await;
    retry_until_ready(|| raft.add_voter(4)).await.unwrap();
    retry_until_ready(|| raft.update_address(4, "127.0.0.1:1004")).await.unwrap();
    let member = raft.status().member(4).unwrap().clone();
    assert_eq!((member.voter, member.addr.as_str()), (true, "127.0.0.1:1004"));
    let unknown = MembershipError::Unknown { raft_id: 9 };
    assert_eq!(retry_until_ready(|| raft.add_voter(9)).await, Err(unknown.clone()));
    assert_eq!(retry_until_ready(|| raft.update_address(9, "x")).await, Err(unknown.clone()));
    assert_eq!(retry_until_ready(|| raft.transfer_leadership(9)).await, Err(unknown));

    raft.transfer_leadership(4).await.unwrap();
    assert_eq!(group.leader().await, 4);
    assert!(matches!(raft.remove(leader).await, Err(MembershipError::NotLeader { .. })));
    let raft = group.members[&4].raft.clone();
    retry_until_ready(|| raft.remove(leader)).await.unwrap();
    retry_until_ready(|| raft.remove(leader)).await.unwrap();
    let ids: Vec<u64> = raft.status().members.iter().map(|member| member.raft_id).collect();
    assert!(!ids.contains(&leader) && ids.len() == 3, "{ids:?}");
    group.stop(leader).await;
    let version = group.write(&create_node(2, 0)).await;
    group.all_reach(version).await;
    retry_until_ready(|| raft.set_voters(BTreeSet::from([4]))).await.unwrap();
    assert_eq!(retry_until_ready(|| raft.remove(4)).await, Err(MembershipError::LastVoter { raft_id: 4 }));
    retry_until_ready(|| raft.set_voters(ids.iter().copied().collect())).await.unwrap();
    retry_until_ready(|| raft.step_down()).await.unwrap();
    assert_ne!(group.leader().await, 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_majority_fails_writes_and_reads_until_it_returns() {
    let mut group = RaftTestGroup::new();
    group.timing = RaftTiming::of(LivenessPreset::Lan);
    group.grow_to(3).await;
    group.write(&create_node(0, 0)).await;
    let leader = group.leader().await;
    for raft_id in group.members.keys().copied().filter(|raft_id| *raft_id != leader) {
        group.net.isolate(NodeId(raft_id.into()), true);
    }
    let raft = group.members[&leader].raft.clone();
    let started = SystemClock.monotonic();
    let first = raft.propose(&create_node(1, 0)).await;
    let took = SystemClock.monotonic().since(started);
    assert!(matches!(first, Err(ProposeError::Uncertain | ProposeError::NotLeader { .. })), "{first:?}");
    assert!(took < Duration::from_secs(4), "{took:?}"); // takes 2 s on an idle machine
    raft.read_index().await.unwrap_err();
    wait_until("the leader has noticed the lost majority", || {
        raft.status().since_quorum_contact.is_none_or(|heard| heard > Duration::from_millis(600))
    })
    .await;
    let second = raft.propose(&create_node(2, 0)).await;
    assert!(matches!(second, Err(ProposeError::NotLeader { .. })), "{second:?}");
    group.net.heal();
    let version = group.write(&create_node(3, 0)).await;
    group.all_reach(version).await;
    let states: Vec<_> = group.members.values().map(|member| member.store.snapshot()).collect();
    assert!(states.iter().all(|state| *state == states[0]), "the members have different states");
    let stopped = group.stop(leader).await;
    assert_eq!(*stopped.raft.watch_failure().borrow(), None, "stopping is not a failure");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_timing_applies_to_a_running_group_without_losing_a_write() {
    let group = RaftTestGroup::of(3).await;
    group.write(&create_node(0, 0)).await;
    let ms = Duration::from_millis;
    let other = RaftTiming { heartbeat: ms(100), election_min: ms(700), election_max: ms(1_200) };
    for (timing, first) in [(other, 1), (group.timing, 101)] {
        let changes = group.members.values().map(|member| member.raft.set_timing(timing));
        let writes = async {
            for number in first..first + 100 {
                group.write(&create_node(number, 10)).await;
            }
        };
        tokio::join!(join_all(changes), writes);
        for (raft_id, member) in &group.members {
            let instance = member.raft.shared.instance();
            let config = instance.raft.config();
            let in_use =
                [config.heartbeat_interval, config.election_timeout_min, config.election_timeout_max];
            let wanted = [timing.heartbeat, timing.election_min, timing.election_max];
            assert_eq!(in_use.map(ms), wanted, "member {raft_id}");
            assert_eq!(*member.raft.watch_failure().borrow(), None, "member {raft_id}");
        }
    }
    let version = group.write(&create_node(201, 0)).await;
    group.all_reach(version).await;
    let states: Vec<_> = group.members.values().map(|member| member.store.snapshot()).collect();
    assert_eq!(states[0].nodes.len(), 202);
    assert!(states.iter().all(|state| *state == states[0]), "the members have different states");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_voter_needs_no_responses_to_lead() {
    let mut group = RaftTestGroup::new();
    group.timing = RaftTiming::of(LivenessPreset::Lan);
    group.grow_to(1).await;
    group.write(&create_node(0, 0)).await;
    let raft = &group.members[&1].raft;
    let long_ago = group.timing.election_max * 3;
    wait_until("the last response is older than any timeout", || {
        raft.status().since_quorum_contact.is_some_and(|heard| heard > long_ago)
    })
    .await;
    assert!(raft.has_majority() && raft.leader_term().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_is_rejected_after_its_leadership_term() {
    let mut group = RaftTestGroup::new();
    group.timing = RaftTiming::of(LivenessPreset::Lan);
    group.grow_to(3).await;
    group.write(&create_node(0, 0)).await;
    let leader = group.leader().await;
    let raft = group.members[&leader].raft.clone();
    wait_until("the leader is ready", || raft.leader_term().is_some()).await;
    let lead = raft.leader_term();
    raft.propose_in_term(lead, &create_node(1, 0)).await.unwrap();
    let earlier = lead.map(|lead| RaftLeaderTerm { term: lead.term - 1, ..lead });
    let refused = raft.propose_in_term(earlier, &create_node(2, 0)).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { .. })), "{refused:?}");

    retry_until_ready(|| raft.step_down()).await.unwrap();
    let refused = raft.propose_in_term(lead, &create_node(2, 0)).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { .. })), "{refused:?}");
    assert_eq!(raft.leader_term(), None);
    for (raft_id, member) in &group.members {
        let has = |id: u128| member.store.snapshot().nodes.get(NodeId(id)).is_some();
        assert!(!has(2), "member {raft_id} has applied a refused write");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_cut_off_cannot_write_while_the_others_go_on() {
    let group = RaftTestGroup::of(3).await;
    group.write(&create_node(0, 0)).await;
    let old = group.leader().await;
    group.net.isolate(NodeId(old.into()), true);
    let lost = group.members[&old].raft.propose(&create_node(1, 0)).await;
    assert!(matches!(lost, Err(ProposeError::Uncertain | ProposeError::NotLeader { .. })), "{lost:?}");
    wait_until("the others have a leader", || {
        group
            .members
            .iter()
            .any(|(raft_id, member)| *raft_id != old && member.raft.watch_leadership().borrow().is_me)
    })
    .await;
    let version = group.write(&create_node(2, 0)).await;
    group.members[&old].raft.read_index().await.unwrap_err();
    group.net.heal();
    group.all_reach(version).await;
    let states: Vec<_> = group.members.values().map(|member| member.store.snapshot().nodes).collect();
    assert!(states.iter().all(|state| *state == states[0]), "the members have different states");
}
