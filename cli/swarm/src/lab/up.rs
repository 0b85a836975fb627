//! `swarm lab up`: starts several daemons, creates a cluster with them, and leaves them running in the background. If a
//! step fails, removes the whole lab.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::try_join_all;
use model::engine_api::node::{ManagerReachability, Node};
use model::engine_api::swarm::{InitRequest, JoinRequest, JoinTokens, Swarm};
use model::engine_api::system::{Info, LocalNodeState, SwarmInfo};
use model::limits::{DAEMON_LOG_TAIL_BYTES, DAEMON_START_POLL, LAB_NODES_MAX, LAB_START_TIME_MAX};
use model::object::NodeState;
use model::time::Clock;
use serde::Deserialize;
use system::clock::SystemClock;
use system::paths::{self, DaemonSocket};

use super::process::{ProcessId, ProcessState, daemons_within};
use super::record::{self, LabName, LabNode, LabRecord, LockedLab, lab_command};
use super::{down, hello, network};
use crate::client::ApiClient;
use crate::exit::{CommandFailure, ExitReason};
use crate::output;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name of the lab (labs with different names can run at the same time)
    #[arg(long, value_name = "NAME", default_value_t, env = "SWARM_LAB")]
    name: LabName,

    /// Number of managers (an odd number tolerates the most failures)
    #[arg(long, value_name = "NUMBER", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    managers: u16,

    /// Number of workers
    #[arg(long, value_name = "NUMBER", default_value_t = 2)]
    workers: u16,

    /// Do not create the example service hello
    #[arg(long)]
    bare: bool,
}

