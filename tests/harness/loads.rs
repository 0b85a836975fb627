//! Clients that write through random managers during faults, and the check that their results are correct.
//!
//! Each register is a label of a node. A client reads the node with its version, and writes the node back with a new
//! value and this version. This is a compare-and-swap operation, because the API rejects a version that is not the
//! newest. Lost writes, duplicate writes and stale reads therefore result in a history that is not linearizable.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::random::{Random, SeededRandom};
use model::time::{Clock, Monotonic};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;

use crate::client::{ApiResponse, NodeClient, RequestError};
use crate::history::{
    History, NOTHING, RegisterCall, RegisterOperation, RegisterOutcome, RegisterValue,
    find_version_regression,
};
use crate::{linearizability, sample};

/// Pause of a client after each write. Without a pause, the clients of one test would use all processors.
const PAUSE: Duration = Duration::from_millis(200);
/// Additional pause of a client after a failed request, so that the client does not retry without a delay.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(20);
/// API errors that guarantee that nothing was written: the version is outdated, there is no leader, or the node is not
/// a manager. The API uses other messages if the result is unknown.
const REJECTED: [&str; 3] =
    ["update out of sequence", "The swarm does not have a leader", "This node is not a swarm manager"];

#[derive(Clone, Debug)]
pub struct LoadOptions {
    pub clients: usize,
    /// Sockets of the managers. A client selects one at random for each request.
    pub sockets: Vec<PathBuf>,
    /// IDs of the nodes whose labels are used as registers.
    pub registers: Vec<String>,
    pub seed: u64,
    /// Time after which a client stops waiting for a response.
    pub answer_deadline: Duration,
    /// Pause of a client after each write.
    pub pause: Duration,
}

impl LoadOptions {
    /// Returns options with 8 clients that pause between writes. With `SWARM_TEST_FULL=1`, 16 clients write without a
    /// pause.
    pub fn new(sockets: Vec<PathBuf>, registers: Vec<String>, seed: u64) -> Self {
        let (clients, pause) = if sample::is_full() { (16, Duration::ZERO) } else { (8, PAUSE) };
        Self { clients, sockets, registers, seed, answer_deadline: Duration::from_secs(5), pause }
    }
}

/// Running clients that write to registers.
pub struct WriteLoad {
    shared: Arc<WriteLoadState>,
    tasks: BackgroundTasks,
}

struct WriteLoadState {
    options: LoadOptions,
    /// Name of the label that is used as a register. Each load uses a new label, so that all registers start without a
    /// value.
    label: String,
    history: History,
    next_value: AtomicU64,
    acknowledged: Mutex<Vec<Monotonic>>,
    /// Error of the last failed request, for error messages of tests.
    last_failure: Mutex<String>,
}

/// Results of all clients.
pub struct WriteLoadReport {
    pub operations: Vec<RegisterOperation>,
    /// Times at which writes were acknowledged, in ascending order.
    pub acknowledged: Vec<Monotonic>,
    pub last_failure: String,
}

impl WriteLoad {
    pub fn start(options: LoadOptions) -> WriteLoad {
        assert!(!options.sockets.is_empty() && !options.registers.is_empty());
        static SERIAL: AtomicU64 = AtomicU64::new(1);
        let shared = Arc::new(WriteLoadState {
            label: format!("register{}", SERIAL.fetch_add(1, Ordering::Relaxed)),
            history: History::new(),
            next_value: AtomicU64::new(NOTHING + 1),
            acknowledged: Mutex::default(),
            last_failure: Mutex::default(),
            options,
        });
        let tasks = BackgroundTasks::new();
        for number in 0..shared.options.clients {
            tasks.spawn_until_stopped(write_until_stopped(shared.clone(), number));
        }
        WriteLoad { shared, tasks }
    }

    /// Returns the number of writes acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.shared.acknowledged.lock().expect("lock holders do not panic").len()
    }

    /// Returns the time of the first acknowledged write after `moment`, if there is one.
    pub fn first_after(&self, moment: Monotonic) -> Option<Monotonic> {
        let acknowledged = self.shared.acknowledged.lock().expect("lock holders do not panic");
        acknowledged.get(acknowledged.partition_point(|at| *at <= moment)).copied()
    }

    pub fn last_failure(&self) -> String {
        self.shared.last_failure.lock().expect("lock holders do not panic").clone()
    }

    /// Stops the clients immediately and reads every register once more through `reader`.
    pub async fn finish(self, reader: &NodeClient) -> anyhow::Result<WriteLoadReport> {
        self.tasks.stop().await;
        let shared = self.shared;
        for register in &shared.options.registers {
            let started = shared.history.start(usize::MAX, register, RegisterCall::Read);
            let (value, version, _) = parse(&reader.get(&path(register)).await?, &shared.label)?;
            shared.history.end(started, RegisterOutcome::Value { value, version });
        }
        let acknowledged = shared.acknowledged.lock().expect("lock holders do not panic").clone();
        let last_failure = shared.last_failure.lock().expect("lock holders do not panic").clone();
        Ok(WriteLoadReport { operations: shared.history.operations(), acknowledged, last_failure })
    }
}

