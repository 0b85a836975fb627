//! Tests of the DNS server with real sockets on the loopback interface, and simulated DNS servers of the host.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use model::limits::{DNS_CONNECTIONS_PER_SOURCE_MAX, DNS_QUERY_BYTES_MAX};
use model::object::ports::EndpointMode;
use model::object::{NetworkId, NodeId, ServiceId, TaskId, TaskSlot};
use model::random::SystemRandom;
use model::wire::mesh::{EndpointState, RoutedEndpoint, RoutedService, RoutedServiceNetwork};
use system::clock::SystemClock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::serve::{read_message, write_message};
use super::*;
use crate::table::KnownService;

/// Timeout for expected events. It is long enough for a busy machine, and no test waits longer than necessary.
const SOON: Duration = Duration::from_secs(30);
/// How long a test waits to confirm that no response arrives.
const SILENCE: Duration = Duration::from_millis(300);

const NETWORK: NetworkId = NetworkId(1);
/// Address of a task on the network `net`.
const TASK: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1));
const INTERNAL_TASK: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 77));
/// Address of a task that is on no network.
const TASK_WITHOUT_NETWORK: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
/// Address that belongs to no task.
const STRANGER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3));

struct DnsFixture {
    dns: Dns,
    zone: Arc<RwLock<Zone>>,
    folder: tempfile::TempDir,
    tasks: BackgroundTasks,
}

impl Drop for DnsFixture {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

impl DnsFixture {
    /// Starts a DNS server. `resolvers` are the DNS servers in the host's `resolv.conf`, which all listen on `port`.
    async fn new(resolvers: &[IpAddr], port: u16, rate: QueryRate) -> Self {
        let folder = tempfile::tempdir().unwrap();
        write_resolvers(folder.path(), resolvers);
        let zone = Arc::new(RwLock::new(zone()));
        let tasks = BackgroundTasks::new();
        let settings = DnsSettings {
            address: SocketAddr::new(TASK, 0),
            askers: DnsClients {
                find: Arc::new(|from| match from {
                    TASK => Some(DnsClient { networks: vec![NETWORK], ..DnsClient::default() }),
                    TASK_WITHOUT_NETWORK => Some(DnsClient::default()),
                    INTERNAL_TASK => Some(DnsClient { is_internal: true, ..DnsClient::default() }),
                    _ => None,
                }),
                // No further clients become known.
                changed: watch::channel(0).1,
            },
            zone: zone.clone(),
            resolv_conf: folder.path().join("resolv.conf"),
            resolver_port: port,
            mesh: None,
            rate,
            drops: Default::default(),
            random: Box::new(SystemRandom),
            clock: Arc::new(SystemClock),
        };
        let dns = Dns::start(settings, &tasks).await.unwrap();
        Self { dns, zone, folder, tasks }
    }

    async fn alone() -> Self {
        Self::new(&[], 53, QueryRate::default()).await
    }

    async fn ask(&self, from: IpAddr, name: &str, kind: RecordType) -> Message {
        self.send(from, &query(name, kind)).await
    }

    async fn send(&self, from: IpAddr, bytes: &[u8]) -> Message {
        let socket = self.socket(from).await;
        socket.send(bytes).await.unwrap();
        receive(&socket).await
    }

    async fn socket(&self, from: IpAddr) -> UdpSocket {
        let socket = UdpSocket::bind(SocketAddr::new(from, 0)).await.unwrap();
        socket.connect(self.dns.address).await.unwrap();
        socket
    }

    async fn stream(&self, from: IpAddr) -> TcpStream {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(from, 0)).unwrap();
        timeout(SOON, socket.connect(self.dns.address)).await.unwrap().unwrap()
    }
}

fn write_resolvers(folder: &Path, resolvers: &[IpAddr]) {
    let text: String = resolvers.iter().map(|address| format!("nameserver {address}\n")).collect();
    std::fs::write(folder.join("next"), text).unwrap();
    std::fs::rename(folder.join("next"), folder.join("resolv.conf")).unwrap();
}

