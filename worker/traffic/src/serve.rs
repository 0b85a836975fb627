//! The task's side of a connection: decides whether a connection to a task of this node is allowed, connects to the
//! task, and responds before the first byte.
//!
//! Other nodes can only reach the published and routed ports of ready tasks, and all ports of a task if the caller is a task on the
//! same network. Managers can reach all ports of ready tasks, for `swarm port-forward`. No node can reach anything else
//! on this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use model::error_chain::Report;
use model::object::ServiceId;
use model::object::ports::PortProtocol;
use model::policy::connections::ProxyProtocol;
use model::wire::mesh::{MeshAccess, MeshRequest, MeshResponse};
use system::frame::{expect_message, write_message};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};
use tracing::debug;
use transport::TransportStream;

use super::activity::ConnectionActivity;
use super::forward::ConnectionSide;
use super::gate::GatePass;
use super::progress::Progress;
use super::{TrafficState, listen, proxy, udp};
use crate::caller;
use crate::orders::MeshSender;
use crate::task_port::{self, TaskAddresses, TaskPortError};

/// Nodes look for a new primary regularly, so this refusal is no sign of a problem.
const NOT_PRIMARY: &str = "the task is not the primary";

/// Maximum size of another node's request for a connection to a task.
const MESH_REQUEST_BYTES_MAX: usize = 1 << 10;
/// How long a node waits for the request on a new mesh stream.
const MESH_REQUEST_WAIT: Duration = Duration::from_secs(5);
/// Size of the kernel's buffer for a burst of UDP responses from a task.
const UDP_RESPONSE_BUFFER_BYTES: usize = 1 << 20;

/// A TCP connection to a task on this node, or a socket for sending datagrams to the task. The pass is `None` if the
/// task was already stopping. The task then does not wait until this connection has finished.
pub enum DialedTask {
    Tcp(TcpStream, Option<GatePass>),
    Udp(udp::TaskSocket, Option<GatePass>),
}

/// The properties of a task that determine whether it can be dialed.
#[derive(Clone, Debug)]
struct DialTarget {
    service: ServiceId,
    /// `true` from the start of the task until it has ended.
    has_started: bool,
    is_ready: bool,
    is_stopping: bool,
    is_standby: bool,
    /// `true` if the service publishes the port, if the caller is on the same network as the task, or if the sender is
    /// a manager that forwards the connection of an API client.
    is_allowed: bool,
    /// Version of the PROXY protocol header to send to the task, if its service requests one.
    proxy: Option<ProxyProtocol>,
}

/// Why a connection to a task on this node was refused.
#[derive(Debug, PartialEq, Eq)]
pub struct DialRefusal {
    /// Full reason why the connection was refused. Only shown on this node, because it can contain the names of other
    /// programs on the host.
    pub reason: String,
    /// Reason for the refusal that is sent to the client's node. It contains no names of programs on this host.
    public_reason: String,
}

impl From<String> for DialRefusal {
    fn from(reason: String) -> Self {
        Self { public_reason: reason.clone(), reason }
    }
}

impl From<TaskPortError> for DialRefusal {
    fn from(error: TaskPortError) -> Self {
        let reason = Report(&error).to_string();
        match error {
            // Report the port as closed, so that the caller learns nothing about other programs on this host.
            TaskPortError::OtherProgram { address, program: _ } => Self {
                reason,
                public_reason: TaskPortError::NotListening { port: address.port() }.to_string(),
            },
            TaskPortError::NoAddress | TaskPortError::NotListening { .. } | TaskPortError::Connect { .. } => {
                reason.into()
            }
        }
    }
}

