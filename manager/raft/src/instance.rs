//! Runs one instance of openraft, and hands its state over to the next instance after a restart.
//!
//! Openraft reads its timing only at the start, so a new timing requires a new instance. The restart takes
//! milliseconds: the log, the snapshots and the state stay open, and the leader starts an election at once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use model::time::Clock;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use openraft::{Config, ServerState};
use store::ClusterStore;
use system::shutdown::BackgroundTasks;
use tokio::sync::Mutex;
use tracing::warn;
use transport::Transport;

use super::acknowledged::Acknowledgements;
use super::beat::{self, LeaderContact};
use super::compact::Compaction;
use super::failure::FailureLatch;
use super::handle::RaftStartError;
use super::log::LogStore;
use super::network::{AddressResolver, RaftClientFactory};
use super::seal::RecordCipher;
use super::serve::RaftServer;
use super::snapshot::Snapshots;
use super::state_machine::{AppliedPosition, StateMachine};
use super::timing::RaftTiming;
use super::types::OpenRaft;
use super::write_queue::WriteQueue;

pub struct RaftInstance {
    pub raft: OpenRaft,
    pub timing: RaftTiming,
    pub server: RaftServer,
    pub writes: WriteQueue,
    /// Background tasks of this instance, in addition to those of openraft.
    pub tasks: BackgroundTasks,
}

/// Components that all openraft instances of this manager share.
pub struct RaftComponents {
    pub raft_id: u64,
    /// Address at which other managers reach this manager.
    pub addr: SocketAddr,
    pub log: LogStore,
    pub snapshots: Arc<Snapshots>,
    pub compaction: Arc<Compaction>,
    pub sealer: Arc<RecordCipher>,
    pub store: ClusterStore,
    pub position: Arc<Mutex<AppliedPosition>>,
    pub transport: Arc<dyn Transport>,
    pub resolve: AddressResolver,
    pub clock: Arc<dyn Clock>,
    pub leader_contact: Arc<LeaderContact>,
    pub failure: FailureLatch,
    pub acknowledgements: Arc<Acknowledgements>,
    pub tasks: BackgroundTasks,
}

impl RaftComponents {
    /// Starts the first instance from the data on disk. Closes the log if the start fails.
    pub async fn start(&self, timing: RaftTiming) -> Result<RaftInstance, RaftStartError> {
        let started = self.run(timing, false).await;
        if started.is_err() {
            let _ = self.log.close().await; // `started` already contains the cause
            // Openraft reports a damaged snapshot only as text. `check` finds the damage again and returns a typed
            // error.
            let snapshots = self.snapshots.clone();
            if let Ok(Err(damaged)) = tokio::task::spawn_blocking(move || snapshots.check()).await {
                return Err(damaged.into());
            }
        }
        started
    }

    /// Starts the next instance after the previous one has stopped.
    pub async fn restart(&self, timing: RaftTiming) -> Result<RaftInstance, RaftStartError> {
        // When openraft starts, it assumes that all entries in the log are on disk.
        self.log.flush().await.map_err(|error| RaftStartError::Raft(error.to_string()))?;
        self.run(timing, true).await
    }