/// Creates two services: `web` with a virtual IP, and `many` with more tasks than fit into a UDP response.
fn zone() -> Zone {
    let service = |id, name: &str, mode, vip: Option<&str>| RoutedService {
        id: ServiceId(id),
        name: name.into(),
        mode,
        ports: Vec::new(),
        networks: vec![RoutedServiceNetwork {
            network: NETWORK,
            network_name: "net".into(),
            vip: vip.map(|text| text.parse().unwrap()),
            aliases: Vec::new(),
        }],
        policy: Default::default(),
        force_update: 0,
    };
    let endpoints = (1..=200).map(|number: u32| RoutedEndpoint {
        task: TaskId(number.into()),
        service: ServiceId(2),
        slot: TaskSlot::Number(number.into()),
        node: NodeId(1),
        addresses: vec![(NETWORK, IpAddr::V4(Ipv4Addr::from(0x0a00_0100 + number)))],
        state: EndpointState::Serving,
        hostname: String::new(),
        version: 0,
        primary_since: None,
    });
    let web = service(1, "web", EndpointMode::Vip, Some("10.0.0.9"));
    let many = service(2, "many", EndpointMode::Dnsrr, None);
    let all = [
        Arc::new(KnownService { service: web, endpoints: Vec::new() }),
        Arc::new(KnownService { service: many, endpoints: endpoints.collect() }),
    ];
    let mut zone = Zone::default();
    zone.add_services(all.iter());
    zone
}

fn query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message.to_vec().unwrap()
}

async fn receive(socket: &UdpSocket) -> Message {
    let mut bytes = vec![0; 4096];
    let length = timeout(SOON, socket.recv(&mut bytes)).await.expect("a response").unwrap();
    Message::from_vec(&bytes[..length]).unwrap()
}

async fn silent(socket: &UdpSocket) -> bool {
    timeout(SILENCE, socket.recv(&mut [0; 4096])).await.is_err()
}

async fn ask_over_tcp(stream: &mut TcpStream, name: &str) -> Option<Message> {
    write_message(stream, &query(name, RecordType::A)).await.ok()?;
    let bytes = timeout(SOON, read_message(stream, 65_535))
        .await
        .expect("a response or the end of the stream")
        .ok()??;
    Some(Message::from_vec(&bytes).unwrap())
}

fn code(message: &Message) -> ResponseCode {
    message.metadata.response_code
}

fn texts(message: &Message) -> Vec<String> {
    message.answers.iter().map(|record| record.data.to_string()).collect()
}

/// Starts a simulated DNS server that responds to each query with the messages from `answers`. Returns its address and
/// the number of received queries.
async fn resolver(
    address: SocketAddr,
    tasks: &BackgroundTasks,
    answers: impl Fn(Message) -> Vec<Message> + Send + Sync + 'static,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let (socket, listener) = bind_udp_and_tcp(address).await.unwrap();
    let address = socket.local_addr().unwrap();
    let asked = Arc::new(AtomicUsize::new(0));
    let (count, answers) = (asked.clone(), Arc::new(answers));
    let of_streams = (asked.clone(), answers.clone());
    tasks.spawn_until_stopped(async move {
        let mut bytes = vec![0; 4096];
        while let Ok((length, from)) = socket.recv_from(&mut bytes).await {
            count.fetch_add(1, Ordering::Relaxed);
            for answer in answers(Message::from_vec(&bytes[..length]).unwrap()) {
                socket.send_to(&answer.to_vec().unwrap(), from).await.unwrap();
            }
        }
    });
    tasks.spawn_until_stopped(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            while let Ok(Some(bytes)) = read_message(&mut stream, 4096).await {
                of_streams.0.fetch_add(1, Ordering::Relaxed);
                for answer in (of_streams.1)(Message::from_vec(&bytes).unwrap()) {
                    write_message(&mut stream, &answer.to_vec().unwrap()).await.unwrap();
                }
            }
        }
    });
    (address, asked)
}

/// Creates a response with `count` addresses for any name.
fn found(question: &Message, count: u8) -> Message {
    let mut answer = Message::response(question.metadata.id, OpCode::Query);
    answer.queries = question.queries.clone();
    let name = question.queries[0].name.clone();
    let record = |last| Record::from_rdata(name.clone(), 300, RData::A(A::new(192, 0, 2, last)));
    answer.answers = (1..=count).map(record).collect();
    answer
}

