//! Runs tasks as containers of the node's Docker Engine.
//!
//! - `container`, `host`, `mounts`: convert a task's spec to the description of a container. `container_state`:
//!   converts the state of a container to the state of its task.
//! - `names`: labels that identify the container of a task. `containers`: creates, starts, stops and removes
//!   containers. `volumes`: anonymous volumes that a container inherits from its predecessor. `named_volumes`: volumes
//!   that are copied to other nodes. `data_check`: whether the node has the data of a task. `project`: project files of
//!   stacks. `api_sockets`: sockets on which tasks use the API.
//! - `images`: provides images, from other nodes or from a registry. `command`: executes commands in containers.
//!   `logs`, `frames`: read logs. `log_rotation`: limits their size.
//! - `importer`: the container in which a dump is restored. `settings`: what the daemon tells the runtime.
//! - `docker_socket`: the socket that containers get instead of the engine's.
//! - `attachment`, `connected`: containers of users on cluster networks. `address`: gives containers their cluster addresses.
//! - `foreign_writers`, `data_runs`: other containers on the data of a task. `interruption`: whether the engine has stopped a
//!   container. `progress`: whether the engine hangs.
//! - `group`: containers that use the namespaces of another one. `metadata`: blocks the metadata service of a cloud.
//! - `leftovers`: removes the containers of a node whose daemon will not start again.
//! - `bridge`: the network for containers on cluster networks. `isolation`: isolates these containers from each other.
//!   `engine`: calls to the engine, with their limits and errors. `watch`: receives the engine's events and notifies
//!   the waiters of the tasks. `early_exit`: notices exits before the engine reports them.
//!
//! Several daemons can share one engine. Each daemon only sees the containers that are labelled with the ID of its
//! node.
//!
//! If the engine is unavailable or does not respond, steps fail with a temporary error within a time limit. Waiting for
//! a change continues until the engine is available again, and then checks the container.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use model::backoff::Backoff;
use model::limits::{ENGINE_RETRY_MAX, ENGINE_RETRY_MIN};
use model::object::TaskId;
use model::object::data_stamp::TaskData;
use model::object::project::ChangedFiles;
use model::object::service::RuntimeKind;
use model::object::task::ForeignWriter;
use model::wire::logs::LogLine;
use system::shutdown::BackgroundTasks;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;
use traffic::dns::TaskDirectory;
use traffic::task_port::TaskAddresses;

pub use self::address::container_processes;
pub use self::api_sockets::TaskApiSockets;
pub use self::attachment::{AttachmentSettings, Attachments};
use self::bridge::NodeNetwork;
use self::connected::ConnectedContainers;
use self::container_state::ContainerStage;
use self::containers::TaskContainers;
use self::data_runs::DataRuns;
pub(crate) use self::early_exit::has_lost_processes;
pub use self::engine::EngineCallError;
use self::engine::EngineClient;
use self::foreign_writers::OtherContainers;
pub use self::images::{
    DiskLevel, FetchError, ImageCleaner, ImageExchange, ImageNodes, ImageProgress,
    write_metrics as write_image_metrics,
};
use self::images::{ImagePuller, LocalImage};
pub use self::importer::ImporterEnd;
pub use self::leftovers::{LeftoverScope, LeftoverVolume, list_volumes, remove_leftovers, remove_volumes};
use self::log_rotation::LogRotation;
pub use self::named_volumes::{EngineVolume, NamedVolumes};
pub(crate) use self::names::VOLUME_OWNER_LABEL;
pub use self::progress::{EngineHealth, EngineProgress};
pub use self::settings::{DockerSettings, PREFER_OFFLINE, prefers_offline};
use self::watch::KnownContainers;
use super::files::{FileConsumer, FileMount, TaskFiles};
use super::steps::DetachedSteps;
use super::{
    CommandResult, LogOptions, ObservedTask, ProgressCallback, RunError, TaskRuntime, TaskSetup,
    port_conflict,
};
use crate::machine::Bridge;
use crate::machine::foreign_ports::ForeignPorts;
use crate::project::ProjectFolders;

