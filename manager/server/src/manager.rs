//! Starts and stops a manager, and connects its parts. Contains no logic of its own.
//!
//! Large futures are boxed. Otherwise, each program that awaits them would compile this crate's part of them again,
//! including openraft.

mod blobs;
mod cluster_control;
mod history;
mod images;
mod leases;
mod quorum_alarm;
mod raft_status;

use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use api::ClusterControl;
use api::audit::{Audit, redact};
use control::services::start::allocate;
use control::volumes::leases::LeaseTable;
use futures_util::future::BoxFuture;
use gossip::{GossipHandle, RemovedNode};
use model::engine_api::access::{AuditObject, AuditRecord, AuditWho};
use model::error_chain::Report;
use model::identity::{DataKeys, NodeIdentity};
use model::limits::CONTROL_RETRY;
use model::metrics::MetricsPage;
use model::object::cluster::EncryptionAtRest;
use model::object::node::ManagerRecord;
use model::object::{Cluster, ClusterId, ClusterSpec, LivenessPreset, NetworkId, Node, NodeId, Version};
use model::random::SystemRandom;
use model::time::{Clock, Timestamp};
use raft::{RaftHandle, RaftSettings, RaftStartError, RaftTiming, ResealError, SnapshotPolicy, StopReason};
use store::{AppliedChange, ClusterStore, FeedError, ObjectWrite, ProposedChange};
use system::blob::BlobFolder;
use system::frame::MessageError;
use system::shutdown::BackgroundTasks;
use tokio::sync::watch;
use tracing::debug;
use transport::quic::KnownKeyLookup;
use transport::{
    IncomingStream, OpenStreamError, PeerIdentity, StreamKind, Transport, TransportError, TransportStream,
};

use crate::blobs::LocalBlobs;
use crate::ca::admit::TokenCheck;
use crate::ca::known::{is_not_manager, role_by_recorded_key};
use crate::ca::serve::{CertificateRequestOutcome, serve_join, serve_renew};
use crate::dispatch::{Sessions, attach};
use crate::forward::{Forward, ForwardError};
use crate::images::ImageDistributor;
use crate::leader::leadership::ControlLoop;
use crate::metrics;
use crate::secret_driver::SecretDrivers;

/// How long a stopping leader waits for another manager to take over the leadership.
const LEADERSHIP_TRANSFER_WAIT: Duration = Duration::from_secs(3);

pub struct ManagerSettings {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Address at which other nodes reach this manager.
    pub address: SocketAddr,
    pub raft_folder: PathBuf,
    pub blob_folder: BlobFolder,
    /// Folder with the sockets of the secret providers.
    pub secret_drivers_folder: PathBuf,
    pub raft_id: u64,
    pub data_keys: DataKeys,
    pub preset: LivenessPreset,
    /// Identity of this node, updated with each renewed certificate. The manager presents it to external CAs.
    pub identity: watch::Receiver<NodeIdentity>,
}

/// Opens a stream from this manager to its own node, which the transport cannot do.
pub type OpenLocalStream =
    Arc<dyn Fn(StreamKind) -> BoxFuture<'static, Result<TransportStream, TransportError>> + Send + Sync>;

/// A running manager. Clones are handles to the same manager.
#[derive(Clone)]
pub struct ManagerHandle(Arc<ManagerParts>);

impl Deref for ManagerHandle {
    type Target = ManagerParts;

    fn deref(&self) -> &ManagerParts {
        &self.0
    }
}

/// The parts of a manager share one reference count, because each API request clones the handle several times.
pub struct ManagerParts {
    forward: Forward,
    sessions: Sessions,
    gossip: GossipHandle,
    tasks: BackgroundTasks,
    identity: watch::Receiver<NodeIdentity>,
    open_here: OnceLock<OpenLocalStream>,
    at_rest: watch::Sender<EncryptionAtRest>,
    api_port: watch::Sender<u16>,
    has_notification_targets: watch::Sender<bool>,
    /// Version of the cluster's unlock key that this node currently uses. The daemon sets it, and the API displays it.
    unlock_key_version: AtomicU64,
    join_tokens: Arc<Mutex<TokenCheck>>,
    images: ImageDistributor,
    blobs: Arc<LocalBlobs>,
    leases: Mutex<LeaseTable>,
    /// Locked while the file is read or written.
    history_file: Mutex<PathBuf>,
    /// Time since which this manager knows no leader. `None` while it knows one.
    no_leader_since: Mutex<Option<Timestamp>>,
    started_at: model::time::Monotonic,
}

