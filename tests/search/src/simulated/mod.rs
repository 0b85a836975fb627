//! Machines in one process and in virtual time. Only the engines and the programs in their containers are models.
//!
//! - `process`: virtual time. `kernel`: files of Linux. `node`: the processes of one machine. `subnet`: the entry address.
//! - `engine`: containers, volumes and images. `engine_api`: their HTTP API. `programs`: what containers do.
//!
//! The daemons use real sockets, files, threads and random IDs. Two runs of a scenario can therefore differ in details.

mod engine;
mod engine_api;
pub mod kernel;
mod node;
mod process;
mod programs;
mod subnet;

use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{bail, ensure};
use nix::sys::resource::UsageWho;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

use self::kernel::{ROOT, SimulatedKernel, processor_time, wait_for_other_threads};
use self::node::VirtualNode;
use self::process::{VirtualProcess, advance_time, uptime, wall_time};
use crate::machines::{
    CLOCK_JUMP, MOMENT, MachineFault, MachineLayout, NODES, ProcessWakeUps, SearchMachines, read_response,
    send_request, set_broken_path,
};
use crate::program::{Rows, RunningProgram};

/// Each process runs once in this time, so it is also the delay of a message.
const TICK: Duration = Duration::from_millis(25);
/// After this number of ticks, virtual time waits until other threads have finished their work, such as disk writes.
const THREAD_TICKS_MAX: u128 = 2;
/// Time in which a daemon starts, or handles a local request.
const DAEMON_WAIT: Duration = Duration::from_secs(1);

/// Maximum processor time for one call of `pass`. More means that a daemon is in a busy loop, and fails the run.
const BUSY_TIME_MAX: Duration = Duration::from_secs(10);

static FIRST_PANIC: OnceLock<String> = OnceLock::new();

pub struct SimulatedMachines {
    nodes: Vec<VirtualNode>,
    /// Runs all engines and containers.
    models: VirtualProcess,
    kernel: Arc<SimulatedKernel>,
}

impl SimulatedMachines {
    pub fn start() -> anyhow::Result<Self> {
        start_log()?;
        record_panics();
        system::open_files::raise_limit()?;
        let kernel = Arc::new(SimulatedKernel::new()?);
        let subnet = Arc::default();
        let nodes = (0..NODES)
            .map(|index| VirtualNode::new(index, kernel.clone(), Arc::clone(&subnet)))
            .collect::<Result<_, _>>()?;
        let mut machines = Self { nodes, models: VirtualProcess::start(async {}), kernel };
        std::fs::create_dir(machines.project())?;
        for node in 0..NODES {
            machines.start_engine(node)?;
            machines.nodes[node].start_daemon()?;
        }
        Ok(machines)
    }

    fn pass(&mut self, time: Duration) -> anyhow::Result<()> {
        let limit = processor_time(UsageWho::RUSAGE_THREAD)? + BUSY_TIME_MAX;
        for tick in 1..=time.as_millis() / TICK.as_millis() {
            advance_time(TICK);
            self.nodes.iter_mut().for_each(VirtualNode::run);
            self.models.run();
            if tick % THREAD_TICKS_MAX == 0 {
                self.kernel.set_uptime(uptime())?;
                wait_for_other_threads();
                ensure!(
                    processor_time(UsageWho::RUSAGE_THREAD)? < limit,
                    "a process repeats something without a pause"
                );
            }
        }
        self.nodes.iter().for_each(VirtualNode::enforce_leases);
        match FIRST_PANIC.get() {
            Some(panic) => bail!("{panic}"),
            None => Ok(()),
        }
    }

    fn start_engine(&self, node: usize) -> anyhow::Result<()> {
        let _entered = self.models.enter();
        Ok(engine_api::start(&self.nodes[node].engine)?)
    }

    fn start_daemon(&mut self, node: usize) -> anyhow::Result<()> {
        wait_for_other_threads(); // those of the killed daemon still have its files
        self.nodes[node].start_daemon()?;
        self.pass(DAEMON_WAIT)
    }

    fn change_network(&mut self, node: usize, change: &str) -> anyhow::Result<()> {
        let request = send_request(&self.layout(node).socket, &format!("POST /swarm/x/lab/{change}"))?;
        self.pass(MOMENT)?;
        Ok(read_response(request).map(drop)?)
    }

