//! Finds a task that accepts a connection. Tries one task after the other until one accepts or the time is up.
//!
//! By default, two tasks are selected at random and the less busy one is tried first. A service can request another
//! method. Tasks on nodes that are considered dead come last. If no task accepts, the search starts again after a pause
//! or when the known endpoints change, because during an update a service can briefly have no ready task.
//!
//! If a client connects to the address of one task, only this task can accept the connection. It does so until it has
//! ended. Afterwards, the connection is rejected immediately.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::backoff::Backoff;
use model::error_chain::Report;
use model::limits::{MESH_ANSWER_BYTES_MAX, MESH_ANSWER_WAIT, MESH_ENDPOINT_WAIT};
use model::object::ports::PortProtocol;
use model::object::{NodeId, TaskId};
use model::wire::load::ExclusionCause;
use model::wire::mesh::{MeshAccess, MeshRequest, MeshResponse, RoutedEndpoint};
use system::frame::{MessageError, expect_message, write_message};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;
use transport::TransportStream;

use super::TrafficState;
use super::balancer::TaskLoad;
use super::failing::TaskAttempt;
use super::links::OpenLink;
use super::orders::{self, DaemonRequest};
use super::primary::PrimaryConnection;
use super::progress::Progress;
use super::serve::{self, DialedTask};
use super::shares::ResourceShare;
use super::stats::CountedConnection;
use crate::orders::MeshSender;
use crate::table::{MeshRoute, Reachability};

/// Pause after the first round in which no task has accepted a connection. The pause doubles after each further
/// round.
const MESH_ROUND_PAUSE_MIN: Duration = Duration::from_millis(20);
/// Maximum pause between two rounds that search for a task to accept a connection.
const MESH_ROUND_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long a node counts as unresponsive after it did not respond to a request. In this time, new connections try
/// tasks on other nodes first.
const MESH_UNRESPONSIVE_TIME: Duration = Duration::from_secs(3);

/// A task that has accepted a connection. The connection counts as open in the statistics until this value is dropped.
pub struct TaskConnection {
    pub end: ConnectedTask,
    /// While this value exists, the connection counts as load of the task, so that new connections prefer less busy
    /// tasks.
    pub busy: TaskLoad,
    pub tally: CountedConnection,
}

pub enum ConnectedTask {
    Local(DialedTask),
    /// The task runs on another node, which forwards the data of this stream to the task.
    Remote(TransportStream),
}

/// Why a task has not accepted a connection, and the reason to report.
pub(crate) enum ConnectFailure {
    /// The task's node has rejected the connection.
    Refused(String),
    /// The task's node could not be reached, so a later attempt can succeed.
    NoResponse(String),
}

impl TrafficState {
    /// Reserves a socket for a client's connection to a service. Returns `None` if the service or the client already
    /// has too many open connections.
    pub(crate) fn admit(
        &self,
        way: MeshRoute,
        client: SocketAddr,
        progress: Arc<Progress>,
    ) -> Option<ResourceShare> {
        let share = self.shares.take(way.service, client.ip(), progress);
        if share.is_none() {
            self.stats.arrived.failed(way.service);
        }
        share
    }

    /// Finds a task that accepts the connection. Returns `None` if no task accepts it in time, or if the service is no
    /// longer known.
    pub async fn connect(
        self: &Arc<Self>,
        way: MeshRoute,
        client: SocketAddr,
        arrived: Instant,
        share: &ResourceShare,
    ) -> Option<TaskConnection> {
        self.connect_first(way, client, arrived, share, None).await
    }

    /// Like `connect`, but tries the task `first` before all others.
    pub(crate) async fn connect_first(
        self: &Arc<Self>,
        way: MeshRoute,
        client: SocketAddr,
        arrived: Instant,
        share: &ResourceShare,
        first: Option<RoutedEndpoint>,
    ) -> Option<TaskConnection> {
        let outlet = self.find_outlet(way, client, arrived, share, first).await;
        if outlet.is_none() {
            self.stats.arrived.failed(way.service);
        }
        outlet
    }

