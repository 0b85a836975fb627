//! The session of one node with the dispatcher, and the list of all open sessions.
//!
//! Only the leader accepts sessions. Other managers reply with the address of the leader. An idle node sends only its
//! load. Load reports and responses to probes only update values in memory. All other events go to the control loop,
//! which makes decisions and writes to the store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use control::load::LeaderLoad;
use control::nodes::health::ClockComparison;
use control::nodes::liveness::SessionActivity;
use control::scaling::is_scaled;
use control::topic::{SessionEvent, SessionId};
use model::address_history::AddressHistory;
use model::identity::custom_root::public_key;
use model::identity::{ValueEncryptionError, ValueEncryptionKey};
use model::limits::FRAME_BYTES_MAX;
use model::object::cluster::Authority;
use model::object::sensitive::SensitiveBytes;
use model::object::{Node, NodeDescription, NodeId};
use model::random::SystemRandom;
use model::rate_limit::RateLimiter;
use model::time::Clock;
use model::wire::assignment::AssignmentUpdate;
use model::wire::codec::{encode, encoded_bytes};
use model::wire::http::HttpTable;
use model::wire::join::KnownManager;
use model::wire::session::{ClusterMembership, ManagerMessage, NodeMessage};
use store::{ClusterStore, Tables};
use system::frame::{MessageError, expect_message, write_message};
use system::session_frame::{read_known_message, send_trial_message};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use transport::TransportStream;

use super::affected::AffectedPart;
use super::assignments::{DirtyAssignments, PendingProviderQueries, SentAssignments};
use super::mesh;
use super::routes::RouteCache;
use crate::metrics;
use crate::secret_driver::{SecretDriverResult, SecretDrivers};

/// Maximum number of events from node sessions that can wait for the leader's control loop.
const SESSION_EVENTS_MAX: usize = 1024;
/// How long the leader waits for the first message on a new session, in which the node describes itself.
const SESSION_HELLO_WAIT: Duration = Duration::from_secs(5);
/// Maximum time to send one message to a node. If the node does not read it in time, its session ends.
const SESSION_SEND_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of secret values that providers have returned and that wait to be sent to one node. While this queue
/// is full, the requests to the providers wait.
const SECRET_DRIVER_ANSWERS_MAX: usize = 16;
/// Maximum size of a node's description of itself. Managers end the session of a node that sends more.
const NODE_DESCRIPTION_BYTES_MAX: usize = 64 << 10;
/// Maximum number of descriptions of itself that a node can send in one burst. Managers delay further ones.
const DESCRIPTIONS_AT_ONCE_MAX: u32 = 20;
/// Maximum sustained number of descriptions of itself that a node can send per second. Managers delay further ones.
const DESCRIPTIONS_PER_SECOND_MAX: f64 = 1.0;

/// Whether this manager accepts sessions.
#[derive(Clone, Debug)]
pub enum SessionLeadership {
    /// This manager is the leader and accepts sessions. The token is cancelled when its leadership ends.
    Leader(CancellationToken),
    Follower(Option<KnownManager>),
}

/// All sessions of this manager. Clones refer to the same list.
#[derive(Clone)]
pub struct Sessions {
    open: Arc<Mutex<BTreeMap<NodeId, OpenSession>>>,
    /// Addresses that nodes have announced since this manager became the leader. Used to detect machines that use a
    /// copy of a node's identity.
    addresses: Arc<Mutex<BTreeMap<NodeId, AddressHistory<String>>>>,
    lead: watch::Sender<SessionLeadership>,
    events: mpsc::Sender<SessionEvent>,
    next_number: Arc<AtomicU64>,
    load: LeaderLoad,
    routes: RouteCache,
    store: ClusterStore,
    drivers: SecretDrivers,
    clock: Arc<dyn Clock>,
}

struct OpenSession {
    /// Distinguishes this session from other sessions of the same node.
    number: u64,
    line: SessionActivity,
    clock: ClockComparison,
    calls: Arc<SessionSignals>,
    replaced: CancellationToken,
}

