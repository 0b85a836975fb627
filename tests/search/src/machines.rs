//! What users and faults can do with machines. Simulated and real machines implement the same trait.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use crate::program::{Rows, RunningProgram};

/// Number of machines. The last one is always a worker, and its users are operators.
pub const NODES: usize = 4;
/// Time between two requests of the clients.
pub const MOMENT: Duration = Duration::from_millis(250);
/// An unused address in the subnet of the machines.
pub const ENTRY_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 200);
/// Size of a jump of a clock.
pub const CLOCK_JUMP: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum MachineFault {
    /// All programs of the machine end.
    Crash,
    /// Only the daemon ends.
    KillDaemon,
    /// The machine cannot reach the others.
    Cut,
    /// Other machines cannot open TCP connections to the machine, and the next machine cannot reach it at all.
    BrokenPath,
    /// The engine does not respond, but its containers run.
    KillEngine,
    /// The engine stops its containers and ends, as during an update of its package.
    StopEngine,
    /// The daemon only runs now and then.
    Slow,
    ClockAhead,
    ClockBehind,
}

/// Where the parts of a machine are.
pub struct MachineLayout {
    pub address: IpAddr,
    pub socket: PathBuf,
    pub engine: PathBuf,
    pub state: PathBuf,
    /// The engine's folder with one folder for each volume.
    pub volumes: PathBuf,
}

/// How often the processes of a machine have had something to do.
#[derive(Clone, Copy, Default)]
pub struct ProcessWakeUps {
    pub daemon: u64,
    pub traffic: u64,
}

pub trait SearchMachines {
    fn layout(&self, node: usize) -> MachineLayout;

    /// Returns the folder in which users work.
    fn project(&self) -> PathBuf;

    /// Returns the settings that each service in a Compose file needs on these machines.
    fn service_settings(&self) -> serde_json::Value;

    /// Returns the time since 1970, according to a correct clock.
    fn now(&self) -> Duration;

    /// Lets `MOMENT` pass.
    fn pass_moment(&mut self) -> anyhow::Result<()>;

    fn begin(&mut self, node: usize, fault: MachineFault) -> anyhow::Result<()>;

    fn end(&mut self, node: usize, fault: MachineFault) -> anyhow::Result<()>;

    /// Deletes the ended containers and the unused volumes, without telling Swarm.
    fn prune(&mut self, node: usize) -> anyhow::Result<()>;

    /// Deletes the containers and volumes of a crashed machine.
    fn replace_engine_disk(&mut self, node: usize) -> anyhow::Result<()>;

    /// Returns the running containers of all engines.
    fn programs(&mut self) -> Vec<RunningProgram>;

    /// Writes a row to a database. If it acknowledges the row, returns all of its rows.
    fn add_row(&mut self, database: &RunningProgram, row: u64) -> Option<Rows>;

    fn has_entry_address(&self, node: usize) -> bool;

    fn connect(&self, node: usize, port: u16) -> io::Result<TcpStream>;

    /// Returns `None` if the machines cannot count them.
    fn wake_ups(&self, _node: usize) -> Option<ProcessWakeUps> {
        None
    }
}

/// Begins or ends `MachineFault::BrokenPath`. `nft` must run in the network namespace of the machine.
pub fn set_broken_path(
    machines: &dyn SearchMachines,
    mut nft: Command,
    node: usize,
    is_broken: bool,
) -> anyhow::Result<()> {
    let [own, next] = [node, (node + 1) % NODES].map(|node| machines.layout(node).address);
    let rules = format!(
        "table ip fault{node} {{ chain input {{ type filter hook input priority -10; \
         ip daddr {own} tcp dport 2377 drop; ip saddr {next} ip daddr {own} udp dport 2377 drop; }}; }}"
    );
    let script = if is_broken { rules } else { format!("delete table ip fault{node}") };
    ensure!(nft.arg(&script).status()?.success(), "nft has refused `{script}`");
    Ok(())
}

pub fn hostname(node: usize) -> String {
    format!("n{}", node + 1)
}

/// Sends a request such as `GET /info`. The server closes the connection after its response.
pub fn send_request(socket: &Path, request: &str) -> io::Result<UnixStream> {
    send_json(socket, request, "")
}

/// Like `send_request`, with a body.
pub fn send_json(socket: &Path, request: &str, body: &str) -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(socket)?;
    stream.write_all(
        format!(
            "{request} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .as_bytes(),
    )?;
    Ok(stream)
}

/// Returns the body of the response to `send_request`.
pub fn read_response(mut stream: UnixStream) -> io::Result<String> {
    let mut response = String::new();
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.0 2") => Ok(body.into()),
        _ => Err(io::Error::other(response)),
    }
}
