//! Test program for both ends of connections through the mesh: a simple web server that runs as a task, and clients
//! that count the responses.
//!
//! `mesh-peer serve PORT` responds to each request with the ID of its task and `$VERSION`, over HTTP and over UDP. It
//! does not shut down gracefully: the stop signal ends it even during a response. With `$DEAF`, it accepts connections
//! but never responds. With `$PROXY`, it requires a header of the PROXY protocol, and adds the client address from this
//! header to its responses. With `$FAILS=20`, every 20th response has the status 500. After a request for `/break`,
//! all further responses have it.
//!
//! `mesh-peer copy PORT` sends all data of each connection back. After the end of the data, it sends a last line.
//!
//! `mesh-peer dns ADDRESS` is a DNS server on UDP and TCP that resolves every name to the address of the client.
//!
//! `mesh-peer load ONE-SHOTS KEEP-ALIVES ADDRESS…` sends requests until its standard input is closed, and prints the
//! results. `mesh-peer ask TIMES ADDRESS` sends this number of requests, one after the other without pauses.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

/// Maximum duration of a request, including the time until the next task is ready.
const ANSWER_DEADLINE: Duration = Duration::from_secs(20);
/// Maximum number of failures whose error messages are printed.
const FAILURES_PRINTED_MAX: usize = 20;
/// For each additional group of this size, all clients pause longer between two requests, so that many clients do not
/// overload the machine.
const CLIENTS_PER_PAUSE: usize = 50;
/// Size of the parts in which a long page is sent.
const LONG_PAGE_PART_BYTES: usize = 64 << 10;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match words[..] {
        ["serve", port] => serve(port).await,
        ["copy", port] => copy(port).await,
        ["dns", address] => dns(address).await,
        ["load", one_shots, keep_alives, ref addresses @ ..] => load(one_shots, keep_alives, addresses).await,
        ["ask", times, address] => ask_one_by_one(times, address).await,
        _ => Err(anyhow::anyhow!(
            "serve PORT | copy PORT | dns ADDRESS | load ONE-SHOTS KEEP-ALIVES ADDRESS… | ask TIMES ADDRESS"
        )),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(port: &str) -> anyhow::Result<()> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let host = std::env::var("SWARM_TASK_ADDRESS").unwrap_or_else(|_| "0.0.0.0".into());
    let address = format!("{host}:{port}");
    let name: Arc<str> = format!("{} {}", variable("SWARM_TASK_ID"), variable("VERSION")).into();
    let (is_deaf, wants_proxy) = (std::env::var("DEAF").is_ok(), std::env::var("PROXY").is_ok());
    let tasks = BackgroundTasks::new();
    let socket = UdpSocket::bind(&address).await.with_context(|| address.clone())?;
    let told = name.clone();
    tasks.spawn(async move {
        let mut buffer = [0; 2048];
        while let Ok((count, from)) = socket.recv_from(&mut buffer).await {
            let answer = [told.as_bytes(), b": ", &buffer[..count]].concat();
            let _ = socket.send_to(&answer, from).await;
        }
    });
    let listener = TcpListener::bind(&address).await.with_context(|| address.clone())?;
    loop {
        let (stream, _) = listener.accept().await?;
        let name = name.clone();
        tasks.spawn(async move {
            if is_deaf {
                std::future::pending::<()>().await;
            }
            let _ = answer_all(stream, &name, wants_proxy).await; // ignore clients that close the connection early
        });
    }
}

async fn copy(port: &str) -> anyhow::Result<()> {
    let host = std::env::var("SWARM_TASK_ADDRESS").unwrap_or_else(|_| "0.0.0.0".into());
    let listener = TcpListener::bind(format!("{host}:{port}")).await?;
    let tasks = BackgroundTasks::new();
    loop {
        let (mut stream, _) = listener.accept().await?;
        tasks.spawn(async move {
            let (mut recv, mut send) = stream.split();
            if tokio::io::copy(&mut recv, &mut send).await.is_ok() {
                let _ = send.write_all(b"end\n").await; // fails if the client has closed the connection
            }
        });
    }
}