/// Signals from other parts of this manager to the part of a session that sends messages to the node.
#[derive(Default)]
struct SessionSignals {
    wake: Notify,
    /// The node's reports up to this number are stored and can be acknowledged.
    reported: AtomicU64,
    /// `true` if the node has requested its complete assignments, because its copy is inconsistent.
    resync: AtomicBool,
    /// `true` if the node must be probed, to find out whether it responds.
    must_probe: AtomicBool,
    /// The parts of the assignments that can differ from what the node has.
    dirty: Mutex<DirtyAssignments>,
}

impl SessionSignals {
    fn mark(&self, note: impl FnOnce(&mut DirtyAssignments)) {
        note(&mut self.dirty.lock().expect("no holder panics"));
        self.wake.notify_one();
    }

    fn take_dirty(&self) -> DirtyAssignments {
        std::mem::take(&mut *self.dirty.lock().expect("no holder panics"))
    }
}

impl Sessions {
    pub fn new(
        store: ClusterStore,
        drivers: SecretDrivers,
        clock: Arc<dyn Clock>,
    ) -> (Self, mpsc::Receiver<SessionEvent>) {
        let (events, receiver) = mpsc::channel(SESSION_EVENTS_MAX);
        let lead = watch::Sender::new(SessionLeadership::Follower(None));
        let (open, addresses, next_number, load, routes) = Default::default();
        (Self { open, addresses, lead, events, next_number, load, routes, store, drivers, clock }, receiver)
    }

    /// Returns the load that nodes have reported since this manager became the leader.
    pub fn load(&self) -> &LeaderLoad {
        &self.load
    }

    /// Starts or stops accepting sessions. Sessions that were opened under the previous leadership are closed.
    pub fn set_lead(&self, lead: SessionLeadership) {
        self.routes.clear();
        let before = self.lead.send_replace(lead);
        self.addresses.lock().expect("no holder panics").clear();
        self.load.clear();
        if let SessionLeadership::Leader(until) = before {
            until.cancel();
        }
    }

    /// Returns the number of nodes with an open session.
    pub fn count(&self) -> usize {
        self.open.lock().expect("no holder panics").len()
    }

    /// Returns when the node's session last received a message, and whether a probe is pending. Returns `None` if the
    /// node has no session.
    pub fn activity(&self, node: NodeId) -> Option<SessionActivity> {
        self.open.lock().expect("no holder panics").get(&node).map(|open| open.line)
    }

    /// Returns by how many milliseconds the clock of a node is ahead of this manager's clock, or `None` if this is
    /// unknown.
    pub fn clock_ahead_ms(&self, node: NodeId) -> Option<i64> {
        self.open.lock().expect("no holder panics").get(&node)?.clock.ahead_ms()
    }

    /// Sends a probe to a node. `activity` shows whether the node has responded.
    pub fn probe(&self, node: NodeId) {
        if let Some(open) = self.open.lock().expect("no holder panics").get_mut(&node) {
            open.line.unanswered_probe.get_or_insert(self.clock.monotonic());
            open.calls.must_probe.store(true, Ordering::Relaxed);
            open.calls.wake.notify_one();
        }
    }

    /// Wakes the session of a node, so that it checks the given part of the assignments again. `None` wakes all
    /// sessions.
    pub fn mark_affected(&self, node: Option<NodeId>, part: AffectedPart) {
        match node {
            None => self.mark_all(|dirty| dirty.mark(part)),
            Some(node) => {
                if let Some(open) = self.open.lock().expect("no holder panics").get(&node) {
                    open.calls.mark(|dirty| dirty.mark(part));
                }
            }
        }
    }

    pub fn recheck_routes(&self) {
        self.routes.invalidate();
        self.mark_all(|_| ());
    }