mod address;
mod api_sockets;
mod attachment;
mod bridge;
mod command;
mod connected;
mod container;
mod container_list;
mod container_state;
mod containers;
mod data_check;
mod data_runs;
mod docker_socket;
mod early_exit;
mod engine;
mod foreign_writers;
mod frames;
mod group;
mod host;
mod host_ports;
mod images;
mod importer;
pub(crate) mod inspected_data;
mod interruption;
mod isolation;
mod leftovers;
mod log_rotation;
mod logs;
mod metadata;
mod mounts;
mod named_volumes;
mod names;
mod progress;
mod project;
mod sandbox;
mod settings;
mod volumes;
mod watch;

/// Runs tasks as containers. The engine may be unavailable at any time, also when this runtime is created.
pub struct DockerRuntime {
    containers: TaskContainers,
    images: ImagePuller,
    exchange: Arc<ImageExchange>,
    log_rotation: Arc<LogRotation>,
    network: Arc<NodeNetwork>,
    files: Arc<TaskFiles>,
    projects: Arc<ProjectFolders>,
    names: Arc<TaskDirectory>,
    tasks: BackgroundTasks,
    steps: DetachedSteps,
    foreign_ports: Arc<ForeignPorts>,
    data_runs: Arc<DataRuns>,
    other_containers: OtherContainers,
    api_sockets: Arc<dyn TaskApiSockets>,
    docker_socket: Option<PathBuf>,
    connected: Arc<ConnectedContainers>,
}

impl DockerRuntime {
    /// Creates the runtime and follows the engine's events in the background until `tasks` are stopped.
    pub fn new(settings: DockerSettings, tasks: &BackgroundTasks) -> Self {
        let engine = Arc::new(EngineClient::at(&settings.socket));
        let known = Arc::new(KnownContainers::of(settings.node));
        let network = Arc::new(NodeNetwork::of(settings.node, engine.clone()));
        let followed = network.clone();
        let returned = known.reconnected();
        tasks.spawn_until_stopped(async move { followed.follow(returned).await });
        tasks.spawn_until_stopped(watch::follow(engine.clone(), known.clone()));
        let exchange = Arc::new(ImageExchange::new(engine.clone(), settings.image_records));
        let containers = TaskContainers { engine, known };
        if let Some(socket) = settings.docker_socket.clone() {
            tasks.spawn_until_stopped(docker_socket::follow(containers.clone(), socket));
        }
        Self {
            images: ImagePuller::new(exchange.clone(), tasks.clone(), settings.prefer_offline),
            exchange,
            log_rotation: Arc::new(LogRotation::new(containers.clone())),
            containers,
            network,
            files: settings.files,
            projects: ProjectFolders::new(settings.projects),
            names: settings.names,
            api_sockets: settings.api_sockets,
            docker_socket: settings.docker_socket,
            connected: Arc::new(ConnectedContainers::load(settings.connected_containers)),
            foreign_ports: Arc::new(ForeignPorts::load(settings.foreign_ports)),
            other_containers: OtherContainers::new(settings.node),
            data_runs: Arc::new(DataRuns::load(settings.data_runs)),
            tasks: tasks.clone(),
            steps: DetachedSteps::new(tasks.clone()),
        }
    }

    async fn container_of(&self, task: TaskId) -> Result<ContainerInspectResponse, RunError> {
        let no_container = || RunError::Fatal(format!("task {task} has no container on this node").into());
        self.containers.find(task).await?.ok_or_else(no_container)
    }

    /// Subscribes to the bridge that connects containers on cluster networks to this node. The value is `None` while
    /// there are no such containers.
    ///
    /// The routing mesh serves the containers at this bridge and reports through the [`TaskDirectory`] when it is
    /// ready. The creation of a container on a cluster network waits for this report, but at most for
    /// `TASK_NETWORK_READY_WAIT`.
    pub fn bridge(&self) -> Receiver<Option<Bridge>> {
        self.network.subscribe()
    }

    /// Returns the runtime for containers that users start on cluster networks.
    pub fn attachments(&self) -> Attachments {
        Attachments {
            containers: self.containers.clone(),
            network: self.network.clone(),
            names: self.names.clone(),
            connected: self.connected.clone(),
            tasks: self.tasks.clone(),
            awaited: tokio::sync::watch::Sender::default(),
            detached: Mutex::default(),
        }
    }