/// Serves a connection request from another node, and forwards the connection until it ends.
pub async fn serve(inner: &TrafficState, from: MeshSender, stream: TransportStream) {
    let TransportStream { mut send, mut recv } = stream;
    let request = expect_message::<MeshRequest>(&mut recv, MESH_REQUEST_BYTES_MAX);
    let request = match timeout(MESH_REQUEST_WAIT, request).await {
        Ok(Ok(request)) => request,
        Ok(Err(_)) | Err(_) => return debug!("received no valid request on a mesh stream"),
    };
    let Some(share) = inner.shares.take(request.service, request.client.ip(), Progress::new()) else {
        return refuse(&mut send, "too many connections to the service are open on the task's node".into())
            .await;
    };
    let asked = Instant::now();
    let dialled = match dial(inner, from, &request).await {
        Ok(dialled) => dialled,
        Err(refusal) => {
            let table = inner.table.borrow().clone();
            // The other node can send any task ID, so count refusals only for known tasks. Otherwise, requests with
            // invalid IDs could fill the statistics.
            let is_known =
                table.service(request.service).is_some_and(|known| known.endpoint(request.task).is_some());
            if is_known && refusal.reason != NOT_PRIMARY {
                inner.stats.served.refused(request.service, request.task, &refusal.reason);
            }
            return refuse(&mut send, refusal.public_reason).await;
        }
    };
    if write_message(&mut send, &MeshResponse::Open).await.is_err() {
        return; // the caller no longer waits and tries another task
    }
    let tally = inner.stats.served.opened(request.service, request.task, asked.elapsed());
    if let MeshAccess::Network { service, caller, .. } = request.access
        && let Some(endpoint) = inner.table.borrow().service(service).and_then(|known| known.endpoint(caller))
    {
        share.progress.remote.get_or_init(|| endpoint.into());
    }
    let flow = ConnectionActivity::new(request.access, &share.progress, Some(&tally));
    let carried = match dialled {
        DialedTask::Tcp(task, pass) => {
            listen::forward_to_task(&mut ConnectionSide { recv, send }, task, &flow, pass).await
        }
        DialedTask::Udp(task, pass) => {
            udp::forward_datagrams(TransportStream { send, recv }, task, &flow, pass).await
        }
    };
    if let Err(error) = carried {
        debug!(task.id = %request.task, %error, "connection failed");
    }
}

async fn refuse(send: &mut (impl AsyncWrite + Unpin), reason: String) {
    let refused = async {
        let _ = write_message(send, &MeshResponse::Refused { reason }).await;
        let _ = send.shutdown().await;
    };
    let _ = timeout(MESH_REQUEST_WAIT, refused).await;
}

/// Connects to a task of this node on behalf of the node `from`. If this fails, the task has received no data of the
/// client, so `from` can try another task.
pub async fn dial(
    inner: &TrafficState,
    from: MeshSender,
    request: &MeshRequest,
) -> Result<DialedTask, DialRefusal> {
    let seen = dial_target(inner, from, request);
    if let Some(reason) = refusal(request, seen.as_ref()) {
        return Err(reason.into());
    }
    let seen = seen.ok_or_else(not_here)?;
    // Register the connection at the task's gate before dialing. A task that is about to stop then waits until this
    // connection has finished.
    let pass = inner.gates.enter(request.task);
    if pass.is_none() && !accepts_unready(request) {
        return Err(leaving().into());
    }
    let addresses = inner.locations.addresses(request.task).await.map_err(|error| error.to_string())?;
    let dialled = match request.protocol {
        PortProtocol::Tcp => {
            dial_tcp(inner, request, &addresses, seen.proxy).await.map(|stream| DialedTask::Tcp(stream, pass))
        }
        PortProtocol::Udp => {
            dial_udp(inner, request, addresses).await.map(|socket| DialedTask::Udp(socket, pass))
        }
        PortProtocol::Sctp => Err("SCTP is not supported".to_owned().into()),
    };
    if dialled.is_err() {
        inner.locations.doubt(request.task);
    }
    dialled
}