    pub fn recheck_everything(&self) {
        self.routes.invalidate();
        self.mark_all(|dirty| *dirty = DirtyAssignments::all());
    }

    fn mark_all(&self, note: impl Fn(&mut DirtyAssignments)) {
        self.open.lock().expect("no holder panics").values().for_each(|open| open.calls.mark(&note));
    }

    /// Wakes every session, so that it checks these services and tasks for the mesh of its node.
    pub fn recheck_mesh(&self, dirty: &mesh::DirtyMesh) {
        if !dirty.is_empty() {
            self.mark_all(|all| all.mesh.add(dirty));
        }
    }

    /// Acknowledges the reports of a node up to `number`, which are now in the store.
    pub fn acknowledge_reports(&self, to: SessionId, number: u64) {
        let open = self.open.lock().expect("no holder panics");
        if let Some(open) = open.get(&to.node).filter(|open| open.number == to.session) {
            open.calls.reported.fetch_max(number, Ordering::Relaxed);
            open.calls.wake.notify_one();
        }
    }

    /// Runs the session of a node until one side ends it.
    pub async fn serve(&self, node: NodeId, mut stream: TransportStream) {
        let lead = self.lead.borrow().clone();
        let until = match lead {
            SessionLeadership::Leader(until) => until,
            SessionLeadership::Follower(leader) => {
                let _ = send(&mut stream, &ManagerMessage::NotLeader { leader }).await;
                return;
            }
        };
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        metrics::SESSIONS_OPENED.add(1);
        let (calls, replaced) = self.enter(node, number);
        let reporter = SessionId { node, session: number };
        let result = tokio::select! {
            result = self.run_session(reporter, &mut stream, &calls) => result,
            () = replaced.cancelled() => Ok(()),
            () = until.cancelled() => {
                let leader = match &*self.lead.borrow() {
                    SessionLeadership::Follower(leader) => leader.clone(),
                    SessionLeadership::Leader(_) => None,
                };
                send(&mut stream, &ManagerMessage::NotLeader { leader }).await
            }
        };
        if let Err(error) = result {
            debug!(node.id = %node, error = %model::error_chain::Report(&error), "dispatcher session failed");
        }
        self.leave(node, number).await;
    }

    async fn run_session(
        &self,
        from: SessionId,
        stream: &mut TransportStream,
        calls: &SessionSignals,
    ) -> Result<(), MessageError> {
        let node = from.node;
        let hello =
            tokio::time::timeout(SESSION_HELLO_WAIT, expect_message(&mut stream.recv, FRAME_BYTES_MAX));
        let hello: NodeMessage = hello.await.map_err(|_| MessageError::Ended)??;
        let NodeMessage::Describe { description, addr, seal } = hello else {
            return Err(MessageError::Ended);
        };
        check_description(&description, &addr)?;
        let tables = self.store.snapshot();
        let Some(sent_membership) = membership(&tables, node) else {
            info!(node.id = %node, "refused session of an unknown node");
            return send(stream, &refusal(&tables, node)).await;
        };
        if let Some(original) = self.original_of(node, &addr) {
            warn!(node.id = %node, node.addr = addr, original, "refused a copy of a node");
            self.send_event(SessionEvent::Copied { node, addr }).await;
            return send(stream, &ManagerMessage::Copy { original }).await;
        }
        send(stream, &ManagerMessage::Welcome).await?;
        send(stream, &ManagerMessage::Membership(sent_membership.clone())).await?;
        send_trial_message(&mut stream.send).await?;
        self.send_event(SessionEvent::Described { node, description, addr }).await;
        self.send_event(SessionEvent::Opened(node)).await;
        // A read must not be cancelled in the middle of a frame. It therefore runs as a separate future instead of
        // inside a loop with `select!`.
        let TransportStream { send: writer, recv: reader } = stream;
        let reading = self.read(from, reader, calls);
        let (queries, pending_queries) = watch::channel(PendingProviderQueries::new());
        let (responses, received_responses) = mpsc::channel(SECRET_DRIVER_ANSWERS_MAX);
        let writing = self.write((node, seal), writer, calls, sent_membership, (queries, received_responses));
        // Requests to secret providers run in a separate future, so that a slow provider only delays the tasks that
        // need its secrets.
        let querying = self.drivers.answer(pending_queries, responses);
        let (ended, said_goodbye) = tokio::select! {
            result = reading => (result, true),
            result = writing => (result, false),
            never = querying => match never {},
        };
        if ended.is_ok() && said_goodbye {
            let _ = send(stream, &ManagerMessage::Goodbye).await;
        }
        ended
    }