    async fn run(&self, timing: RaftTiming, continues: bool) -> Result<RaftInstance, RaftStartError> {
        let config = config(timing, continues)?;
        // The previous openraft instance holds this lock until it has applied its last log entry.
        let position = self.position.clone().lock_owned().await;
        let snapshots = self.snapshots.clone();
        let compaction = self.compaction.clone();
        let machine = StateMachine::new(
            self.store.clone(),
            position,
            snapshots.clone(),
            compaction.clone(),
            self.failure.clone(),
        );
        let network = RaftClientFactory {
            raft_id: self.raft_id,
            addr: self.addr,
            transport: self.transport.clone(),
            resolve: self.resolve.clone(),
            clock: self.clock.clone(),
            timing,
            store: self.store.clone(),
            snapshots: snapshots.clone(),
            acknowledgements: self.acknowledgements.clone(),
            failure: self.failure.clone(),
        };
        let raft = OpenRaft::new(self.raft_id, Arc::new(config), network, self.log.clone(), machine).await;
        let raft = raft
            .map_err(|error| RaftStartError::Raft(self.failure.get().unwrap_or_else(|| error.to_string())))?;
        // Wait until openraft responds, because its metrics are incomplete until then. An error needs no handling here,
        // because `RaftShared::monitor` reports it.
        let _ = raft.with_raft_state(|_| ()).await;
        elect_alone(&raft, self.raft_id).await;
        let tasks = self.tasks.child();
        let beating = raft.clone();
        let compacting = raft.clone();
        let leader_contact = self.leader_contact.clone();
        let store = self.store.clone();
        tasks.spawn_until_stopped(async move { beat::run(&beating, timing, &leader_contact, &store).await });
        tasks.spawn_until_stopped(async move { compaction.run(compacting).await });
        let server = RaftServer::new(
            raft.clone(),
            self.raft_id,
            snapshots,
            self.leader_contact.clone(),
            self.log.clone(),
            self.failure.clone(),
            self.clock.clone(),
        );
        let (writes, submitting) = WriteQueue::new(raft.clone());
        tasks.spawn_until_stopped(submitting);
        Ok(RaftInstance { raft, timing, server, writes, tasks })
    }
}

impl RaftInstance {
    /// If this manager was the leader, waits until it is elected again and accepts writes. Gives up after
    /// `election_max`, because the other managers may then have elected another leader.
    pub async fn ready(&self) {
        let mut metrics = self.raft.metrics();
        let is_ready = |now: &RaftMetrics<_>| match now.state {
            ServerState::Candidate => false,
            ServerState::Leader => now.last_quorum_acked.is_some(),
            ServerState::Follower | ServerState::Learner | ServerState::Shutdown => true,
        };
        let _ = tokio::time::timeout(self.timing.election_max, metrics.wait_until(is_ready)).await;
    }

    /// Stops openraft. The background tasks stop first, because they would report the end of openraft as a failure.
    pub async fn stop(&self) {
        self.tasks.stop().await;
        if let Err(error) = self.raft.shutdown().await {
            warn!(%error, "openraft did not stop cleanly");
        }
    }
}

/// Starts an election immediately if this manager is the only voter. It need not wait for the election timeout, because
/// there is no other leader.
async fn elect_alone(raft: &OpenRaft, raft_id: u64) {
    let state = raft.server_metrics().borrow_watched().state;
    // The election can only fail if openraft has stopped, which `RaftShared::monitor` reports.
    if is_only_voter(raft, raft_id)
        && !matches!(state, ServerState::Candidate | ServerState::Leader)
        && let Err(error) = raft.trigger().elect(false).await
    {
        warn!(%error, "cannot start an election");
    }
}

pub fn is_only_voter(raft: &OpenRaft, raft_id: u64) -> bool {
    raft.server_metrics().borrow_watched().membership_config.voter_ids().eq([raft_id])
}

/// Returns the openraft configuration. `continues` is `true` if the instance continues the work of a previous one, and
/// `false` if it starts from disk.
fn config(timing: RaftTiming, continues: bool) -> Result<Config, RaftStartError> {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "swarm".into(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        enable_pre_vote: Some(true),
        // After a restart of openraft, the former leader starts an election at once. After a start from disk, the others
        // have probably elected another leader, which this election would disturb.
        enable_leader_restore: Some(continues),
        // `compact` handles snapshots and log cleanup, because users can change these settings at run time.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // `LogStore` limits the size of a message in bytes, so this limit for the number of entries can be high.
        max_payload_entries: 1024,
        api_channel_size: Some(4096),
        notification_channel_size: Some(4096),
        ..Config::default()
    }
    .validate()
    .map_err(|error| RaftStartError::Timing(error.to_string()))
}
