//! The session of this node with the leader: finds the leader, registers this node there, and reconnects when the
//! leader changes.
//!
//! The node connects to the manager that the last manager named, or to the leader according to gossip. If that fails,
//! it tries the known managers in turn.
//!
//! The session publishes the node's role and membership, as set by the leader, in a watch channel. The daemon applies
//! them. The session also passes task assignments to the agent, and sends the agent's task reports to the leader in
//! batches. It sends only the latest load report, so that these reports never accumulate on a slow connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::backoff::Backoff;
use model::error_chain::Report;
use model::identity::{ValueDecryptionKey, ValueEncryptionError, ValueEncryptionKey};
use model::limits::{
    FRAME_BYTES_MAX, REPORTS_PER_MESSAGE_MAX, RESYNC_PAUSE, SESSION_CONNECT_WAIT, SESSION_RETRY_MAX,
    SESSION_RETRY_MIN,
};
use model::object::sensitive::SensitiveBytes;
use model::object::{NodeDescription, NodeId, ServiceId};
use model::random::Random;
use model::wire::assignment::AssignmentUpdate;
use model::wire::http::HttpTable;
use model::wire::join::KnownManager;
use model::wire::load::LoadReport;
use model::wire::session::{ClusterMembership, GoodbyeReason, ManagerMessage, NodeMessage};
use system::frame::{MessageError, expect_message, write_message};
use system::session_frame::{read_known_message, send_trial_message};
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::Instant;
use tracing::{debug, info, warn};
use transport::{Peer, StreamKind, StreamOpener, TransportError, TransportStream};

use crate::agent::AgentHandle;

/// Minimum time between two messages with task reports, so that reports from the same moment share a message. Does not
/// apply after a full message.
const REPORTS_WINDOW: Duration = Duration::from_millis(10);

/// The description and address that this node registers with the leader. Changes are sent during the session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAnnouncement {
    pub description: NodeDescription,
    /// Address (`ip:port`) at which other nodes can reach this node.
    pub addr: String,
}

/// State of the session with the leader, and what the managers have reported about this node. The daemon reacts to its
/// changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionState {
    /// The leader that this node has a session with, or `None` without a session.
    pub leader: Option<NodeId>,
    /// The role and cluster settings that the leader last sent to this node.
    pub membership: Option<ClusterMembership>,
    /// `true` if a manager has reported that this node was removed from the cluster.
    pub removed: bool,
    /// `true` if the leader knows neither this node nor its removal. The cluster may have been restored from a backup
    /// that is older than the node.
    pub unknown: bool,
    /// Set if the managers reject this node because another machine already uses the same identity. Contains the
    /// address of the other machine.
    pub original: Option<String>,
    /// `true` if a manager has rejected this node's connection or stream since the last session. The certificate of the
    /// node can be the cause.
    pub was_rejected: bool,
}

impl SessionState {
    /// Returns `true` if a manager has accepted this node since the node was started, or has reported that the cluster
    /// does not contain the node.
    pub fn had_contact(&self) -> bool {
        self.leader.is_some() || self.membership.is_some() || self.removed || self.unknown
    }
}

/// Parameters and channels of a session. The session writes `state`. Other components write to the other watch
/// channels.
pub struct LeaderSession {
    pub open: StreamOpener,
    pub announcement: watch::Receiver<NodeAnnouncement>,
    /// The current leader according to gossip.
    pub leader: watch::Receiver<Option<Peer>>,
    /// Returns the known managers. The session tries them in turn if the leader is unknown or cannot be reached.
    pub managers: Arc<dyn Fn() -> Vec<Peer> + Send + Sync>,
    /// Returns the shortest average pause after the session has failed to reach the given manager.
    pub retry_pause: Box<dyn Fn(NodeId) -> Duration + Send + Sync>,
    pub state: watch::Sender<SessionState>,
    /// Set to end the session. The value tells the leader why the node disconnects.
    pub goodbye: watch::Receiver<Option<GoodbyeReason>>,
    /// The agent that receives the assignments and provides the task reports.
    pub agent: AgentHandle,
    /// The latest load of this node and its tasks. The session sends it to the leader after a change, and skips values
    /// that are already outdated.
    pub load: watch::Receiver<Option<LoadReport>>,
    /// Services for whose first task a connection waits.
    pub wakes: broadcast::Receiver<ServiceId>,
    pub random: Box<dyn Random>,
}