impl ManagerHandle {
    /// Starts a manager with the data that is on disk, if there is any.
    pub fn start(
        settings: ManagerSettings,
        transport: Arc<dyn Transport>,
        gossip: GossipHandle,
        clock: Arc<dyn Clock>,
        parent: &BackgroundTasks,
    ) -> BoxFuture<'_, Result<Self, RaftStartError>> {
        Box::pin(async move {
            let started_at = clock.monotonic();
            let tasks = parent.child();
            let store = ClusterStore::new();
            let members = gossip.clone();
            let alarm_file = settings.raft_folder.join("quorum-alarm");
            let history_file = Mutex::new(settings.raft_folder.join("history"));
            let raft = RaftHandle::start(
                RaftSettings {
                    folder: settings.raft_folder,
                    cluster: settings.cluster,
                    raft_id: settings.raft_id,
                    addr: settings.address,
                    data_keys: settings.data_keys,
                    timing: RaftTiming::of(settings.preset),
                    snapshots: snapshot_policy(&ClusterSpec::default()),
                    snapshots_kept: 0,
                },
                store.clone(),
                transport.clone(),
                Arc::new(move |node| members.member(node).map(|member| member.id.addr)),
                clock.clone(),
                &tasks,
            )
            .await?;
            let drivers = SecretDrivers::new(settings.secret_drivers_folder);
            let (sessions, events) = Sessions::new(store.clone(), drivers, clock.clone());
            let forward = Forward {
                me: settings.node,
                address: settings.address,
                raft,
                store,
                transport,
                clock,
                audit: Arc::default(),
                load: sessions.load().clone(),
                history: Arc::default(),
            };
            let manager = Self(Arc::new(ManagerParts {
                forward,
                sessions,
                gossip,
                tasks,
                identity: settings.identity,
                open_here: OnceLock::new(),
                at_rest: watch::Sender::default(),
                api_port: watch::Sender::default(),
                has_notification_targets: watch::Sender::default(),
                unlock_key_version: AtomicU64::default(),
                join_tokens: Arc::default(),
                images: ImageDistributor::default(),
                blobs: LocalBlobs::new(settings.blob_folder),
                leases: Mutex::default(),
                history_file,
                no_leader_since: Mutex::default(),
                started_at,
            }));
            let control = ControlLoop {
                forward: manager.forward.clone(),
                effect_host: Arc::new(manager.clone()),
                gossip: manager.gossip.clone(),
                identity: manager.identity.clone(),
                sessions: manager.sessions.clone(),
                events,
                tasks: manager.tasks.clone(),
            };
            manager.tasks.spawn(control.run());
            manager.load_history().await;
            manager.tasks.spawn(manager.clone().keep_history());
            manager.tasks.spawn_until_stopped(manager.clone().follow_cluster());
            manager.tasks.spawn_until_stopped(manager.clone().follow_leadership());
            manager.tasks.spawn_until_stopped(manager.clone().follow_blobs());
            manager.tasks.spawn_until_stopped(manager.clone().report_lost_quorum(alarm_file));
            Ok(manager)
        })
    }

    /// Sets the function that opens streams from this manager to its own node. Must be called once. Until then, such
    /// streams fail.
    pub fn set_local_stream_opener(&self, open: OpenLocalStream) {
        let _ = self.open_here.set(open); // a second call has no effect
    }

    /// Sets the audit log for requests that this manager handles. Must be called once.
    pub fn set_audit_log(&self, audit: Audit) {
        let _ = self.forward.audit.set(audit); // a second call has no effect
    }

    /// Creates a new cluster with this manager as its first node.
    pub fn create_cluster(
        &self,
        cluster: Cluster,
        mut node: Node,
    ) -> BoxFuture<'_, Result<(), ForwardError>> {
        Box::pin(async move {
            let raft = &self.forward.raft;
            let addr = self.forward.address.to_string();
            raft.initialize(node.id, &addr)
                .await
                .map_err(|error| ForwardError::Stopped(Report(&error).to_string()))?;
            node.manager = Some(ManagerRecord { raft_id: raft.status().raft_id, addr });
            let ingress = allocate::ingress(&cluster, NetworkId::generate(&mut SystemRandom));
            let mut changes = vec![
                ProposedChange::Cluster(ObjectWrite::create(cluster)),
                ProposedChange::Node(ObjectWrite::create(node)),
            ];
            changes.extend(ingress.map(|network| ProposedChange::Network(ObjectWrite::create(network))));
            self.forward.propose(changes).await.map(drop)
        })
    }

    /// Handles one stream that another node has opened.
    pub fn serve(&self, incoming: IncomingStream) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let IncomingStream { from, kind, mut stream, addr } = incoming;
            if let Some(from) = &from
                && self.must_reject(from, kind)
            {
                debug!(node.id = %from.node, ?kind, "rejected stream from a former manager");
                return;
            }
            let result = match (kind, from) {
                (StreamKind::Join, _) => {
                    let outcome =
                        serve_join(&self.forward, &self.identity, &self.join_tokens, addr.ip(), &mut stream)
                            .await;
                    self.record(None, addr, outcome).await
                }
                (StreamKind::Renew, Some(from)) => {
                    let outcome = serve_renew(&self.forward, &self.identity, &from, &mut stream).await;
                    self.record(Some(from.node), addr, outcome).await
                }
                (StreamKind::Session, Some(from)) => {
                    self.sessions.serve(from.node, stream).await;
                    Ok(())
                }
                (StreamKind::Attach, Some(from)) => {
                    attach::serve(&self.forward, from.node, &mut stream).await
                }
                (StreamKind::Lease, Some(from)) => self.serve_lease(from.node, &mut stream).await,
                (StreamKind::Blob, Some(from)) => self.serve_blobs(&from, &mut stream).await,
                (StreamKind::Manager, Some(_)) => self.forward.serve(stream).await,
                (StreamKind::Raft | StreamKind::RaftAppend | StreamKind::RaftSnapshot, Some(from)) => {
                    self.forward.raft.serve(IncomingStream { from: Some(from), kind, stream, addr }).await;
                    Ok(())
                }
                // The daemon handles streams of these kinds itself, so they do not reach this function.
                (
                    StreamKind::Logs
                    | StreamKind::Mesh
                    | StreamKind::Engine
                    | StreamKind::ImageSend
                    | StreamKind::ImageTransfer
                    | StreamKind::VolumeBackup
                    | StreamKind::VolumeOrder
                    | StreamKind::VolumeTransfer
                    | StreamKind::WayBack
                    | StreamKind::Api,
                    Some(_),
                ) => Ok(()),
                (StreamKind::ImageRequest, Some(from)) => {
                    self.serve_image_request(from.node, addr, &mut stream).await
                }
                (StreamKind::ImagePlan, Some(from)) => {
                    crate::images::serve_plan(self, from.node, &mut stream).await
                }
                (_, None) => Ok(()), // the transport requires a certificate, except for joining
            };
            if let Err(error) = result {
                debug!(%addr, ?kind, error = %Report(&error), "stream ended early");
            }
        })
    }

    /// Returns `true` if a stream must be rejected because only managers may open it, and its node is no longer a
    /// manager. The certificate of such a node can still contain the role of a manager.
    ///
    /// For Raft streams, this manager may have outdated information itself. It therefore always accepts them from the
    /// leader that it follows, and accepts them from every manager while it knows no leader.
    fn must_reject(&self, from: &PeerIdentity, kind: StreamKind) -> bool {
        match kind {
            StreamKind::Join
            | StreamKind::Renew
            | StreamKind::Session
            | StreamKind::Attach
            | StreamKind::Lease
            | StreamKind::Logs
            | StreamKind::Mesh
            | StreamKind::Engine
            | StreamKind::ImageRequest
            | StreamKind::ImagePlan
            | StreamKind::ImageSend
            | StreamKind::ImageTransfer
            | StreamKind::VolumeBackup
            | StreamKind::VolumeOrder
            | StreamKind::VolumeTransfer
            | StreamKind::Blob
            | StreamKind::WayBack
            | StreamKind::Api => false,
            StreamKind::Manager => is_not_manager(&self.forward.store.snapshot(), from.node),
            StreamKind::Raft | StreamKind::RaftAppend | StreamKind::RaftSnapshot => {
                let leader = self.forward.raft.watch_leadership().borrow().leader.map(|leader| leader.node);
                leader.is_some_and(|leader| leader != from.node)
                    && is_not_manager(&self.forward.store.snapshot(), from.node)
            }
        }
    }

    /// Returns a function that identifies nodes by their recorded keys, if their certificates are no longer valid.
    pub fn known_key_lookup(&self) -> KnownKeyLookup {
        let store = self.forward.store.clone();
        let clock = self.forward.clock.clone();
        Arc::new(move |facts| role_by_recorded_key(&store.snapshot(), facts, clock.now()))
    }

    /// Writes an audit record about a certificate that was issued or refused.
    async fn record(
        &self,
        from: Option<NodeId>,
        addr: SocketAddr,
        result: Result<CertificateRequestOutcome, MessageError>,
    ) -> Result<(), MessageError> {
        let result = result?;
        if let (Some(audit), Some(outcome)) = (self.forward.audit.get(), result.outcome) {
            let who = match from {
                Some(node) => AuditWho { kind: "node".into(), name: node.to_string(), ..AuditWho::default() },
                None => AuditWho { kind: "stranger".into(), ..AuditWho::default() },
            };
            audit
                .write(AuditRecord {
                    time: self.forward.clock.now().to_rfc3339(),
                    node: self.forward.me.to_string(),
                    who,
                    from: addr.to_string(),
                    action: if from.is_some() { "node renew" } else { "node join" }.into(),
                    object: AuditObject { kind: "node".into(), id: result.node, name: String::new() },
                    outcome,
                    error: redact::text(&result.error),
                    ..AuditRecord::default()
                })
                .await;
        }
        Ok(())
    }

    /// Returns a receiver for the reason why this manager has failed, if it has. A manager acknowledges no writes after
    /// a failure.
    pub fn failure(&self) -> watch::Receiver<Option<StopReason>> {
        self.forward.raft.watch_failure()
    }

    pub fn store(&self) -> &ClusterStore {
        &self.forward.store
    }

    /// Returns the managers that have lost log entries after acknowledging them to this manager. A manager remains in
    /// this list until it joins again.
    pub fn reverted(&self) -> Vec<NodeId> {
        let members = self.forward.raft.status().members;
        members.iter().filter(|member| member.reverted).map(|member| member.node).collect()
    }

    /// Returns the cluster's settings for the encryption of data at rest, and all later changes of them.
    pub fn at_rest(&self) -> watch::Receiver<EncryptionAtRest> {
        self.at_rest.subscribe()
    }

    /// Subscribes to `ClusterSpec::api_port`.
    pub fn api_port(&self) -> watch::Receiver<u16> {
        self.api_port.subscribe()
    }

    /// Encrypts all Raft data with `keys.current`. When the function returns, no data on disk requires `keys.previous`.
    pub async fn reseal(&self, keys: &DataKeys) -> Result<(), ResealError> {
        self.forward.raft.reencrypt(keys).await?;
        self.save_history().await;
        Ok(())
    }

    /// Removes the previous data key from memory. Call this only when no data on disk requires this key any longer.
    pub fn forget_key_before(&self, keys: &DataKeys) {
        self.forward.raft.forget_previous_key(keys);
    }

    /// Sets the version of the unlock key that the API displays for this node.
    pub fn set_unlock_key_version(&self, unlock_key_version: u64) {
        self.unlock_key_version.store(unlock_key_version, Ordering::Relaxed);
    }

    /// Transfers the leadership to another manager, if this manager is the leader and another one is available.
    pub fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut leadership = self.forward.raft.watch_leadership();
            if !leadership.borrow().is_me {
                return;
            }
            let status = self.forward.raft.status();
            let heir = status
                .members
                .iter()
                .filter(|member| member.voter && member.node != self.forward.me)
                .filter(|member| self.reachable(member.node))
                .min_by_key(|member| (member.lag.unwrap_or(u64::MAX), member.raft_id));
            let Some(heir) = heir else { return };
            if let Err(error) = self.forward.raft.transfer_leadership(heir.raft_id).await {
                debug!(%error, "leadership transfer failed");
                return;
            }
            let _ = tokio::time::timeout(
                LEADERSHIP_TRANSFER_WAIT,
                leadership.wait_for(|now| !now.is_me && now.leader.is_some()),
            )
            .await;
        })
    }

    /// Closes the sessions of the nodes first. Then shuts down Raft, and finally stops the background tasks, which
    /// close the files.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.sessions.set_lead(crate::dispatch::session::SessionLeadership::Follower(None));
            self.forward.raft.shutdown().await;
            self.tasks.stop().await;
        })
    }

    /// Waits until this manager is a voter of the Raft group and knows the leader.
    pub async fn wait_until_voter(&self) {
        let raft = &self.forward.raft;
        let voter = || {
            let status = raft.status();
            status.leader.is_some() && status.member(status.raft_id).is_some_and(|member| member.voter)
        };
        let mut version = self.forward.store.feed().applied_version();
        // A change of the Raft group's members is a log entry, so check again after each applied entry.
        while !voter() {
            version = Version(version.0 + 1);
            let next = self.forward.store.feed().wait_for(version);
            let _ = tokio::time::timeout(CONTROL_RETRY, next).await;
            version = self.forward.store.feed().applied_version();
        }
    }

    /// Writes the Prometheus metrics of this manager.
    pub fn metrics(&self, page: &mut MetricsPage) {
        metrics::write(
            page,
            &metrics::ManagerMetrics {
                raft: &self.forward.raft.status(),
                has_leader: ClusterControl::leader(self).is_some(),
                is_leader: self.forward.raft.watch_leadership().borrow().is_me,
                log_bytes: self.forward.raft.log_bytes(),
                sessions: self.sessions.count(),
                tables: &self.forward.store.snapshot(),
                problems: &ClusterControl::problems(self),
                now: ClusterControl::now(self),
            },
        );
        if self.forward.raft.watch_leadership().borrow().is_me {
            let tables = self.forward.store.snapshot();
            metrics::write_load(page, &self.forward.load.services(&tables, &*self.forward.clock));
        }
    }

    /// Records since when this manager knows no leader, and since when it is the leader.
    async fn follow_leadership(self) {
        let mut leadership = self.forward.raft.watch_leadership();
        loop {
            let (has_leader, own_term) = {
                let current = leadership.borrow_and_update();
                (current.leader_raft_id.is_some(), current.is_me.then_some(current.term))
            };
            if let Some(term) = own_term {
                self.leases.lock().expect("no holder panics").lead(term, self.forward.clock.monotonic());
            }
            let now = self.forward.clock.now();
            let update = |since: &mut Option<Timestamp>| *since = (!has_leader).then(|| since.unwrap_or(now));
            update(&mut self.no_leader_since.lock().expect("no holder panics"));
            if leadership.changed().await.is_err() {
                return; // Raft has stopped
            }
        }
    }

    /// Opens a stream to a node, which can also be this manager's own node.
    async fn open_node(&self, node: NodeId, kind: StreamKind) -> Result<TransportStream, OpenStreamError> {
        if node == self.forward.me {
            let open = self.open_here.get().ok_or(OpenStreamError::NotStarted)?;
            return Ok(open(kind).await?);
        }
        let member = self.gossip.member(node).ok_or(OpenStreamError::UnknownNode)?;
        Ok(self.forward.transport.open(member.id.peer(), kind).await?)
    }

    /// Applies the settings of the cluster object whenever it changes: snapshots, encryption at rest, timeouts, and the
    /// removed nodes that gossip must announce to all nodes. Also records whether there are targets for notifications.
    async fn follow_cluster(self) {
        let feed = self.forward.store.feed();
        let mut version = Version::default();
        loop {
            self.has_notification_targets
                .send_replace(!self.forward.store.snapshot().notification_targets.is_empty());
            if let Some(cluster) = self.forward.store.snapshot().cluster() {
                let kept = usize::try_from(cluster.spec.snapshots_kept).unwrap_or(usize::MAX);
                self.forward.raft.set_snapshot_policy(snapshot_policy(&cluster.spec), kept);
                let port = cluster.spec.api_port;
                self.api_port.send_if_modified(|now| std::mem::replace(now, port) != port);
                self.at_rest.send_if_modified(|now| {
                    let changed = *now != cluster.at_rest;
                    now.clone_from(&cluster.at_rest);
                    changed
                });
                for (node, until) in &cluster.denied {
                    let denied = RemovedNode { node: *node, until: *until };
                    if self.gossip.deny(denied).await.is_err() {
                        return;
                    }
                }
                self.forward.raft.set_timing(RaftTiming::of(cluster.spec.liveness)).await;
            }
            loop {
                match feed.wait_for_changes_after(version).await {
                    Ok((changes, next)) => {
                        version = next;
                        if changes.iter().any(|change| {
                            matches!(
                                change,
                                AppliedChange::Cluster { .. } | AppliedChange::NotificationTarget { .. }
                            )
                        }) {
                            break;
                        }
                    }
                    Err(FeedError::Behind { resume_at }) => {
                        version = resume_at;
                        break;
                    }
                }
            }
        }
    }
}

fn snapshot_policy(spec: &ClusterSpec) -> SnapshotPolicy {
    SnapshotPolicy { interval: spec.snapshot_interval, log_entries_kept: spec.log_entries_for_slow_followers }
}
