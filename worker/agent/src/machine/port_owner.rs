//! Checks that a port of this node belongs to the task that a connection is for.
//!
//! Process tasks and containers with host networking share the addresses of their node with other tasks and with the
//! services of the host. A connection to a task at such an address must only reach sockets of that task.
//!
//! Finding the process that holds a socket requires a search in `/proc`, so the result is kept per port. It is valid
//! only while the process has the socket open. After `PORT_OWNER_TRUST_TIME`, the kernel is asked again whether the
//! same sockets still receive, which needs no search.
//!
//! Processes start, exit and close sockets during a search, so a search can miss that a process belongs to the task.
//! The result is only trusted if it confirms the task. If it does not, the search is repeated, now and for later
//! connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use model::object::TaskId;
use system::keyed_locks::KeyedLocks;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::warn;
use traffic::socket_table;
use traffic::task_port::{PORT_OWNER_TRUST_TIME, PortCheck, TaskPort, TaskPortError};

use super::holder::{self, SocketHolder};
use super::procfs;

/// Maximum number of concurrent searches for the process that uses a port. Further searches wait.
const PORT_SEARCHES_MAX: usize = 4;

/// For tasks that share the addresses of this node: finds out whether a port belongs to the task or to another program,
/// and caches the result. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct PortOwners(Arc<PortOwnerCache>);

#[derive(Debug)]
struct PortOwnerCache {
    known: Mutex<BTreeMap<TaskPort, Arc<PortOwner>>>,
    /// One lock per port. A caller holds it while it searches for the owner of the port, and other callers for this
    /// port wait for the result. If the last search found the port closed, the value is the start time of this search.
    /// Callers that asked before this time need no search of their own.
    turns: KeyedLocks<TaskPort, Option<Instant>>,
    /// Limits the number of concurrent searches, so that connections to closed ports cannot occupy the machine.
    searches: Arc<Semaphore>,
}

impl Default for PortOwnerCache {
    fn default() -> Self {
        let searches = Arc::new(Semaphore::new(PORT_SEARCHES_MAX));
        Self { known: Mutex::default(), turns: KeyedLocks::default(), searches }
    }
}

/// The sockets that receive what is sent to a port, and the processes that have these sockets open.
#[derive(Clone, Debug)]
struct PortOwner {
    sockets: Vec<u64>,
    /// The processes that have the sockets open: one per socket, except for sockets whose process is not visible to the
    /// daemon.
    holders: Vec<SocketHolder>,
    /// The program that receives data for the port instead of the task. `None` if all sockets belong to the task.
    other_program: Option<String>,
    checked_at: Instant,
}

impl PortOwner {
    fn holds(&self) -> bool {
        self.holders.iter().all(SocketHolder::is_open)
    }
}

impl PortCheck for PortOwners {
    async fn check(&self, port: TaskPort) -> Result<Vec<u64>, TaskPortError> {
        let Some(host_process) = port.host_process else { return Ok(Vec::new()) };
        let requested_at = Instant::now();
        let owner = match self.trusted(port, requested_at) {
            Some(owner) => owner,
            None => self.search(port, host_process, requested_at).await?,
        };
        match &owner.other_program {
            None => Ok(owner.sockets.clone()),
            Some(program) => {
                Err(TaskPortError::OtherProgram { address: port.address, program: program.clone() })
            }
        }
    }

    fn is_confirmed(&self, port: &TaskPort) -> bool {
        self.lock().get(port).is_some_and(|owner| owner.other_program.is_none())
    }
}

impl PortOwners {
    /// Removes the cached results of the port checks for a task that no longer exists.
    pub fn forget(&self, task: TaskId) {
        self.lock().retain(|port, _| port.task != task);
    }

    /// Returns the known owner of a port if the owner still has the port open, and if its last check was less than
    /// `PORT_OWNER_TRUST_TIME` before `requested_at`, the time at which the caller started to wait. The current time
    /// would be wrong: after a long search, the result would already be outdated for all callers that waited for it.
    fn trusted(&self, port: TaskPort, requested_at: Instant) -> Option<Arc<PortOwner>> {
        let owner = self.lock().get(&port).cloned()?;
        (requested_at < owner.checked_at + PORT_OWNER_TRUST_TIME && owner.holds()).then_some(owner)
    }

    async fn search(
        &self,
        port: TaskPort,
        host_process: i32,
        requested_at: Instant,
    ) -> Result<Arc<PortOwner>, TaskPortError> {
        let closed = TaskPortError::NotListening { port: port.address.port() };
        let mut closed_at = self.0.turns.get(port).lock_owned().await;
        if let Some(owner) = self.trusted(port, requested_at) {
            return Ok(owner); // another caller has found the owner in the meantime
        }
        if closed_at.is_some_and(|started| started >= requested_at) {
            return Err(closed);
        }
        let slot = self.0.searches.clone().acquire_owned().await;
        let owners = self.clone();
        // The search completes even if its caller is cancelled. Otherwise, if searches take longer than callers wait,
        // no search would ever complete.
        let searching = tokio::task::spawn_blocking(move || {
            let started = Instant::now();
            let owner = owners.update(port, host_process);
            *closed_at = owner.is_none().then_some(started);
            drop(slot);
            owner
        });
        searching.await.ok().flatten().ok_or(closed)
    }

