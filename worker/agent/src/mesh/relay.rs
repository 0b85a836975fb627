//! Requests of the traffic process to the daemon: streams over QUIC, and questions that need privileges.
//!
//! The traffic process reads data from the network, so the daemon does not trust it. No request gives it more than the
//! connections that a task of this node could open.

use std::net::SocketAddr;
use std::sync::Arc;

use model::limits::{MESH_ANSWER_BYTES_MAX, MESH_ANSWER_WAIT};
use model::object::ports::PortProtocol;
use model::object::{NodeId, TaskId};
use model::wire::mesh::{MeshAccess, MeshRequest, MeshResponse};
use system::frame::{expect_message, write_message};
use tokio::time::timeout;
use traffic::conntrack;
use traffic::orders::{AddressLookupError, DaemonRequest, PortVerdict, REQUEST_BYTES_MAX, respond};
use traffic::task_port::{PortCheck, TaskPort, TaskPortError};
use transport::{Peer, StreamKind, TransportStream};

use super::MeshState;
use crate::relays::join_streams;

/// Answers a request of the traffic process.
pub(super) async fn answer(inner: Arc<MeshState>, mut stream: TransportStream) {
    let Ok(request) = expect_message(&mut stream.recv, REQUEST_BYTES_MAX).await else { return };
    match request {
        DaemonRequest::Open(node, request) => drop(open_over_quic(&inner, node, request, stream).await),
        DaemonRequest::Addresses(task) => {
            let found = inner.agent.find_addresses(task).await;
            respond(stream, &found.map_err(|error| AddressLookupError { reason: format!("{error:#}") }))
                .await;
        }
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
    // Never relay a request for manager access: the remote node would grant it because of this daemon's certificate.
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
