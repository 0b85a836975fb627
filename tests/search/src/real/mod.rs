//! Real machines: network namespaces, each with a daemon and a Docker Engine of its own. The database is PostgreSQL.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use harness::engine::{TestEngine, TestMachines};
use harness::faketime::{WallClock, wall_clock};
use harness::netns::NetworkHosts;
use harness::node::{NodeOptions, TestDaemon};
use harness::run;
use model::time::Clock;
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::Signal;
use serde_json::Value;
use system::clock::SystemClock;
use tokio::runtime::Runtime;

use crate::machines::{
    CLOCK_JUMP, ENTRY_ADDRESS, MOMENT, MachineFault, MachineLayout, NODES, SearchMachines, hostname,
    read_response, send_request, set_broken_path,
};
use crate::program::{Rows, RunningProgram, items, parse_rows, text};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// A row that takes longer counts as not acknowledged, for example because the container is paused.
const ROW_TIME_MAX: Duration = Duration::from_secs(5);

pub struct RealMachines {
    nodes: Vec<RealNode>,
    hosts: NetworkHosts,
    project: PathBuf,
    runtime: Runtime,
}

struct RealNode {
    daemon: TestDaemon,
    engine: TestEngine,
    clock: WallClock,
    fault: Option<MachineFault>,
    /// The containers that ran when the engine last responded, by ID.
    programs: BTreeMap<String, RunningProgram>,
}

impl RealMachines {
    pub fn start() -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let machines = runtime.block_on(TestMachines::start(NODES));
        let TestMachines { nodes, engines, hosts } = machines;
        let image = build_image()?;
        let starts = nodes.into_iter().zip(engines).enumerate();
        let starts = starts.map(|(index, (options, engine))| RealNode::start(index, options, engine, &image));
        let nodes = runtime.block_on(futures_util::future::try_join_all(starts))?;
        Ok(Self { nodes, hosts, project: run::folder(), runtime })
    }

    fn connect_hosts(&mut self) -> anyhow::Result<()> {
        let is_connected =
            |node: &usize| !matches!(self.nodes[*node].fault, Some(MachineFault::Cut | MachineFault::Crash));
        self.hosts.partition(&[&Vec::from_iter((0..NODES).filter(is_connected))])
    }
}

