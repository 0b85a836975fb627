//! Raft group of managers in this process, with real connections over the loopback interface and real logs on the disk,
//! but without API and gossip.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use harness::run;
use harness::wait::wait_until;
use model::identity::{DataKey, DataKeys, NodeIdentity, NodeKey, RootAuthority};
use model::object::{
    ClusterId, LivenessPreset, Node, NodeDescription, NodeId, NodeRole, NodeSpec, ObjectMeta, Version,
};
use model::random::{Random, SystemRandom};
use model::time::Clock;
use raft::{AddressResolver, MembershipError, RaftHandle, RaftSettings, RaftTiming, SnapshotPolicy};
use server::forward::Forward;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use transport::quic::{QuicSettings, QuicTransport};

const CLUSTER: ClusterId = ClusterId(5);
const DAY: Duration = Duration::from_secs(24 * 3600);
const SOON: Duration = Duration::from_secs(30);

/// Members of a Raft group. The first member is the initial leader.
pub struct RaftGroup {
    members: Vec<RaftGroupMember>,
}

struct RaftGroupMember {
    node: NodeId,
    raft: RaftHandle,
    store: ClusterStore,
    tasks: BackgroundTasks,
    transport: Arc<QuicTransport>,
}

impl RaftGroup {
    pub async fn start(managers: u64) -> anyhow::Result<Self> {
        let authority = RootAuthority::generate(SystemClock.now())?;
        let addresses = ManagerAddresses::default();
        let mut members = Vec::new();
        for raft_id in 1..=managers {
            members.push(RaftGroupMember::start(raft_id, &authority, &addresses).await?);
        }
        let first = &members[0].raft;
        first.initialize(NodeId(1), &addresses.address_of(NodeId(1))?.to_string()).await?;
        for raft_id in 2..=managers {
            let node = NodeId(raft_id.into());
            let addr = addresses.address_of(node)?.to_string();
            retry_membership_change(async || first.add_learner(raft_id, node, &addr).await).await?;
            retry_membership_change(async || first.add_voter(raft_id).await).await?;
        }
        Ok(Self { members })
    }

    /// Returns the Raft handle of the current leader.
    pub async fn leader(&self) -> anyhow::Result<RaftHandle> {
        Ok(self.leading().await?.raft.clone())
    }

    /// Returns a handle with which other code in this process can write through the leader.
    pub async fn forward(&self) -> anyhow::Result<Forward> {
        let leader = self.leading().await?;
        Ok(Forward {
            history: Default::default(),
            me: leader.node,
            address: leader.transport.local_addr(),
            raft: leader.raft.clone(),
            store: leader.store.clone(),
            transport: leader.transport.clone(),
            clock: Arc::new(SystemClock),
            audit: Arc::default(),
            load: Default::default(),
        })
    }

    async fn leading(&self) -> anyhow::Result<&RaftGroupMember> {
        wait_until("the group has a leader", SOON, async || {
            self.members
                .iter()
                .find(|member| member.raft.watch_leadership().borrow().is_me)
                .ok_or("no leader".into())
        })
        .await
    }

    pub async fn stop(self) {
        for member in self.members {
            member.raft.shutdown().await;
            member.transport.stop().await;
            member.tasks.stop().await;
        }
    }
}

/// Retries a membership change until the Raft group has completed the previous one.
async fn retry_membership_change(ask: impl AsyncFn() -> Result<(), MembershipError>) -> anyhow::Result<()> {
    wait_until("the membership changes", SOON, async || ask().await.map_err(|error| error.to_string())).await
}

#[derive(Clone, Default)]
struct ManagerAddresses(Arc<Mutex<BTreeMap<NodeId, SocketAddr>>>);

impl ManagerAddresses {
    fn find(&self, node: NodeId) -> Option<SocketAddr> {
        self.0.lock().expect("lock holders do not panic").get(&node).copied()
    }

    fn address_of(&self, node: NodeId) -> anyhow::Result<SocketAddr> {
        self.find(node).with_context(|| format!("{node} has no address"))
    }
}

impl RaftGroupMember {
    async fn start(
        raft_id: u64,
        authority: &RootAuthority,
        addresses: &ManagerAddresses,
    ) -> anyhow::Result<Self> {
        let tasks = BackgroundTasks::new();
        let node = NodeId(raft_id.into());
        let key = NodeKey::generate()?;
        let request = key.signing_request()?;
        let pem = authority.sign(&request, node, CLUSTER, NodeRole::Manager, DAY, SystemClock.now())?;
        let identity = NodeIdentity::new(&pem, key, authority.certificate_pem())?;
        let settings = QuicSettings::new((Ipv4Addr::LOCALHOST, 0).into());
        let clock = Arc::new(SystemClock);
        let (transport, mut arrivals) = QuicTransport::start(settings, identity, &tasks, clock.clone())?;
        addresses.0.lock().expect("lock holders do not panic").insert(node, transport.local_addr());
        let known = addresses.clone();
        let resolve: AddressResolver = Arc::new(move |node| known.find(node));
        let settings = RaftSettings {
            folder: run::folder().join("raft"),
            cluster: CLUSTER,
            raft_id,
            addr: transport.local_addr(),
            data_keys: DataKeys { current: DataKey::generate(&mut SystemRandom), version: 0, previous: None },
            timing: RaftTiming::of(LivenessPreset::Lan),
            snapshots: SnapshotPolicy { interval: 10_000, log_entries_kept: 500 },
            snapshots_kept: 0,
        };
        let store = ClusterStore::new();
        let raft =
            RaftHandle::start(settings, store.clone(), transport.clone(), resolve, clock, &tasks).await?;
        let (server, owner) = (raft.clone(), tasks.clone());
        tasks.spawn_until_stopped(async move {
            while let Some(incoming) = arrivals.streams.recv().await {
                let server = server.clone();
                owner.spawn_until_stopped(async move { server.serve(incoming).await });
            }
        });
        Ok(Self { node, raft, store, tasks, transport })
    }
}

/// Client that repeatedly writes its own node object.
pub struct NodeWriter {
    raft: RaftHandle,
    node: Node,
}

impl NodeWriter {
    pub async fn new(raft: RaftHandle) -> anyhow::Result<Self> {
        let node = Node {
            id: NodeId(SystemRandom.next_u64().into()),
            meta: ObjectMeta::default(),
            spec: NodeSpec { name: "measured".into(), ..NodeSpec::default() },
            version_before_spec_change: Default::default(),
            role: NodeRole::Worker,
            description: Some(NodeDescription::default()),
            status: Default::default(),
            manager: None,
        };
        let mut writer = Self { raft, node };
        writer.propose(ObjectWrite::create(writer.node.clone())).await?;
        Ok(writer)
    }

    pub async fn update(&mut self, value: u64) -> anyhow::Result<()> {
        self.node.spec.labels.insert("measured".into(), value.to_string());
        self.propose(ObjectWrite::update(self.node.clone())).await
    }

    async fn propose(&mut self, write: ObjectWrite<Node>) -> anyhow::Result<()> {
        let id = SystemRandom.next_u64().max(1);
        let proposal = Proposal { id, at: SystemClock.now(), changes: vec![ProposedChange::Node(write)] };
        let Version(version) = self.raft.propose(&proposal).await?;
        self.node.meta.version = Version(version);
        Ok(())
    }
}