    async fn find_outlet(
        self: &Arc<Self>,
        way: MeshRoute,
        client: SocketAddr,
        arrived: Instant,
        share: &ResourceShare,
        mut first: Option<RoutedEndpoint>,
    ) -> Option<TaskConnection> {
        let started = Instant::now();
        let mut deadline = started + MESH_ENDPOINT_WAIT;
        let mut table = self.table.subscribe();
        let needs_primary = table.borrow().needs_primary(way);
        let mut backoff = Backoff::new(MESH_ROUND_PAUSE_MIN, MESH_ROUND_PAUSE_MAX);
        loop {
            let mut tried = BTreeSet::new();
            table.mark_unchanged();
            {
                let _turn = timeout_at(deadline, share.dials.acquire()).await.ok()?;
                while let Some(endpoint) =
                    first.take().or_else(|| self.pick_endpoint((way, client.ip()), &tried))
                {
                    tried.insert(endpoint.task);
                    let busy = TaskLoad::new(self, endpoint.task);
                    match self.request_connection(&endpoint, way, client).await {
                        Ok(end) => {
                            self.record_connection(way, endpoint.task, false);
                            if endpoint.node != self.node {
                                share.progress.remote.get_or_init(|| (&endpoint).into());
                            }
                            if needs_primary {
                                let RoutedEndpoint { task, node, .. } = endpoint;
                                share
                                    .progress
                                    .primary
                                    .get_or_init(|| Box::new(PrimaryConnection { way, client, task, node }));
                            }
                            let tally =
                                self.stats.arrived.opened(way.service, endpoint.task, arrived.elapsed());
                            return Some(TaskConnection { end, busy, tally });
                        }
                        Err(failure) => {
                            let (ConnectFailure::Refused(reason) | ConnectFailure::NoResponse(reason)) =
                                &failure;
                            self.stats.arrived.refused(way.service, endpoint.task, reason);
                            debug!(task.id = %endpoint.task, node.id = %endpoint.node, reason, "task refused a connection");
                            if matches!(failure, ConnectFailure::Refused(_)) {
                                if way.task.is_some() {
                                    return None;
                                }
                                // A standby refuses connections on purpose.
                                self.record_connection(way, endpoint.task, !needs_primary);
                            } else {
                                self.links.suspect(endpoint.node);
                            }
                        }
                    }
                    if Instant::now() >= deadline {
                        return None;
                    }
                }
            }
            if !self.table.borrow().has_target(way) {
                return None;
            }
            if let Some(wake_time) = self.wake(way.service).await {
                deadline = started + wake_time;
            }
            // The wait for a new task only begins when the old task has stopped.
            if self.stop_time_max(way).is_some_and(|limit| started.elapsed() < limit) {
                deadline = deadline.max(Instant::now() + MESH_ENDPOINT_WAIT);
            }
            let next_round = (Instant::now() + backoff.next_pause()).min(deadline);
            let _ = timeout_at(next_round, table.changed()).await;
            if Instant::now() >= deadline {
                return None;
            }
        }
    }

    fn stop_time_max(&self, way: MeshRoute) -> Option<Duration> {
        let table = self.table.borrow().clone();
        let known = table.service(way.service).filter(|_| way.task.is_none())?;
        known.stop_time_max(|node| self.reachability(node) != Reachability::Doubtful)
    }

    fn record_connection(&self, way: MeshRoute, task: TaskId, has_failed: bool) {
        let attempt = TaskAttempt { way, task, cause: ExclusionCause::Refusals, has_failed };
        self.record_attempt(&mut self.balancer.lock(), attempt);
    }

    pub(crate) fn pick_endpoint(
        &self,
        call: (MeshRoute, IpAddr),
        tried: &BTreeSet<TaskId>,
    ) -> Option<RoutedEndpoint> {
        let table = self.table.borrow().clone();
        let now = self.balancer.now();
        let tasks = self.balancer.lock();
        let mut random = self.random.lock().expect("no holder panics");
        let busy = |task: TaskId| tasks.open.get(&task).copied().unwrap_or_default();
        let is_excluded = |task: TaskId| tasks.failing.excludes(call.0, task, now);
        let chance = |node: NodeId| self.reachability(node);
        table.pick(call, tried, chance, is_excluded, busy, || random.next_u64()).cloned()
    }

