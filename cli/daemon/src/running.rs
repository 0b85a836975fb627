//! The parts of a node while it is in a cluster: transport, gossip, session, agent, mesh and, on a manager, the
//! manager.
//!
//! A node always starts from its files on disk. The start is therefore the same after `init`, after `join` and after a
//! crash.
//!
//! - `streams`: connects the streams between nodes with these parts. `storage`: cleans up the disk.

mod entry;
mod inventory;
mod storage;
mod streams;
mod way_back;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use agent::agent::{Agent, AgentHandle, AgentSettings};
use agent::entry::EntryNetwork;
use agent::mesh::Mesh;
use agent::runtime::docker::{Attachments, ImageExchange};
use agent::runtime::files::TaskFiles;
use agent::session::{LeaderSession, NodeAnnouncement, SessionState};
use agent::volume::VolumeExchange;
use anyhow::Context;
use api::audit::Audit;
use api::{EngineSettings, ProcessTaskServer, TaskContainerServer};
use gossip::{GossipHandle, GossipIdentity, GossipOptions};
use model::identity::{DataKey, DataKeys, NodeIdentity, TrafficIdentity};
use model::object::data_stamp::DataInventory;
use model::object::entry::EntryReport;
use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::service::RuntimeKind;
use model::object::{NodeId, NodeRole};
use model::random::{Random, SystemRandom};
use model::time::Clock;
use model::wire::join::KnownManager;
use model::wire::session::GoodbyeReason;
use raft::StopReason;
use server::manager::{ManagerHandle, ManagerSettings};
use system::shutdown::BackgroundTasks;
use tokio::sync::{Notify, mpsc, watch};
use tracing::{info, warn};
use transport::identity_file::{self, IdentityLock, StoredIdentity};
use transport::quic::{QuicSettings, QuicTransport};
use transport::{IncomingQueues, IncomingStream, Peer, Transport};

use self::storage::LocalStorage;
use super::describe::Describer;
use super::disk_space;
use super::images::{image_fetcher, image_nodes};
use super::managers::{managers_to_try, retry_pause};
use super::mesh::{MeshParts, TrafficStarter};
use super::program::InstalledProgram;
use super::reboot::{self, MachineBoot};
use super::runtimes::{self, Runtimes};
use super::state::{NodeFile, StateFolder};

/// How long a stopping node waits until the leader has acknowledged that its session ends.
const GOODBYE_WAIT: Duration = Duration::from_millis(500);
/// After a manager has stopped because its disk was full, it starts again when the disk has at least this much free
/// space.
const MANAGER_START_BYTES_MIN: u64 = 4 << 20;

/// Settings and services of the daemon. They stay the same when the node leaves its cluster and joins another one.
#[derive(Clone)]
pub struct NodeSetup {
    pub folder: StateFolder,
    pub describer: Describer,
    /// Kinds of runtimes that this node offers for tasks.
    pub runtimes: Vec<RuntimeKind>,
    pub start_traffic: TrafficStarter,
    pub entry_network: Arc<dyn EntryNetwork>,
    pub installation: Option<install::upgrade::Installation>,
    pub boot: Option<MachineBoot>,
    /// Stores the secrets and configs of this node's tasks as files in memory.
    pub files: Arc<TaskFiles>,
    pub task_sockets: Arc<crate::task_sockets::TaskSockets>,
    /// The socket that containers get if they mount `docker.sock`.
    pub docker_socket: Option<std::path::PathBuf>,
    pub clock: Arc<dyn Clock>,
    pub audit: Audit,
    /// Sends requests from users on other nodes to the API server of this daemon.
    pub api_streams: mpsc::Sender<IncomingStream>,
    pub api_port: crate::api_port::ApiPortSource,
    pub tasks: BackgroundTasks,
}