#[tokio::test]
async fn names_are_told_over_udp_and_tcp() {
    let scene = DnsFixture::alone().await;
    let answer = scene.ask(TASK, "WEB.", RecordType::A).await;
    assert_eq!((texts(&answer), answer.metadata.authoritative), (vec!["10.0.0.9".to_string()], true));
    assert_eq!(code(&scene.ask(TASK, "nope.", RecordType::A).await), ResponseCode::NXDomain);
    let nothing = scene.ask(TASK, "web.", RecordType::AAAA).await;
    assert_eq!((code(&nothing), nothing.answers.len()), (ResponseCode::NoError, 0));

    let mut stream = scene.stream(TASK).await;
    for name in ["web.", "web.net.", "web."] {
        assert_eq!(texts(&ask_over_tcp(&mut stream, name).await.unwrap()), ["10.0.0.9"], "{name}");
    }
    // A change of the services affects the next response.
    *scene.zone.write().unwrap() = Zone::default();
    assert_eq!(code(&ask_over_tcp(&mut stream, "web.").await.unwrap()), ResponseCode::NXDomain);
}

#[tokio::test]
async fn responses_depend_on_the_client() {
    let scene = DnsFixture::alone().await;
    assert_eq!(code(&scene.ask(TASK_WITHOUT_NETWORK, "web.", RecordType::A).await), ResponseCode::NXDomain);
    assert_eq!(code(&scene.ask(STRANGER, "web.", RecordType::A).await), ResponseCode::Refused);
    assert!(ask_over_tcp(&mut scene.stream(STRANGER).await, "web.").await.is_none());
    assert!(ask_over_tcp(&mut scene.stream(TASK_WITHOUT_NETWORK).await, "web.").await.is_some());
}

/// The server waits for a client whose address is not known yet, because a container can send a query before its engine
/// has reported its address.
#[tokio::test(start_paused = true)]
async fn query_waits_until_its_client_is_known() {
    let known: Arc<Mutex<Option<DnsClient>>> = Arc::default();
    let (find, changed) = (known.clone(), watch::Sender::new(0));
    let find = Arc::new(move |_| find.lock().unwrap().clone());
    let askers = DnsClients { find, changed: changed.subscribe() };
    assert_eq!(askers.wait_for(STRANGER).await, None);

    let becomes_known = async {
        tokio::time::sleep(DNS_UNKNOWN_CLIENT_WAIT / 4).await;
        changed.send_modify(|count| *count += 1);
        tokio::time::sleep(DNS_UNKNOWN_CLIENT_WAIT / 4).await;
        *known.lock().unwrap() = Some(DnsClient::default());
        changed.send_modify(|count| *count += 1);
    };
    assert_eq!(tokio::join!(askers.wait_for(STRANGER), becomes_known).0, Some(DnsClient::default()));
    drop(changed);
    *known.lock().unwrap() = None;
    assert_eq!(askers.wait_for(STRANGER).await, None);
}

#[tokio::test]
async fn a_long_answer_is_cut_for_datagrams_and_whole_for_streams() {
    let scene = DnsFixture::alone().await;
    let cut = scene.ask(TASK, "many.", RecordType::A).await;
    assert!(cut.metadata.truncation && cut.answers.len() > 20, "{} answers", cut.answers.len());
    let whole = ask_over_tcp(&mut scene.stream(TASK).await, "many.").await.unwrap();
    assert_eq!((whole.answers.len(), whole.metadata.truncation), (200, false));
    let again = ask_over_tcp(&mut scene.stream(TASK).await, "many.").await.unwrap();
    assert_ne!(texts(&whole)[0], texts(&again)[0], "each response begins with another task");
}

