//! One simulated machine: the real daemon, the real traffic process, and a model of the engine.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Parser;
use model::object::NodeId;
use model::random::SeededRandom;
use system::shutdown::BackgroundTasks;
use traffic::TrafficSettings;

use super::engine::{ModelEngine, SharedEngine};
use super::kernel::{ROOT, SimulatedKernel};
use super::process::{VirtualClock, VirtualProcess, uptime};
use super::subnet::{ModelInterface, ModelSubnet};
use crate::machines::{MachineLayout, ProcessWakeUps, hostname};

pub struct VirtualNode {
    pub engine: SharedEngine,
    pub clock: Arc<VirtualClock>,
    pub daemon: Option<VirtualProcess>,
    pub traffic: Option<VirtualProcess>,
    pub interface: ModelInterface,
    pub is_slow: bool,
    pub wake_ups: ProcessWakeUps,
    index: usize,
    folder: PathBuf,
    /// Set when the daemon wants a traffic process. `run` starts it later, because tokio does not permit dropping the
    /// runtime of the previous one from async code.
    traffic_request: Arc<Mutex<Option<(NodeId, OwnedFd)>>>,
    span: tracing::Span,
}

#[derive(Parser)]
struct DaemonLine {
    #[command(flatten)]
    args: daemon::Args,
}

impl VirtualNode {
    pub fn new(
        index: usize,
        kernel: Arc<SimulatedKernel>,
        subnet: Arc<Mutex<ModelSubnet>>,
    ) -> anyhow::Result<Self> {
        let folder = Path::new(ROOT).join(hostname(index));
        std::fs::create_dir_all(folder.join("volumes"))?;
        Ok(Self {
            engine: SharedEngine::new(ModelEngine::new(index, folder.clone(), kernel)),
            clock: Arc::default(),
            daemon: None,
            traffic: None,
            interface: ModelInterface { node: index, subnet },
            is_slow: false,
            wake_ups: ProcessWakeUps::default(),
            index,
            folder,
            traffic_request: Arc::default(),
            span: tracing::error_span!("node", name = hostname(index)),
        })
    }

    pub fn layout(&self) -> MachineLayout {
        MachineLayout {
            address: Ipv4Addr::new(127, 0, 1, self.index as u8 + 1).into(),
            socket: self.folder.join("swarm.sock"),
            engine: self.folder.join("engine.sock"),
            state: self.folder.join("state"),
            volumes: self.folder.join("volumes"),
        }
    }

    pub fn start_daemon(&mut self) -> anyhow::Result<()> {
        let line = format!(
            "daemon --lab --runtime container --runtime fake --node-name {} --state-dir {1}/state \
             --secrets-dir {1}/secrets --engine unix://{1}/engine.sock",
            hostname(self.index),
            self.folder.display()
        );
        let mut args = DaemonLine::try_parse_from(line.split(' '))?.args;
        args.host = Some(format!("unix://{}", self.layout().socket.display()).parse()?);
        let request = self.traffic_request.clone();
        let start_traffic = move |node, socket| {
            *request.lock().expect("no holder panics") = Some((node, socket));
            Ok(None)
        };
        let daemon = daemon::simulate(
            args,
            self.clock.clone(),
            Arc::new(start_traffic),
            Arc::new(self.interface.clone()),
        );
        self.daemon = Some(VirtualProcess::start(async { daemon.await.expect("the daemon runs") }));
        Ok(())
    }

    pub fn crash(&mut self) {
        self.daemon = None;
        self.traffic = None;
        self.interface.subnet().holders.remove(&self.index);
        let mut engine = self.engine.lock();
        engine.api.cancel();
        engine.kill_all();
        let _ = std::fs::remove_dir_all(self.folder.join("secrets")); // only exists after a task has used a secret
    }

    pub fn run(&mut self) {
        let _entered = self.span.enter();
        let is_stalled = self.is_slow && uptime().as_millis() % 1_000 >= 250;
        if let Some(daemon) = self.daemon.as_mut().filter(|_| !is_stalled) {
            self.wake_ups.daemon += u64::from(daemon.run());
        }
        if let Some((node, socket)) = self.traffic_request.lock().expect("no holder panics").take() {
            self.traffic = Some(VirtualProcess::start(forward_traffic(node, socket.into())));
        }
        self.traffic.take_if(|traffic| traffic.has_ended());
        if let Some(traffic) = &mut self.traffic {
            self.wake_ups.traffic += u64::from(traffic.run());
        }
    }

    /// Does the work of `worker::lease::guard`, which can only kill real processes.
    pub fn enforce_leases(&self) {
        for file in std::fs::read_dir(self.folder.join("state/leases")).into_iter().flatten().flatten() {
            let lease = std::fs::read(file.path()).unwrap_or_default();
            if let Some((end, container)) = lease.split_first_chunk()
                && Duration::from_millis(u64::from_le_bytes(*end)) <= uptime()
            {
                self.engine.lock().kill(&String::from_utf8_lossy(container));
            }
        }
    }
}

async fn forward_traffic(node: NodeId, daemon: UnixStream) {
    let settings = TrafficSettings {
        node,
        program: traffic::process::program(),
        daemon_user: 0,
        threads: 1,
        sockets_max: 1_000,
        tracked_connections: None,
        redirect_log: drop,
        random: Box::new(SeededRandom::new(1, "traffic")),
    };
    let daemon = tokio::net::UnixStream::from_std(daemon).expect("register the socket");
    traffic::run(settings, daemon, BackgroundTasks::new()).await;
}
