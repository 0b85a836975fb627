//! Tests of the mesh of one node with real sockets. Its traffic process runs as a part of the test. The other
//! nodes are simulated, and only respond through the daemon.

mod changes;
mod http;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use model::identity::{NodeIdentity, NodeKey, RootAuthority};
use model::object::ports::{PortConfig, PortProtocol};
use model::object::{ClusterId, NodeRole, ServiceId, TaskState};
use model::policy::Labels;
use model::policy::connections::PROXY_PROTOCOL_LABEL;
use model::random::SeededRandom;
use model::time::Clock;
use model::wire::mesh::{
    MeshAccess, MeshRequest, MeshResponse, MeshUpdate, RoutedEndpoint, RoutedService, endpoint_digest,
    service_digest,
};
use system::clock::SystemClock;
use system::frame::{expect_message, write_message};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use traffic::TrafficSettings;
use traffic::task_port::TaskAddresses;
use traffic::testing::{endpoint, service};
use transport::TransportError;

use super::*;
use crate::machine::port_owner::tests::TaskServer;
use crate::testing::AgentFixture;

const HERE: Ipv4Addr = Ipv4Addr::LOCALHOST;
const SOCKETS_MAX: usize = 32;

/// How a simulated node responds to a connection request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum PeerBehaviour {
    Refuses,
    IsSilent,
    IsAway,
    /// Sends all bytes back, which also returns the frames of datagrams.
    Echoes,
    /// Accepts the connection, sends this number of bytes, and resets the stream.
    Breaks(usize),
    ServesHttp,
    ServesH2c,
}

/// Simulates the node at the other end of a stream, and records its request.
async fn play(
    answer: PeerBehaviour,
    mut stream: tokio::io::DuplexStream,
    asked: Arc<Mutex<Vec<MeshRequest>>>,
) {
    // A probe of the path sends no request.
    let Ok(request) = expect_message::<MeshRequest>(&mut stream, 1024).await else { return };
    let task = request.task;
    asked.lock().unwrap().push(request);
    match answer {
        PeerBehaviour::Refuses => {
            let refused = MeshResponse::Refused { reason: "the task is about to stop".into() };
            write_message(&mut stream, &refused).await.unwrap();
        }
        PeerBehaviour::IsSilent | PeerBehaviour::IsAway => std::future::pending().await,
        PeerBehaviour::Echoes => {
            write_message(&mut stream, &MeshResponse::Open).await.unwrap();
            let mut buffer = [0; 1024];
            while let Ok(count @ 1..) = stream.read(&mut buffer).await {
                stream.write_all(&buffer[..count]).await.unwrap();
            }
        }
        PeerBehaviour::ServesHttp | PeerBehaviour::ServesH2c => {
            write_message(&mut stream, &MeshResponse::Open).await.unwrap();
            http::play_server(stream, task, answer == PeerBehaviour::ServesH2c).await;
        }
        PeerBehaviour::Breaks(count) => {
            write_message(&mut stream, &MeshResponse::Open).await.unwrap();
            stream.write_all(&vec![7; count]).await.unwrap();
        }
    }
}

/// A stream half that reports the end of the stream as a connection reset, like a failed stream of the transport.
struct ResettingReader(tokio::io::ReadHalf<tokio::io::DuplexStream>);

impl tokio::io::AsyncRead for ResettingReader {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = std::pin::Pin::new(&mut self.0).poll_read(context, buffer);
        match read {
            std::task::Poll::Ready(Ok(())) if buffer.filled().len() == before => {
                std::task::Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
            }
            read => read,
        }
    }
}

struct MeshFixture {
    world: AgentFixture,
    mesh: Mesh,
    asked: Arc<Mutex<Vec<MeshRequest>>>,
    suspected: Arc<Mutex<Vec<NodeId>>>,
}