/// Why a session, or an attempt to establish one, has ended.
#[derive(Debug)]
enum SessionEnd {
    Goodbye,
    Removed,
    Unknown,
    /// Another machine already uses the identity of this node, so the managers reject this node. Contains the address
    /// of the other machine.
    Copy(String),
    /// The manager is not the leader, or gossip reports another leader. Contains the leader if it is known.
    Redirected(Option<Peer>),
    /// The manager has rejected the connection, or has ended the stream without a response.
    Rejected(String),
    Lost(String),
}

impl LeaderSession {
    /// Maintains a session with the leader until the node disconnects on purpose, is removed from the cluster, or is
    /// rejected because another machine has the same identity.
    pub async fn run(mut self) {
        let mut hint: Option<Peer> = None;
        let mut turn = 0usize;
        let mut backoff = Backoff::new(SESSION_RETRY_MIN, SESSION_RETRY_MAX);
        // The leader that gossip reports may be unreachable or outdated. If it cannot be reached, every second attempt
        // therefore goes to the next known manager instead.
        let mut skips_leader = false;
        loop {
            if self.goodbye.borrow().is_some() {
                return;
            }
            let leader = self.leader.borrow_and_update().filter(|_| !skips_leader);
            let named = hint.take().or(leader);
            let target = named.or_else(|| {
                let managers = (self.managers)();
                turn = turn.wrapping_add(1);
                (!managers.is_empty()).then(|| managers[turn % managers.len()])
            });
            let end = match target {
                Some(target) => self.run_once(target, &mut backoff).await,
                None => SessionEnd::Lost("no manager is known".into()),
            };
            let was_established = self.state.send_if_modified(|state| state.leader.take().is_some());
            let has_failed = !was_established && matches!(end, SessionEnd::Lost(_) | SessionEnd::Rejected(_));
            skips_leader = leader.is_some() && has_failed;
            match end {
                SessionEnd::Goodbye => return,
                SessionEnd::Removed => {
                    info!("removed from the cluster");
                    self.state.send_modify(|state| state.removed = true);
                    return;
                }
                SessionEnd::Unknown => self.state.send_modify(|state| state.unknown = true),
                SessionEnd::Copy(original) => {
                    self.state.send_modify(|state| state.original = Some(original));
                    return;
                }
                SessionEnd::Redirected(leader) => hint = leader,
                SessionEnd::Rejected(reason) => {
                    debug!(manager = ?target, reason, "session rejected");
                    self.state.send_if_modified(|state| !std::mem::replace(&mut state.was_rejected, true));
                }
                SessionEnd::Lost(reason) => debug!(manager = ?target, reason, "session lost"),
            }
            let pause_min = target.filter(|_| has_failed).map(|target| (self.retry_pause)(target.node));
            self.wait(backoff.next_pause().max(pause_min.unwrap_or_default())).await;
        }
    }

    /// Waits before the next attempt. The pause is randomized, so that nodes do not
    /// reconnect at the same time. A change of the leader ends the pause early.
    async fn wait(&mut self, pause: Duration) {
        let uneven = pause.mul_f64(0.5 + self.random.fraction());
        tokio::select! {
            () = tokio::time::sleep(uneven) => {}
            _ = self.leader.changed() => {}
            _ = self.goodbye.changed() => {}
        }
    }