impl WriteLoadReport {
    /// Checks that no acknowledged write was lost or applied twice, and that no read returned an outdated value.
    pub fn check(&self) -> anyhow::Result<()> {
        if let Some(back) = find_version_regression(&self.operations) {
            anyhow::bail!("{back}\n{self}");
        }
        linearizability::check(&self.operations).map_err(|violation| anyhow::anyhow!("{violation}\n{self}"))
    }

    /// Returns the longest time between two consecutive acknowledged writes, and the time at which it began.
    pub fn longest_silence(&self) -> (Duration, Monotonic) {
        let silences = self.acknowledged.windows(2).map(|pair| (pair[1].since(pair[0]), pair[0]));
        silences.max().unwrap_or_default()
    }
}

impl std::fmt::Display for WriteLoadReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = |outcome: fn(RegisterOutcome) -> bool| {
            self.operations.iter().filter(|operation| outcome(operation.outcome)).count()
        };
        write!(
            f,
            "{} operations: {} reads, {} writes acknowledged, {} rejected, {} with an unknown result; \
             longest time without a write {:?}; last failure: {}",
            self.operations.len(),
            count(|outcome| matches!(outcome, RegisterOutcome::Value { .. })),
            count(|outcome| outcome == RegisterOutcome::Done),
            count(|outcome| outcome == RegisterOutcome::Refused),
            count(|outcome| outcome == RegisterOutcome::Unknown),
            self.longest_silence().0,
            self.last_failure,
        )
    }
}

async fn write_until_stopped(shared: Arc<WriteLoadState>, number: usize) {
    let options = &shared.options;
    let mut random = SeededRandom::new(options.seed, &format!("client {number}"));
    let mut pick = move |count: usize| random.next_u64() as usize % count;
    loop {
        let register = &options.registers[pick(options.registers.len())];
        let mut client = || {
            NodeClient::new(options.sockets[pick(options.sockets.len())].clone())
                .within(options.answer_deadline)
        };
        if let Err(failure) = swap_once(&shared, number, register, &client(), &client()).await {
            *shared.last_failure.lock().expect("lock holders do not panic") = failure;
            tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
        }
        tokio::time::sleep(options.pause).await;
    }
}

/// Reads a register through one manager and writes it through another.
async fn swap_once(
    shared: &WriteLoadState,
    number: usize,
    register: &str,
    reader: &NodeClient,
    writer: &NodeClient,
) -> Result<(), String> {
    let started = shared.history.start(number, register, RegisterCall::Read);
    let answer = reader.get(&path(register)).await.map_err(|error| error_text(&error))?;
    let (expected, version, mut node) =
        parse(&answer, &shared.label).map_err(|error| format!("{error:#}"))?;
    shared.history.end(started, RegisterOutcome::Value { value: expected, version });

    let new = shared.next_value.fetch_add(1, Ordering::Relaxed);
    node.spec.labels.insert(shared.label.clone(), new.to_string());
    let started = shared.history.start(number, register, RegisterCall::Swap { expected, new });
    let answer = writer.update_node(register, version, &node.spec).await;
    let outcome = outcome(&answer);
    shared.history.end(started, outcome);
    if outcome == RegisterOutcome::Done {
        // Read the clock while holding the lock, so that the times are in ascending order.
        let mut acknowledged = shared.acknowledged.lock().expect("lock holders do not panic");
        acknowledged.push(SystemClock.monotonic());
    }
    match answer {
        Ok(answer) if answer.is_ok() || answer.message().contains(REJECTED[0]) => Ok(()),
        Ok(answer) => Err(format!("status {}: {}", answer.status, answer.message())),
        Err(error) => Err(error_text(&error)),
    }
}

/// Determines the outcome of a write from its response. If the response leaves doubt, the outcome is unknown.
fn outcome(answer: &Result<ApiResponse, RequestError>) -> RegisterOutcome {
    match answer {
        Ok(answer) if answer.is_ok() => RegisterOutcome::Done,
        Ok(answer) if REJECTED.iter().any(|words| answer.message().contains(words)) => {
            RegisterOutcome::Refused
        }
        Err(RequestError::NotSent(..)) => RegisterOutcome::Refused,
        Ok(_) | Err(RequestError::Late { .. } | RequestError::Broken { .. }) => RegisterOutcome::Unknown,
    }
}