#[tokio::test]
async fn invalid_messages_are_refused_or_ignored() {
    let scene = DnsFixture::alone().await;
    let socket = scene.socket(TASK).await;
    let mut answer = query("web.", RecordType::A);
    answer[2] |= 0x80;
    for bytes in [&b""[..], b"x", &[0; 11], &answer] {
        socket.send(bytes).await.unwrap();
    }
    assert!(silent(&socket).await);
    let mut promises = query("web.", RecordType::A);
    promises[6..12].fill(0xff);
    for bytes in [vec![0; 12], promises, vec![0x41; DNS_QUERY_BYTES_MAX + 100]] {
        let code = code(&scene.send(TASK, &bytes).await);
        assert!(matches!(code, ResponseCode::FormErr | ResponseCode::NotImp), "{code}");
    }
    for kind in [RecordType::ANY, RecordType::AXFR] {
        assert_eq!(code(&scene.ask(TASK, "web.", kind).await), ResponseCode::Refused);
    }
    // Three invalid TCP messages: one that announces too many bytes, one that ends early, and an empty one.
    let mut long = scene.stream(TASK).await;
    long.write_all(&[0xff, 0xff, 1, 2, 3]).await.unwrap();
    assert!(matches!(timeout(SOON, long.read(&mut [0; 8])).await.unwrap(), Ok(0) | Err(_)));
    let mut half = scene.stream(TASK).await;
    half.write_all(&[0, 30, 1, 2, 3]).await.unwrap();
    half.shutdown().await.unwrap();
    assert!(matches!(timeout(SOON, half.read(&mut [0; 8])).await.unwrap(), Ok(0) | Err(_)));
    let mut empty = scene.stream(TASK).await;
    empty.write_all(&[0, 0]).await.unwrap();
    assert!(matches!(timeout(SOON, empty.read(&mut [0; 8])).await.unwrap(), Ok(0) | Err(_)));
    assert_eq!(texts(&scene.ask(TASK, "web.", RecordType::A).await), ["10.0.0.9"]);
}

#[tokio::test]
async fn rate_limit_applies_per_client() {
    let scene = DnsFixture::new(&[], 53, QueryRate { per_second: 1, at_once: 3 }).await;
    let socket = scene.socket(TASK).await;
    for _ in 0..50 {
        socket.send(&query("web.", RecordType::A)).await.unwrap();
    }
    for _ in 0..3 {
        assert_eq!(texts(&receive(&socket).await), ["10.0.0.9"]);
    }
    let mut more = 0;
    while !silent(&socket).await {
        more += 1;
    }
    assert!(more < 40, "{more} queries above the limit were answered");
    assert_eq!(code(&scene.ask(TASK_WITHOUT_NETWORK, "web.", RecordType::A).await), ResponseCode::NXDomain);
    assert_eq!(code(&scene.ask(STRANGER, "web.", RecordType::A).await), ResponseCode::Refused);
}

#[tokio::test]
async fn a_source_has_so_many_connections() {
    let scene = DnsFixture::alone().await;
    let mut streams = Vec::new();
    for _ in 0..DNS_CONNECTIONS_PER_SOURCE_MAX {
        let mut stream = scene.stream(TASK).await;
        assert!(ask_over_tcp(&mut stream, "web.").await.is_some());
        streams.push(stream);
    }
    assert!(ask_over_tcp(&mut scene.stream(TASK).await, "web.").await.is_none());
    assert!(ask_over_tcp(&mut scene.stream(TASK_WITHOUT_NETWORK).await, "web.").await.is_some());
    assert!(ask_over_tcp(&mut streams[0], "web.").await.is_some(), "existing connections still work");
}

#[tokio::test]
async fn other_names_are_asked_at_the_hosts_resolvers() {
    let tasks = BackgroundTasks::new();
    let (seen, mut questions) = mpsc::unbounded_channel();
    let (address, _) = resolver(SocketAddr::new(TASK, 0), &tasks, move |question| {
        seen.send(question.clone()).unwrap();
        vec![found(&question, 2)]
    })
    .await;
    let scene = DnsFixture::new(&[address.ip()], address.port(), QueryRate::default()).await;
    for from in [TASK, TASK_WITHOUT_NETWORK] {
        let answer = scene.ask(from, "Example.COM.", RecordType::A).await;
        assert_eq!(texts(&answer), ["192.0.2.1", "192.0.2.2"]);
        assert_eq!((answer.metadata.id, answer.metadata.authoritative), (7, false));
    }
    let (first, second) = (questions.recv().await.unwrap(), questions.recv().await.unwrap());
    assert_eq!(first.queries[0].name.to_ascii(), "Example.COM.");
    assert_ne!((first.metadata.id, second.metadata.id), (7, 7), "each forwarded query has a new ID");
    assert_eq!(texts(&ask_over_tcp(&mut scene.stream(TASK).await, "example.com.").await.unwrap()).len(), 2);
    // Names without a dot and names of the cluster are never forwarded.
    for name in ["web.", "nope.", "web.net."] {
        scene.ask(TASK, name, RecordType::A).await;
    }
    assert_eq!(code(&scene.ask(INTERNAL_TASK, "example.com.", RecordType::A).await), ResponseCode::ServFail);
    drop(questions.recv().await);
    assert!(questions.try_recv().is_err());
    tasks.stop().await;
}