    fn set_clock(&self, node: usize, jumps: i64) {
        self.nodes[node].clock.error_seconds.store(jumps * CLOCK_JUMP.as_secs() as i64, Ordering::Relaxed);
    }
}

impl SearchMachines for SimulatedMachines {
    fn layout(&self, node: usize) -> MachineLayout {
        self.nodes[node].layout()
    }

    fn project(&self) -> PathBuf {
        Path::new(ROOT).join("project")
    }

    /// Other networks would need real network namespaces. The model gives each container an address anyway.
    fn service_settings(&self) -> serde_json::Value {
        serde_json::json!({ "network_mode": "none" })
    }

    fn now(&self) -> Duration {
        wall_time()
    }

    fn pass_moment(&mut self) -> anyhow::Result<()> {
        self.pass(MOMENT)
    }

    fn begin(&mut self, node: usize, fault: MachineFault) -> anyhow::Result<()> {
        match fault {
            MachineFault::Crash => self.nodes[node].crash(),
            MachineFault::KillDaemon => self.nodes[node].daemon = None,
            MachineFault::Cut => {
                self.nodes[node].interface.subnet().cut.insert(node);
                self.change_network(node, "cut")?;
            }
            MachineFault::BrokenPath => set_broken_path(self, Command::new("nft"), node, true)?,
            MachineFault::KillEngine => self.nodes[node].engine.lock().api.cancel(),
            MachineFault::StopEngine => self.nodes[node].engine.lock().shut_down(),
            MachineFault::Slow => self.nodes[node].is_slow = true,
            MachineFault::ClockAhead => self.set_clock(node, 1),
            MachineFault::ClockBehind => self.set_clock(node, -1),
        }
        self.pass(MOMENT)
    }

    fn end(&mut self, node: usize, fault: MachineFault) -> anyhow::Result<()> {
        match fault {
            MachineFault::Crash => {
                self.start_engine(node)?;
                self.start_daemon(node)?;
            }
            MachineFault::KillDaemon => self.start_daemon(node)?,
            MachineFault::Cut => {
                self.change_network(node, "heal")?;
                self.nodes[node].interface.subnet().cut.remove(&node);
            }
            MachineFault::BrokenPath => set_broken_path(self, Command::new("nft"), node, false)?,
            MachineFault::KillEngine | MachineFault::StopEngine => self.start_engine(node)?,
            MachineFault::Slow => self.nodes[node].is_slow = false,
            MachineFault::ClockAhead | MachineFault::ClockBehind => self.set_clock(node, 0),
        }
        Ok(())
    }

    fn prune(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes[node].engine.lock().prune();
        Ok(())
    }

    fn replace_engine_disk(&mut self, node: usize) -> anyhow::Result<()> {
        self.prune(node) // a crashed machine uses nothing
    }

    fn programs(&mut self) -> Vec<RunningProgram> {
        self.nodes.iter().flat_map(|node| node.engine.lock().programs()).collect()
    }

    fn add_row(&mut self, database: &RunningProgram, row: u64) -> Option<Rows> {
        let engine = self.nodes[database.node].engine.lock();
        programs::add_row(engine.find(&database.id).ok()?, row)
    }

    fn has_entry_address(&self, node: usize) -> bool {
        self.nodes[node].interface.has_entry_address()
    }

    fn connect(&self, node: usize, port: u16) -> io::Result<TcpStream> {
        TcpStream::connect((self.layout(node).address, port))
    }

    fn wake_ups(&self, node: usize) -> Option<ProcessWakeUps> {
        Some(self.nodes[node].wake_ups)
    }
}

/// With `SWARM_LOG=info`, the log of the run includes those of the daemons.
fn start_log() -> anyhow::Result<()> {
    let Ok(rules) = std::env::var("SWARM_LOG") else { return Ok(()) };
    let filter: Targets = format!("openraft=warn,{rules}").parse()?;
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
        |line| write!(line, "{:7.2}", uptime().as_secs_f64());
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_ansi(false).with_timer(timer);
    tracing_subscriber::registry().with(lines.with_filter(filter)).init();
    Ok(())
}

fn record_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // The threads of a killed daemon continue until they use its runtime.
        if !panic.to_string().contains("being shutdown") {
            FIRST_PANIC.get_or_init(|| panic.to_string());
            print(panic);
        }
    }));
}
