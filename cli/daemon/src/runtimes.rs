//! Selects and creates the runtimes of this node, and collects what the mesh needs to know about their tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::mesh::LocalTasks;
use agent::runtime::TaskRuntime;
use agent::runtime::docker::{Attachments, DockerRuntime, DockerSettings, ImageExchange, prefers_offline};
use agent::runtime::process::ProcessRuntime;
use agent::volume::VolumeExchange;
use anyhow::Context;
use model::object::NodeId;
use model::object::service::RuntimeKind;
use system::shutdown::BackgroundTasks;
use tokio::sync::watch;
use traffic::dns::TaskDirectory;

use super::running::NodeSetup;

/// Returns the runtimes that a node offers: the runtimes in `selected`, which the user has selected. If the user has
/// selected none, the node offers processes, and also containers if it has a Docker Engine.
pub fn offered_runtimes(selected: &[RuntimeKind], has_engine: bool) -> Vec<RuntimeKind> {
    match (selected, has_engine) {
        ([], true) => vec![RuntimeKind::Container, RuntimeKind::Process],
        ([], false) => vec![RuntimeKind::Process],
        (selected, _) => selected.to_vec(),
    }
}

/// The runtimes that run the tasks of a node.
pub struct Runtimes {
    pub all: BTreeMap<RuntimeKind, Arc<dyn TaskRuntime>>,
    /// What the mesh needs to know about the tasks of this node, for example the addresses of their containers.
    pub attached: LocalTasks,
    /// Runtime for containers that users start with `docker run --network`. `None` if this node does not offer the
    /// container runtime.
    pub attachments: Option<Arc<Attachments>>,
    /// Exchanges images with other nodes. `None` if this node does not offer the container runtime.
    pub images: Option<Arc<ImageExchange>>,
    pub volumes: Option<Arc<VolumeExchange>>,
}

/// Creates the runtimes of a node. The Docker Engine does not have to run yet, and can restart at any time.
pub fn create_runtimes(setup: &NodeSetup, node: NodeId, tasks: &BackgroundTasks) -> anyhow::Result<Runtimes> {
    let mut runtimes: BTreeMap<RuntimeKind, Arc<dyn TaskRuntime>> = BTreeMap::new();
    let mut attached = LocalTasks {
        bridge: watch::Sender::default().subscribe(),
        containers: Arc::new(TaskDirectory::awaiting_mesh()),
        processes: Arc::new(TaskDirectory::awaiting_mesh()),
        group: Arc::new(|_| None),
    };
    let mut attachments = None;
    let mut images = None;
    let mut volumes = None;
    for kind in &setup.runtimes {
        let runtime: Arc<dyn TaskRuntime> = match kind {
            RuntimeKind::Container => {
                let Some(engine) = &setup.describer.engine else { continue };
                let settings = DockerSettings {
                    socket: engine.socket().to_path_buf(),
                    node,
                    prefer_offline: prefers_offline(),
                    files: setup.files.clone(),
                    projects: setup.folder.projects_folder(),
                    names: attached.containers.clone(),
                    api_sockets: setup.task_sockets.clone(),
                    foreign_ports: setup.folder.path().join("foreign-host-ports"),
                    data_runs: setup.folder.path().join("data-runs"),
                    image_records: Some(setup.folder.path().join("image-records")),
                    connected_containers: setup.folder.path().join("connected-containers"),
                    docker_socket: setup.docker_socket.clone(),
                };
                let docker = DockerRuntime::new(settings, tasks);
                engine.observe(docker.engine_progress());
                attached.bridge = docker.bridge();
                let attachment_runtime = Arc::new(docker.attachments());
                runtimes.insert(RuntimeKind::Attachment, attachment_runtime.clone());
                attachments = Some(attachment_runtime);
                images = Some(docker.image_exchange());
                volumes = Some(Arc::new(VolumeExchange::new(docker.named_volumes(), tasks.clone())));
                Arc::new(docker)
            }
            RuntimeKind::Process => {
                let folder = setup.folder.processes_folder();
                let names = attached.processes.clone();
                let files = setup.files.clone();
                let clock = setup.clock.clone();
                let runtime = ProcessRuntime::open(folder, files, names, tasks.child(), clock);
                let runtime = Arc::new(runtime.context("cannot resume the process tasks of this node")?);
                let groups = runtime.clone();
                attached.group = Arc::new(move |task| groups.group(task));
                runtime
            }
            RuntimeKind::Fake if cfg!(any(test, debug_assertions, feature = "fake-runtime")) => {
                Arc::new(agent::runtime::fake::FakeRuntime::new(setup.clock.clone()))
            }
            RuntimeKind::Fake => anyhow::bail!("only builds for tests contain the runtime fake"),
            RuntimeKind::Attachment => {
                anyhow::bail!("invalid --runtime=attachment: use --runtime=container, which includes it")
            }
        };
        runtimes.insert(*kind, runtime);
    }
    Ok(Runtimes { all: runtimes, attached, attachments, images, volumes })
}

#[cfg(test)]
mod tests {
    use super::RuntimeKind::*;
    use super::*;

    #[test]
    fn containers_where_there_is_an_engine_and_processes_everywhere() {
        #[rustfmt::skip]
        let cases: [(&[RuntimeKind], bool, &[RuntimeKind]); 4] = [ // requested, node has an engine, offered
            (&[],        true,  &[Container, Process]),
            (&[],        false, &[Process]),
            (&[Fake],    true,  &[Fake]),
            (&[Process], true,  &[Process]),
        ];
        for (asked, has_engine, expected) in cases {
            assert_eq!(offered_runtimes(asked, has_engine), expected, "{asked:?} {has_engine}");
        }
    }
}