    /// Establishes a session with `target` and runs it until it ends.
    async fn run_once(&mut self, target: Peer, backoff: &mut Backoff) -> SessionEnd {
        let about = self.announcement.borrow_and_update().clone();
        let key = ValueDecryptionKey::generate(&mut *self.random);
        let seal = key.public();
        let knock = establish((self.open)(target, StreamKind::Session), about, seal);
        let stream = tokio::select! {
            stream = knock => match stream {
                Ok(stream) => stream,
                Err(end) => return end,
            },
            // Gossip reports another leader. Do not wait for `target` any longer, because it may never respond.
            leader = wait_for_other_leader(&mut self.leader, target) => return SessionEnd::Redirected(Some(leader)),
        };
        backoff.reset();
        self.state.send_modify(|state| {
            state.leader = Some(target.node);
            state.unknown = false;
            state.was_rejected = false;
        });
        let TransportStream { mut send, mut recv } = stream;
        let state = self.state.clone();
        let agent = self.agent.clone();
        agent.session_opened();
        let (lost, mut is_lost) = watch::channel(false);
        let must_respond = Notify::new();
        let reading = async {
            let mut knows_routes = false;
            // `None` after a part could not be read, because later parts depend on it.
            let mut routes = Some(HttpTable::default());
            loop {
                match read_known_message(&mut recv).await {
                    Ok(Some(ManagerMessage::Membership(membership))) => {
                        state.send_modify(|state| state.membership = Some(membership));
                    }
                    Ok(Some(ManagerMessage::Removed)) => return SessionEnd::Removed,
                    Ok(Some(ManagerMessage::Unknown)) => return SessionEnd::Unknown,
                    Ok(Some(ManagerMessage::NotLeader { leader })) => {
                        return SessionEnd::Redirected(to_peer(leader));
                    }
                    Ok(Some(ManagerMessage::Goodbye)) => return SessionEnd::Goodbye,
                    Ok(Some(ManagerMessage::HttpRoutes(sealed))) => {
                        let plain = key.decrypt(sealed.reveal()).ok().map(SensitiveBytes::new);
                        match plain.and_then(|plain| model::wire::codec::decode(plain.reveal()).ok()) {
                            Some(part) => {
                                if let Some(table) = routes.as_mut().and_then(|routes| routes.apply(part)) {
                                    agent.set_routes(table);
                                }
                            }
                            None => {
                                warn!(manager = ?target, "cannot read the routes, keeping the previous ones");
                                routes = None;
                            }
                        }
                        knows_routes = true;
                    }
                    Ok(Some(ManagerMessage::Assignments(mut update))) => {
                        if !std::mem::replace(&mut knows_routes, true) {
                            agent.set_routes(Default::default());
                        }
                        if let Err(error) = decrypt_payloads(&mut update, &key) {
                            return SessionEnd::Lost(error.to_string());
                        }
                        if let Err(gap) = agent.update(update) {
                            warn!(manager = ?target, %gap, "cannot apply an assignment update, requesting all assignments");
                            lost.send_replace(true);
                        }
                    }
                    Ok(Some(ManagerMessage::Reported { number })) => agent.acknowledge_reports(number),
                    Ok(Some(ManagerMessage::Ping)) => must_respond.notify_one(),
                    Ok(Some(ManagerMessage::Welcome)) => {}
                    Ok(Some(ManagerMessage::Copy { original })) => return SessionEnd::Copy(original),
                    Ok(None) => return SessionEnd::Lost("the manager closed the session".into()),
                    Err(error) => return SessionEnd::Lost(Report(&error).to_string()),
                }
            }
        };
        let writing = async {
            let mut reports_at = Instant::now();
            let mut resync_at = Instant::now();
            loop {
                // `reports` and `resync` first wait for their event and only then for a timer, so that an idle session
                // has no timers.
                let reports = async {
                    agent.wait_for_reports().await;
                    tokio::time::sleep_until(reports_at).await;
                };
                let resync = async {
                    let lost = is_lost.wait_for(|lost| *lost).await.is_ok();
                    tokio::time::sleep_until(resync_at).await;
                    lost
                };
                let message = tokio::select! {
                    () = must_respond.notified() => NodeMessage::Pong,
                    Ok(()) = self.announcement.changed() => describe(self.announcement.borrow_and_update().clone(), seal),
                    Some(parting) = wait_for_goodbye(&mut self.goodbye) => NodeMessage::Goodbye(parting),
                    () = reports => match agent.take_reports() {
                        Some((number, reports)) => {
                            // After a full message, more reports are probably pending, so the next message is sent
                            // without a delay.
                            let window = if reports.len() < REPORTS_PER_MESSAGE_MAX { REPORTS_WINDOW } else { Duration::ZERO };
                            reports_at = Instant::now() + window;
                            NodeMessage::Reports { number, reports }
                        }
                        None => continue,
                    },
                    true = resync => {
                        lost.send_replace(false);
                        resync_at = Instant::now() + RESYNC_PAUSE;
                        NodeMessage::Resync
                    }
                    leader = wait_for_other_leader(&mut self.leader, target) => return SessionEnd::Redirected(Some(leader)),
                    Some(service) = next_wake(&mut self.wakes) => NodeMessage::Wake(service),
                    Ok(()) = self.load.changed() => match self.load.borrow_and_update().clone() {
                        Some(load) => NodeMessage::Load(load),
                        None => continue,
                    },
                };
                let goodbye = matches!(message, NodeMessage::Goodbye(_));
                if let Err(error) = write_message(&mut send, &message).await {
                    return SessionEnd::Lost(Report(&error).to_string());
                }
                if goodbye {
                    // Send nothing after the goodbye. `reading` receives the leader's response and ends the session.
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            end = reading => end,
            end = writing => end,
        }
    }
}

/// Waits for the next request to wake a service. Skips dropped requests, because nodes repeat them.
async fn next_wake(wakes: &mut broadcast::Receiver<ServiceId>) -> Option<ServiceId> {
    loop {
        match wakes.recv().await {
            Err(broadcast::error::RecvError::Lagged(_)) => {}
            received => return received.ok(),
        }
    }
}

/// Waits until gossip names a leader other than `target`, and returns that leader.
async fn wait_for_other_leader(leader: &mut watch::Receiver<Option<Peer>>, target: Peer) -> Peer {
    while leader.changed().await.is_ok() {
        if let Some(leader) = leader.borrow_and_update().filter(|leader| leader.node != target.node) {
            return leader;
        }
    }
    std::future::pending().await
}

/// Waits until this node should disconnect. Returns `None` if the sender of the channel was dropped.
async fn wait_for_goodbye(goodbye: &mut watch::Receiver<Option<GoodbyeReason>>) -> Option<GoodbyeReason> {
    goodbye.wait_for(Option::is_some).await.ok().and_then(|goodbye| *goodbye)
}

fn describe(about: NodeAnnouncement, seal: ValueEncryptionKey) -> NodeMessage {
    NodeMessage::Describe { description: Box::new(about.description), addr: about.addr, seal }
}

/// Decrypts the payloads of an update. They are encrypted for this session, so that no transport buffer contains them
/// in plain text.
fn decrypt_payloads(
    update: &mut AssignmentUpdate,
    key: &ValueDecryptionKey,
) -> Result<(), ValueEncryptionError> {
    for payload in &mut update.payloads {
        payload.data = SensitiveBytes::new(key.decrypt(payload.data.reveal())?);
    }
    Ok(())
}

/// Registers this node with a manager. Returns the stream if the manager is the leader and accepts the session.
async fn establish(
    open: BoxFuture<'static, Result<TransportStream, TransportError>>,
    about: NodeAnnouncement,
    seal: ValueEncryptionKey,
) -> Result<TransportStream, SessionEnd> {
    let mut stream = match tokio::time::timeout(SESSION_CONNECT_WAIT, open).await {
        Ok(Ok(stream)) => stream,
        // The peer has proved that it is a manager of this cluster, so the removal is genuine.
        Ok(Err(TransportError::Removed { .. })) => return Err(SessionEnd::Removed),
        Ok(Err(error @ TransportError::Refused { .. })) => {
            return Err(SessionEnd::Rejected(error.to_string()));
        }
        Ok(Err(error)) => return Err(SessionEnd::Lost(error.to_string())),
        Err(_) => return Err(SessionEnd::Lost("timed out while connecting".into())),
    };
    match tokio::time::timeout(SESSION_CONNECT_WAIT, register(&mut stream, about, seal)).await {
        Ok(Ok(Ok(()))) => Ok(stream),
        Ok(Ok(Err(end))) => Err(end),
        Ok(Err(MessageError::Io(error))) if error.kind() == io::ErrorKind::NotConnected => {
            Err(SessionEnd::Lost(Report(&error).to_string()))
        }
        Ok(Err(error)) => Err(SessionEnd::Rejected(Report(&error).to_string())),
        Err(_) => Err(SessionEnd::Lost("timed out while registering".into())),
    }
}

/// Sends the description of this node, and waits until the manager accepts or rejects the session.
async fn register(
    stream: &mut TransportStream,
    about: NodeAnnouncement,
    seal: ValueEncryptionKey,
) -> Result<Result<(), SessionEnd>, MessageError> {
    write_message(&mut stream.send, &describe(about, seal)).await?;
    send_trial_message(&mut stream.send).await?;
    Ok(match expect_message(&mut stream.recv, FRAME_BYTES_MAX).await? {
        ManagerMessage::Welcome => Ok(()),
        ManagerMessage::NotLeader { leader } => Err(SessionEnd::Redirected(to_peer(leader))),
        ManagerMessage::Removed => Err(SessionEnd::Removed),
        ManagerMessage::Unknown => Err(SessionEnd::Unknown),
        ManagerMessage::Copy { original } => Err(SessionEnd::Copy(original)),
        ManagerMessage::Membership(_)
        | ManagerMessage::Goodbye
        | ManagerMessage::Assignments(_)
        | ManagerMessage::HttpRoutes(_)
        | ManagerMessage::Reported { .. }
        | ManagerMessage::Ping => {
            Err(SessionEnd::Lost("unexpected message before the session was accepted".into()))
        }
    })
}

fn to_peer(known: Option<KnownManager>) -> Option<Peer> {
    let known = known?;
    Some(Peer { node: known.node, addr: known.addr.parse().ok()? })
}

#[cfg(test)]
mod tests;