impl RealNode {
    async fn start(
        index: usize,
        options: NodeOptions,
        engine: TestEngine,
        image: &str,
    ) -> anyhow::Result<Self> {
        for (name, change) in [("app", "WORKDIR /"), ("app-with-volume", "VOLUME /data")] {
            engine
                .docker()
                .run_successfully(&["import", "-c", r#"CMD ["/program"]"#, "-c", change, image, name])
                .await?;
        }
        let clock = wall_clock();
        let options = NodeOptions { name: hostname(index), ..options }
            .with_environment("SWARM_NODE_NAME", &hostname(index));
        let daemon = TestDaemon::start(clock.apply_to(options)).await?;
        Ok(Self { daemon, engine, clock, fault: None, programs: BTreeMap::new() })
    }

    fn ask_engine(&self, request: &str) -> io::Result<Value> {
        Ok(serde_json::from_str(&read_response(send_request(&self.engine.socket(), request)?)?)?)
    }

    fn has_engine(&self) -> bool {
        !matches!(self.fault, Some(MachineFault::Crash | MachineFault::KillEngine | MachineFault::StopEngine))
    }

    fn list_programs(&mut self, index: usize) -> io::Result<()> {
        let listed = self.ask_engine("GET /containers/json")?;
        let ids: Vec<&str> = items(&listed).map(|container| text(&container["Id"])).collect();
        self.programs.retain(|id, _| ids.contains(&id.as_str()));
        for id in ids {
            if !self.programs.contains_key(id) {
                let description = self.ask_engine(&format!("GET /containers/{id}/json"))?;
                self.programs.insert(id.into(), RunningProgram::new(index, &description));
            }
        }
        Ok(())
    }
}

impl SearchMachines for RealMachines {
    fn layout(&self, node: usize) -> MachineLayout {
        let RealNode { daemon, engine, .. } = &self.nodes[node];
        MachineLayout {
            address: daemon.addr().ip(),
            socket: daemon.socket(),
            engine: engine.socket(),
            state: daemon.state_folder(),
            volumes: engine.socket().with_file_name("data/volumes"),
        }
    }

    fn project(&self) -> PathBuf {
        self.project.clone()
    }

    fn service_settings(&self) -> Value {
        serde_json::json!({})
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(SystemClock.now().0)
    }

    fn pass_moment(&mut self) -> anyhow::Result<()> {
        let slow = || self.nodes.iter().filter(|node| node.fault == Some(MachineFault::Slow));
        slow().try_for_each(|node| node.daemon.signal(Signal::SIGSTOP))?;
        std::thread::sleep(MOMENT * 3 / 4);
        slow().try_for_each(|node| node.daemon.signal(Signal::SIGCONT))?;
        std::thread::sleep(MOMENT / 4);
        for RealNode { daemon, .. } in self.nodes.iter_mut().filter(|node| node.fault.is_none()) {
            ensure!(daemon.exited().is_none(), "the daemon has ended: {}", daemon.log_tail());
        }
        Ok(())
    }

    fn begin(&mut self, node: usize, fault: MachineFault) -> anyhow::Result<()> {
        self.nodes[node].fault = Some(fault);
        self.connect_hosts()?;
        if fault == MachineFault::BrokenPath {
            set_broken_path(self, self.hosts.command(node, "nft"), node, true)?;
        }
        let node = &mut self.nodes[node];
        match fault {
            MachineFault::Crash => {
                node.daemon.kill();
                node.engine.kill();
                node.programs.clear();
            }
            MachineFault::KillDaemon => node.daemon.kill_daemon(),
            // Suspends the engine instead of killing it, because killing a `TestEngine` also kills its containers.
            MachineFault::KillEngine => node.engine.signal(Signal::SIGSTOP)?,
            MachineFault::StopEngine => {
                self.runtime.block_on(node.engine.stop())?;
                node.programs.clear();
            }
            MachineFault::ClockAhead => node.clock.set(CLOCK_JUMP.as_secs() as i64)?,
            MachineFault::ClockBehind => node.clock.set(-(CLOCK_JUMP.as_secs() as i64))?,
            MachineFault::Cut | MachineFault::BrokenPath | MachineFault::Slow => {}
        }
        Ok(())
    }

    fn end(&mut self, node: usize, fault: MachineFault) -> anyhow::Result<()> {
        self.nodes[node].fault = None;
        self.connect_hosts()?;
        if fault == MachineFault::BrokenPath {
            set_broken_path(self, self.hosts.command(node, "nft"), node, false)?;
        }
        let node = &mut self.nodes[node];
        match fault {
            MachineFault::Crash => {
                self.runtime.block_on(node.engine.launch())?;
                self.runtime.block_on(node.daemon.launch())
            }
            MachineFault::KillDaemon => self.runtime.block_on(node.daemon.launch()),
            MachineFault::KillEngine => node.engine.signal(Signal::SIGCONT),
            MachineFault::StopEngine => self.runtime.block_on(node.engine.launch()),
            MachineFault::ClockAhead | MachineFault::ClockBehind => node.clock.set(0),
            MachineFault::Cut | MachineFault::BrokenPath | MachineFault::Slow => Ok(()),
        }
    }

    fn prune(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes[node].ask_engine("POST /containers/prune")?;
        // Later versions of the API only prune anonymous volumes by default.
        self.nodes[node].ask_engine("POST /v1.41/volumes/prune")?;
        Ok(())
    }

    fn replace_engine_disk(&mut self, node: usize) -> anyhow::Result<()> {
        let volumes = self.layout(node).volumes;
        fs::remove_dir_all(volumes.with_file_name("containers"))?;
        Ok(fs::remove_dir_all(volumes)?)
    }

    fn programs(&mut self) -> Vec<RunningProgram> {
        for (index, node) in self.nodes.iter_mut().enumerate().filter(|(_, node)| node.has_engine()) {
            let _ = node.list_programs(index); // a container can be removed between two requests
        }
        self.nodes.iter().flat_map(|node| node.programs.values().cloned()).collect()
    }

    fn add_row(&mut self, database: &RunningProgram, row: u64) -> Option<Rows> {
        let node = Some(&self.nodes[database.node]).filter(|node| node.has_engine())?;
        let arguments = ["exec", &database.id, "/program", "add-row", &format!("{row:x}")];
        let adding = async {
            tokio::time::timeout(ROW_TIME_MAX, node.engine.docker().run_successfully(&arguments)).await
        };
        Some(parse_rows(&self.runtime.block_on(adding).ok()?.ok()?))
    }

    fn has_entry_address(&self, node: usize) -> bool {
        let listed = self
            .hosts
            .command(node, "ip")
            .args(["address", "show", "to", &ENTRY_ADDRESS.to_string()])
            .output();
        listed.is_ok_and(|listed| !listed.stdout.is_empty())
    }

    fn connect(&self, node: usize, port: u16) -> io::Result<TcpStream> {
        let network = File::open(format!("/run/netns/{}", self.hosts.namespace(node)))?;
        let address = (self.layout(node).address, port).into();
        let thread = std::thread::spawn(move || {
            setns(network, CloneFlags::CLONE_NEWNET)?;
            TcpStream::connect_timeout(&address, CONNECT_TIME_MAX)
        });
        thread.join().expect("the thread does not panic")
    }
}

/// Returns the path of an archive for `docker import`.
fn build_image() -> anyhow::Result<String> {
    let root = run::folder().join("root");
    fs::create_dir(&root)?;
    fs::write(root.join("program"), include_str!("program.sh"))?;
    let status = Command::new("sh").args(["-c", include_str!("image.sh")]).current_dir(&root).status()?;
    ensure!(status.success(), "cannot build the image: run .ci/dependencies.sh");
    Ok(root.with_file_name("image.tar").display().to_string())
}