pub struct RunningNode {
    pub setup: NodeSetup,
    pub node: NodeId,
    pub transport: Arc<QuicTransport>,
    pub gossip: GossipHandle,
    pub tasks: BackgroundTasks,
    /// Background tasks that apply decisions of the cluster, such as a new role. When the node stops, these tasks stop
    /// first. Otherwise, they could restart parts of the node that have already stopped.
    pub supervisor: BackgroundTasks,
    pub about: watch::Sender<NodeAnnouncement>,
    pub session: watch::Receiver<SessionState>,
    /// Handle to the agent, which runs the tasks of this node.
    pub agent: AgentHandle,
    /// Attaches the containers that users start with `docker run --network` to networks of the cluster. `None` if this
    /// node does not offer the container runtime.
    pub attachments: Option<Arc<Attachments>>,
    /// Exchanges images with other nodes. `None` if this node does not offer the container runtime.
    pub images: Option<Arc<ImageExchange>>,
    volumes: Option<Arc<VolumeExchange>>,
    inventory: watch::Sender<DataInventory>,
    storage: Arc<LocalStorage>,
    entry: watch::Sender<EntryReport>,
    /// Why the TCP port of the API does not work.
    pub api_problem: watch::Sender<Option<String>>,
    /// Forwards connections to published ports and to services.
    pub mesh: Mesh,
    /// Gives managers access to the containers of this node's tasks.
    containers: TaskContainerServer,
    /// Answers requests for the tasks of this node that run as processes.
    pub processes: ProcessTaskServer,
    /// Why the manager on this node has failed, or `None` if it has not failed.
    pub failure: watch::Sender<Option<StopReason>>,
    /// Notified when this node must immediately request a certificate with a new private key, because the current
    /// private key was on disk unencrypted before the manager was locked.
    pub renew_now: Notify,
    /// Held while the keys that encrypt this node's data on disk are being changed or deleted.
    pub encryption_lock: tokio::sync::Mutex<()>,
    identity: watch::Sender<NodeIdentity>,
    /// Content of the identity file. The data keys in it are generated when this node becomes a manager.
    stored: Mutex<StoredIdentity>,
    file: Mutex<NodeFile>,
    manager: watch::Sender<Option<ManagerHandle>>,
    goodbye: watch::Sender<Option<GoodbyeReason>>,
}

impl RunningNode {
    /// Starts every part of the node. After an error, none of them is running.
    pub async fn start(
        setup: NodeSetup,
        file: NodeFile,
        stored: StoredIdentity,
    ) -> anyhow::Result<Arc<Self>> {
        let tasks = setup.tasks.child();
        let started = Self::start_in(&tasks, setup, file, stored).await;
        if started.is_err() {
            tasks.stop().await;
        }
        started
    }