    pub fn reachability(&self, node: NodeId) -> Reachability {
        let is_good = || !self.is_unresponsive(node) && self.links.is_alive(node);
        match () {
            () if node == self.node => Reachability::Local,
            () if is_good() => Reachability::Available,
            () => Reachability::Doubtful,
        }
    }

    fn is_unresponsive(&self, node: NodeId) -> bool {
        let doubts = self.unresponsive_nodes.lock().expect("no holder panics");
        doubts.get(&node).is_some_and(|until| Instant::now() < *until)
    }

    pub(crate) async fn request_connection(
        self: &Arc<Self>,
        endpoint: &RoutedEndpoint,
        way: MeshRoute,
        client: SocketAddr,
    ) -> Result<ConnectedTask, ConnectFailure> {
        let MeshRoute { service, target, protocol, through, task: _ } = way;
        // This node selects the port, because the node of the task may not have the new version of the service yet.
        let earlier = self.table.borrow().earlier_port(service, endpoint.task, target);
        let target = earlier
            .filter(|_| {
                matches!(through, MeshAccess::Published | MeshAccess::Route) && protocol == PortProtocol::Tcp
            })
            .unwrap_or(target);
        let request = MeshRequest { service, task: endpoint.task, target, protocol, client, access: through };
        if endpoint.node == self.node {
            let sender = MeshSender { node: self.node, is_manager: false };
            let dialled = serve::dial(self, sender, &request).await;
            return dialled
                .map(ConnectedTask::Local)
                .map_err(|refusal| ConnectFailure::Refused(refusal.reason));
        }
        let response = timeout(MESH_ANSWER_WAIT, self.ask_node(endpoint.node, request)).await;
        let mut doubts = self.unresponsive_nodes.lock().expect("no holder panics");
        let Ok(response) = response else {
            doubts.insert(endpoint.node, Instant::now() + MESH_UNRESPONSIVE_TIME);
            return Err(ConnectFailure::NoResponse("the task's node did not respond in time".into()));
        };
        doubts.remove(&endpoint.node);
        response.map(ConnectedTask::Remote)
    }

    /// Sends a connection request to another node over a link or, without one, through the daemon.
    async fn ask_node(
        self: &Arc<Self>,
        node: NodeId,
        request: MeshRequest,
    ) -> Result<TransportStream, ConnectFailure> {
        if let Some((mut stream, link)) = self.open_stream(node).await {
            let _watch = SilenceWatch { received_frames: link.mux.received_frames(), link };
            write_message(&mut stream.send, &request).await?;
            return read_response(stream).await;
        }
        let unreachable = || ConnectFailure::NoResponse("the task's node cannot be reached".into());
        let relay = self.daemon.relay().ok_or_else(unreachable)?;
        let stream =
            orders::begin(&relay, &DaemonRequest::Open(node, request)).await.ok_or_else(unreachable)?;
        match read_response(stream).await {
            Err(ConnectFailure::NoResponse(_)) => Err(unreachable()),
            response => {
                self.links.record_quic_response(node);
                response
            }
        }
    }
}

/// Retires a link if nothing has arrived on it until this value is dropped. The peer's machine may have restarted, which
/// a new link shows sooner. Open connections stay on the link, because the peer may only be busy.
struct SilenceWatch {
    link: OpenLink,
    received_frames: u64,
}

impl Drop for SilenceWatch {
    fn drop(&mut self) {
        if self.link.mux.received_frames() == self.received_frames {
            self.link.outdated.cancel();
        }
    }
}

impl From<MessageError> for ConnectFailure {
    fn from(error: MessageError) -> Self {
        Self::NoResponse(Report(&error).to_string())
    }
}

async fn read_response(mut stream: TransportStream) -> Result<TransportStream, ConnectFailure> {
    match expect_message(&mut stream.recv, MESH_ANSWER_BYTES_MAX).await? {
        MeshResponse::Open => Ok(stream),
        MeshResponse::Refused { reason } => Err(ConnectFailure::Refused(reason)),
    }
}
