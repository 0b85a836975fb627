//! Runs the control loop of a paused leader next to that of its successor.

use std::sync::Arc;
use std::time::Duration;

use control::store::{ObjectWrite, ProposedChange};
use model::manual_clock::ManualClock;
use model::object::{NodeId, Service, ServiceId, ServiceMode, ServiceSpec};
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;
use tokio::time::timeout;
use transport::Peer;

use super::create_cluster;
use super::group::{RaftTestGroup, address_of, wait_until};
use crate::dispatch::Sessions;
use crate::forward::Forward;
use crate::leader::term::LeaderTerm;
use crate::leader::{ControlSettings, ControlTopic};

const REPLICAS: usize = 10;

/// The clock of the loop stands still, as in a paused virtual machine, so that its proposals do not expire.
fn control_loop(group: &RaftTestGroup, raft_id: u64) -> impl Future<Output = ()> + use<> {
    let (member, me) = (&group.members[&raft_id], NodeId(raft_id.into()));
    let forward = Forward {
        me,
        address: address_of(me),
        raft: member.raft.clone(),
        store: member.store.clone(),
        transport: member.transport.clone(),
        clock: Arc::new(ManualClock::starting_at(SystemClock.now())),
        audit: Arc::default(),
        load: Default::default(),
    };
    let (sessions, mut events) =
        Sessions::new(member.store.clone(), Default::default(), forward.clock.clone());
    let settings = ControlSettings {
        topics: &[ControlTopic::Services],
        ..ControlSettings::new(Peer { node: me, addr: forward.address })
    };
    let term = member.raft.watch_leadership().borrow().term;
    let control = LeaderTerm::new(term, settings, forward, sessions, None, group.tasks.clone());
    async move { control.run(&mut events).await }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decision_of_an_earlier_term_is_never_written() {
    let group = RaftTestGroup::of(3).await;
    let spec = ServiceSpec {
        name: "web".into(),
        mode: ServiceMode::Replicated { replicas: REPLICAS as u64 },
        ..ServiceSpec::default()
    };
    let mut first = create_cluster(1);
    first.changes.push(ProposedChange::Service(ObjectWrite::create(Service::new(
        ServiceId(1),
        spec,
        Timestamp(1),
    ))));
    group.all_reach(group.write(&first).await).await;

    // The old leader decides, and is paused while it waits for its proposal.
    let old = group.leader().await;
    group.net.isolate(NodeId(old.into()), true);
    let mut paused = Box::pin(control_loop(&group, old));
    assert!(futures_util::poll!(&mut paused).is_pending());

    let leads = |raft_id: &u64| group.members[raft_id].raft.leader_term().is_some();
    wait_until("another manager leads", || group.members.keys().any(|id| *id != old && leads(id))).await;
    let new = group.leader().await;
    group.tasks.spawn_until_stopped(control_loop(&group, new));
    group.net.heal();
    let tasks = || group.members[&old].store.snapshot().tasks.iter().count();
    wait_until("the new leader has created the tasks", || tasks() == REPLICAS).await;

    // Even the same manager must not write the decision in a later term.
    group.members[&new].raft.transfer_leadership(old).await.unwrap();
    wait_until("the old leader leads again", || leads(&old)).await;
    timeout(Duration::from_secs(60), paused).await.expect("the old loop ends");
    assert_eq!(tasks(), REPLICAS);
}