async fn dns(address: &str) -> anyhow::Result<()> {
    let (socket, listener) = (UdpSocket::bind((address, 53)).await?, TcpListener::bind((address, 53)).await?);
    let mut query = [0; 512];
    loop {
        tokio::select! {
            received = socket.recv_from(&mut query) => {
                let (length, client) = received?;
                socket.send_to(&dns_response(&query[..length], client)?, client).await?;
            }
            accepted = listener.accept() => {
                let (mut stream, client) = accepted?;
                let mut query = vec![0; stream.read_u16().await?.into()];
                stream.read_exact(&mut query).await?;
                let response = dns_response(&query, client)?;
                stream.write_u16(response.len().try_into()?).await?;
                stream.write_all(&response).await?;
            }
        }
    }
}

fn dns_response(query: &[u8], client: SocketAddr) -> anyhow::Result<Vec<u8>> {
    const HEADER: [u8; 10] = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0]; // after the ID: one question, one answer
    const RECORD: [u8; 12] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]; // type A, for the name in the question
    let IpAddr::V4(client) = client.ip() else { anyhow::bail!("the client uses IPv6") };
    let name_length = query.iter().skip(12).position(|byte| *byte == 0).context("no name")?;
    let question = query.get(12..12 + name_length + 5).context("no question")?;
    Ok([&query[..2], &HEADER, question, &RECORD, &client.octets()].concat())
}

/// Responds to all requests on one connection.
async fn answer_all(stream: TcpStream, name: &str, wants_proxy: bool) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    let name =
        if wants_proxy { format!("{name} for {}", read_proxy(&mut stream).await?) } else { name.into() };
    while let Some(head) = read_head(&mut stream).await? {
        let mut body = vec![0; head.length];
        stream.read_exact(&mut body).await?;
        if let Some(pause) = head.path.strip_prefix("/slow/") {
            tokio::time::sleep(Duration::from_millis(pause.parse()?)).await;
        }
        if let Some(length) = head.path.strip_prefix("/long/") {
            send_long(&mut stream, length.parse()?).await?;
            continue;
        }
        let (status, page) = match &*head.path {
            _ if must_fail(&head.path) => ("500 Internal Server Error", b"error".to_vec()),
            "/echo" => ("200 OK", body),
            _ => ("200 OK", name.as_bytes().to_vec()),
        };
        let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", page.len());
        stream.write_all(&[answer.as_bytes(), &page].concat()).await?;
        stream.flush().await?;
        if head.closes {
            break;
        }
    }
    stream.shutdown().await?;
    Ok(())
}

fn must_fail(path: &str) -> bool {
    static IS_BROKEN: AtomicBool = AtomicBool::new(false);
    static RESPONSES: AtomicU64 = AtomicU64::new(1);
    let period = std::env::var("FAILS").ok().and_then(|period| period.parse().ok());
    IS_BROKEN.fetch_or(path == "/break", Ordering::Relaxed)
        || period.is_some_and(|period| RESPONSES.fetch_add(1, Ordering::Relaxed).is_multiple_of(period))
}

