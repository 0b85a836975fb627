//! Whole Raft groups in one process. The logs are on real files, and the network is in memory.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::identity::{DataKey, DataKeys, NodeIdentity, NodeKey, RootAuthority};
use model::object::{ClusterId, NodeId, NodeRole, Version};
use model::random::SeededRandom;
use model::time::Clock;
use redb::StorageBackend;
use store::{ClusterStore, Proposal};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tempfile::TempDir;
use transport::memory::MemoryNetwork;
use transport::quic::{QuicSettings, QuicTransport};
use transport::{IncomingQueues, PeerIdentity, Transport};

use crate::log_file::{LogFileError, file_backend};
use crate::{
    AddressResolver, MembershipError, ProposeError, RaftHandle, RaftSettings, RaftStartError, RaftTiming,
    SnapshotPolicy,
};

/// Maximum time for any operation, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

pub const CLUSTER: ClusterId = ClusterId(5);

pub fn address_of(node: NodeId) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], node.0 as u16 + 1000))
}

/// Timing with long intervals, so that a busy machine does not cause elections.
const PATIENT: RaftTiming = RaftTiming {
    heartbeat: Duration::from_millis(150),
    election_min: Duration::from_millis(800),
    election_max: Duration::from_millis(1600),
};

/// Waits until `condition` returns `true`. Panics with `what` after the deadline.
pub async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, poll).await.unwrap_or_else(|_| panic!("{what}: not within {DEADLINE:?}"));
}

/// Retries a membership change while the group is not ready for it, for example because the leader is new.
pub async fn retry_until_ready<F: Future<Output = Result<(), MembershipError>>>(
    ask: impl Fn() -> F,
) -> Result<(), MembershipError> {
    let deadline = SystemClock.monotonic().plus(DEADLINE);
    loop {
        match ask().await {
            Err(
                MembershipError::NotLeader { .. } | MembershipError::InProgress | MembershipError::Uncertain,
            ) if SystemClock.monotonic() < deadline => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            settled => return settled,
        }
    }
}

pub struct RaftTestGroup {
    pub net: MemoryNetwork,
    pub tasks: BackgroundTasks,
    pub policy: SnapshotPolicy,
    pub timing: RaftTiming,
    pub data_keys: DataKeys,
    pub members: BTreeMap<u64, RaftTestMember>,
    /// Counts the attempts of all members to open a stream, each of which looks up an address.
    pub lookups: Arc<AtomicUsize>,
    /// Issues certificates if the group uses real connections.
    authority: Option<RootAuthority>,
    addresses: Arc<Mutex<BTreeMap<NodeId, SocketAddr>>>,
    folder: TempDir,
}

pub struct RaftTestMember {
    pub raft: RaftHandle,
    pub store: ClusterStore,
    pub transport: Arc<dyn Transport>,
    tasks: BackgroundTasks,
}

pub fn data_keys() -> DataKeys {
    DataKeys { current: data_key(1), version: 1, previous: None }
}

pub fn data_key(number: u64) -> DataKey {
    DataKey::generate(&mut SeededRandom::new(number, "data key"))
}

