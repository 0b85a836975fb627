//! Machines with separate Docker Engines. A test can kill, stop and restart such an engine without affecting other
//! containers on this machine.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::join_all;
use nix::mount::{MsFlags, mount};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::docker::DockerCommand;
use crate::netns::{self, NetworkHosts};
use crate::node::NodeOptions;
use crate::wait::wait_until;
use crate::{require, run, services};

const START_DEADLINE: Duration = Duration::from_secs(60);

/// Hosts with a network namespace and an engine each. Stop their daemons before you drop this value.
pub struct TestMachines {
    /// Options for the daemon of each machine.
    pub nodes: Vec<NodeOptions>,
    pub engines: Vec<TestEngine>,
    pub hosts: NetworkHosts,
}

impl TestMachines {
    /// Starts `count` machines without daemons.
    pub async fn start(count: usize) -> Self {
        let hosts = netns::hosts(count);
        let mut nodes = hosts.options();
        let engines = start_engines(&mut nodes).await;
        Self { nodes, engines, hosts }
    }
}

/// Starts an engine with the test image for each node, and changes the node's options to use this engine.
///
/// If a node has a network namespace, its engine has bridges and firewall rules there, as on a separate machine.
pub async fn start_engines(nodes: &mut [NodeOptions]) -> Vec<TestEngine> {
    join_all(nodes.iter_mut().map(TestEngine::start)).await
}

pub struct TestEngine {
    folder: PathBuf,
    /// Network namespace in which the engine creates its bridges. `None` if the engine has its own namespace and no
    /// bridge.
    namespace: Option<String>,
    docker: DockerCommand,
    process: Option<Child>,
}

impl TestEngine {
    async fn start(node: &mut NodeOptions) -> TestEngine {
        require::root();
        require::programs(&["dockerd", "unshare", "busybox"]);
        let folder = run::folder();
        let docker = DockerCommand::at(&folder.join("engine.sock"));
        // The engine has its own mount namespace, so it only finds secrets in a tmpfs that existed at its start.
        let memory = folder.join("memory");
        std::fs::create_dir(&memory).expect("create a folder");
        mount(Some("tmpfs"), &memory, Some("tmpfs"), MsFlags::empty(), Some("mode=711"))
            .expect("mount a tmpfs");
        let mut engine = TestEngine { folder, namespace: node.namespace.clone(), docker, process: None };
        engine.launch().await.expect("start an engine");
        services::import_image(&engine.socket()).expect("import the test image");
        node.arguments.push(format!("--engine=unix://{}", engine.socket().display()));
        node.secrets_folder = Some(memory.join("secrets"));
        engine
    }

    /// Starts the engine with its existing folders, and waits until it responds.
    pub async fn launch(&mut self) -> anyhow::Result<()> {
        let at = |name: &str| self.folder.join(name).to_string_lossy().into_owned();
        std::fs::write(at("settings.json"), "{}")?;
        // After the engine was killed, these files still contain process IDs, which may now belong to other processes.
        for stale in [at("pid"), at("exec/containerd/containerd.pid")] {
            let _ = std::fs::remove_file(stale); // the files do not exist at the first start
        }
        let log = std::fs::File::options().create(true).append(true).open(at("log"))?;
        let host = format!("unix://{}", self.socket().display());
        // The engine gets its own network namespace, because without a bridge it removes any interface called
        // `docker0`, even if another engine has created it. It also gets its own process namespace, so that the kernel
        // ends all of its processes together with it.
        let mut command = match &self.namespace {
            None => Command::new("unshare"),
            Some(namespace) => {
                let mut command = netns::enter(namespace);
                command.arg("unshare");
                command
            }
        };
        if self.namespace.is_none() {
            command.arg("--net");
        }
        command
            .args(["--pid", "--mount-proc", "--fork", "--kill-child", "dockerd"])
            .args(["--config-file", &at("settings.json"), "--host", &host])
            .args(["--data-root", &at("data"), "--exec-root", &at("exec"), "--pidfile", &at("pid")])
            .args(["--storage-driver", "vfs"])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        if self.namespace.is_none() {
            command.args(["--bridge", "none", "--iptables=false"]);
        }
        self.process = Some(command.spawn()?);
        let answered = wait_until("the engine responds", START_DEADLINE, async || {
            if let Some(Ok(Some(status))) = self.process.as_mut().map(Child::try_wait) {
                return Ok(Err(status));
            }
            self.docker
                .run_successfully(&["version"])
                .await
                .map(|_| Ok(()))
                .map_err(|error| format!("{error:#}"))
        })
        .await?;
        let log = || std::fs::read_to_string(at("log")).unwrap_or_default();
        answered.map_err(|status| anyhow::anyhow!("the engine exited with {status}: {}", log()))
    }

    /// Applies the settings that the engine can change while it runs. They last until the next launch.
    pub fn change_settings(&self, settings: &serde_json::Value) -> anyhow::Result<()> {
        std::fs::write(self.folder.join("settings.json"), settings.to_string())?;
        self.signal(Signal::SIGHUP)
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.join("engine.sock")
    }

    /// Returns the `docker` command for this engine.
    pub fn docker(&self) -> &DockerCommand {
        &self.docker
    }

    /// Sends a signal to the engine itself, not to the `unshare` process, which only waits for the engine.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill(Pid::from_raw(i32::try_from(self.id()?)?), signal)?)
    }

    fn id(&self) -> anyhow::Result<u32> {
        let parent = self.process.as_ref().map(Child::id).context("the engine is not running")?;
        children(parent)?.first().copied().context("the engine has exited")
    }

    /// Returns the IDs of the engine's process and of its containerd process, but not of the processes that supervise
    /// single containers.
    pub fn daemons(&self) -> anyhow::Result<Vec<u32>> {
        let engine = self.id()?;
        let name = |id: &u32| std::fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
        let containerd = children(engine)?.into_iter().filter(|id| name(id).trim_end() == "containerd");
        Ok([engine].into_iter().chain(containerd).collect())
    }

    /// Lets the engine stop its containers, and waits until it has exited.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::SIGTERM)?;
        wait_until("the engine exits", START_DEADLINE, async || {
            self.id().err().ok_or("it still runs".to_owned())
        })
        .await?;
        self.kill();
        Ok(())
    }

    /// Kills the engine and all of its containers with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Returns the child processes of all threads of `process`, because the kernel lists a child under the thread that
/// started it.
fn children(process: u32) -> anyhow::Result<Vec<u32>> {
    let mut found = Vec::new();
    for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
        let children = std::fs::read_to_string(thread?.path().join("children")).unwrap_or_default();
        found.extend(children.split_whitespace().filter_map(|id| id.parse::<u32>().ok()));
    }
    Ok(found)
}

impl Drop for TestEngine {
    fn drop(&mut self) {
        self.kill();
    }
}