async fn dial_tcp(
    inner: &TrafficState,
    request: &MeshRequest,
    addresses: &TaskAddresses,
    proxy: Option<ProxyProtocol>,
) -> Result<TcpStream, DialRefusal> {
    let owners = &inner.locations;
    let source = source_address(request, addresses);
    let mut stream =
        task_port::connect_from(source, owners, request.task, addresses, request.target)
            .await
            .inspect_err(|_| inner.refusals.record_failure(request.task, request.target, Instant::now()))?;
    inner.refusals.record_success(request.task, request.target);
    let prepared = async {
        stream.set_nodelay(true)?;
        if let Some(version) = proxy {
            // The header is so short that the write does not block.
            stream.write_all(&proxy::header(version, request.client, stream.peer_addr()?)).await?;
        }
        Ok(())
    };
    let failed = |source| TaskPortError::Connect { port: request.target, source };
    prepared.await.map_err(failed)?;
    Ok(stream)
}

async fn dial_udp(
    inner: &TrafficState,
    request: &MeshRequest,
    addresses: TaskAddresses,
) -> Result<udp::TaskSocket, DialRefusal> {
    let owners = inner.locations.clone();
    let port = task_port::find_udp(&owners, request.task, &addresses, request.target)
        .await
        .inspect_err(|_| inner.refusals.record_failure(request.task, request.target, Instant::now()))?;
    // The port of a container is not checked, so its flows prove nothing.
    if port.host_process.is_some() {
        inner.refusals.record_success(request.task, request.target);
    }
    let any: IpAddr = match port.address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let source = source_address(request, &addresses).filter(|_| any.is_ipv4());
    let sources = [source.unwrap_or(any), any].map(|address| SocketAddr::new(address, 0));
    let socket = UdpSocket::bind(&sources[..]).await.map_err(|error| error.to_string())?;
    // The kernel reduces the size to its limit.
    let _ = rustix::net::sockopt::set_socket_recv_buffer_size(&socket, UDP_RESPONSE_BUFFER_BYTES);
    Ok(udp::TaskSocket { socket, port, owners, addresses: addresses.addresses })
}

/// Returns the local address from which a container sees the cluster address of its caller.
fn source_address(request: &MeshRequest, addresses: &TaskAddresses) -> Option<IpAddr> {
    match (request.access, request.client.ip(), addresses.host_process) {
        (MeshAccess::Network { .. }, IpAddr::V4(client), None) => Some(caller::alias(client).into()),
        _ => None,
    }
}

fn dial_target(inner: &TrafficState, from: MeshSender, request: &MeshRequest) -> Option<DialTarget> {
    let task = inner.local_task(request.task)?;
    let table = inner.table.borrow();
    let is_published = table.publishes(request.service, request.protocol, request.target)
        || task.published.contains(&(request.protocol, request.target));
    Some(DialTarget {
        service: task.service,
        has_started: task.has_started,
        is_ready: task.is_ready,
        is_stopping: task.is_stopping,
        // For `swarm port-forward`, the manager has selected the task.
        is_standby: task.is_standby && request.access != MeshAccess::Manager,
        is_allowed: match request.access {
            MeshAccess::Published | MeshAccess::Route => {
                let is_earlier = || {
                    table
                        .moved_ports(request.service, request.task)
                        .any(|moved| moved.earlier == request.target)
                };
                let is_routed = || inner.http.routes.borrow().leads_to(request.service, request.target);
                is_published || (request.protocol == PortProtocol::Tcp && (is_routed() || is_earlier()))
            }
            MeshAccess::Network { network, .. } => {
                table.allows(from.node, request.service, request.access)
                    && task.client.networks.contains(&network)
            }
            MeshAccess::Manager => from.is_manager,
        },
        // A program that expects the header on a port expects it from all clients, so the access does not matter.
        proxy: task.proxy_protocol.get(request.target).copied().filter(|_| is_published),
    })
}