impl RaftTestGroup {
    pub fn new() -> Self {
        Self {
            net: MemoryNetwork::new(1),
            tasks: BackgroundTasks::new(),
            policy: SnapshotPolicy { interval: 10_000, log_entries_kept: 500 },
            timing: PATIENT,
            data_keys: data_keys(),
            members: BTreeMap::new(),
            lookups: Arc::default(),
            authority: None,
            addresses: Arc::default(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Creates a group that uses QUIC connections over the loopback interface.
    pub fn over_quic() -> Self {
        let authority = RootAuthority::generate(SystemClock.now()).unwrap();
        Self { authority: Some(authority), ..Self::new() }
    }

    fn plug_in(&self, node: NodeId, tasks: &BackgroundTasks) -> (Arc<dyn Transport>, IncomingQueues) {
        let Some(authority) = &self.authority else {
            let identity = PeerIdentity { node, role: NodeRole::Manager, cluster: CLUSTER };
            let addr = address_of(node);
            self.addresses.lock().unwrap().insert(node, addr);
            let (transport, arrivals) = self.net.join(identity, addr, tasks);
            return (transport, arrivals);
        };
        let key = NodeKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let day = Duration::from_secs(24 * 3600);
        let pem = authority.sign(&request, node, CLUSTER, NodeRole::Manager, day, SystemClock.now()).unwrap();
        let identity = NodeIdentity::new(&pem, key, authority.certificate_pem()).unwrap();
        let settings = QuicSettings::new("127.0.0.1:0".parse().unwrap());
        let (transport, arrivals) =
            QuicTransport::start(settings, identity, tasks, Arc::new(SystemClock)).unwrap();
        self.addresses.lock().unwrap().insert(node, transport.local_addr());
        (transport, arrivals)
    }

    /// Creates a group in which members 1 to `count` are voters.
    pub async fn of(count: u64) -> Self {
        let mut group = Self::new();
        group.grow_to(count).await;
        group
    }

    pub async fn grow_to(&mut self, count: u64) {
        self.start(1).await.unwrap();
        self.members[&1].raft.initialize(NodeId(1), &address_of(NodeId(1)).to_string()).await.unwrap();
        for raft_id in 2..=count {
            self.start(raft_id).await.unwrap();
            self.join(raft_id).await;
        }
    }

    /// Adds a running member to the group as a voter.
    pub async fn join(&self, raft_id: u64) {
        let node = NodeId(raft_id.into());
        // The leader can have changed since the previous member was added, so it is looked up for each attempt.
        let add = || async {
            let raft = &self.members[&self.leader().await].raft;
            raft.add_learner(raft_id, node, &address_of(node).to_string()).await?;
            raft.add_voter(raft_id).await
        };
        retry_until_ready(add).await.unwrap();
    }

    pub fn path(&self, raft_id: u64) -> PathBuf {
        self.folder.path().join(raft_id.to_string()).join("raft")
    }

    /// Starts the member with this Raft ID. Its node ID is the same number.
    pub async fn start(&mut self, raft_id: u64) -> Result<(), RaftStartError> {
        self.start_on(raft_id, raft_id, file_backend).await
    }

    pub async fn start_on<B: StorageBackend>(
        &mut self,
        raft_id: u64,
        node: u64,
        disk: impl FnOnce(&Path) -> Result<B, LogFileError> + Send + 'static,
    ) -> Result<(), RaftStartError> {
        let tasks = BackgroundTasks::new();
        let store = ClusterStore::new();
        let node_id = NodeId(node.into());
        let (transport, mut arrivals) = self.plug_in(node_id, &tasks);
        let settings = RaftSettings {
            folder: self.path(node),
            cluster: CLUSTER,
            raft_id,
            addr: address_of(node_id),
            data_keys: self.data_keys.clone(),
            timing: self.timing,
            snapshots: self.policy,
            snapshots_kept: 0,
        };
        let addresses = self.addresses.clone();
        let lookups = self.lookups.clone();
        let resolve: AddressResolver = Arc::new(move |node| {
            lookups.fetch_add(1, Ordering::Relaxed);
            addresses.lock().unwrap().get(&node).copied()
        });
        let clock = Arc::new(SystemClock);
        let raft =
            RaftHandle::start_on(settings, store.clone(), transport.clone(), resolve, clock, &tasks, disk)
                .await?;
        let (server, owner) = (raft.clone(), tasks.clone());
        tasks.spawn_until_stopped(async move {
            while let Some(incoming) = arrivals.streams.recv().await {
                let server = server.clone();
                owner.spawn_until_stopped(async move { server.serve(incoming).await });
            }
        });
        self.members.insert(raft_id, RaftTestMember { raft, store, transport, tasks });
        Ok(())
    }

    /// Stops a member without notifying the others.
    pub async fn stop(&mut self, raft_id: u64) -> RaftTestMember {
        let member = self.members.remove(&raft_id).unwrap();
        member.raft.shutdown().await;
        member.tasks.stop().await;
        member
    }

    /// Returns the Raft ID of the member that leads in the latest term. Waits until one exists.
    pub async fn leader(&self) -> u64 {
        let mut leader = None;
        wait_until("a leader exists", || {
            let leads = |member: &&RaftTestMember| member.raft.watch_leadership().borrow().is_me;
            let leaders: Vec<_> = self.members.values().filter(leads).collect();
            leader =
                leaders.iter().map(|member| member.raft.watch_leadership().borrow().term).max().and_then(
                    |term| {
                        let newest = |(_, member): &(&u64, &RaftTestMember)| {
                            let leadership = *member.raft.watch_leadership().borrow();
                            leadership.is_me && leadership.term == term
                        };
                        self.members.iter().find(newest).map(|(raft_id, _)| *raft_id)
                    },
                );
            leader.is_some()
        })
        .await;
        leader.unwrap()
    }

    /// Sends a proposal to the current leader, and retries with the same proposal ID until it is written.
    pub async fn write(&self, proposal: &Proposal) -> Version {
        let write = async {
            loop {
                let leader = self.leader().await;
                match self.members[&leader].raft.propose(proposal).await {
                    Ok(version) => return version,
                    Err(ProposeError::Rejected(rejection)) => panic!("{rejection}"),
                    // Retries after all other errors. If the disk of the leader has just failed, the group can elect
                    // another leader.
                    Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        tokio::time::timeout(DEADLINE, write).await.expect("the group accepts a write in time")
    }

    /// Waits until every running member has applied `version`.
    pub async fn all_reach(&self, version: Version) {
        for (raft_id, member) in &self.members {
            let reached = || member.store.feed().applied_version() >= version;
            wait_until(&format!("member {raft_id} reaches {version}"), reached).await;
        }
    }
}