fn parse(
    answer: &ApiResponse,
    label: &str,
) -> anyhow::Result<(RegisterValue, u64, model::engine_api::node::Node)> {
    let node: model::engine_api::node::Node = answer.json()?;
    let value = node.spec.labels.get(label).map_or(Ok(NOTHING), |label| label.parse())?;
    Ok((value, node.version.index, node))
}

fn path(register: &str) -> String {
    format!("/nodes/{register}")
}

fn error_text(error: &RequestError) -> String {
    model::error_chain::Report(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    use bytes::Bytes;
    use http_body_util::{BodyExt, Full};
    use hyper::body::Incoming;
    use hyper::service::service_fn;
    use hyper::{Method, Request, Response};
    use hyper_util::rt::TokioIo;
    use model::engine_api::node::{Node, NodeSpec};

    use crate::run;
    use crate::wait::wait_until;

    /// Fake API with one node, which can lose acknowledged writes.
    struct FakeRegisterServer {
        node: Mutex<Node>,
        /// Interval of lost writes: with `Some(101)`, the server acknowledges every 101st write without storing it.
        loses_every: Option<u64>,
        writes: AtomicU64,
    }

    impl FakeRegisterServer {
        fn answer(&self, method: &Method, query: &str, body: &[u8]) -> Response<Full<Bytes>> {
            let mut node = self.node.lock().unwrap();
            let response = |status: u16, body: Vec<u8>| {
                Response::builder().status(status).body(Full::new(Bytes::from(body))).unwrap()
            };
            if method == Method::GET {
                return response(200, serde_json::to_vec(&*node).unwrap());
            }
            if query != format!("version={}", node.version.index) {
                return response(500, br#"{"message":"rpc error: update out of sequence"}"#.to_vec());
            }
            let spec: NodeSpec = serde_json::from_slice(body).unwrap();
            let count = self.writes.fetch_add(1, Ordering::Relaxed) + 1;
            if self.loses_every.is_none_or(|every| !count.is_multiple_of(every)) {
                node.spec = spec;
                node.version.index += 3;
            }
            // Return an error although the write was stored, so that the client cannot know the result.
            if count.is_multiple_of(10) {
                response(500, br#"{"message":"context canceled"}"#.to_vec())
            } else {
                response(200, vec![])
            }
        }
    }

    async fn report_against(loses_every: Option<u64>) -> WriteLoadReport {
        let socket = run::folder().join("api.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let server =
            Arc::new(FakeRegisterServer { node: Mutex::default(), loses_every, writes: AtomicU64::new(0) });
        let tasks = BackgroundTasks::new();
        let all = tasks.clone();
        tasks.spawn_until_stopped(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = server.clone();
                let service = service_fn(move |request: Request<Incoming>| {
                    let server = server.clone();
                    async move {
                        let (head, body) = request.into_parts();
                        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                        Ok::<_, Infallible>(server.answer(
                            &head.method,
                            head.uri.query().unwrap_or(""),
                            &body,
                        ))
                    }
                });
                all.spawn_until_stopped(async move {
                    let http = hyper::server::conn::http1::Builder::new();
                    let _ = http.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        let options = LoadOptions::new(vec![socket.clone()], vec!["n1".into()], 7);
        let load = WriteLoad::start(LoadOptions { pause: Duration::ZERO, ..options });
        wait_until("300 writes", Duration::from_secs(60), async || match load.acknowledged() {
            0..300 => Err(load.last_failure()),
            _ => Ok(()),
        })
        .await
        .unwrap();
        let report = load.finish(&NodeClient::new(socket)).await.unwrap();
        tasks.stop().await;
        report
    }

    #[tokio::test]
    async fn correct_register_passes_the_check() {
        let report = report_against(None).await;
        report.check().unwrap();
        assert!(report.acknowledged.len() >= 300);
        let open = report
            .operations
            .iter()
            .filter(|operation| operation.outcome == RegisterOutcome::Unknown)
            .count();
        assert!(open >= 20, "every tenth write has an unknown result: {report}");
    }

    #[tokio::test]
    async fn lost_writes_are_detected() {
        let report = report_against(Some(101)).await;
        let error = report.check().unwrap_err().to_string();
        assert!(error.contains("the history is not linearizable"), "{error}");
    }
}