    /// Processes the messages of a node, until the node closes the session or the stream ends.
    async fn read(
        &self,
        from: SessionId,
        reader: &mut (impl tokio::io::AsyncRead + Unpin),
        calls: &SessionSignals,
    ) -> Result<(), MessageError> {
        let node = from.node;
        let mut pace = RateLimiter::new(DESCRIPTIONS_PER_SECOND_MAX, DESCRIPTIONS_AT_ONCE_MAX, 1);
        while let Some(message) = read_known_message(reader).await? {
            if let Some(open) = self.open.lock().expect("no holder panics").get_mut(&node) {
                open.line = SessionActivity::active_at(self.clock.monotonic());
            }
            match message {
                NodeMessage::Pong => {}
                NodeMessage::Describe { description, addr, seal: _ } => {
                    check_description(&description, &addr)?;
                    // Each description is written to the store, so a node that sends many is slowed down.
                    while !pace.try_acquire(&(), self.clock.monotonic()) {
                        tokio::time::sleep(Duration::from_secs_f64(1.0 / DESCRIPTIONS_PER_SECOND_MAX)).await;
                    }
                    self.send_event(SessionEvent::Described { node, description, addr }).await;
                }
                NodeMessage::Reports { number, reports } => {
                    metrics::REPORTS_RECEIVED.add(reports.len() as u64);
                    self.send_event(SessionEvent::Reports { from, number, reports }).await;
                }
                NodeMessage::Resync => {
                    calls.resync.store(true, Ordering::Relaxed);
                    calls.mark(|dirty| dirty.all_tasks = true);
                }
                NodeMessage::Load(report) => {
                    let sent_at = report.sent_at;
                    let now = self.clock.now();
                    // `record` ignores a report that arrives too soon after another one. Such a report was delayed, so
                    // its time does not show the clock of the node.
                    if self.load.record(node, report, &self.store.snapshot(), self.clock.monotonic())
                        && let Some(open) = self.open.lock().expect("no holder panics").get_mut(&node)
                    {
                        open.clock.add(sent_at, now);
                    }
                }
                NodeMessage::Wake(service) => {
                    if self.store.snapshot().services.get(service).is_some_and(|found| is_scaled(found)) {
                        self.send_event(SessionEvent::Wake(service)).await;
                    }
                }
                NodeMessage::Goodbye(parting) => {
                    self.send_event(SessionEvent::Goodbye(node, parting)).await;
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Sends the node its assignments at the start. Then, whenever `calls` signals a change, sends changed assignments,
    /// a changed cluster membership, acknowledgements and probes.
    async fn write(
        &self,
        (node, seal): (NodeId, ValueEncryptionKey),
        writer: &mut (impl tokio::io::AsyncWrite + Unpin),
        calls: &SessionSignals,
        mut sent_membership: ClusterMembership,
        (queries, mut responses): (watch::Sender<PendingProviderQueries>, mpsc::Receiver<SecretDriverResult>),
    ) -> Result<(), MessageError> {
        let mut sent = SentAssignments::default();
        let mut sent_routes = Arc::<HttpTable>::default();
        let mut reported = 0;
        let mut dirty = DirtyAssignments::all();
        loop {
            if calls.must_probe.swap(false, Ordering::Relaxed) {
                send_to(writer, &ManagerMessage::Ping).await?;
            }
            let tables = self.store.snapshot();
            if dirty.membership {
                match membership(&tables, node) {
                    None => return send_to(writer, &refusal(&tables, node)).await,
                    Some(now) if now != sent_membership => {
                        sent_membership = now;
                        send_to(writer, &ManagerMessage::Membership(sent_membership.clone())).await?;
                    }
                    Some(_) => {}
                }
            }
            let (routes, routes_due) = self.routes.get(&self.store, self.clock.monotonic());
            if routes != sent_routes {
                for part in routes.parts_since(Some(&sent_routes)) {
                    let plain = SensitiveBytes::new(encode(&part));
                    let sealed =
                        seal.encrypt(plain.reveal(), &mut SystemRandom).map_err(|_| MessageError::Ended)?;
                    send_to(writer, &ManagerMessage::HttpRoutes(SensitiveBytes::new(sealed))).await?;
                }
            }
            sent_routes = routes;
            let updates = if calls.resync.swap(false, Ordering::Relaxed) {
                sent.resync(&tables, node)
            } else {
                sent.update_of(&tables, node, &dirty)
            };
            for mut update in updates {
                seal_all(&mut update, seal).map_err(|_| MessageError::Ended)?;
                send_to(writer, &ManagerMessage::Assignments(update)).await?;
                metrics::ASSIGNMENTS_SENT.add(1);
            }
            let written = calls.reported.load(Ordering::Relaxed);
            if written > reported {
                reported = written;
                send_to(writer, &ManagerMessage::Reported { number: written }).await?;
            }
            // Only changes of the node's own tasks can require new values from secret providers. The check is skipped
            // for changes in the mesh, which are frequent.
            if dirty.all_tasks {
                let pending = sent.provider_queries(&tables, node);
                queries.send_if_modified(|now| {
                    let is_other = *now != pending;
                    *now = pending;
                    is_other
                });
            }
            let mut is_answered = true;
            tokio::select! {
                () = calls.wake.notified() => is_answered = false,
                () = tokio::time::sleep(routes_due.unwrap_or_default()), if routes_due.is_some() => is_answered = false,
                Some((key, answer)) = responses.recv() => sent.provider_responded(key, answer),
            }
            while let Ok((key, answer)) = responses.try_recv() {
                sent.provider_responded(key, answer);
                is_answered = true;
            }
            // Take the recorded changes before the next snapshot of the tables. In the opposite order, a change between
            // the two steps would be lost.
            dirty = calls.take_dirty();
            dirty.all_tasks |= is_answered;
        }
    }

    /// If two machines use the identity of the node, and `addr` belongs to the second one, returns the address of the
    /// first.
    fn original_of(&self, node: NodeId, addr: &str) -> Option<String> {
        let now = self.clock.monotonic();
        let mut nodes = self.addresses.lock().expect("no holder panics");
        let addresses = nodes.entry(node).or_insert_with(|| AddressHistory::new(addr.into(), now));
        addresses.note(addr.into(), now)
    }

    fn enter(&self, node: NodeId, number: u64) -> (Arc<SessionSignals>, CancellationToken) {
        let open = OpenSession {
            number,
            line: SessionActivity::active_at(self.clock.monotonic()),
            clock: ClockComparison::default(),
            calls: Arc::default(),
            replaced: CancellationToken::new(),
        };
        let handles = (open.calls.clone(), open.replaced.clone());
        let earlier = self.open.lock().expect("no holder panics").insert(node, open);
        if let Some(earlier) = earlier {
            earlier.replaced.cancel();
        }
        handles
    }

    async fn leave(&self, node: NodeId, number: u64) {
        let was_present = {
            let mut open = self.open.lock().expect("no holder panics");
            let present = open.get(&node).is_some_and(|open| open.number == number);
            if present {
                open.remove(&node);
            }
            present
        };
        if was_present {
            self.send_event(SessionEvent::Closed(node)).await;
        }
    }

    async fn send_event(&self, event: SessionEvent) {
        // Sending only fails if the control loop has ended. The manager is then stopping, and the event is no longer
        // needed.
        let _ = self.events.send(event).await;
    }
}

/// Rejects a description that is too large to be replicated to all managers.
fn check_description(description: &NodeDescription, addr: &str) -> Result<(), MessageError> {
    match encoded_bytes(description) + addr.len() {
        0..=NODE_DESCRIPTION_BYTES_MAX => Ok(()),
        length => Err(MessageError::TooLarge { length, max: NODE_DESCRIPTION_BYTES_MAX }),
    }
}

/// Encrypts the payloads for the node, so that no buffer on the way contains their plain text.
fn seal_all(update: &mut AssignmentUpdate, seal: ValueEncryptionKey) -> Result<(), ValueEncryptionError> {
    for payload in &mut update.payloads {
        payload.data = SensitiveBytes::new(seal.encrypt(payload.data.reveal(), &mut SystemRandom)?);
    }
    Ok(())
}

async fn send(stream: &mut TransportStream, message: &ManagerMessage) -> Result<(), MessageError> {
    send_to(&mut stream.send, message).await
}

/// Sends a message with a timeout. A node that does not read its messages only loses its own session, and delays no
/// other node.
async fn send_to(
    writer: &mut (impl tokio::io::AsyncWrite + Unpin),
    message: &ManagerMessage,
) -> Result<(), MessageError> {
    tokio::time::timeout(SESSION_SEND_WAIT, write_message(writer, message))
        .await
        .map_err(|_| MessageError::Io(std::io::ErrorKind::TimedOut.into()))?
}

/// Returns the response to a node that is not in the store. A node deletes its files if the response is `Removed`, so
/// this is only sent if the store contains the removal.
fn refusal(tables: &Tables, node: NodeId) -> ManagerMessage {
    let removed = tables.cluster().is_some_and(|cluster| cluster.denied.contains_key(&node));
    if removed { ManagerMessage::Removed } else { ManagerMessage::Unknown }
}

/// Returns the node's cluster membership, or `None` if the store does not contain the node. The node may have been
/// removed, or may be unknown to this manager: `refusal` distinguishes the two cases.
fn membership(tables: &Tables, node: NodeId) -> Option<ClusterMembership> {
    let node = tables.nodes.get(node)?;
    let authority = tables.cluster().map(|cluster| &cluster.authority);
    // During a rotation of the root CA, only some nodes at a time are instructed to request a certificate from the new
    // CA.
    let issuer = authority.and_then(|authority| match &authority.rotation {
        Some(rotation) => rotation.renewal_requested.contains(&node.id).then_some(&rotation.certificate_pem),
        None => Some(&authority.certificate_pem),
    });
    Some(ClusterMembership {
        role: node.role,
        raft_id: node.manager.as_ref().map(|record| record.raft_id),
        managers: known_managers(tables),
        liveness: tables.cluster().map(|cluster| cluster.spec.liveness).unwrap_or_default(),
        trust_pem: authority.map(Authority::trust_pem).unwrap_or_default(),
        issuer_public_key: issuer.map(|pem| public_key(pem)).unwrap_or_default(),
        access: node.spec.labels.policy().access,
        level: tables.level(),
        entry: tables.cluster().map(|cluster| cluster.entry.assignment()).unwrap_or_default(),
        boot_to_end: tables.reboot().and_then(|reboot| reboot.order_for(node.id)),
    })
}

/// Returns the addresses of all managers, according to the store.
pub fn known_managers(tables: &Tables) -> Vec<KnownManager> {
    let known = |node: &Arc<Node>| {
        let record = node.manager.as_ref()?;
        Some(KnownManager { node: node.id, addr: record.addr.clone() })
    };
    tables.managers().filter_map(known).collect()
}

#[cfg(test)]
mod tests;