    async fn start_in(
        tasks: &BackgroundTasks,
        setup: NodeSetup,
        mut file: NodeFile,
        stored: StoredIdentity,
    ) -> anyhow::Result<Arc<Self>> {
        let identity = stored.identity.clone();
        let local_key = stored.local_key.clone();
        let traffic = TrafficIdentity::issue(&identity)?;
        // Saves the new gossip generation before gossip uses it. Otherwise, the next start could use the same
        // generation after a crash, and other nodes could not distinguish the two starts.
        let seconds = setup.clock.now().0 / 1_000_000_000;
        file.generation = seconds.max(file.generation + 1);
        file.save(&setup.folder)?;
        super::port::check_free(file.listen).await?;
        let Runtimes { all: runtimes, attached, attachments, images, volumes } =
            runtimes::create_runtimes(&setup, identity.node, tasks)?;
        let agent = Agent::start(AgentSettings {
            node: identity.node,
            hostname: setup.describer.hostname(),
            folder: setup.folder.tasks_folder(),
            local_key,
            runtimes,
            random: Box::new(SystemRandom),
            clock: setup.clock.clone(),
            tasks: tasks.clone(),
        })?;
        let settings = QuicSettings::new(file.listen);
        let listening = QuicTransport::start(settings, identity.clone(), tasks, setup.clock.clone());
        let (transport, IncomingQueues { mut streams, datagrams }) = match listening {
            Ok(listening) => listening,
            Err(error) => {
                agent.stop().await;
                return Err(error.into());
            }
        };
        let is_manager = identity.role == NodeRole::Manager && !file.raft_reverted;
        let start = GossipOptions {
            me: GossipIdentity::new(identity.node, file.advertise, file.generation, is_manager),
            preset: file.liveness,
            contacts: peers(&file.managers, identity.node),
            seed: SystemRandom.next_u64(),
        };
        let gossip = GossipHandle::start(start, transport.clone(), datagrams, setup.clock.clone(), tasks);
        if let Some(engine) = &setup.describer.engine {
            tasks.spawn_until_stopped(engine.clone().follow());
        }
        let description = setup.describer.describe(&identity, file.level);
        let (about, about_reader) =
            watch::channel(NodeAnnouncement { description, addr: file.advertise.to_string() });
        let (session_state, session) = watch::channel(SessionState::default());
        let (goodbye, goodbye_reader) = watch::channel(None);
        let parts = MeshParts {
            identity: traffic,
            transport: transport.clone(),
            gossip: gossip.clone(),
            agent: agent.clone(),
            attached,
        };
        let mesh = super::mesh::start(&setup, (identity.node, &file), parts, tasks);
        let processes = ProcessTaskServer::new(Arc::new(agent.clone()), tasks.clone());
        let storage = LocalStorage::new(&setup, images.clone());
        let mut containers = task_container_server(&setup, &agent, tasks)
            .with_process_tasks(processes.clone())
            .with_storage(storage.clone());
        if let Some(images) = &images {
            containers = containers.with_image_fetcher(image_fetcher(images.clone()));
        }
        if let Some(installation) = setup.installation {
            let program = InstalledProgram { installation, folder: setup.folder.clone() };
            containers = containers.with_program(Arc::new(program));
        }
        let running = Arc::new(Self {
            node: identity.node,
            transport,
            gossip,
            tasks: tasks.clone(),
            supervisor: tasks.child(),
            about,
            session,
            agent: agent.clone(),
            attachments,
            images,
            volumes,
            inventory: watch::Sender::default(),
            storage,
            entry: watch::Sender::default(),
            api_problem: watch::Sender::default(),
            mesh,
            containers,
            processes,
            failure: watch::Sender::new(None),
            renew_now: Notify::new(),
            encryption_lock: tokio::sync::Mutex::new(()),
            identity: watch::Sender::new(identity),
            stored: Mutex::new(stored),
            file: Mutex::new(file),
            manager: watch::Sender::new(None),
            goodbye,
            setup,
        });
        if let Err(error) = running.resume_manager().await {
            running.stop_parts().await;
            return Err(error);
        }
        if let Some(images) = &running.images {
            images.connect(image_nodes(&running));
        }
        running.connect_volumes();
        running.start_leases();
        running.start_entry();
        running.supervisor.spawn_until_stopped(reboot::follow_orders(running.clone()));
        let router = running.clone();
        tasks.spawn_until_stopped(async move {
            while let Some(incoming) = streams.recv().await {
                router.route(incoming);
            }
        });
        running.setup.describer.wait_for_engine().await;
        running.start_inventory().await;
        running.start_image_cleanup();
        running.describe();
        let known = Arc::downgrade(&running);
        let (load, load_reader) = watch::channel(None);
        let gossip = running.gossip.clone();
        let session = LeaderSession {
            open: running.opener(),
            announcement: about_reader,
            leader: leader_peers(&running.gossip, tasks),
            managers: Arc::new(move || known.upgrade().map(|running| running.managers()).unwrap_or_default()),
            retry_pause: Box::new(move |manager| retry_pause(manager, &gossip.members())),
            state: session_state,
            goodbye: goodbye_reader,
            agent,
            load: load_reader,
            wakes: running.mesh.wakes(),
            random: Box::new(SystemRandom),
        };
        tasks.spawn_until_stopped(session.run());
        let agent = running.agent.clone();
        let mesh = running.mesh.clone();
        let clock = running.setup.clock.clone();
        let storage = running.storage.clone();
        let disk = move || disk_space::used_permille(storage.folders());
        tasks.spawn_until_stopped(agent::load::measure(agent, mesh, clock, disk, load));
        Ok(running)
    }

    pub fn identity(&self) -> NodeIdentity {
        self.identity.borrow().clone()
    }

