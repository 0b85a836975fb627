//! One client for each kind, which requests a page and writes a row in each second.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use model::time::{Clock, Monotonic};
use nix::sched::{CloneFlags, setns};
use system::clock::SystemClock;

use super::cluster::TableCluster;
use super::kinds::{KINDS, KindTrait, ServiceKind};

const REQUEST_PAUSE: Duration = Duration::from_secs(1);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// Exceeds the time for which Swarm holds a connection to an idle service.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(35);

/// The clients end when this value is dropped.
pub struct TableClients(BTreeMap<&'static str, Arc<Mutex<ClientHistory>>>);

#[derive(Default)]
pub struct ClientHistory {
    /// `None` if the last request has failed.
    pub page: Option<ReceivedPage>,
    pub failures: Vec<String>,
    /// Time of the first failure since the last response.
    pub failing_since: Option<Monotonic>,
    pub lost_rows: usize,
    acknowledged: BTreeSet<u64>,
}

pub struct ReceivedPage {
    pub version: String,
    /// Changes with each start of the program.
    pub run: String,
    rows: BTreeSet<u64>,
}

impl TableClients {
    pub fn start(cluster: &TableCluster) -> io::Result<Self> {
        let mut clients = BTreeMap::new();
        for kind in KINDS {
            let history = Arc::downgrade(clients.entry(kind.name).or_default());
            if kind.name != "job" {
                let (switch, nodes) = (cluster.switch()?, [cluster.nodes, cluster.target]);
                std::thread::spawn(move || {
                    setns(switch, CloneFlags::CLONE_NEWNET).expect("root can enter a namespace");
                    send_requests(kind, nodes, &history);
                });
            }
        }
        Ok(Self(clients))
    }

    pub fn of(&self, kind: &str) -> MutexGuard<'_, ClientHistory> {
        self.0[kind].lock().expect("no client panics")
    }
}

fn send_requests(kind: &ServiceKind, nodes: [usize; 2], history: &Weak<Mutex<ClientHistory>>) {
    for row in 0.. {
        std::thread::sleep(REQUEST_PAUSE);
        let Some(history) = history.upgrade() else { return };
        let lock = || history.lock().expect("no client panics");
        // After one response, a service may become idle again.
        if kind.has(KindTrait::Transient) && lock().page.is_some() {
            continue;
        }
        let response = request(kind, nodes, row);
        let mut history = lock();
        match &response {
            Ok(page) => {
                history.lost_rows += history.acknowledged.difference(&page.rows).count();
                history.acknowledged.clone_from(&page.rows);
            }
            Err(error) => history.failures.push(error.to_string()),
        }
        history.failing_since =
            history.failing_since.or(Some(SystemClock.monotonic())).filter(|_| response.is_err());
        history.page = response.ok();
    }
}

/// Like a browser, the client uses the second node if it cannot connect to the first one.
fn request(kind: &ServiceKind, [first, second]: [usize; 2], row: u64) -> io::Result<ReceivedPage> {
    let (port, page) = kind.address();
    let connect = |node| {
        TcpStream::connect_timeout(
            &SocketAddr::from(([10, 77, 0, node as u8], port as u16)),
            CONNECT_TIME_MAX,
        )
    };
    let mut stream = connect(first).or_else(|_| connect(second))?;
    stream.set_read_timeout(Some(RESPONSE_TIME_MAX))?;
    stream.write_all(format!("GET /cgi-bin/{page}?{row} HTTP/1.0\r\nHost: table.test\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    let body = response.split_once("\r\n\r\n").unwrap_or_default().1;
    match Vec::from_iter(body.split_whitespace())[..] {
        [version, run, ref rows @ .., "end"] => Ok(ReceivedPage {
            version: version.into(),
            run: run.into(),
            rows: rows.iter().filter_map(|row| row.parse().ok()).collect(),
        }),
        _ => Err(io::Error::other(format!(
            "the response is {:?}",
            response.lines().next().unwrap_or_default()
        ))),
    }
}