async fn send_long(stream: &mut BufReader<TcpStream>, length: usize) -> anyhow::Result<()> {
    stream.write_all(format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n").as_bytes()).await?;
    let part = vec![b'x'; LONG_PAGE_PART_BYTES];
    let mut left = length;
    while left > 0 {
        let next = left.min(part.len());
        stream.write_all(&part[..next]).await?;
        left -= next;
    }
    Ok(())
}

/// Reads a header of the PROXY protocol, version 1 or 2, and returns the client address that it contains.
async fn read_proxy(stream: &mut BufReader<TcpStream>) -> anyhow::Result<IpAddr> {
    let mut begin = [0; 12];
    stream.read_exact(&mut begin).await?;
    if begin == *b"\r\n\r\n\0\r\nQUIT\n" {
        let (version, family, length) =
            (stream.read_u8().await?, stream.read_u8().await?, stream.read_u16().await?);
        anyhow::ensure!(version == 0x21, "unsupported PROXY header: {version:x}");
        let mut addresses = vec![0; length.into()];
        stream.read_exact(&mut addresses).await?;
        return match family {
            0x11 => Ok(IpAddr::from(*addresses.first_chunk::<4>().context("no client address")?)),
            0x21 => Ok(IpAddr::from(*addresses.first_chunk::<16>().context("no client address")?)),
            other => anyhow::bail!("unsupported address family: {other:x}"),
        };
    }
    let mut line = begin.to_vec();
    while !line.ends_with(b"\r\n") {
        anyhow::ensure!(line.len() < 108, "no PROXY header: {line:?}");
        line.push(stream.read_u8().await?);
    }
    let line = String::from_utf8(line)?;
    anyhow::ensure!(line.starts_with("PROXY TCP"), "no PROXY header: {line}");
    Ok(line.split(' ').nth(2).context("no client address")?.parse()?)
}

struct Head {
    path: String,
    length: usize,
    closes: bool,
}

/// Reads the head of an HTTP request or response. Returns `None` if the connection is closed instead.
async fn read_head(stream: &mut BufReader<TcpStream>) -> anyhow::Result<Option<Head>> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) if head.is_empty() => return Ok(None),
            Err(error) => return Err(error).context("the connection failed within a head"),
        }
        anyhow::ensure!(head.len() < 1 << 16, "the head is too long");
    }
    let head = String::from_utf8(head)?.to_lowercase();
    let field = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    Ok(Some(Head {
        path: head.split_whitespace().nth(1).unwrap_or_default().into(),
        length: field("content-length:").map_or(Ok(0), str::parse)?,
        closes: field("connection:") == Some("close"),
    }))
}

/// Results of all clients.
#[derive(Default)]
struct ClientResults {
    requests: u64,
    /// Number of persistent connections that were already closed when the next request was sent. The client repeated
    /// the request on a new connection, as HTTP clients usually do.
    stale: u64,
    failures: Vec<String>,
    failed: u64,
    answers: BTreeMap<String, u64>,
    longest: Duration,
}

impl ClientResults {
    fn record(&mut self, outcome: anyhow::Result<String>, took: Duration, keeps: bool, addr: SocketAddr) {
        self.requests += 1;
        self.longest = self.longest.max(took);
        match outcome {
            Ok(page) => *self.answers.entry(page).or_default() += 1,
            Err(error) => {
                self.failed += 1;
                if self.failures.len() < FAILURES_PRINTED_MAX {
                    let kind = if keeps { "persistent" } else { "one-shot" };
                    self.failures.push(format!("{kind}, through {addr}: {error:#}"));
                }
            }
        }
    }
}

impl ClientResults {
    fn print(&self) {
        let told = json!({
            "requests": self.requests,
            "stale": self.stale,
            "failed": self.failed,
            "failures": self.failures,
            "answers": self.answers,
            "longest_ms": self.longest.as_millis() as u64,
        });
        println!("{told}");
    }
}