    /// Returns the part that exchanges images with other nodes.
    pub fn image_exchange(&self) -> Arc<ImageExchange> {
        self.exchange.clone()
    }

    pub fn engine_progress(&self) -> Arc<EngineProgress> {
        self.containers.engine.progress.clone()
    }

    pub fn named_volumes(&self) -> NamedVolumes {
        let engine = self.containers.engine.clone();
        let projects = self.projects.clone();
        NamedVolumes { engine, node: self.containers.known.node, projects }
    }

    /// Deletes the sockets, secrets, configs and unchanged project files of a task.
    async fn remove_files(&self, task: TaskId) -> Result<(), RunError> {
        self.api_sockets.close(task);
        self.files.remove(task).await?;
        let projects = self.projects.clone();
        project::on_disk("delete the project files", move || projects.release(task)).await
    }

    /// Creates the container of a task. Before, stores the secrets and configs of the task. If the task is on cluster
    /// networks, also creates the node's network for such containers, unless it exists.
    async fn create(
        &self,
        setup: &TaskSetup,
        mounts: Vec<FileMount>,
        image: LocalImage,
    ) -> Result<(), RunError> {
        let containers = self.containers.clone();
        let network = self.network.clone();
        let names = self.names.clone();
        let files = self.files.clone();
        let log_rotation = self.log_rotation.clone();
        let setup = setup.clone();
        self.steps
            .run(setup.task, async move {
                files.write_files(&setup, FileConsumer::Engine).await?;
                if !sandbox::joins_node_network(&setup) {
                    let mut container = container::container(&setup, &mounts, None)?;
                    log_rotation.limit(&mut container, &image.name).await;
                    return containers.create_from(&setup, container, image).await;
                }
                let made = async {
                    let held = network.hold().await?;
                    let resolver = names.resolver(held.address).await?;
                    let mut container = container::container(&setup, &mounts, resolver)?;
                    log_rotation.limit(&mut container, &image.name).await;
                    containers.create_from(&setup, container, image).await
                };
                let made = made.await;
                if made.is_err() {
                    network.remove_if_unused().await;
                }
                made
            })
            .await
    }

    async fn start_container(&self, setup: &TaskSetup, from: ContainerStage) -> Result<(), RunError> {
        host_ports::check(&self.foreign_ports, setup)?;
        // After a restart of the machine, the container still exists, but its sockets do not.
        api_sockets::open(&*self.api_sockets, setup)?;
        let original = setup;
        let setup = project::with_local_paths(&self.projects, setup)?;
        let containers = self.containers.clone();
        let files = self.files.clone();
        let network = self.network.clone();
        let names = self.names.clone();
        let started = self.steps.run(setup.task, async move {
            let mut gateway = None;
            if sandbox::joins_node_network(&setup) {
                let bridge::NetworkHold { address, interface, .. } = network.hold().await?;
                metadata::require(&setup, &interface).await?;
                gateway = Some(address);
                // After a restart of the machine, the container still exists, but not the packet filter rules that
                // isolate it. The mesh creates them before it serves the containers.
                names.resolver(address).await?;
            }
            // Create the secrets and configs again, because they are stored in memory. After a restart of the
            // machine, the container still exists, but these files do not.
            if from == ContainerStage::Created {
                files.write_files(&setup, FileConsumer::Engine).await?;
            }
            containers
                .start(setup.task, from, gateway, |address| names.set_addresses(setup.task, [address]))
                .await
        });
        match started.await {
            Err(RunError::Fatal(error)) => {
                host_ports::record(&self.containers.engine, &self.foreign_ports, original).await?;
                host_ports::check(&self.foreign_ports, original)?;
                Err(RunError::Fatal(match port_conflict::find(&original.ports).await {
                    Some(conflict) => conflict.describe(|text| format!("{text} The engine reports: {error}")),
                    None => error,
                }))
            }
            started => started,
        }
    }
}