fn identity() -> TrafficIdentity {
    let (now, key) = (SystemClock.now(), NodeKey::generate().unwrap());
    let (root, request) = (RootAuthority::generate(now).unwrap(), key.signing_request().unwrap());
    let pem = root.sign(&request, NodeId(9), ClusterId(1), NodeRole::Worker, Duration::from_secs(3600), now);
    TrafficIdentity::issue(&NodeIdentity::new(&pem.unwrap(), key, root.certificate_pem()).unwrap()).unwrap()
}

fn launch_in_test(socket: OwnedFd) -> io::Result<Option<Child>> {
    let settings = TrafficSettings {
        node: NodeId(9),
        program: String::new(),
        daemon_user: nix::unistd::geteuid().as_raw(),
        threads: 1,
        sockets_max: SOCKETS_MAX,
        tracked_connections: None,
        redirect_log: drop,
        random: Box::new(SeededRandom::new(1, "mesh")),
    };
    let socket = tokio::net::UnixStream::from_std(socket.into())?;
    BackgroundTasks::new().spawn(traffic::run(settings, socket, BackgroundTasks::new()));
    Ok(None)
}

impl MeshFixture {
    /// Starts a mesh with one simulated node per entry of `answers`. Node 1 behaves like the first entry.
    fn new(answers: &[PeerBehaviour]) -> Self {
        Self::on(AgentFixture::new(&[]), answers)
    }

    /// Like `new`, on a node whose traffic process can already run.
    fn on(world: AgentFixture, answers: &[PeerBehaviour]) -> Self {
        let (asked, suspected) = (Arc::<Mutex<Vec<_>>>::default(), Arc::<Mutex<Vec<_>>>::default());
        let peer = |(node, answer)| {
            (Peer { node: NodeId(node), addr: (HERE, 1).into() }, answer != PeerBehaviour::IsAway)
        };
        let nodes: Vec<_> = (1..).zip(answers.iter().copied()).map(peer).collect();
        let (players, answers) = (BackgroundTasks::new(), answers.to_vec());
        let answer = move |node: NodeId| answers.get((node.0 as usize).wrapping_sub(1)).copied();
        let (requests, silent) = (asked.clone(), suspected.clone());
        let open: StreamOpener = Arc::new(move |peer: Peer, kind| {
            assert_eq!(kind, transport::StreamKind::Mesh);
            let (near, far) = tokio::io::duplex(1 << 16);
            let playing = answer(peer.node).expect("the mesh only contacts known nodes");
            players.spawn(play(playing, far, requests.clone()));
            let (recv, send) = tokio::io::split(near);
            let stream = match playing {
                PeerBehaviour::Breaks(_) => {
                    TransportStream { send: Box::new(send), recv: Box::new(ResettingReader(recv)) }
                }
                _ => TransportStream { send: Box::new(send), recv: Box::new(recv) },
            };
            Box::pin(std::future::ready(Ok::<_, TransportError>(stream)))
        });
        let mesh = Mesh::start(MeshSettings {
            node: NodeId(9),
            agent: world.agent.clone(),
            open,
            identity: identity(),
            state_dir: world.folder.path().into(),
            launch: Box::new(launch_in_test),
            local_tasks: LocalTasks {
                bridge: watch::Sender::default().subscribe(),
                containers: Arc::default(),
                processes: Arc::default(),
                group: Arc::new(|_| None),
            },
            suspect: Arc::new(move |node| silent.lock().unwrap().push(node)),
            node_address: (HERE, 0).into(),
            listen: Some(HERE.into()),
            tasks: BackgroundTasks::new(),
        });
        mesh.set_nodes(nodes);
        Self { world, mesh, asked, suspected }
    }

    /// Sends a complete set of services and endpoints to the node.
    fn assign(&mut self, services: Vec<RoutedService>, endpoints: Vec<RoutedEndpoint>) {
        let mut update = self.world.update(0, Vec::new(), Vec::new());
        update.specs.clear();
        let shares = services.iter().map(service_digest).chain(endpoints.iter().map(endpoint_digest));
        update.digest = shares.fold(update.digest, u64::wrapping_add);
        update.mesh = MeshUpdate { services, endpoints, ..MeshUpdate::default() };
        self.world.agent.update(update).unwrap();
    }