/// Returns the reason why a task must not be dialed, or `None` if it can be dialed.
fn refusal(request: &MeshRequest, seen: Option<&DialTarget>) -> Option<String> {
    match seen {
        None => Some(not_here()),
        Some(seen) if seen.service != request.service => Some("the task belongs to another service".into()),
        Some(seen) if !seen.is_allowed => Some(match request.access {
            MeshAccess::Published | MeshAccess::Route => {
                format!("the service does not publish port {}/{}", request.target, request.protocol)
            }
            MeshAccess::Network { .. } => "the task and the caller share no known network".into(),
            MeshAccess::Manager => "only managers can connect to ports that are not published".into(),
        }),
        Some(seen) if accepts_unready(request) => {
            (!seen.has_started).then(|| "the task is not running".into())
        }
        Some(seen) if seen.is_stopping => Some(leaving()),
        Some(seen) if !seen.is_ready => Some("the task is not ready".into()),
        Some(seen) if seen.is_standby => Some(NOT_PRIMARY.into()),
        Some(_) => None,
    }
}

/// Returns `true` if it does not matter whether the task is ready or stopping.
fn accepts_unready(request: &MeshRequest) -> bool {
    matches!(request.access, MeshAccess::Network { accepts_unready: true, .. })
}

fn not_here() -> String {
    "the task does not run on its node".into()
}

fn leaving() -> String {
    "the task is about to stop".into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{NetworkId, TaskId};

    #[test]
    fn only_published_ports_of_ready_tasks_are_dialed() {
        let request = MeshRequest {
            service: ServiceId(1),
            task: TaskId(1),
            target: 80,
            protocol: PortProtocol::Tcp,
            client: ([10, 0, 0, 9], 40_000).into(),
            access: MeshAccess::Published,
        };
        let good = DialTarget {
            service: ServiceId(1),
            has_started: true,
            is_ready: true,
            is_standby: false,
            is_stopping: false,
            is_allowed: true,
            proxy: None,
        };
        #[rustfmt::skip]
        let cases = [ // properties of the task, reason for the refusal
            (None, Some("the task does not run on its node")),
            (Some(DialTarget { service: ServiceId(2), ..good.clone() }), Some("the task belongs to another service")),
            (Some(DialTarget { is_allowed: false, ..good.clone() }), Some("the service does not publish port 80/tcp")),
            (Some(DialTarget { is_stopping: true, ..good.clone() }), Some("the task is about to stop")),
            (Some(DialTarget { is_ready: false, ..good.clone() }), Some("the task is not ready")),
            (Some(DialTarget { is_standby: true, ..good.clone() }), Some("the task is not the primary")),
            (Some(good), None),
        ];
        for (seen, expected) in cases {
            assert_eq!(refusal(&request, seen.as_ref()).as_deref(), expected);
        }
    }

    #[test]
    fn a_task_accepts_connections_to_its_own_address_until_it_has_ended() {
        let target = |has_started, is_ready, is_stopping| DialTarget {
            is_standby: false,
            service: ServiceId(1),
            has_started,
            is_ready,
            is_stopping,
            is_allowed: true,
            proxy: None,
        };
        #[rustfmt::skip]
        let cases = [ // task, refusal at the task's address, refusal at the service's address
            (target(false, false, false), Some("the task is not running"), Some("the task is not ready")),
            (target(true,  false, false), None,                            Some("the task is not ready")),
            (target(true,  true,  false), None,                            None),
            (target(true,  false, true),  None,                            Some("the task is about to stop")),
            (target(false, false, true),  Some("the task is not running"), Some("the task is about to stop")),
        ];
        for (seen, at_task, at_service) in cases {
            for (accepts_unready, expected) in [(true, at_task), (false, at_service)] {
                let access = MeshAccess::Network {
                    network: NetworkId(1),
                    service: ServiceId(2),
                    caller: TaskId(2),
                    accepts_unready,
                };
                let request = MeshRequest {
                    service: ServiceId(1),
                    task: TaskId(1),
                    target: 80,
                    protocol: PortProtocol::Tcp,
                    client: ([10, 0, 0, 9], 40_000).into(),
                    access,
                };
                assert_eq!(refusal(&request, Some(&seen)).as_deref(), expected, "{request:?} {seen:?}");
            }
        }
    }
}
