//! Requests between the daemon and the traffic process: drains, streams over QUIC, and questions that need privileges.
//!
//! The traffic process reads data from the network, so the daemon does not trust it. No request gives it more than the
//! connections that a task of this node could open.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use common::limits::{MESH_ANSWER_BYTES_MAX, MESH_ANSWER_WAIT};
use common::object::ports::PortProtocol;
use common::object::{NodeId, TaskId};
use common::transport::mux::Mux;
use common::transport::{Peer, StreamKind, TransportStream};
use common::wire::frame::{expect_message, write_message};
use common::wire::mesh::{MeshAccess, MeshRequest, MeshResponse};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;

use super::redirect::conntrack;
use super::task_port::{PortCheck, TaskPort, TaskPortError};
use super::{MeshSender, MeshState};
use crate::traffic::orders::{self, DaemonRequest, PortVerdict, REQUEST_BYTES_MAX, TrafficRequest, respond};

/// How long the daemon waits for a response of the traffic process, or for a traffic process that is starting.
const TRAFFIC_ANSWER_WAIT: Duration = Duration::from_secs(3);

/// The relays to the traffic processes of this node. The last one belongs to the process that has the listeners. `None`
/// on a node without a mesh.
#[derive(Default)]
pub struct TrafficRelays(watch::Sender<Option<Vec<Mux>>>);

impl TrafficRelays {
    pub(super) fn set(&self, relays: Option<Vec<Mux>>) {
        self.0.send_replace(relays);
    }

    /// Closes the relay of the current traffic process, which the supervisor then replaces.
    pub(super) fn close_current(&self) {
        self.0.borrow().iter().flatten().last().inspect(|relay| relay.close());
    }

    /// Rejects new connections to the task, and waits until all open ones have ended or the time is up. Returns the
    /// number of connections that are still open.
    pub async fn drain(&self, task: TaskId, time: Duration) -> usize {
        let (relays, request) = (self.connected().await, TrafficRequest::Drain { task, time });
        let wait = time.saturating_add(TRAFFIC_ANSWER_WAIT);
        let open = join_all(relays.iter().map(|relay| orders::ask(relay, &request, wait))).await;
        open.into_iter().flatten().fold(0, usize::saturating_add)
    }

    pub(super) async fn ask<T: DeserializeOwned>(&self, request: TrafficRequest) -> Option<T> {
        orders::ask(self.connected().await.last()?, &request, TRAFFIC_ANSWER_WAIT).await
    }

    /// Lets the traffic process serve a mesh stream that the daemon has received.
    pub(super) async fn serve(&self, from: MeshSender, stream: TransportStream) -> Option<()> {
        let local = orders::begin(self.connected().await.last()?, &TrafficRequest::Serve(from)).await?;
        join_streams(stream, local).await;
        Some(())
    }

    /// Returns the relays. First waits for a traffic process that is being started or adopted.
    async fn connected(&self) -> Vec<Mux> {
        let is_running = |relays: &Vec<Mux>| relays.last().is_some_and(|relay| !relay.is_closed());
        let mut relays = self.0.subscribe();
        let _ =
            timeout(TRAFFIC_ANSWER_WAIT, relays.wait_for(|relays| relays.as_ref().is_none_or(is_running)))
                .await;
        relays.borrow().clone().unwrap_or_default()
    }
}

/// Answers a request of the traffic process.
pub(super) async fn answer(inner: Arc<MeshState>, mut stream: TransportStream) {
    let Ok(request) = expect_message(&mut stream.recv, REQUEST_BYTES_MAX).await else { return };
    match request {
        DaemonRequest::Open(node, request) => drop(open_over_quic(&inner, node, request, stream).await),
        DaemonRequest::Addresses(task) => respond(stream, &inner.agent.find_addresses(task).await).await,
        DaemonRequest::CheckPort { task, protocol, address } => {
            respond(stream, &check_port(&inner, task, protocol, address).await).await;
        }
        DaemonRequest::Destination { from, at } => {
            respond(stream, &conntrack::query_original_destination(from, at).ok()).await;
        }
        DaemonRequest::Wake(service) => {
            let _ = inner.wakes.send(service); // without a session, the traffic process repeats the request
            respond(stream, &()).await;
        }
    }
}

async fn open_over_quic(
    inner: &MeshState,
    node: NodeId,
    request: MeshRequest,
    mut local: TransportStream,
) -> Option<()> {
    // The other node would grant this access because of the daemon's certificate.
    if request.access == MeshAccess::Manager {
        return None;
    }
    let addr = inner.nodes.borrow().addresses.get(&node)?.addr;
    let exchange = async {
        let mut remote = (inner.open)(Peer { node, addr }, StreamKind::Mesh).await.ok()?;
        write_message(&mut remote.send, &request).await.ok()?;
        let response: MeshResponse = expect_message(&mut remote.recv, MESH_ANSWER_BYTES_MAX).await.ok()?;
        Some((remote, response))
    };
    let (remote, response) =
        timeout(MESH_ANSWER_WAIT, exchange).await.inspect_err(|_| (inner.suspect)(node)).ok()??;
    write_message(&mut local.send, &response).await.ok()?;
    if response == MeshResponse::Open {
        join_streams(local, remote).await;
    }
    Some(())
}

async fn check_port(
    inner: &MeshState,
    task: TaskId,
    protocol: PortProtocol,
    address: SocketAddr,
) -> PortVerdict {
    let known = inner.agent.shared.with_entry(task, |entry| entry.addresses.clone());
    let addresses = match known.filter(|known| !known.addresses.is_empty()) {
        Some(known) => known,
        None => inner.agent.find_addresses(task).await.unwrap_or_default(),
    };
    if !addresses.addresses.contains(&address.ip()) {
        return PortVerdict::Closed;
    }
    let port = TaskPort { task, protocol, address, host_process: addresses.host_process };
    match inner.agent.shared.port_owners().check(port).await {
        Ok(sockets) => PortVerdict::OfTask(sockets),
        Err(TaskPortError::OtherProgram { program, .. }) => PortVerdict::OtherProgram(program),
        Err(
            TaskPortError::NoAddress | TaskPortError::NotListening { .. } | TaskPortError::Connect { .. },
        ) => PortVerdict::Closed,
    }
}

/// Copies data in both directions. After an error, both streams are dropped, which resets them.
async fn join_streams(mut one: TransportStream, mut other: TransportStream) {
    async fn copy(
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
    ) -> std::io::Result<()> {
        tokio::io::copy(from, to).await?;
        to.shutdown().await
    }
    let _ = tokio::try_join!(copy(&mut one.recv, &mut other.send), copy(&mut other.recv, &mut one.send));
}