    pub fn manager(&self) -> Option<ManagerHandle> {
        self.manager.borrow().clone()
    }

    pub fn watch_manager(&self) -> watch::Receiver<Option<ManagerHandle>> {
        self.manager.subscribe()
    }

    pub fn file(&self) -> NodeFile {
        self.file.lock().expect("no holder panics").clone()
    }

    /// Changes the node file, on disk first and then in memory.
    pub fn update_file(&self, change: impl FnOnce(&mut NodeFile)) -> anyhow::Result<()> {
        let mut file = self.file.lock().expect("no holder panics");
        let mut next = file.clone();
        change(&mut next);
        if next != *file {
            next.save(&self.setup.folder)?;
            *file = next;
        }
        Ok(())
    }

    /// Returns the content of the identity file.
    pub fn stored_identity(&self) -> StoredIdentity {
        self.stored.lock().expect("no holder panics").clone()
    }

    /// Changes the content of the identity file, on disk first and then in memory.
    pub fn update_stored_identity(&self, change: impl FnOnce(&mut StoredIdentity)) -> anyhow::Result<()> {
        let mut stored = self.stored.lock().expect("no holder panics");
        let mut next = stored.clone();
        change(&mut next);
        identity_file::save(&self.setup.folder.identity_file(), &next)?;
        *stored = next;
        Ok(())
    }

    /// Returns the managers to contact. If this node is a manager, it is the first in the list.
    pub fn managers(&self) -> Vec<Peer> {
        let file = self.file();
        let own = self.manager().map(|_| Peer { node: self.node, addr: file.advertise });
        let known = peers(&file.managers, self.node);
        own.into_iter().chain(managers_to_try(&known, &self.gossip.members(), &mut SystemRandom)).collect()
    }

    /// Replaces the certificate of this node, and the unlock key if the managers have sent one with the certificate.
    /// Saves both before they are used. Also encrypts the keys of the Raft log again, because their encryption depends
    /// on the certificate's private key.
    pub async fn set_identity(
        &self,
        identity: NodeIdentity,
        lock: Option<IdentityLock>,
    ) -> anyhow::Result<()> {
        self.update_stored_identity(|stored| stored.renew(identity.clone(), lock))?;
        self.transport.set_identity(identity.clone())?;
        self.mesh.set_identity(TrafficIdentity::issue(&identity)?);
        let runs_manager = identity.role == NodeRole::Manager && self.failure.borrow().is_none();
        let _ = self.gossip.set_manager(runs_manager).await; // gossip may have stopped
        self.identity.send_replace(identity);
        self.describe();
        Ok(())
    }

    /// Updates the description of this node, and sends it to the managers if it has changed.
    pub fn describe(&self) {
        self.agent.set_engine_health(self.setup.describer.engine_state().borrow().health());
        let file = self.file();
        let mut description = self.setup.describer.describe(&self.identity(), file.level);
        description.problems = self.problems();
        description.problems.extend(self.storage.image_problems());
        description.inventory = self.inventory.borrow().clone();
        description.entry = self.entry.borrow().clone();
        description.boot = self.setup.boot.as_ref().map(MachineBoot::report);
        let failure = self.failure.borrow().as_ref().map(ToString::to_string);
        description.problems.extend(failure.map(|text| NodeProblem { kind: NodeProblemKind::Manager, text }));
        description.reverted_raft_id = file.raft_id.filter(|_| file.raft_reverted);
        self.about.send_if_modified(|about| {
            std::mem::replace(&mut about.description, description.clone()) != description
        });
    }

    /// Returns the problems of this node that users must know about, such as a Docker Engine that does not respond.
    pub fn problems(&self) -> Vec<NodeProblem> {
        let describer = &self.setup.describer;
        let engine =
            describer.engine_problem().map(|text| NodeProblem { kind: NodeProblemKind::Engine, text });
        let api = self
            .api_problem
            .borrow()
            .clone()
            .map(|text| NodeProblem { kind: NodeProblemKind::ApiPort, text });
        let disks = disk_space::problems(self.storage.folders(), &self.about.borrow().description.problems);
        // Report missing network programs only if the daemon runs as root, because it cannot use them otherwise.
        let programs = agent::mesh::missing_network_programs(&std::env::var_os("PATH").unwrap_or_default())
            .filter(|_| nix::unistd::geteuid().is_root());
        engine
            .into_iter()
            .chain(describer.engine_state().borrow().swarm_mode_problem())
            .chain(programs)
            .chain(disks)
            .chain(api)
            .chain(self.mesh.problems().borrow().reported())
            .collect()
    }