    /// Runs task 1 of service 1 on this node. `ports` are the ports that its spec publishes.
    async fn run_task(&mut self, host_process: Option<i32>, ports: Vec<PortConfig>, labels: &[(&str, &str)]) {
        self.world.engine.set_addresses(TaskAddresses {
            addresses: vec![HERE.into()],
            host_process,
            ..Default::default()
        });
        self.world.set_desired(1, TaskState::Running);
        let mut update =
            self.world.update(0, self.world.assigned_tasks.values().cloned().collect(), Vec::new());
        update.specs[0].ports = ports;
        update.specs[0]
            .service_labels
            .extend(labels.iter().map(|(name, value)| (name.to_string(), value.to_string())));
        self.world.agent.update(update).unwrap();
        self.world.wait_until(1, "ready", |status| status.state == TaskState::Running && status.ready).await;
    }

    /// Requests a connection to the task of `run_task` as another node, and closes the connection.
    async fn request(
        &self,
        is_manager: bool,
        access: MeshAccess,
        (protocol, target): (PortProtocol, u16),
    ) -> MeshResponse {
        let (service, task, client) = (ServiceId(1), TaskId(1), ([10, 0, 0, 9], 40_000).into());
        let request = MeshRequest { service, task, target, protocol, client, access };
        let answered = async {
            loop {
                let (mut near, far) = tokio::io::duplex(1 << 16);
                let (recv, send) = tokio::io::split(far);
                let stream = TransportStream { send: Box::new(send), recv: Box::new(recv) };
                write_message(&mut near, &request).await.unwrap();
                let response = tokio::select! {
                    biased;
                    response = expect_message(&mut near, 1024) => response,
                    () = self.mesh.serve(MeshSender { node: NodeId(2), is_manager }, stream) => {
                        expect_message(&mut near, 1024).await
                    }
                };
                // The traffic process learns about the task shortly after the agent.
                let is_early = |reason: &str| {
                    ["the task does not run on its node", "the task is not ready"].contains(&reason)
                };
                match response.unwrap() {
                    MeshResponse::Refused { reason } if is_early(&reason) => tokio::task::yield_now().await,
                    response => return response,
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(60), answered).await.unwrap()
    }

    fn asked(&self) -> Vec<u128> {
        self.asked.lock().unwrap().iter().map(|request| request.task.0).collect()
    }
}

async fn free_port() -> u16 {
    TcpListener::bind((HERE, 0)).await.unwrap().local_addr().unwrap().port()
}

/// Connects to a port of this node. Retries until a listener exists.
async fn client(port: u16) -> TcpStream {
    let connecting = async {
        loop {
            match TcpStream::connect((HERE, port)).await {
                Ok(stream) => return stream,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), connecting).await.expect("the node listens on the port")
}

async fn echoed(stream: &mut TcpStream, text: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(text).await?;
    let mut answer = vec![0; text.len()];
    stream.read_exact(&mut answer).await.map(|_| answer)
}

#[tokio::test]
async fn refused_connection_is_retried_with_the_next_task() {
    let mut scene = MeshFixture::new(&[
        PeerBehaviour::Refuses,
        PeerBehaviour::IsSilent,
        PeerBehaviour::Echoes,
        PeerBehaviour::IsAway,
    ]);
    let port = free_port().await;
    let tasks = (1..=4).map(|id| endpoint(id, 1, id, false)).collect();
    scene.assign(vec![service(1, port)], tasks);
    for _ in 0..8 {
        let mut stream = client(port).await;
        assert_eq!(echoed(&mut stream, b"hello").await.unwrap(), b"hello");
        stream.shutdown().await.unwrap();
        assert_eq!(stream.read(&mut [0; 1]).await.unwrap(), 0, "the end of the stream is passed on");
    }
    let asked = scene.asked();
    assert!(!asked.contains(&4), "a task on a dead node is tried last: {asked:?}");
    assert!(
        asked.iter().filter(|task| **task == 2).count() <= 2,
        "a node that did not respond is avoided: {asked:?}"
    );
    assert!(scene.suspected.lock().unwrap().iter().all(|node| *node == NodeId(2)));
    let request = scene.asked.lock().unwrap()[0].clone();
    assert_eq!((request.service, request.target), (ServiceId(1), 80));
    assert!(request.client.ip().is_loopback());
    let seen = scene.mesh.view().await.services.remove(0);
    let connections = &seen.connections;
    assert_eq!((connections.total, seen.failures), (8, 0));
    assert_eq!((connections.bytes_to_task, connections.bytes_from_task), (40, 40));
    assert_eq!(connections.retries as usize, asked.len() - 8, "every refusal counts as a retry: {asked:?}");
    assert_eq!(seen.endpoints[2].connections.total, 8, "{seen:?}");
    let refused = &seen.endpoints[0].connections;
    assert!(refused.retries == 0 || refused.last_retry == "the task is about to stop", "{refused:?}");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn connection_waits_for_a_ready_task_and_removed_service_closes_its_port() {
    let mut scene = MeshFixture::new(&[PeerBehaviour::Echoes]);
    let port = free_port().await;
    scene.assign(vec![service(1, port)], vec![endpoint(1, 1, 1, true)]);
    let mut early = client(port).await;
    early.write_all(b"early").await.unwrap();
    assert!(scene.asked().is_empty(), "a leaving task gets no connections");
    scene.assign(vec![service(1, port)], vec![endpoint(2, 1, 1, false)]);
    let mut answer = [0; 5];
    early.read_exact(&mut answer).await.unwrap();
    assert_eq!((&answer, scene.asked()), (b"early", vec![2]));
    scene.assign(Vec::new(), Vec::new());
    let gone = async {
        while TcpStream::connect((HERE, port)).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), gone).await.unwrap();
    assert_eq!(echoed(&mut early, b"still").await.unwrap(), b"still", "established connections continue");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn a_port_of_another_program_looks_closed_to_the_caller() {
    let of_host = std::net::TcpListener::bind((HERE, 0)).unwrap();
    let target = of_host.local_addr().unwrap().port();
    let _datagrams = std::net::UdpSocket::bind((HERE, target)).unwrap();
    let server = TaskServer::new(std::fs::File::open("/dev/null").unwrap());
    let mut scene = MeshFixture::new(&[]);
    let protocols = [PortProtocol::Tcp, PortProtocol::Udp];
    let ports = protocols.map(|protocol| PortConfig { target, protocol, ..PortConfig::default() });
    scene.run_task(Some(server.pid()), ports.into(), &[]).await;
    for protocol in protocols {
        let reason = format!("the task does not listen on port {target}");
        assert_eq!(
            scene.request(false, MeshAccess::Published, (protocol, target)).await,
            MeshResponse::Refused { reason }
        );
    }
    of_host.set_nonblocking(true).unwrap();
    let nobody = of_host.accept().unwrap_err();
    assert_eq!(nobody.kind(), io::ErrorKind::WouldBlock, "the other program is not contacted");
}

#[tokio::test]
async fn only_managers_reach_ports_that_are_not_published() {
    let server = std::net::TcpListener::bind((HERE, 0)).unwrap();
    let port = (PortProtocol::Tcp, server.local_addr().unwrap().port());
    let mut scene = MeshFixture::new(&[]);
    scene.run_task(None, Vec::new(), &[]).await;
    let reason = "only managers can connect to ports that are not published".into();
    assert_eq!(scene.request(false, MeshAccess::Manager, port).await, MeshResponse::Refused { reason });
    assert_eq!(scene.request(true, MeshAccess::Manager, port).await, MeshResponse::Open);
}

#[tokio::test]
async fn only_published_ports_receive_the_proxy_header() {
    for is_published in [false, true] {
        let server = TcpListener::bind((HERE, 0)).await.unwrap();
        let target = server.local_addr().unwrap().port();
        let mut scene = MeshFixture::new(&[]);
        let ports = Vec::from_iter(is_published.then(|| PortConfig { target, ..PortConfig::default() }));
        scene.run_task(None, ports, &[(PROXY_PROTOCOL_LABEL, "v1")]).await;
        assert_eq!(
            scene.request(true, MeshAccess::Manager, (PortProtocol::Tcp, target)).await,
            MeshResponse::Open
        );
        let mut received = Vec::new();
        let _ = server.accept().await.unwrap().0.read_to_end(&mut received).await; // ends with a reset
        assert_eq!(received.starts_with(b"PROXY TCP4 10.0.0.9 "), is_published, "{received:?}");
        assert_eq!(received.is_empty(), !is_published, "{received:?}");
    }
}

#[tokio::test]
async fn traffic_process_cannot_use_the_access_of_a_manager() {
    use transport::mux::{Mux, MuxLane, MuxRole};
    let scene = MeshFixture::new(&[PeerBehaviour::Echoes]);
    let (traffic, daemon, (near, far)) =
        (Mux::new(MuxRole::Client), Mux::new(MuxRole::Server), tokio::io::duplex(1 << 16));
    let asking = async {
        for (access, expected) in
            [(MeshAccess::Manager, None), (MeshAccess::Published, Some(MeshResponse::Open))]
        {
            let (service, task, protocol, client) =
                (ServiceId(1), TaskId(1), PortProtocol::Tcp, (HERE, 1).into());
            let request = MeshRequest { service, task, target: 22, protocol, client, access };
            let request = traffic::orders::DaemonRequest::Open(NodeId(1), request);
            let asked = traffic::orders::ask(&traffic, &request, Duration::from_secs(60));
            let answering =
                async { relay::answer(scene.mesh.0.clone(), daemon.accept().await.unwrap()).await };
            assert_eq!(tokio::join!(asked, answering).0, expected);
        }
        traffic.close();
    };
    let _ = tokio::join!(asking, traffic.run(MuxLane::Main, near), daemon.run(MuxLane::Main, far));
    assert_eq!(scene.asked(), [1]);
}

#[tokio::test]
async fn idle_connections_to_one_service_do_not_block_another_one() {
    let mut scene = MeshFixture::new(&[PeerBehaviour::Echoes]);
    let (busy, other) = (free_port().await, free_port().await);
    let tasks = vec![endpoint(1, 1, 1, false), endpoint(2, 2, 1, false)];
    scene.assign(vec![service(1, busy), service(2, other)], tasks);
    let mut idle = Vec::new();
    let rejected = loop {
        let mut stream = client(busy).await;
        match echoed(&mut stream, b"hello").await {
            Ok(_) => idle.push(stream),
            Err(error) => break error,
        }
    };
    assert!(idle.len() > SOCKETS_MAX / 2 && idle.len() < SOCKETS_MAX, "{} connections", idle.len());
    assert!(
        matches!(rejected.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe),
        "{rejected}"
    );
    assert_eq!(echoed(&mut client(other).await, b"hello").await.unwrap(), b"hello");
    assert_eq!(scene.mesh.view().await.services[0].failures, 1, "a rejected connection is counted");
    drop(idle);
    let free_again = async { while echoed(&mut client(busy).await, b"hello").await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(60), free_again).await.unwrap();
    scene.mesh.stop().await;
}

#[tokio::test]
async fn failed_connection_is_reset_for_the_client() {
    let mut scene = MeshFixture::new(&[PeerBehaviour::Breaks(3)]);
    let port = free_port().await;
    scene.assign(vec![service(1, port)], vec![endpoint(1, 1, 1, false)]);
    let mut stream = client(port).await;
    let mut answer = Vec::new();
    let error = stream.read_to_end(&mut answer).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    scene.mesh.stop().await;
}

#[tokio::test]
async fn the_port_of_another_program_is_only_taken_after_a_forced_update() {
    let mut scene = MeshFixture::new(&[PeerBehaviour::Echoes]);
    let holder = TcpListener::bind((HERE, 0)).await.unwrap();
    let (taken, free) = (holder.local_addr().unwrap().port(), free_port().await);
    let tasks = vec![endpoint(1, 1, 1, false), endpoint(2, 2, 1, false)];
    scene.assign(vec![service(1, taken), service(2, free)], tasks.clone());
    assert_eq!(echoed(&mut client(free).await, b"other").await.unwrap(), b"other");
    let reported = async {
        while scene.mesh.problems().borrow().list().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reported).await.unwrap();
    let problem = scene.mesh.problems().borrow().list().remove(0);
    assert!(problem.starts_with(&format!("port {taken} on node ")), "{problem}");
    let ending = format!("(pid {}): clients there reach that program", std::process::id());
    assert!(problem.contains(&ending), "{problem}");
    drop(holder);
    // The pause is longer than the first pauses between attempts for a port that a task of the node still has.
    tokio::time::sleep(Duration::from_secs(1)).await;
    drop(TcpListener::bind((HERE, taken)).await.expect("the program can start again"));

    scene.assign(vec![RoutedService { force_update: 1, ..service(1, taken) }, service(2, free)], tasks);
    let freed = async {
        while !scene.mesh.problems().borrow().list().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), freed).await.unwrap();
    assert_eq!(echoed(&mut client(taken).await, b"free").await.unwrap(), b"free");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn proxy_header_of_a_load_balancer_sets_the_client_address() {
    let mut scene = MeshFixture::new(&[PeerBehaviour::Echoes]);
    let port = free_port().await;
    let policy = Labels::from([("swarm.accept-proxy".into(), "true".into())]).policy().into();
    scene.assign(vec![RoutedService { policy, ..service(1, port) }], vec![endpoint(1, 1, 1, false)]);
    let mut stream = client(port).await;
    // The header and the first bytes of the client arrive together.
    stream.write_all(b"PROXY TCP4 192.0.2.7 10.0.0.1 40000 80\r\nhello").await.unwrap();
    let mut answer = [0; 5];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"hello");
    assert_eq!(echoed(&mut stream, b"and more").await.unwrap(), b"and more");
    assert_eq!(scene.asked.lock().unwrap()[0].client, ([192, 0, 2, 7], 40_000).into());
    let mut stranger = client(port).await;
    stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    assert_eq!(stranger.read(&mut [0; 1]).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    assert_eq!(scene.asked(), [1], "an invalid connection reaches no task");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn datagrams_of_a_client_go_to_one_task_and_back() {
    let mut scene = MeshFixture::new(&[PeerBehaviour::Echoes; 2]);
    let port = std::net::UdpSocket::bind((HERE, 0)).unwrap().local_addr().unwrap().port();
    let mut names = service(1, port);
    names.ports[0].protocol = PortProtocol::Udp;
    scene.assign(vec![names], vec![endpoint(1, 1, 1, false), endpoint(2, 1, 2, false)]);
    let socket = tokio::net::UdpSocket::bind((HERE, 0)).await.unwrap();
    socket.connect(SocketAddr::from((HERE, port))).await.unwrap();
    let exchange = async {
        let (mut datagrams, mut buffer) = (0, [0; 64]);
        while datagrams < 5 {
            // Datagrams are lost until the listener exists.
            let _ = socket.send(b"who is there").await;
            let received = tokio::time::timeout(Duration::from_millis(50), socket.recv(&mut buffer)).await;
            if let Ok(Ok(length)) = received {
                assert_eq!(&buffer[..length], b"who is there");
                datagrams += 1;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), exchange).await.unwrap();
    assert_eq!(scene.asked().len(), 1, "all datagrams of a client use one stream");
    scene.mesh.stop().await;
}