    /// Searches for the owner of a port and caches the result. Returns `None` if the port is closed. `host_process` is
    /// the process from which all processes of the task descend.
    fn update(&self, port: TaskPort, host_process: i32) -> Option<Arc<PortOwner>> {
        let before = self.lock().get(&port).cloned();
        let found = search_with_retry(|| find_owner(&port, host_process, before.as_deref()));
        let Some(owner) = found.map(Arc::new) else {
            self.lock().remove(&port);
            return None;
        };
        if let Some(program) = &owner.other_program
            && before.is_none_or(|before| before.other_program != owner.other_program)
        {
            let TaskPort { task, protocol, address, .. } = port;
            warn!(task.id = %task, %protocol, %address, program, "port of a task is held by another program");
        }
        self.lock().insert(port, owner.clone());
        Some(owner)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskPort, Arc<PortOwner>>> {
        self.0.known.lock().expect("no holder panics")
    }
}

/// Calls `search`, and calls it again if the result is another program, because this can be a mistake. For example, if
/// a process of the task exits during the search, its children seem to belong to no task.
fn search_with_retry(search: impl Fn() -> Option<PortOwner>) -> Option<PortOwner> {
    search().and_then(|owner| if owner.other_program.is_some() { search() } else { Some(owner) })
}

/// Finds the sockets that receive what is sent to a port, and the program that they belong to. Returns `None` if the
/// port is closed. If `before` has confirmed that the port belongs to the task, and the same sockets are still open, it
/// does not search for the program again.
fn find_owner(port: &TaskPort, host_process: i32, before: Option<&PortOwner>) -> Option<PortOwner> {
    let checked_at = Instant::now();
    let bound = socket_table::bound(port.protocol, port.address.port());
    let mut sockets = socket_table::receivers(&bound, port.address.ip());
    sockets.sort_unstable(); // the kernel's order can change
    if sockets.is_empty() {
        return None;
    }
    let is_confirmed = |before: &&PortOwner| before.other_program.is_none() && before.sockets == sockets;
    if let Some(before) = before.filter(is_confirmed).filter(|before| before.holds()) {
        return Some(PortOwner { checked_at, ..before.clone() });
    }
    let processes = procfs::all();
    // Several processes can have the same socket open, and the first one in this order counts as its holder. The task's
    // processes come first. Parents come before their children, because a server that starts a process for each
    // connection briefly shares its socket with each of them.
    let mut search_order = vec![host_process];
    search_order.extend(procfs::descendants(host_process, &processes));
    let of_task: BTreeSet<i32> = search_order.iter().copied().collect();
    search_order.extend(processes.iter().map(|(pid, _)| *pid).filter(|pid| !of_task.contains(pid)));
    let holders = holder::find_holders(&sockets, search_order);
    let other = holders.iter().find(|holder| !of_task.contains(&holder.pid));
    let other_program = match other {
        Some(holder) => Some(format!("{} (pid {})", holder.program(), holder.pid)),
        None if holders.len() < sockets.len() => Some("an unknown process".to_owned()),
        None => None,
    };
    Some(PortOwner { sockets, holders, other_program, checked_at })
}

#[cfg(test)]
pub mod tests {
    use std::fs::File;
    use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
    use std::os::fd::OwnedFd;
    use std::process::{Child, Command, Stdio};
    use std::time::Duration;

    use futures_util::FutureExt;
    use model::object::ports::PortProtocol;
    use tokio::net::TcpSocket;

    use super::*;
    use traffic::task_port::{TaskAddresses, connect, ports};

    /// A process that holds a socket, like a server of a task.
    pub struct TaskServer(Child);

    impl TaskServer {
        pub fn new(socket: impl Into<OwnedFd>) -> Self {
            let socket = Stdio::from(socket.into());
            Self(Command::new("sleep").arg("1000").stdin(socket).spawn().unwrap())
        }

        pub fn pid(&self) -> i32 {
            self.0.id() as i32
        }
    }

    impl Drop for TaskServer {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    fn port(address: SocketAddr, server: &TaskServer) -> TaskPort {
        TaskPort { task: TaskId(1), protocol: PortProtocol::Tcp, address, host_process: Some(server.pid()) }
    }

    async fn error(owners: &PortOwners, port: TaskPort) -> String {
        owners.check(port).await.expect_err("the port is not the task's").to_string()
    }

    #[tokio::test]
    async fn a_port_belongs_to_the_task_as_long_as_its_process_holds_it() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let owners = PortOwners::default();
        let web = TaskServer::new(listener.try_clone().unwrap());
        let other = TaskServer::new(File::open("/dev/null").unwrap());
        let of_web = port(address, &web);
        let of_other = port(address, &other);
        assert_eq!(owners.check(of_web).await.unwrap().len(), 1);
        assert!(error(&owners, of_other).await.ends_with("which does not belong to the task"));