    /// Starts the manager on this node, which is the member `raft_id` of the Raft group. Does not create the group: for
    /// the first manager of a cluster, the caller does this afterwards.
    pub async fn start_manager(&self, raft_id: u64) -> anyhow::Result<ManagerHandle> {
        let fresh = || DataKeys { current: DataKey::generate(&mut SystemRandom), version: 0, previous: None };
        self.update_stored_identity(|stored| {
            stored.data_keys.get_or_insert_with(fresh);
        })?;
        let data_keys = self.stored_identity().data_keys.context("the key of the Raft log is missing")?;
        self.update_file(|file| file.raft_id = Some(raft_id))?;
        let file = self.file();
        let settings = ManagerSettings {
            cluster: self.identity().cluster,
            node: self.node,
            address: file.advertise,
            raft_folder: self.setup.folder.raft_folder(),
            blob_folder: self.setup.folder.blob_folder(),
            secret_drivers_folder: self.setup.folder.secret_drivers_folder(),
            raft_id,
            data_keys,
            preset: file.liveness,
            identity: self.identity.subscribe(),
        };
        let transport: Arc<dyn Transport> = self.transport.clone();
        let manager = ManagerHandle::start(
            settings,
            transport,
            self.gossip.clone(),
            self.setup.clock.clone(),
            &self.tasks,
        )
        .await?;
        manager.set_audit_log(self.setup.audit.clone());
        manager.set_local_stream_opener(self.local_opener());
        self.transport.set_key_lookup(Some(manager.known_key_lookup()));
        self.manager.send_replace(Some(manager.clone()));
        Ok(manager)
    }

    /// Stops the manager and deletes its Raft log. The Raft ID is never used again.
    pub async fn end_manager(&self) -> anyhow::Result<()> {
        self.pause_manager().await;
        self.update_file(|file| {
            file.raft_id = None;
            file.raft_reverted = false;
        })?;
        raft::wipe(&self.setup.folder.raft_folder())?;
        self.failure.send_replace(None);
        let _turn = self.encryption_lock.lock().await;
        self.update_stored_identity(StoredIdentity::remove_manager_keys)
    }

    /// Stops a manager that cannot continue, and records the reason. The manager's files stay on disk.
    pub async fn record_manager_failure(&self, reason: StopReason) -> anyhow::Result<()> {
        let remembered = self.update_file(|file| file.raft_reverted |= reason == StopReason::Reverted);
        self.failure.send_replace(Some(reason));
        self.pause_manager().await;
        // Other nodes must not treat this node as a manager.
        let _ = self.gossip.set_manager(false).await; // gossip may have stopped
        self.describe();
        remembered
    }

    /// Starts the manager again after it has stopped because its disk was full. First releases the disk space that was
    /// reserved for it. Does nothing while the disk has too little free space.
    pub async fn continue_manager(&self) -> anyhow::Result<()> {
        let folder = self.setup.folder.raft_folder();
        raft::release_disk_space(&folder)?;
        let Some(raft_id) = self.file().raft_id else { return Ok(()) };
        if raft::free_disk_bytes(&folder)? < MANAGER_START_BYTES_MIN {
            return Ok(());
        }
        self.start_manager(raft_id).await?;
        info!("the disk has free space again, manager started");
        self.failure.send_replace(None);
        let _ = self.gossip.set_manager(true).await; // gossip may have stopped
        self.describe();
        Ok(())
    }

    /// Reserves disk space for the manager on this node, if the disk has enough free space.
    pub fn reserve_disk_space(&self) {
        if self.manager().is_some()
            && let Err(error) = raft::reserve_disk_space(&self.setup.folder.raft_folder())
        {
            warn!(%error, "cannot reserve disk space for the manager");
        }
    }

