//! The task's side of a connection: decides whether a connection to a task of this node is allowed, connects to the
//! task, and responds before the first byte.
//!
//! Other nodes can only reach the published ports of ready tasks, and all ports of a task if the caller is a task on the
//! same network. Managers can reach all ports of ready tasks, for `swarm port-forward`. No node can reach anything else
//! on this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use common::error_chain::Report;
use common::limits::LOOK_TIME_MAX;
use common::object::ports::{PortProtocol, ProxyProtocol, PublishMode};
use common::object::service::RuntimeKind;
use common::object::{ServiceId, TaskState};
use common::transport::TransportStream;
use common::wire::frame::{expect_message, write_message};
use common::wire::mesh::{MeshAccess, MeshRequest, MeshResponse};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::forward::ConnectionSide;
use super::gate::GatePass;
use super::task_port::{self, TaskPortError};
use super::{MeshSender, MeshState, listen, proxy, udp};
use crate::agent::AgentHandle;
use crate::runtime::TaskAddresses;
use std::time::Duration;

/// Maximum size of another node's request for a connection to a task.
const MESH_REQUEST_BYTES_MAX: usize = 1 << 10;
/// How long a node waits for the request on a new mesh stream.
const MESH_REQUEST_WAIT: Duration = Duration::from_secs(5);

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
    /// `true` if the service publishes the port, if the caller is on the same network as the task, or if the sender is
    /// a manager that forwards the connection of an API client.
    is_allowed: bool,
    runtime: RuntimeKind,
    /// Version of the PROXY protocol header to send to the task, if its service requests one.
    proxy: Option<ProxyProtocol>,
    /// Known addresses of the task. If empty, the runtime must be queried.
    addresses: TaskAddresses,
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
pub(super) async fn serve(inner: &MeshState, from: MeshSender, stream: TransportStream) {
    let TransportStream { mut send, mut recv } = stream;
    let request = expect_message::<MeshRequest>(&mut recv, MESH_REQUEST_BYTES_MAX);
    let request = match timeout(MESH_REQUEST_WAIT, request).await {
        Ok(Ok(request)) => request,
        Ok(Err(_)) | Err(_) => return debug!("received no valid request on a mesh stream"),
    };
    let Some(_share) = inner.shares.take(request.service, request.client.ip()) else {
        return refuse(&mut send, "too many connections to the service are open on the task's node".into())
            .await;
    };
    let asked = Instant::now();
    let dialled = match dial(&inner.agent, from, &request).await {
        Ok(dialled) => dialled,
        Err(refusal) => {
            let table = inner.table.borrow().clone();
            // The other node can send any task ID, so count refusals only for known tasks. Otherwise, requests with
            // invalid IDs could fill the statistics.
            if table.service(request.service).is_some_and(|known| known.endpoint(request.task).is_some()) {
                inner.stats.served.refused(request.service, request.task, &refusal.reason);
            }
            return refuse(&mut send, refusal.public_reason).await;
        }
    };
    if write_message(&mut send, &MeshResponse::Open).await.is_err() {
        return; // the caller no longer waits and tries another task
    }
    let tally = inner.stats.served.opened(request.service, request.task, asked.elapsed());
    let carried = match dialled {
        DialedTask::Tcp(task, pass) => {
            listen::forward_to_task(&mut ConnectionSide { recv, send }, task, pass.as_ref(), Some(&tally))
                .await
        }
        DialedTask::Udp(task, pass) => {
            udp::forward_datagrams(TransportStream { send, recv }, task, pass.as_ref(), Some(&tally)).await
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
pub(super) async fn dial(
    agent: &AgentHandle,
    from: MeshSender,
    request: &MeshRequest,
) -> Result<DialedTask, DialRefusal> {
    let seen = dial_target(agent, from, request);
    if let Some(reason) = refusal(request, seen.as_ref()) {
        return Err(reason.into());
    }
    let seen = seen.ok_or_else(not_here)?;
    // Register the connection at the task's gate before dialing. A task that is about to stop then waits until this
    // connection has finished.
    let pass = agent.shared.gates().enter(request.task);
    if pass.is_none() && !is_to_task_address(request) {
        return Err(leaving().into());
    }
    let was_known = !seen.addresses.addresses.is_empty();
    let addresses =
        if was_known { seen.addresses } else { ask_addresses(agent, request, seen.runtime).await? };
    let dialled = match request.protocol {
        PortProtocol::Tcp => {
            dial_tcp(agent, request, &addresses, seen.proxy).await.map(|stream| DialedTask::Tcp(stream, pass))
        }
        PortProtocol::Udp => {
            dial_udp(agent, request, addresses).await.map(|socket| DialedTask::Udp(socket, pass))
        }
        PortProtocol::Sctp => Err("SCTP is not supported".to_owned().into()),
    };
    if was_known && dialled.is_err() {
        // Forget the addresses, because containers can get new ones when their engine restarts. The next connection
        // queries the runtime again.
        agent.shared.with_entry(request.task, |entry| entry.addresses = TaskAddresses::default());
    }
    dialled
}

async fn dial_tcp(
    agent: &AgentHandle,
    request: &MeshRequest,
    addresses: &TaskAddresses,
    proxy: Option<ProxyProtocol>,
) -> Result<TcpStream, DialRefusal> {
    let owners = agent.shared.port_owners();
    let mut stream = task_port::connect(owners, request.task, addresses, request.target).await?;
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
    agent: &AgentHandle,
    request: &MeshRequest,
    addresses: TaskAddresses,
) -> Result<udp::TaskSocket, DialRefusal> {
    let owners = agent.shared.port_owners().clone();
    let port = task_port::find_udp(&owners, request.task, &addresses, request.target).await?;
    let any: IpAddr = match port.address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await.map_err(|error| error.to_string())?;
    Ok(udp::TaskSocket { socket, port, owners, addresses: addresses.addresses })
}

fn dial_target(agent: &AgentHandle, from: MeshSender, request: &MeshRequest) -> Option<DialTarget> {
    let table = agent.mesh().borrow().clone();
    let is_published = table.publishes(request.service, request.protocol, request.target);
    let is_allowed = table.allows(from.node, request.service, request.access);
    agent.shared.with_entry(request.task, |entry| {
        let (order, status) = (entry.desired.borrow(), entry.status.borrow());
        // Also check the ports in the spec of the task. An update of the service can remove a published port, but older
        // tasks keep the ports of their own spec.
        let is_published = is_published
            || order.spec.ports.iter().any(|port| {
                port.mode == PublishMode::Ingress
                    && (port.target, port.protocol) == (request.target, request.protocol)
            });
        DialTarget {
            service: order.assigned.service,
            has_started: matches!(status.state, TaskState::Starting | TaskState::Running),
            is_ready: status.state == TaskState::Running && status.ready,
            is_stopping: order.is_unassigned
                || entry.stopping.is_some()
                || order.assigned.desired >= TaskState::Shutdown,
            is_allowed: match request.access {
                MeshAccess::Published => is_published,
                MeshAccess::Network { network, .. } => {
                    is_allowed && order.spec.task.cluster_networks().any(|own| own == network)
                }
                MeshAccess::Manager => from.is_manager,
            },
            runtime: order.spec.task.runtime,
            // A program that expects the header on a port expects it from all clients, so the access does not matter.
            proxy: proxy::requested_version(&order.spec.service_labels, request.target)
                .filter(|_| is_published),
            addresses: entry.addresses.clone(),
        }
    })
}

/// Returns the reason why a task must not be dialed, or `None` if it can be dialed.
fn refusal(request: &MeshRequest, seen: Option<&DialTarget>) -> Option<String> {
    match seen {
        None => Some(not_here()),
        Some(seen) if seen.service != request.service => Some("the task belongs to another service".into()),
        Some(seen) if !seen.is_allowed => Some(match request.access {
            MeshAccess::Published => {
                format!("the service does not publish port {}/{}", request.target, request.protocol)
            }
            MeshAccess::Network { .. } => "the task and the caller share no known network".into(),
            MeshAccess::Manager => "only managers can connect to ports that are not published".into(),
        }),
        Some(seen) if is_to_task_address(request) => {
            (!seen.has_started).then(|| "the task is not running".into())
        }
        Some(seen) if seen.is_stopping => Some(leaving()),
        Some(seen) if !seen.is_ready => Some("the task is not ready".into()),
        Some(_) => None,
    }
}

/// Returns `true` if the client has connected to the task's own address. Other tasks cannot accept this connection, so it
/// does not matter whether the task is ready or stopping.
fn is_to_task_address(request: &MeshRequest) -> bool {
    matches!(request.access, MeshAccess::Network { is_task_address: true, .. })
}

fn not_here() -> String {
    "the task does not exist on its node".into()
}

fn leaving() -> String {
    "the task is about to stop".into()
}

async fn ask_addresses(
    agent: &AgentHandle,
    request: &MeshRequest,
    runtime: RuntimeKind,
) -> Result<TaskAddresses, String> {
    let runtime =
        agent.shared.runtime(runtime).ok_or("the task's node has no runtime for this kind of task")?;
    let addresses = timeout(LOOK_TIME_MAX, runtime.addresses(request.task)).await;
    let addresses = addresses
        .map_err(|_| "the runtime of the task does not respond")?
        .map_err(|error| error.to_string())?;
    agent.shared.with_entry(request.task, |entry| entry.addresses.clone_from(&addresses));
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::super::port_owner::tests::TaskServer;
    use super::super::table::tests::service;
    use super::*;
    use crate::world_test::AgentFixture;
    use common::object::ports::{PROXY_PROTOCOL_LABEL, PortConfig};
    use common::object::{NetworkId, NodeId, TaskId};
    use common::wire::mesh::service_digest;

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
            is_stopping: false,
            is_allowed: true,
            runtime: RuntimeKind::Process,
            proxy: None,
            addresses: TaskAddresses::default(),
        };
        #[rustfmt::skip]
        let cases = [ // properties of the task, reason for the refusal
            (None, Some("the task does not exist on its node")),
            (Some(DialTarget { service: ServiceId(2), ..good.clone() }), Some("the task belongs to another service")),
            (Some(DialTarget { is_allowed: false, ..good.clone() }), Some("the service does not publish port 80/tcp")),
            (Some(DialTarget { is_stopping: true, ..good.clone() }), Some("the task is about to stop")),
            (Some(DialTarget { is_ready: false, ..good.clone() }), Some("the task is not ready")),
            (Some(good), None),
        ];
        for (seen, expected) in cases {
            assert_eq!(refusal(&request, seen.as_ref()).as_deref(), expected);
        }
    }

    #[test]
    fn a_task_accepts_connections_to_its_own_address_until_it_has_ended() {
        let target = |has_started, is_ready, is_stopping| DialTarget {
            service: ServiceId(1),
            has_started,
            is_ready,
            is_stopping,
            is_allowed: true,
            runtime: RuntimeKind::Process,
            proxy: None,
            addresses: TaskAddresses::default(),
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
            for (is_task_address, expected) in [(true, at_task), (false, at_service)] {
                let access = MeshAccess::Network {
                    network: NetworkId(1),
                    service: ServiceId(2),
                    caller: TaskId(2),
                    is_task_address,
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

    #[tokio::test]
    async fn a_port_of_another_program_looks_closed_to_the_caller() {
        let of_host = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let target = of_host.local_addr().unwrap().port();
        let _datagrams = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, target)).unwrap();
        let server = TaskServer::new(std::fs::File::open("/dev/null").unwrap());
        let mut world = AgentFixture::new(&[]);
        let addresses = vec![Ipv4Addr::LOCALHOST.into()];
        world.engine.set_addresses(TaskAddresses { addresses, host_process: Some(server.pid()) });
        world.set_desired(1, TaskState::Running);
        let mut update = world.update(0, world.assigned_tasks.values().cloned().collect(), Vec::new());
        let mut service = service(1, 0);
        let port = |protocol| PortConfig { target, protocol, ..PortConfig::default() };
        service.ports = [PortProtocol::Tcp, PortProtocol::Udp].map(port).into();
        update.digest = update.digest.wrapping_add(service_digest(&service));
        update.mesh.services.push(service);
        world.agent.update(update).unwrap();
        world.wait_until(1, "ready", |status| status.state == TaskState::Running && status.ready).await;
        for protocol in [PortProtocol::Tcp, PortProtocol::Udp] {
            let request = MeshRequest {
                service: ServiceId(1),
                task: TaskId(1),
                target,
                protocol,
                client: ([10, 0, 0, 9], 40_000).into(),
                access: MeshAccess::Published,
            };
            let sender = MeshSender { node: NodeId(2), is_manager: false };
            let refusal = dial(&world.agent, sender, &request).await.err().expect("refused");
            assert!(refusal.reason.contains(&format!("(pid {})", std::process::id())), "{refusal:?}");
            assert_eq!(refusal.public_reason, format!("the task does not listen on port {target}"));
        }
        of_host.set_nonblocking(true).unwrap();
        let nobody = of_host.accept().unwrap_err();
        assert_eq!(nobody.kind(), std::io::ErrorKind::WouldBlock, "the other program is not contacted");
    }
    #[tokio::test]
    async fn only_managers_reach_ports_that_are_not_published() {
        let server = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut world = AgentFixture::new(&[]);
        let addresses = vec![Ipv4Addr::LOCALHOST.into()];
        world.engine.set_addresses(TaskAddresses { addresses, host_process: None });
        world.set_desired(1, TaskState::Running);
        let update = world.update(0, world.assigned_tasks.values().cloned().collect(), Vec::new());
        world.agent.update(update).unwrap();
        world.wait_until(1, "ready", |status| status.state == TaskState::Running && status.ready).await;
        let request = MeshRequest {
            service: ServiceId(1),
            task: TaskId(1),
            target: server.local_addr().unwrap().port(),
            protocol: PortProtocol::Tcp,
            client: ([10, 0, 0, 9], 40_000).into(),
            access: MeshAccess::Manager,
        };
        let dial = async |is_manager| {
            let sender = MeshSender { node: NodeId(2), is_manager };
            dial(&world.agent, sender, &request).await.map(drop)
        };
        let refusal = dial(false).await.expect_err("a worker claims to be a manager");
        assert_eq!(refusal.public_reason, "only managers can connect to ports that are not published");
        assert_eq!(dial(true).await, Ok(()));
    }

    #[tokio::test]
    async fn only_published_ports_receive_the_proxy_header() {
        for is_published in [false, true] {
            let server = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let target = server.local_addr().unwrap().port();
            let mut world = AgentFixture::new(&[]);
            let addresses = vec![Ipv4Addr::LOCALHOST.into()];
            world.engine.set_addresses(TaskAddresses { addresses, host_process: None });
            world.set_desired(1, TaskState::Running);
            let mut update = world.update(0, world.assigned_tasks.values().cloned().collect(), Vec::new());
            let spec = &mut update.specs[0];
            spec.service_labels.insert(PROXY_PROTOCOL_LABEL.into(), "v1".into());
            if is_published {
                spec.ports = vec![PortConfig { target, ..PortConfig::default() }];
            }
            world.agent.update(update).unwrap();
            world.wait_until(1, "ready", |status| status.state == TaskState::Running && status.ready).await;
            let request = MeshRequest {
                service: ServiceId(1),
                task: TaskId(1),
                target,
                protocol: PortProtocol::Tcp,
                client: ([10, 0, 0, 9], 40_000).into(),
                access: MeshAccess::Manager,
            };
            let sender = MeshSender { node: NodeId(2), is_manager: true };
            drop(dial(&world.agent, sender, &request).await.unwrap());
            let received = std::io::read_to_string(server.accept().unwrap().0).unwrap();
            assert_eq!(received.starts_with("PROXY TCP4 10.0.0.9 "), is_published, "{received:?}");
            assert_eq!(received.is_empty(), !is_published, "{received:?}");
        }
    }
}