async fn load(one_shots: &str, keep_alives: &str, addresses: &[&str]) -> anyhow::Result<()> {
    let addresses: Vec<SocketAddr> =
        addresses.iter().map(|address| address.parse()).collect::<Result<_, _>>()?;
    let results = Arc::new(Mutex::new(ClientResults::default()));
    let tasks = BackgroundTasks::new();
    let (one_shots, keep_alives): (usize, usize) = (one_shots.parse()?, keep_alives.parse()?);
    let pauses = u32::try_from(1 + (one_shots + keep_alives) / CLIENTS_PER_PAUSE)?;
    for number in 0..one_shots + keep_alives {
        let (results, addresses, owner) = (results.clone(), addresses.clone(), tasks.clone());
        tasks.spawn(async move {
            let mut kept = None;
            let mut turn = number;
            // Each client completes its current request before it stops.
            while !owner.is_stopping() {
                turn += 1;
                let addr = addresses[turn % addresses.len()];
                let started = tokio::time::Instant::now();
                let keeps = number >= one_shots;
                let asked = tokio::time::timeout(ANSWER_DEADLINE, ask(&mut kept, addr, keeps, &results));
                let outcome = asked.await.unwrap_or_else(|_| Err(anyhow::anyhow!("no response in time")));
                if outcome.is_err() {
                    kept = None;
                }
                results.lock().expect("lock holders do not panic").record(
                    outcome,
                    started.elapsed(),
                    keeps,
                    addr,
                );
                // The pauses differ, so that at any time, some clients are waiting for a response and others are not.
                let pause = Duration::from_millis(5 + (turn as u64 * 7 + number as u64 * 13) % 40);
                tokio::time::sleep(pause * pauses).await;
            }
        });
    }
    let wait_for_end = || std::io::Read::read_to_end(&mut std::io::stdin(), &mut Vec::new());
    tokio::task::spawn_blocking(wait_for_end).await??;
    tasks.stop().await;
    results.lock().expect("lock holders do not panic").print();
    Ok(())
}

async fn ask_one_by_one(times: &str, address: &str) -> anyhow::Result<()> {
    let (times, addr): (u64, SocketAddr) = (times.parse()?, address.parse()?);
    let results = Mutex::new(ClientResults::default());
    for _ in 0..times {
        let started = tokio::time::Instant::now();
        let asked = tokio::time::timeout(ANSWER_DEADLINE, ask(&mut None, addr, false, &results)).await;
        let outcome = asked.unwrap_or_else(|_| Err(anyhow::anyhow!("no response in time")));
        results.lock().expect("lock holders do not panic").record(outcome, started.elapsed(), false, addr);
    }
    results.lock().expect("lock holders do not panic").print();
    Ok(())
}

/// Sends a request, on the persistent connection `kept` if there is one, and returns the page.
async fn ask(
    kept: &mut Option<BufReader<TcpStream>>,
    addr: SocketAddr,
    keeps: bool,
    results: &Mutex<ClientResults>,
) -> anyhow::Result<String> {
    if let Some(mut stream) = kept.take() {
        match request(&mut stream, keeps).await {
            Ok(Some(page)) => {
                *kept = Some(stream);
                return Ok(page);
            }
            // The server closed the connection before it received the request.
            Ok(None) => results.lock().expect("lock holders do not panic").stale += 1,
            Err(error) => return Err(error.context("on a persistent connection")),
        }
    }
    let mut stream = BufReader::new(TcpStream::connect(addr).await.context("cannot connect")?);
    let page = request(&mut stream, keeps).await?.context("the connection ended without a response")?;
    if keeps {
        *kept = Some(stream);
    }
    Ok(page)
}

/// Sends a request and returns the page, or `None` if the connection ended without a response.
async fn request(stream: &mut BufReader<TcpStream>, keeps: bool) -> anyhow::Result<Option<String>> {
    let connection = if keeps { "keep-alive" } else { "close" };
    let request = format!("GET / HTTP/1.1\r\nHost: mesh\r\nConnection: {connection}\r\n\r\n");
    if stream.write_all(request.as_bytes()).await.is_err() {
        return Ok(None);
    }
    let Some(head) = read_head(stream).await? else { return Ok(None) };
    let mut page = vec![0; head.length];
    stream.read_exact(&mut page).await.context("the connection failed within a page")?;
    if !keeps {
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.context("the connection failed after a page")?;
        anyhow::ensure!(rest.is_empty(), "unexpected data after the page");
    }
    Ok(Some(String::from_utf8(page)?))
}
