//! Runs a real leader with simulated nodes, all in this process.
//!
//! Sessions, messages, the planner and the Raft log on the disk are real. The nodes are simulated: each is a script at
//! the other end of an in-memory stream. The leader's loop only handles services. There is no gossip and no network,
//! and the simulated nodes use the same processors as the leader.

use std::sync::Arc;

use control::ControlTopic;
use control::control_loop::ControlSettings;
use control::nodes::liveness::LivenessTimeouts;
use futures_util::future::try_join_all;
use model::limits::PROPOSAL_CHANGES_MAX;
use model::object::{LivenessPreset, Node, NodeAvailability, NodeDescription, NodeId, NodeRole, NodeState};
use server::dispatch::Sessions;
use server::dispatch::follow::wake_sessions;
use server::dispatch::session::SessionLeadership;
use server::forward::Forward;
use server::leader::term::LeaderTerm;
use server::secret_driver::SecretDrivers;
use store::{ClusterStore, ProposedChange};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use transport::{Peer, TransportStream};

use crate::group::RaftGroup;

/// Lowest ID of the simulated nodes. The IDs of the managers are lower.
const FIRST_NODE: u64 = 1_000;
/// Buffer size of the stream between a node and its session, in bytes.
const STREAM_BYTES: usize = 1 << 16;
/// Number of groups into which the nodes are divided for health checks, so that the requests are spread over time.
const PING_GROUPS: usize = 100;
/// Maximum number of concurrent proposals.
const PROPOSALS: usize = 16;

pub struct SimulatedLeader {
    group: RaftGroup,
    pub forward: Forward,
    pub sessions: Sessions,
    tasks: BackgroundTasks,
}

impl SimulatedLeader {
    pub async fn start(managers: u64) -> anyhow::Result<Self> {
        let group = RaftGroup::start(managers).await?;
        let forward = group.forward().await?;
        let (sessions, tasks) = start_leader(&forward);
        Ok(Self { group, forward, sessions, tasks })
    }

    /// Replaces the leader with a new one that has the same store but no sessions.
    pub async fn replace_leader(&mut self) {
        self.sessions.set_lead(SessionLeadership::Follower(None));
        self.tasks.stop().await;
        (self.sessions, self.tasks) = start_leader(&self.forward);
    }

    pub async fn stop(self) {
        self.tasks.stop().await;
        self.group.stop().await;
    }
}

fn start_leader(forward: &Forward) -> (Sessions, BackgroundTasks) {
    let tasks = BackgroundTasks::new();
    let (sessions, mut events) =
        Sessions::new(forward.store.clone(), SecretDrivers::default(), Arc::new(SystemClock));
    sessions.set_lead(SessionLeadership::Leader(tasks.token()));
    tasks.spawn_until_stopped(wake_sessions(forward.store.clone(), sessions.clone()));
    let me = Peer { node: forward.me, addr: forward.address };
    let settings = ControlSettings { topics: &[ControlTopic::Services], ..ControlSettings::new(me) };

    // The term in the Raft status can still be older, and the control loop would then end immediately.
    let term = forward.raft.watch_leadership().borrow().term;
    let control = LeaderTerm::new(term, settings, forward.clone(), sessions.clone(), None, tasks.clone());
    tasks.spawn_until_stopped(async move { control.run(&mut events).await });
    tasks.spawn_until_stopped(ping_nodes(forward.store.clone(), sessions.clone()));
    (sessions, tasks)
}

/// Sends health checks to all nodes, as often as a leader does for nodes without problems.
async fn ping_nodes(store: ClusterStore, sessions: Sessions) {
    let quiet = LivenessTimeouts::of(LivenessPreset::Lan).probe_after;
    loop {
        let nodes: Vec<NodeId> = store.snapshot().nodes.iter().map(|node| node.id).collect();
        for part in 0..PING_GROUPS {
            nodes.iter().skip(part).step_by(PING_GROUPS).for_each(|node| sessions.probe(*node));
            tokio::time::sleep(quiet / PING_GROUPS as u32).await;
        }
    }
}

pub fn node_id(number: u64) -> NodeId {
    NodeId((FIRST_NODE + number).into())
}

/// Returns a node that is ready and supports the fake runtime.
pub fn node(number: u64) -> Node {
    let mut node = Node::new(node_id(number), NodeRole::Worker, NodeAvailability::Active);
    node.status.state = NodeState::Ready;
    node.description = Some(NodeDescription { runtimes: vec!["fake".into()], ..NodeDescription::default() });
    node
}

/// Writes the changes with as many proposals as necessary.
pub async fn write(forward: &Forward, changes: &[ProposedChange]) -> anyhow::Result<()> {
    for several in changes.chunks(PROPOSALS * PROPOSAL_CHANGES_MAX) {
        try_join_all(several.chunks(PROPOSAL_CHANGES_MAX).map(|changes| forward.propose(changes.to_vec())))
            .await?;
    }
    Ok(())
}

/// Returns the two ends of an in-memory stream.
pub fn duplex() -> (TransportStream, TransportStream) {
    let (near, far) = tokio::io::duplex(STREAM_BYTES);
    let whole = |io| {
        let (recv, send) = tokio::io::split(io);
        TransportStream { send: Box::new(send), recv: Box::new(recv) }
    };
    (whole(near), whole(far))
}
