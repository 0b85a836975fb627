//! Tests with whole nodes in one process: what a node does with the files that it finds, and what remains after a
//! failed start.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, Ordering};

use agent::runtime::files::TaskFiles;
use api::audit::Audit;
use api::cluster_rules;
use model::object::service::RuntimeKind;
use model::object::{Cluster, ClusterSpec, LivenessPreset, NodeAvailability, NodeState};
use model::time::Clock;
use store::{ObjectWrite, ProposedChange};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tempfile::TempDir;

use super::*;
use crate::describe::Describer;
use crate::state::StateFolder;

/// Maximum time for each step, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

struct TestNode {
    folder: TempDir,
    address: String,
}

impl TestNode {
    fn new() -> Self {
        // Each node has its own IP address, so that tests that run at the same time, also in other processes, cannot take
        // its port.
        static NODES: AtomicU8 = AtomicU8::new(1);
        let [.., process] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, 99, process, NODES.fetch_add(1, Ordering::Relaxed));
        let free = UdpSocket::bind((ip, 0)).unwrap().local_addr().unwrap();
        Self { folder: tempfile::tempdir().unwrap(), address: free.to_string() }
    }

    fn state(&self) -> StateFolder {
        StateFolder::new(self.folder.path().join("state"))
    }

    /// Starts the node with the files in its state directory.
    async fn start(&self) -> NodeHost {
        let runtimes = vec![RuntimeKind::Fake];
        let describer = Describer {
            name: None,
            engine: None,
            runtimes: runtimes.clone(),
            labels: BTreeMap::new(),
            generic: BTreeMap::new(),
        };
        let setup = NodeSetup {
            installation: None,
            folder: self.state(),
            describer,
            runtimes,
            start_traffic: Arc::new(|_, _| Err(std::io::ErrorKind::Unsupported.into())),
            entry_network: Arc::new(agent::entry::KernelNetwork::new(self.folder.path())),
            boot: None,
            api_port: crate::api_port::ApiPortSource::Fixed(0),
            files: TaskFiles::new(self.folder.path().join("secrets")),
            clock: Arc::new(SystemClock),
            docker_socket: None,
            task_sockets: Arc::new(
                crate::task_sockets::TaskSockets::resume(
                    self.folder.path().join("tasks"),
                    &mut Default::default(),
                )
                .0,
            ),
            audit: Audit::default(),
            api_streams: mpsc::channel(1).0,
            tasks: BackgroundTasks::new(),
        };
        let host = NodeHost::new(setup, Some(LabSettings { certificate_expiry: None }));
        host.resume().await;
        host
    }

    async fn init(&self, host: &NodeHost, force_new_cluster: bool) {
        self.init_with_address(host, force_new_cluster, &self.address).await.unwrap();
    }

    async fn init_with_address(
        &self,
        host: &NodeHost,
        force_new_cluster: bool,
        advertise: &str,
    ) -> Result<NodeId, ApiError> {
        let init = InitOptions {
            listen_addr: self.address.clone(),
            advertise_addr: advertise.into(),
            data_path_addr: String::new(),
            data_path_port: 4789,
            address_pools: vec!["10.0.0.0/8".into()],
            subnet_size: 24,
            force_new_cluster,
            spec: ClusterSpec::default(),
            availability: NodeAvailability::Active,
        };
        host.init(init).await
    }

    /// Creates a node with the files of a manager that has run and was stopped.
    async fn stopped_manager() -> Self {
        let node = Self::new();
        let host = node.start().await;
        node.init(&host, false).await;
        host.stop().await;
        node
    }
}

/// Returns the contents of all files below a directory, by path.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        match path.is_dir() {
            true => found.extend(contents(&path)),
            false if !path.is_file() => {} // the socket of the traffic process
            false => drop(found.insert(path.clone(), fs::read(&path).unwrap())),
        }
    }
    found
}