pub async fn run(args: Args) -> anyhow::Result<()> {
    let name = &args.name;
    let managers = usize::from(args.managers);
    let count = usize::from(args.managers) + usize::from(args.workers);
    if count > LAB_NODES_MAX {
        return Err(
            CommandFailure::usage(format!("a lab has at most {LAB_NODES_MAX} nodes, not {count}")).into()
        );
    }
    remove_stopped_lab(name).await?;
    let lab = LockedLab::create(name)?;
    let made = tokio::select! {
        made = create_lab(&lab, managers, count, args.bare) => made,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    match made {
        Ok((record, answers_at)) => Ok(output::print(&usage_hints(&args, &record, answers_at.as_deref()))?),
        Err(error) => {
            output::note("Removing the incomplete lab.");
            let removed = down::remove(lab).await;
            // The command fails with `error`, the reason why the lab could not be created. An error of the removal is
            // only printed.
            if let Err(left) = removed {
                output::note(&format!(
                    "Could not remove the lab completely: {left:#}. Run {}.",
                    lab_command("down", name)
                ));
            }
            Err(error.context(format!("cannot create lab {name}")))
        }
    }
}

/// Removes the remains of an earlier lab with the same name, for example after a restart of the machine. Returns an
/// error if a daemon of that lab is still running.
async fn remove_stopped_lab(name: &LabName) -> anyhow::Result<()> {
    let Some(old) = LockedLab::open(name)? else { return Ok(()) };
    let running = daemons_within(&old.folder).context("cannot list the processes of this machine")?.len();
    if running == 0 {
        output::note(&format!("Removing the remains of lab {name}, which is no longer running."));
        return down::remove(old).await;
    }
    let text = format!(
        "lab {name} is already running ({}): show it with {}, or remove it with {}",
        plural(running, "node"),
        lab_command("status", name),
        lab_command("down", name)
    );
    Err(CommandFailure::new(ExitReason::Conflict, text).into())
}

/// Creates the cluster of a lab and, unless `bare` is set, its example service. Returns the record of the lab, and the
/// URL of the service if it was created.
async fn create_lab(
    lab: &LockedLab,
    managers: usize,
    count: usize,
    bare: bool,
) -> anyhow::Result<(LabRecord, Option<String>)> {
    let record = create_cluster(lab, managers, count).await?;
    if bare {
        return Ok((record, None));
    }
    let answers_at = hello::create_service(&record, count).await?;
    Ok((record, Some(answers_at)))
}

async fn create_cluster(lab: &LockedLab, managers: usize, count: usize) -> anyhow::Result<LabRecord> {
    let network =
        network::free_network(&lab.folder, count).context("no loopback network is free for this lab")?;
    let nodes = (0..count).map(|index| {
        let manager = index < managers;
        let name =
            if manager { format!("manager{}", index + 1) } else { format!("worker{}", index + 1 - managers) };
        let folder = lab.folder.join(&name);
        LabNode {
            name,
            id: String::new(),
            manager,
            addr: network.addr(index),
            folder,
            process: None,
            cut: None,
        }
    });
    let mut record = LabRecord { nodes: nodes.collect() };
    lab.save(&record)?;

    output::note(&format!("Starting {} in {}.", plural(count, "daemon"), lab.folder.display()));
    for index in 0..count {
        record.nodes[index].process = Some(spawn(&record.nodes[index]).await?);
        lab.save(&record)?;
    }
    try_join_all(record.nodes.iter().map(wait_until_responding)).await?;

    let first = &record.nodes[0];
    let addr = first.addr.to_string();
    let request = InitRequest { listen_addr: addr.clone(), advertise_addr: addr, ..InitRequest::default() };
    let id: String =
        first.client().post_for("/swarm/init", &request).await.context("cannot create the cluster")?;
    record.nodes[0].id = id;
    output::note(&format!("{} has created the cluster.", record.nodes[0].name));
    let swarm: Swarm = record.nodes[0].client().get("/swarm").await.context("cannot read the join tokens")?;
    let tokens = swarm.join_tokens.context("the first manager returned no join tokens")?;
    // Managers join one at a time, because each new manager changes the quorum that must accept the next one.
    for index in 1..managers {
        record.nodes[index].id = join(&record.nodes[index], &record.nodes[0], &tokens).await?;
        output::note(&format!("{} has joined.", record.nodes[index].name));
    }
    let workers = record.nodes[managers..].iter().map(|worker| join(worker, &record.nodes[0], &tokens));
    let ids = try_join_all(workers).await?;
    for (node, id) in record.nodes[managers..].iter_mut().zip(ids) {
        node.id = id;
    }
    lab.save(&record)?;
    output::note(&format!("All {count} nodes have joined. Waiting until they are ready."));
    wait_until_ready(&record).await?;
    Ok(record)
}

/// Starts the daemon of a lab node in its own session, so that closing the terminal does not stop it.
pub async fn spawn(node: &LabNode) -> anyhow::Result<ProcessId> {
    let what = || format!("cannot start {}", node.name);
    // Check the path of the socket here, because the daemon would only report an invalid path in its log.
    let host: DaemonSocket = node.host().to_string().parse().map_err(|error: paths::DaemonSocketError| {
        CommandFailure::usage(format!(
            "{}: {error}. Set SWARM_LAB_DIR to a shorter path",
            node.socket().display()
        ))
    })?;
    record::ensure_dir(&node.folder).with_context(what)?;
    let log = OpenOptions::new().append(true).create(true).mode(0o600).open(node.log()).with_context(what)?;
    let child = Command::new(std::env::current_exe().with_context(what)?)
        .args(["--host", &host.to_string(), "daemon", "--new-session", "--lab", "--node-name", &node.name])
        .arg("--state-dir")
        .arg(node.state_dir())
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(log.try_clone().with_context(what)?)
        .stderr(log)
        .spawn()
        .with_context(what)?;
    // The kernel does not reuse the process ID yet, because this process has not waited for its child.
    ProcessId::of_started(child.id()).await.with_context(what)
}

/// Waits until the daemon of a lab node responds on its socket.
pub async fn wait_until_responding(node: &LabNode) -> anyhow::Result<()> {
    let start = SystemClock.monotonic();
    let client = node.client();
    loop {
        let error = match client.ping().await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        if node.process_state() == ProcessState::Gone {
            anyhow::bail!("the daemon of {} exited during startup{}", node.name, log_tail(&node.log()));
        }
        if SystemClock.monotonic().since(start) > LAB_START_TIME_MAX {
            let text =
                format!("the daemon of {} does not respond: {error}{}", node.name, log_tail(&node.log()));
            return Err(CommandFailure::new(ExitReason::TimedOut, text).into());
        }
        tokio::time::sleep(DAEMON_START_POLL).await;
    }
}

/// Waits until the node of a running daemon has started, so that a manager accepts commands. Stops waiting after
/// `LAB_START_TIME_MAX`, because the node may depend on other nodes that are not running.
pub async fn wait_until_started(node: &LabNode) {
    let client = node.client();
    let start = async {
        while is_starting(&client).await {
            tokio::time::sleep(DAEMON_START_POLL).await;
        }
    };
    let _ = tokio::time::timeout(LAB_START_TIME_MAX, start).await;
}

async fn is_starting(client: &ApiClient) -> bool {
    let info = client.get::<Info>("/info").await;
    if info.is_ok_and(|info| info.swarm.local_node_state == Some(LocalNodeState::Pending)) {
        return true;
    }
    let nodes = client.get_bytes("/nodes?consistency=local").await;
    nodes.is_err_and(|error| error.to_string().contains("Manager is being prepared"))
}

/// Joins a lab node to the cluster through the manager `via`, and returns the ID of the new node.
async fn join(node: &LabNode, via: &LabNode, tokens: &JoinTokens) -> anyhow::Result<String> {
    let addr = node.addr.to_string();
    let request = JoinRequest {
        listen_addr: addr.clone(),
        advertise_addr: addr,
        remote_addrs: vec![via.addr.to_string()],
        join_token: if node.manager { tokens.manager.clone() } else { tokens.worker.clone() },
        ..JoinRequest::default()
    };
    let joined = async {
        node.client().post("/swarm/join", &request).await?;
        /// Part of the response to `/info` that contains the node's ID.
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct NodeIdInfo {
            swarm: SwarmInfo,
        }
        let info: NodeIdInfo = node.client().get("/info").await?;
        Ok::<_, crate::client::ClientError>(info.swarm.node_id)
    };
    let joined = joined.await;
    if joined.is_err() {
        // Prints the end of the log now, because the lab and its logs are deleted after this error.
        output::note(&format!("{} did not join{}", node.name, log_tail(&node.log())));
    }
    joined.with_context(|| format!("cannot join {} as {}", node.name, node.role()))
}

/// Waits until the cluster reports every node as ready and every manager as reachable.
async fn wait_until_ready(record: &LabRecord) -> anyhow::Result<()> {
    let start = SystemClock.monotonic();
    let client = record.nodes[0].client();
    loop {
        let nodes: Vec<Node> = client.get("/nodes").await.context("cannot list the nodes of the cluster")?;
        let nodes: BTreeMap<&str, &Node> = nodes.iter().map(|node| (node.id.as_str(), node)).collect();
        let waiting: Vec<&str> = record
            .nodes
            .iter()
            .filter(|expected| !nodes.get(expected.id.as_str()).is_some_and(|node| is_ready(expected, node)))
            .map(|node| node.name.as_str())
            .collect();
        if waiting.is_empty() {
            return Ok(());
        }
        if SystemClock.monotonic().since(start) > LAB_START_TIME_MAX {
            let text =
                format!("timed out while waiting for these nodes to become ready: {}", waiting.join(", "));
            return Err(CommandFailure::new(ExitReason::TimedOut, text).into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn is_ready(expected: &LabNode, found: &Node) -> bool {
    let reachable = found
        .manager_status
        .as_ref()
        .is_some_and(|manager| manager.reachability == ManagerReachability::Reachable);
    found.status.state == NodeState::Ready && (reachable || !expected.manager)
}

/// Returns the last lines of a daemon's log, to be appended to an error message.
fn log_tail(log: &Path) -> String {
    let read = || -> io::Result<String> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(DAEMON_LOG_TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(DAEMON_LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).trim_end().to_owned())
    };
    match read().unwrap_or_default().as_str() {
        "" => "; its log is empty".into(),
        tail => format!("; last lines of its log:\n{tail}"),
    }
}

fn usage_hints(args: &Args, record: &LabRecord, answers_at: Option<&str>) -> String {
    let name = &args.name;
    let program = record::program();
    let host = record.nodes[0].host();
    let service = answers_at
        .map_or_else(String::new, |url| format!("  {program} service ps {}\n  curl {url}\n", hello::NAME));
    format!(
        "Lab {name} is running: {} and {}.\n\n  export SWARM_HOST={host}\n  {program} node ls\n  {program} dashboard\n  docker -H {host} node ls\n{service}\n\
         Each node has its own address. Published ports are available at {} and at the addresses of the other nodes.\n\
         {} lists the nodes and their sockets. {} removes the lab.\n",
        plural(args.managers.into(), "manager"),
        plural(args.workers.into(), "worker"),
        record.nodes[0].addr.ip(),
        lab_command("status", name),
        lab_command("down", name),
    )
}

fn plural(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}