#[tokio::test]
async fn a_long_answer_from_outside_is_cut_for_datagrams_alone() {
    let tasks = BackgroundTasks::new();
    let (address, _) =
        resolver(SocketAddr::new(TASK, 0), &tasks, |question| vec![found(&question, 100)]).await;
    let scene = DnsFixture::new(&[address.ip()], address.port(), QueryRate::default()).await;
    assert!(scene.ask(TASK, "example.com.", RecordType::A).await.metadata.truncation);
    let whole = ask_over_tcp(&mut scene.stream(TASK).await, "example.com.").await.unwrap();
    assert_eq!((whole.answers.len(), whole.metadata.truncation), (100, false));
    tasks.stop().await;
}

#[tokio::test]
async fn the_next_resolver_is_asked_when_one_cannot_say() {
    let tasks = BackgroundTasks::new();
    // All DNS servers use the same port, as on real hosts. One responds with a wrong ID, one refuses all queries, and
    // one responds correctly. The first one therefore causes a timeout.
    let (knows, _) = resolver(SocketAddr::new(TASK, 0), &tasks, |question| vec![found(&question, 1)]).await;
    let at = |last| SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, last)), knows.port());
    let (guesses, guessed) = resolver(at(4), &tasks, |question| {
        let mut other = found(&question, 5);
        other.metadata.id = !question.metadata.id;
        vec![other]
    })
    .await;
    let (refuses, refused) = resolver(at(5), &tasks, |question| {
        let mut answer = found(&question, 0);
        answer.metadata.response_code = ResponseCode::Refused;
        vec![answer]
    })
    .await;
    let all = [guesses.ip(), refuses.ip(), knows.ip()];
    let scene = DnsFixture::new(&all, knows.port(), QueryRate::default()).await;
    assert_eq!(texts(&scene.ask(TASK, "example.com.", RecordType::A).await), ["192.0.2.1"]);
    assert_eq!((guessed.load(Ordering::Relaxed), refused.load(Ordering::Relaxed)), (1, 1));

    // A changed `resolv.conf` applies from the next query on. If no DNS server can answer, the client gets an error.
    write_resolvers(scene.folder.path(), &[at(6).ip(), refuses.ip()]);
    assert_eq!(code(&scene.ask(TASK, "example.com.", RecordType::A).await), ResponseCode::ServFail);
    assert_eq!(refused.load(Ordering::Relaxed), 2);
    write_resolvers(scene.folder.path(), &[]);
    assert_eq!(code(&scene.ask(TASK, "example.com.", RecordType::A).await), ResponseCode::ServFail);
    let of_stream = ask_over_tcp(&mut scene.stream(TASK).await, "example.com.").await.unwrap();
    assert_eq!(code(&of_stream), ResponseCode::ServFail);
    write_resolvers(scene.folder.path(), &[knows.ip()]);
    assert_eq!(texts(&scene.ask(TASK, "example.com.", RecordType::A).await), ["192.0.2.1"]);
    tasks.stop().await;
}

/// A DNS server that does not respond only delays the queries that are forwarded to it.
#[tokio::test]
async fn names_are_told_while_others_wait() {
    let tasks = BackgroundTasks::new();
    let (address, asked) = resolver(SocketAddr::new(TASK, 0), &tasks, |_| Vec::new()).await;
    let scene = DnsFixture::new(&[address.ip()], address.port(), QueryRate::default()).await;
    let waiting = scene.socket(TASK).await;
    waiting.send(&query("example.com.", RecordType::A)).await.unwrap();
    assert_eq!(texts(&scene.ask(TASK, "web.", RecordType::A).await), ["10.0.0.9"]);
    assert_eq!(code(&receive(&waiting).await), ResponseCode::ServFail);
    assert_eq!(asked.load(Ordering::Relaxed), 1);
    tasks.stop().await;
}

#[tokio::test]
async fn an_address_that_is_taken_is_an_error() {
    let scene = DnsFixture::alone().await;
    assert!(bind_udp_and_tcp(scene.dns.address).await.is_err());
    let elsewhere = bind_udp_and_tcp("192.0.2.1:53".parse().unwrap()).await;
    assert_eq!(elsewhere.map(drop).unwrap_err().kind(), io::ErrorKind::AddrNotAvailable);
}