fn error_of(host: &NodeHost) -> String {
    match host.status().state {
        LocalState::Error(reason) => reason.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_file_is_named_and_no_other_file_is_deleted() {
    let node = TestNode::stopped_manager().await;
    let state = node.state();
    let intact = contents(state.path());
    for missing in [state.node_file(), state.identity_file()] {
        fs::remove_file(&missing).unwrap();
        let reason = error_of(&node.start().await);
        let name = missing.display().to_string();
        assert!(reason.starts_with(&name) && reason.contains("`swarm leave --force`"), "{reason}");
        let left = contents(state.path());
        let lost = intact.iter().find(|(path, bytes)| **path != missing && left.get(*path) != Some(bytes));
        assert_eq!(lost.map(|(path, _)| path), None, "without {name}");
        fs::write(&missing, &intact[&missing]).unwrap();
    }
    let host = node.start().await;
    assert_eq!(host.status().state, LocalState::Active);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_returns_after_node_is_ready() {
    let node = TestNode::new();
    let host = node.start().await;
    for force_new_cluster in [false, true] {
        node.init(&host, force_new_cluster).await;
        let status = host.status();
        let tables = host.manager().unwrap().local_tables();
        let shown = tables.nodes.get(status.node.unwrap()).unwrap();
        assert_eq!(shown.status.state, NodeState::Ready);
        assert_eq!(shown.description.as_ref().unwrap().hostname, status.hostname);
    }
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_replaces_a_missing_or_damaged_node_file() {
    let node = TestNode::stopped_manager().await;
    let damages: [fn(&Path); 2] =
        [|file| fs::remove_file(file).unwrap(), |file| fs::write(file, "").unwrap()];
    let mut clusters = Vec::new();
    for damage in damages {
        damage(&node.state().node_file());
        let host = node.start().await;
        assert!(error_of(&host).contains("`swarm init --force-new-cluster`"));
        node.init(&host, true).await;
        let tables = host.manager().unwrap().read().await.unwrap();
        clusters.push(tables.cluster().unwrap().id);
        host.stop().await;
    }
    assert_eq!(clusters[0], clusters[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_with_an_invalid_address_changes_nothing() {
    let node = TestNode::new();
    let host = node.start().await;
    node.init(&host, false).await;
    let error = node.init_with_address(&host, true, "no-such-interface").await.unwrap_err();
    assert!(error.message.contains("no-such-interface"), "{}", error.message);
    assert_eq!(host.status().state, LocalState::Active);
    host.manager().unwrap().read().await.unwrap();
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_creates_a_cluster_on_a_node_without_one() {
    let node = TestNode::new();
    let host = node.start().await;
    node.init(&host, true).await;
    assert_eq!(host.status().state, LocalState::Active);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_leave_is_completed_at_the_next_start() {
    let node = TestNode::stopped_manager().await;
    let state = node.state();
    let mut file = NodeFile::load(&state).unwrap().unwrap();
    file.delete_at_start = true;
    file.save(&state).unwrap();
    let host = node.start().await;
    assert_eq!(host.status().state, LocalState::Inactive);
    assert!(!state.identity_file().exists() && !state.raft_folder().exists() && !state.node_file().exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_start_stops_every_part_and_releases_the_port() {
    let node = TestNode::stopped_manager().await;
    let log = node.state().raft_folder().join("log");
    let mut bytes = fs::read(&log).unwrap();
    bytes[8192..].iter_mut().for_each(|byte| *byte ^= 0x55);
    fs::write(&log, &bytes).unwrap();
    let host = node.start().await;
    let reason = error_of(&host);
    assert!(reason.contains(&log.display().to_string()) && reason.contains("`swarm restore`"), "{reason}");
    port::check_free(node.address.parse().unwrap()).await.unwrap();
    assert!(host.running().is_none());
    host.leave(true).await.unwrap();
    node.init(&host, false).await;
    assert_eq!(host.status().state, LocalState::Active);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_removed_while_it_was_stopped_can_join_at_once() {
    let (manager, worker) = (TestNode::new(), TestNode::new());
    let first = manager.start().await;
    manager.init(&first, false).await;
    let control = first.manager().unwrap();
    let token = control.local_tables().cluster().unwrap().authority.worker_token.clone();
    let join = || JoinOptions {
        listen_addr: worker.address.clone(),
        advertise_addr: worker.address.clone(),
        data_path_addr: String::new(),
        remote_addrs: vec![manager.address.clone()],
        token: token.clone(),
        availability: NodeAvailability::Active,
    };
    let second = worker.start().await;
    second.join(join()).await.unwrap();
    let before = second.status().node.unwrap();
    assert_eq!(second.join(join()).await.unwrap_err(), ApiError::already_member());
    second.stop().await;

    let tables = control.read().await.unwrap();
    let node = tables.nodes.get(before).unwrap();
    control.propose(cluster_rules::remove_node(&tables, node, true, control.now()).unwrap()).await.unwrap();
    let second = worker.start().await;
    second.join(join()).await.unwrap();
    assert_ne!(second.status().node.unwrap(), before);
    first.stop().await;
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_liveness_preset_applies_to_the_running_cluster() {
    let (manager, worker) = (TestNode::new(), TestNode::new());
    let first = manager.start().await;
    manager.init(&first, false).await;
    let control = first.manager().unwrap();
    let cluster = control.local_tables().cluster().unwrap().clone();
    let second = worker.start().await;
    let join = JoinOptions {
        listen_addr: worker.address.clone(),
        advertise_addr: worker.address.clone(),
        data_path_addr: String::new(),
        remote_addrs: vec![manager.address.clone()],
        token: cluster.authority.worker_token.clone(),
        availability: NodeAvailability::Active,
    };
    second.join(join).await.unwrap();
    let node = second.status().node.unwrap();

    let tables = control.read().await.unwrap();
    let mut cluster = Cluster::clone(tables.cluster().unwrap());
    cluster.spec.liveness = LivenessPreset::Wan;
    control.propose(vec![ProposedChange::Cluster(ObjectWrite::update(cluster))]).await.unwrap();
    let until = async |what: &str, condition: &dyn Fn() -> bool| {
        let poll = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(DEADLINE, poll).await.unwrap_or_else(|_| panic!("{what}: not in time"));
    };
    for host in [&first, &second] {
        until("the preset arrives", &|| host.running().unwrap().file().liveness == LivenessPreset::Wan).await;
    }
    let state = || control.local_tables().nodes.get(node).unwrap().status.state;
    until("the worker is ready", &|| state() == NodeState::Ready).await;
    let cut = SystemClock.monotonic();
    second.inject_fault(LabFault::Cut).unwrap();
    until("the worker is down", &|| state() == NodeState::Down).await;
    // With the initial preset, the worker would be marked down after one second.
    let took = SystemClock.monotonic().since(cut);
    assert!(took >= Duration::from_secs(3), "{took:?}");
    first.stop().await;
    second.stop().await;
}
