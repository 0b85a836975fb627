//! Runs the control loop of a paused leader next to that of its successor, with real Raft members.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use model::identity::{DataKey, DataKeys};
use model::manual_clock::ManualClock;
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::{Cluster, ClusterId, NodeId, NodeRole, Service, ServiceId, ServiceMode, ServiceSpec};
use model::time::{Clock, Timestamp};
use raft::{RaftHandle, RaftSettings, RaftTiming, SnapshotPolicy};
use store::{ClusterStore, ObjectWrite, Proposal};
use system::clock::SystemClock;
use tokio::time::timeout;
use transport::memory::MemoryNetwork;
use transport::{Peer, PeerIdentity};

use super::*;

const REPLICAS: usize = 10;
const CLUSTER: ClusterId = ClusterId(1);
const DEADLINE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decision_of_an_earlier_term_is_never_written() {
    let network = MemoryNetwork::new(1);
    let folder = tempfile::tempdir().unwrap();
    let background = BackgroundTasks::new();
    let mut members = Vec::new();
    for raft_id in 1..=3 {
        members.push(start_member(raft_id, &network, folder.path(), &background).await);
    }
    let leaders = || members.iter().filter(|member| member.raft.leader_term().is_some());
    members[0].raft.initialize(members[0].me, &members[0].address.to_string()).await.unwrap();
    wait_for("the service is stored", async || members[0].raft.propose(&first_proposal()).await.ok()).await;
    for (raft_id, member) in (2..).zip(&members[1..]) {
        let join = async || {
            let raft = &leaders().next()?.raft;
            raft.add_learner(raft_id, member.me, &member.address.to_string()).await.ok()?;
            raft.add_voter(raft_id).await.ok()
        };
        wait_for("the member votes", join).await;
    }

    // The old leader decides, and is paused while it waits for its proposal.
    let old = wait_for("a manager leads", async || leaders().next()).await;
    network.isolate(old.me, true);
    let mut paused = Box::pin(control_loop(old, &background));
    assert!(futures_util::poll!(&mut paused).is_pending());

    let new = wait_for("another manager leads", async || leaders().find(|leader| leader.me != old.me)).await;
    background.spawn_until_stopped(control_loop(new, &background));
    network.heal();
    let tasks = || old.store.snapshot().tasks.len();
    wait_for("the new leader has created the tasks", async || (tasks() == REPLICAS).then_some(())).await;

    // Even the same manager must not write the decision in a later term.
    new.raft.transfer_leadership(old.raft.status().raft_id).await.unwrap();
    wait_for("the old leader leads again", async || old.raft.leader_term()).await;
    timeout(DEADLINE, paused).await.expect("the old loop ends");
    assert_eq!(tasks(), REPLICAS);
}

fn first_proposal() -> Proposal {
    let secret = || Sensitive::new(String::new());
    let cluster = Cluster::new(CLUSTER, Authority::new(String::new(), secret(), secret(), secret()));
    let mode = ServiceMode::Replicated { replicas: REPLICAS as u64 };
    let spec = ServiceSpec { name: "web".into(), mode, ..ServiceSpec::default() };
    let changes = vec![
        ProposedChange::Cluster(ObjectWrite::create(cluster)),
        ProposedChange::Service(ObjectWrite::create(Service::new(ServiceId(1), spec, Timestamp(1)))),
    ];
    Proposal { id: 1, at: Timestamp(1), changes }
}

async fn start_member(
    raft_id: u64,
    network: &MemoryNetwork,
    folder: &Path,
    tasks: &BackgroundTasks,
) -> Forward {
    let address_of = |node: NodeId| SocketAddr::from(([127, 0, 0, 1], node.0 as u16));
    let me = NodeId(raft_id.into());
    let address = address_of(me);
    let identity = PeerIdentity { node: me, role: NodeRole::Manager, cluster: CLUSTER };
    let (transport, mut arrivals) = network.join(identity, address, tasks);
    let settings = RaftSettings {
        folder: folder.join(raft_id.to_string()),
        cluster: CLUSTER,
        raft_id,
        addr: address,
        data_keys: DataKeys { current: DataKey::generate(&mut SystemRandom), version: 1, previous: None },
        timing: RaftTiming {
            heartbeat: Duration::from_millis(150),
            election_min: Duration::from_millis(800),
            election_max: Duration::from_millis(1600),
        },
        snapshots: SnapshotPolicy { interval: 10_000, log_entries_kept: 500 },
        snapshots_kept: 0,
    };
    let store = ClusterStore::new();
    let resolve = Arc::new(move |node| Some(address_of(node)));
    let starting =
        RaftHandle::start(settings, store.clone(), transport.clone(), resolve, Arc::new(SystemClock), tasks);
    let raft = starting.await.unwrap();
    let server = raft.clone();
    let streams = stream::poll_fn(move |context| arrivals.streams.poll_recv(context));
    tasks.spawn_until_stopped(async move {
        streams.for_each_concurrent(None, |stream| server.serve(stream)).await
    });
    // This clock stands still, as in a paused virtual machine, so that proposals do not expire.
    let clock = Arc::new(ManualClock::starting_at(SystemClock.now()));
    Forward {
        me,
        address,
        raft,
        store,
        transport,
        clock,
        audit: Arc::default(),
        load: Default::default(),
        history: Arc::default(),
    }
}

fn control_loop(member: &Forward, tasks: &BackgroundTasks) -> impl Future<Output = ()> + use<> {
    let (sessions, mut events) =
        Sessions::new(member.store.clone(), Default::default(), member.clock.clone());
    let me = Peer { node: member.me, addr: member.address };
    let settings = ControlSettings { topics: &[ControlTopic::Services], ..ControlSettings::new(me) };
    let term = member.raft.watch_leadership().borrow().term;
    let control = LeaderTerm::new(term, settings, member.clone(), sessions, None, tasks.clone());
    async move { control.run(&mut events).await }
}

async fn wait_for<T>(what: &str, attempt: impl AsyncFn() -> Option<T>) -> T {
    let polling = async {
        loop {
            match attempt().await {
                Some(result) => return result,
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(DEADLINE, polling).await.expect(what)
}
