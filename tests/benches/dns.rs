//! Measures how many queries per second a node's DNS server answers, compared with a server that only returns the
//! received bytes.
//!
//! The same clients in the same process query both servers one after the other, over UDP on the loopback interface.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use anyhow::Context;
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements};
use model::object::ports::EndpointMode;
use model::object::{NetworkId, NodeId, ServiceId, TaskId, TaskSlot};
use model::random::SystemRandom;
use model::wire::mesh::{EndpointState, RoutedEndpoint, RoutedService, RoutedServiceNetwork};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tokio::net::UdpSocket;
use traffic::dns::{Dns, DnsClients, DnsSettings, QueryRate, RESOLV_CONF, RESOLVER_PORT};
use traffic::names::{DnsClient, Zone};
use traffic::table::KnownService;

use crate::machine::now;
use crate::options::BenchmarkOptions;

const SERVICES: u32 = 1_000;
const TASKS_PER_SERVICE: u32 = 10;
const NETWORK: NetworkId = NetworkId(1);
/// Number of concurrent clients, and number of concurrent queries of each client.
const CLIENTS: usize = 4;
const CONCURRENT_QUERIES: usize = 16;
/// Time after which a client sends another query, because the kernel drops packets if a socket's buffer is full.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Minimum throughput of the DNS server, relative to the echo server.
const SHARE_MIN: f64 = 0.5;

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let seconds = options.seconds(3.0);
    let tasks = BackgroundTasks::new();
    let echo = echo(&tasks).await?;
    let dns = Dns::start(settings(), &tasks).await.context("start the DNS server")?;
    let mut figures: [Vec<f64>; 4] = Default::default();
    for _ in 0..options.times(3) {
        let names = ["svc7", "tasks.svc7", "nope"].map(|name| (dns.address, question(name)));
        let asked = [vec![(echo, question("svc7"))], names.to_vec()].concat();
        for (figure, (address, question)) in figures.iter_mut().zip(asked) {
            figure.push(measure_responses_per_second(&tasks, address, question, seconds).await?);
        }
    }
    tasks.stop().await;
    let [echo, one, ten, none] = figures.map(Measurements::from_values);
    let echo = echo.context("no measurement of the echo server")?;
    let limit = || vec![MeasurementLimit::share_of(SHARE_MIN, "the echo", echo.median())];
    let rows = [
        ("a bare UDP echo", Some(echo.clone()), Vec::new()),
        ("a service's address", one, limit()),
        ("a service's 10 tasks", ten, Vec::new()),
        ("an unknown name", none, Vec::new()),
    ];
    let row = |(what, figures, limits): (&str, Option<Measurements>, Vec<MeasurementLimit>)| {
        Some(MeasurementRow { what: what.into(), unit: "answers/s", figures: figures?, limits })
    };
    Ok(MeasurementTable(rows.into_iter().filter_map(row).collect()))
}

fn settings() -> DnsSettings {
    let find = |_: IpAddr| Some(DnsClient { networks: vec![NETWORK], ..DnsClient::default() });
    DnsSettings {
        address: SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0),
        askers: DnsClients { find: Arc::new(find), changed: tokio::sync::watch::channel(0).1 },
        zone: Arc::new(RwLock::new(zone())),
        resolv_conf: RESOLV_CONF.into(),
        mesh: None,
        resolver_port: RESOLVER_PORT,
        drops: Default::default(),
        rate: QueryRate { per_second: u32::MAX, at_once: u32::MAX },
        random: Box::new(SystemRandom),
        clock: Arc::new(SystemClock),
    }
}

fn zone() -> Zone {
    let address = |number: u32| IpAddr::V4(Ipv4Addr::from(0x0a00_0000 + number));
    let service = |number: u32| RoutedService {
        id: ServiceId(number.into()),
        name: format!("svc{number}"),
        mode: EndpointMode::Vip,
        ports: Vec::new(),
        networks: vec![RoutedServiceNetwork {
            network: NETWORK,
            network_name: "net".into(),
            vip: Some(address(number)),
            aliases: vec![format!("alias{number}")],
        }],
        policy: Default::default(),
        force_update: 0,
    };
    let endpoint = |number: u32| RoutedEndpoint {
        task: TaskId(number.into()),
        service: ServiceId((number % SERVICES).into()),
        slot: TaskSlot::Number((1 + number / SERVICES).into()),
        node: NodeId(1),
        addresses: vec![(NETWORK, address(SERVICES + number))],
        state: EndpointState::Serving,
        hostname: String::new(),
        version: 0,
        primary_since: None,
    };
    let known = |number: u32| {
        let tasks = (0..TASKS_PER_SERVICE).map(|task| endpoint(task * SERVICES + number));
        Arc::new(KnownService { service: service(number), endpoints: tasks.collect() })
    };
    let all: Vec<Arc<KnownService>> = (0..SERVICES).map(known).collect();
    let mut zone = Zone::default();
    zone.add_services(all.iter());
    zone
}

/// Returns a DNS query for an IPv4 address, as C libraries send it.
fn question(name: &str) -> Vec<u8> {
    let mut bytes = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        bytes.push(u8::try_from(label.len()).unwrap_or_default());
        bytes.extend(label.bytes());
    }
    bytes.extend([0, 0, 1, 0, 1]);
    bytes
}

async fn echo(tasks: &BackgroundTasks) -> anyhow::Result<SocketAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = socket.local_addr()?;
    tasks.spawn_until_stopped(async move {
        let mut bytes = vec![0; 4096];
        while let Ok((length, from)) = socket.recv_from(&mut bytes).await {
            let _ = socket.send_to(&bytes[..length], from).await;
        }
    });
    Ok(address)
}

async fn measure_responses_per_second(
    tasks: &BackgroundTasks,
    address: SocketAddr,
    question: Vec<u8>,
    time: Duration,
) -> anyhow::Result<f64> {
    let start = now();
    let clients = (0..CLIENTS).map(|_| tasks.spawn(client(address, question.clone(), time)));
    let answers = futures_util::future::try_join_all(clients).await?;
    let answers: u64 = answers.into_iter().sum::<anyhow::Result<u64>>()?;
    Ok(answers as f64 / now().since(start).as_secs_f64())
}

async fn client(address: SocketAddr, question: Vec<u8>, time: Duration) -> anyhow::Result<u64> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect(address).await?;
    let (start, mut answers, mut bytes) = (now(), 0, vec![0; 4096]);
    for _ in 0..CONCURRENT_QUERIES {
        socket.send(&question).await?;
    }
    while now().since(start) < time {
        if tokio::time::timeout(RESPONSE_TIMEOUT, socket.recv(&mut bytes))
            .await
            .is_ok_and(|length| length.is_ok())
        {
            answers += 1;
        }
        socket.send(&question).await?;
    }
    Ok(answers)
}