        drop(web);
        let message = error(&owners, of_web).await;
        let held = format!("port {} on 127.0.0.1 is held by ", address.port());
        assert!(message.starts_with(&held), "{message}");
        assert!(message.contains(&format!(" (pid {}), ", std::process::id())), "{message}");
        drop(listener);
        let closed = format!("the task does not listen on port {}", address.port());
        while error(&owners, of_web).await != closed {
            // Check again, because the port may still be open: processes that parallel tests start briefly inherit a
            // copy of the listening socket.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(owners.check(TaskPort { host_process: None, ..of_web }).await.unwrap().is_empty());
        owners.forget(TaskId(1));
        assert!(owners.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_joins_the_port_later_is_noticed() {
        let listen = |address: SocketAddr| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseport(true).unwrap();
            socket.bind(address).unwrap();
            socket.listen(8).unwrap().into_std().unwrap()
        };
        let listener = listen((Ipv4Addr::LOCALHOST, 0).into());
        let address = listener.local_addr().unwrap();
        let owners = PortOwners::default();
        let web = TaskServer::new(listener);
        let port = port(address, &web);
        owners.check(port).await.unwrap();
        let _other = listen(address);
        tokio::time::advance(PORT_OWNER_TRUST_TIME).await;
        assert!(error(&owners, port).await.contains(&format!("(pid {})", std::process::id())));
    }

    /// Starts a process that listens on a free port. Returns the process, and the port of a task that consists of this
    /// process.
    fn web() -> (TaskServer, TaskPort) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let server = TaskServer::new(listener);
        let port = port(address, &server);
        (server, port)
    }

    #[tokio::test(start_paused = true)]
    async fn a_search_that_missed_a_process_of_the_task_is_repeated() {
        let (_server, port) = web();
        let right = find_owner(&port, port.host_process.unwrap(), None).unwrap();
        assert_eq!(right.other_program, None);
        let wrong = PortOwner { other_program: Some("web (pid 1)".into()), ..right.clone() };
        let results = Mutex::new(vec![right.clone(), wrong.clone()]);
        let found = search_with_retry(|| results.lock().unwrap().pop()).unwrap();
        assert_eq!(found.other_program, None);

        // If the repeated search also wrongly finds another program, `check` fails with this cached result for at most
        // `PORT_OWNER_TRUST_TIME`. Then it searches again.
        let owners = PortOwners::default();
        owners.lock().insert(port, Arc::new(wrong));
        assert!(error(&owners, port).await.contains("web (pid 1)"));
        tokio::time::advance(PORT_OWNER_TRUST_TIME).await;
        assert_eq!(owners.check(port).await.unwrap(), right.sockets);
    }

    #[tokio::test]
    async fn a_search_completes_after_its_caller_has_given_up() {
        let (_server, port) = web();
        let owners = PortOwners::default();
        assert!(owners.check(port).now_or_never().is_none());
        while owners.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn callers_share_a_search_of_one_port_and_do_not_wait_for_other_ports() {
        let ((_first, slow), (_second, port)) = (web(), web());
        let owners = PortOwners::default();
        let mut searching = owners.0.turns.get(slow).lock_owned().await;
        owners.check(port).await.unwrap();
        let finish = async {
            *searching = Some(Instant::now());
            drop(searching);
        };
        // The caller waits for the search that is in progress. This search finds the port closed, so the caller does
        // not search again.
        let (message, ()) = tokio::join!(error(&owners, slow), finish);
        assert_eq!(message, format!("the task does not listen on port {}", slow.address.port()));
        // The result of that search only applies to callers that asked before it started. Later callers search again.
        owners.check(slow).await.unwrap();
        owners.0.turns.get(port);
        assert_eq!(owners.0.turns.count(), 1);
    }

    #[tokio::test]
    async fn the_address_that_worked_last_is_tried_first() {
        let [own, local] = ["127.0.0.2", "127.0.0.1"].map(|address| address.parse::<IpAddr>().unwrap());
        let listener = TcpListener::bind((local, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = TaskServer::new(listener);
        let addresses = TaskAddresses {
            addresses: vec![own, local],
            host_process: Some(server.pid()),
            ..Default::default()
        };
        let owners = PortOwners::default();
        let first = |owners: &PortOwners| {
            ports(owners, TaskId(1), &addresses, (PortProtocol::Tcp, port))[0].address.ip()
        };
        assert_eq!(first(&owners), own);
        let stream = connect(&owners, TaskId(1), &addresses, port).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap().ip(), local);
        assert_eq!(first(&owners), local);
        drop(server);
        assert!(connect(&owners, TaskId(1), &addresses, port).await.is_err());
        assert_eq!(first(&owners), own);
    }

    #[tokio::test]
    async fn process_is_reached_at_the_port_that_it_publishes_in_host_mode() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = TaskServer::new(listener);
        let port =
            model::object::ports::PortConfig { target: 80, published: address.port(), ..Default::default() };
        let addresses = TaskAddresses {
            exposed_port: None,
            addresses: vec![address.ip()],
            host_process: Some(server.pid()),
            host_ports: vec![port],
        };
        let stream = connect(&PortOwners::default(), TaskId(1), &addresses, 80).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
    }
}