impl TaskRuntime for DockerRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Container
    }

    fn prepare<'a>(
        &'a self,
        setup: &'a TaskSetup,
        progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            if self.containers.find_by_name(setup).await?.is_some() {
                return Ok(());
            }
            let original = setup.clone();
            let local = project::with_local_paths(&self.projects, setup)?;
            let local = api_sockets::open(&*self.api_sockets, &local)?;
            let setup = &docker_socket::replace(local, self.docker_socket.as_deref());
            let mounts = self.files.mounts(setup)?;
            // Reject an invalid spec before pulling its image.
            container::container(setup, &mounts, None)?;
            sandbox::check_targets(setup)?;
            sandbox::claim_volumes(&self.named_volumes(), setup).await?;
            let image = setup.spec.image_reference();
            let auth = setup.spec.registry_auth.as_ref().filter(|auth| !auth.reveal().is_empty());
            let found = self.images.ensure(&image, auth, progress).await?;
            let image = self.exchange.local_image(&setup.spec.container.image, found).await?;
            let volumes = self.named_volumes();
            let exchange = self.exchange.clone();
            let provide = async move {
                project::provide(&volumes, exchange.cluster_nodes(), &original).await?;
                project::check_updates(&volumes, &original).await
            };
            self.steps.run(setup.task, provide).await?;
            self.create(setup, mounts, image).await
        })
    }

    fn check_data<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move { data_check::check(&self.named_volumes(), setup).await })
    }

    fn take_data_into_use<'a>(
        &'a self,
        setup: &'a TaskSetup,
    ) -> BoxFuture<'a, Result<Option<TaskData>, RunError>> {
        Box::pin(async move {
            let mut used = data_check::take_into_use(&self.named_volumes(), setup).await?;
            if volumes::are_kept(setup) {
                let found = self.containers.find(setup.task).await?;
                used.anonymous = volumes::anonymous_volumes(found.and_then(|found| found.mounts).as_deref());
            }
            Ok((!setup.data.is_empty() || !used.anonymous.is_empty()).then_some(used))
        })
    }

    fn start<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            project::apply_updates(&self.named_volumes(), self.exchange.cluster_nodes(), setup).await?;
            self.start_container(setup, ContainerStage::Created).await
        })
    }

    /// The container keeps its log, its anonymous volumes and its secrets, and needs no image.
    fn restart<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(self.start_container(setup, ContainerStage::Ended))
    }

    fn was_interrupted(&self, task: TaskId, is_job: bool) -> BoxFuture<'_, Result<bool, RunError>> {
        Box::pin(async move {
            let Some(found) = self.containers.find(task).await? else { return Ok(false) };
            Ok(interruption::was_interrupted(&self.containers, task, &found, is_job).await?)
        })
    }

    fn find_foreign_writer<'a>(
        &'a self,
        setup: &'a TaskSetup,
    ) -> BoxFuture<'a, Result<Option<ForeignWriter>, RunError>> {
        Box::pin(foreign_writers::find(&self.containers, &self.data_runs, setup))
    }

    fn wait_for_other_containers<'a>(&'a self, seen: &'a mut Option<Vec<String>>) -> BoxFuture<'a, ()> {
        Box::pin(self.other_containers.wait_for_change(&self.containers.engine, seen))
    }

    fn delays_first_health_check(&self) -> BoxFuture<'_, bool> {
        // Version 25 has added `StartInterval`.
        let first = bollard::ClientVersion { major_version: 1, minor_version: 44 };
        Box::pin(async move {
            self.containers.engine.client().await.is_ok_and(|client| client.client_version() < first)
        })
    }

    fn process_group(&self, task: TaskId) -> BoxFuture<'_, Result<String, RunError>> {
        Box::pin(async move {
            if !nix::unistd::geteuid().is_root() {
                return Err(RunError::Fatal("only a daemon that runs as root can enforce a lease".into()));
            }
            Ok(self.container_of(task).await?.id.unwrap_or_default())
        })
    }

    fn look(&self, task: TaskId) -> BoxFuture<'_, Result<ObservedTask, RunError>> {
        Box::pin(async move {
            // A cancelled `prepare` may still be creating the container of this task. Wait until this is finished.
            // Otherwise, the container would be overlooked and never removed.
            self.steps.wait_until_finished(task).await;
            let found = self.containers.find(task).await?;
            self.data_runs.record(task, found.as_ref());
            // Register only the address in the node's network for containers on cluster networks. In other networks,
            // another container can have the same address, and the routing mesh does not serve containers there.
            let network = names::network_name(self.containers.known.node);
            let address =
                found.as_ref().map_or(Ok(None), |found| container_state::address_in(found, &network))?;
            if let Some(found) = &found {
                address::add_missing(found, &network, None).await;
            }
            self.names.set_addresses(task, address);
            let Some(found) = found else { return Ok(ObservedTask::Absent) };
            Ok(early_exit::check(&found, container_state::observed_task(&found)?))
        })
    }

    fn wait_until_changed<'a>(
        &'a self,
        task: TaskId,
        before: &'a ObservedTask,
    ) -> BoxFuture<'a, Result<ObservedTask, RunError>> {
        Box::pin(async move {
            let mut waiter = self.containers.known.waiter(task);
            let mut backoff = Backoff::new(ENGINE_RETRY_MIN, ENGINE_RETRY_MAX);
            loop {
                match self.look(task).await {
                    Ok(seen) if seen != *before => return Ok(seen),
                    Ok(_) => {
                        backoff.reset();
                        tokio::select! {
                            () = waiter.changed() => {}
                            () = early_exit::wait(before) => {}
                        }
                    }
                    Err(RunError::Temporary(_)) => {
                        // If the engine was unavailable, the waiter is notified as soon as the engine is available
                        // again. After other errors, try again after a pause.
                        let _ = timeout(backoff.next_pause(), waiter.changed()).await;
                    }
                    Err(error @ RunError::Fatal(_)) => return Err(error),
                }
            }
        })
    }

    fn stop<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            self.steps.wait_until_finished(setup.task).await;
            self.containers.stop(setup.task, setup.spec.container.stop_grace_period).await
        })
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        Box::pin(async move {
            self.steps.wait_until_finished(task).await;
            self.containers.remove(task).await?;
            self.data_runs.record(task, None);
            let network = self.network.clone();
            self.steps
                .run(task, async move {
                    network.remove_if_unused().await;
                    Ok(())
                })
                .await?;
            self.remove_files(task).await
        })
    }

    fn refresh_files<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            for signal in self.files.refresh(&project::with_local_paths(&self.projects, setup)?).await? {
                self.containers.signal(setup.task, &signal).await?;
            }
            self.files.signals_sent(setup.task);
            Ok(())
        })
    }

    fn end_api_access(&self, task: TaskId) {
        self.api_sockets.close(task);
    }

    fn delete_files(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        Box::pin(async move {
            self.steps.wait_until_finished(task).await;
            self.remove_files(task).await
        })
    }

    fn changed_files(
        &self,
        task: TaskId,
        has_ended: bool,
    ) -> BoxFuture<'_, Result<Option<ChangedFiles>, RunError>> {
        let projects = self.projects.clone();
        Box::pin(project::on_disk("compare the project files", move || projects.changes(task, has_ended)))
    }

    /// Returns all tasks with a container or with files.
    fn existing_tasks(&self) -> BoxFuture<'_, Result<Vec<TaskId>, RunError>> {
        Box::pin(async move {
            let mut present = self.containers.all().await?;
            present.extend(self.files.tasks());
            present.extend(self.projects.tasks().unwrap_or_default());
            present.sort_unstable();
            present.dedup();
            Ok(present)
        })
    }

    fn exec<'a>(
        &'a self,
        task: TaskId,
        command: &'a [String],
        limit: Duration,
    ) -> BoxFuture<'a, Result<CommandResult, RunError>> {
        Box::pin(async move {
            let id = self.container_of(task).await?.id.unwrap_or_default();
            command::run(&self.containers.engine, &id, command, limit).await
        })
    }

    fn addresses(&self, task: TaskId) -> BoxFuture<'_, Result<TaskAddresses, RunError>> {
        Box::pin(async move {
            match self.containers.find(task).await? {
                Some(found) => {
                    container_state::addresses(&group::with_shared_network(&self.containers, found).await?)
                }
                None => Ok(TaskAddresses::default()),
            }
        })
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<LogLine, RunError>>, RunError>> {
        Box::pin(async move {
            let found = self.container_of(task).await?;
            let wanted = logs::ContainerLogRequest {
                task,
                terminal: found.config.and_then(|config| config.tty).unwrap_or_default(),
                container: found.id.unwrap_or_default(),
                options,
            };
            logs::open(&self.containers.engine, wanted).await
        })
    }
}