    /// Stops the manager and keeps its files.
    pub async fn pause_manager(&self) {
        self.transport.set_key_lookup(None);
        if let Some(manager) = self.manager.send_replace(None) {
            manager.stop().await;
        }
    }

    /// Notifies the other nodes that this node is stopping or leaving, and then stops all of its parts. If the node is
    /// the leader, it first transfers the leadership to another manager. The node's files stay on disk.
    pub async fn stop(&self, parting: GoodbyeReason) {
        self.supervisor.stop().await;
        if parting == GoodbyeReason::Leaves && !self.entry.borrow().is_empty() {
            agent::entry::release_all(&*self.setup.entry_network).await;
        }
        if let Some(manager) = self.manager() {
            manager.transfer_leadership().await;
        }
        self.goodbye.send_replace(Some(parting));
        let mut session = self.session.clone();
        let _ =
            tokio::time::timeout(GOODBYE_WAIT, session.wait_for(|session| session.leader.is_none())).await;
        self.gossip.leave().await;
        self.stop_parts().await;
    }

    /// Stops this node because another machine uses the same node identity and keeps it. Does not notify the other
    /// nodes, because they would assume that the other machine has stopped.
    pub async fn stop_copy(&self) {
        self.supervisor.stop().await;
        self.gossip.stop().await;
        // Removes the tasks from this machine, because the other machine with the same identity runs them.
        self.agent.leave().await;
        self.stop_parts().await;
        traffic::process::end(self.setup.folder.path());
    }

    /// Stops all parts of the node and releases its port. Does not notify the other nodes.
    async fn stop_parts(&self) {
        self.gossip.stop().await;
        self.pause_manager().await;
        // Without the mesh, the agent would stop tasks before their connections have ended.
        self.agent.stop().await;
        self.mesh.stop().await;
        self.transport.stop().await;
        self.tasks.stop().await;
    }

    async fn resume_manager(&self) -> anyhow::Result<()> {
        let Some(raft_id) = self.file().raft_id else { return Ok(()) };
        if self.identity().role != NodeRole::Manager {
            return Ok(()); // the daemon has stopped during a demotion, which the first session completes
        }
        if self.file().raft_reverted {
            self.failure.send_replace(Some(StopReason::Reverted));
            self.describe();
            return Ok(()); // the node gets a new Raft ID in its first session
        }
        self.start_manager(raft_id).await.map(drop)
    }
}

fn task_container_server(
    setup: &NodeSetup,
    agent: &AgentHandle,
    tasks: &BackgroundTasks,
) -> TaskContainerServer {
    let socket = setup.describer.engine.as_ref().map(|engine| engine.socket().to_path_buf());
    let agent = agent.clone();
    TaskContainerServer::new(
        &setup.describer.hostname(),
        EngineSettings { socket },
        Arc::new(move |container| agent.is_task_container(container)),
        tasks.clone(),
    )
}

fn peers(managers: &[KnownManager], me: NodeId) -> Vec<Peer> {
    let peer = |known: &KnownManager| Some(Peer { node: known.node, addr: known.addr.parse().ok()? });
    managers.iter().filter(|known| known.node != me).filter_map(peer).collect()
}

/// Returns a channel that always contains the current leader according to gossip, with its address.
fn leader_peers(gossip: &GossipHandle, tasks: &BackgroundTasks) -> watch::Receiver<Option<Peer>> {
    let mut hints = gossip.leader();
    let (sender, receiver) = watch::channel(None);
    tasks.spawn_until_stopped(async move {
        loop {
            let hint = *hints.borrow_and_update();
            let peer = hint.map(|hint| Peer { node: hint.node, addr: hint.addr });
            sender.send_if_modified(|now| std::mem::replace(now, peer) != peer);
            if hints.changed().await.is_err() {
                return;
            }
        }
    });
    receiver
}

/// Deletes a directory and its contents. Does nothing if the directory does not exist.
pub fn remove_folder(path: PathBuf) -> anyhow::Result<()> {
    agent::folder::helper::remove(&path).with_context(|| format!("cannot remove {}", path.display()))
}
