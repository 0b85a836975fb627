//! Prepares machines over SSH, for `swarm init ssh://…` and `swarm node add`, and removes Swarm from them.
//!
//! A temporary copy of the program examines each machine (`swarm machine`). Nothing is installed until all machines have
//! passed. The client stores no progress: each step can be repeated, so the same command continues after an interruption.
//!
//! - `server`: runs commands on a machine. `program`: copies the program. `network`: tests the ports between machines.

mod network;
mod program;
pub mod server;

use std::cell::RefCell;
use std::io::{IsTerminal, Stderr};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use install::Version;
use install::checks::MachineReport;
use install::layout::{RECORDS, SETUP_PROGRAM};
use model::engine_api::node::Node;

use crate::context::ssh::{SshAddress, quote};
use crate::exit::{CommandFailure, join_errors};
use crate::output::note;
use crate::output::progress::ProgressMessage;
use crate::progress::show::{ProgressDisplay, ProgressLine};
use crate::prompt;
use server::Server;

/// Maximum tolerated clock difference. Certificates and scheduled jobs need similar clocks on all machines.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub enum SetupGoal<'a> {
    Init,
    Join(&'a ExistingCluster),
}

pub struct ExistingCluster {
    pub version: Version,
    pub nodes: Vec<Node>,
    /// Addresses of all nodes that are alive.
    pub addresses: Vec<std::net::SocketAddr>,
    /// A manager that the client reaches over SSH.
    pub manager: Option<SshAddress>,
}

pub struct CheckedServer {
    pub server: Server,
    pub report: MachineReport,
}

/// One line for each machine.
pub struct SetupProgress(RefCell<ProgressDisplay<Stderr>>);

/// Checks the machines, installs Swarm, and starts its daemon. Members of the cluster keep their daemon.
/// `advertise_addr` is empty if the user has not chosen an address.
pub async fn prepare(
    addresses: &[SshAddress],
    goal: SetupGoal<'_>,
    advertise_addr: &str,
    has_consent: bool,
    progress: &SetupProgress,
) -> anyhow::Result<Vec<CheckedServer>> {
    let mut machines: Vec<CheckedServer> = Vec::new();
    for address in addresses {
        let server = Server::log_in(address).await?;
        let is_same = |other: &CheckedServer| {
            server.ssh_ip.is_some_and(|ip| !ip.is_loopback())
                && other.server.ssh_ip == server.ssh_ip
                && other.server.boot_id == server.boot_id
        };
        ensure!(!machines.iter().any(is_same), "the command names the machine {address} twice");
        machines.push(CheckedServer { server, report: MachineReport::default() });
    }
    let result = check_and_install(&mut machines, goal, advertise_addr, has_consent, progress).await;
    remove_copies(&machines).await;
    result.map(|()| machines)
}

/// Runs `swarm uninstall` on a machine, and returns its output. Uses a temporary copy if the installation is incomplete.
pub async fn uninstall(address: &SshAddress, force: bool) -> anyhow::Result<String> {
    let machines =
        [CheckedServer { server: Server::log_in(address).await?, report: MachineReport::default() }];
    let server = &machines[0].server;
    if server.installed_program.is_none() {
        let remains =
            server.run(&format!("ls -d {RECORDS} {SETUP_PROGRAM} 2>/dev/null || true"), &[]).await?;
        ensure!(!remains.is_empty(), "Swarm is not installed on {address}");
        program::copy(&machines, &install::version(), &SetupProgress::new()).await?;
    }
    let _progress = ProgressMessage::begin("removing Swarm");
    let output = server.swarm(if force { "uninstall --force" } else { "uninstall" }).await;
    if output.is_err() {
        remove_copies(&machines).await;
    }
    output.with_context(|| address.to_string())
}

async fn remove_copies(machines: &[CheckedServer]) {
    // Delete the uploaded setup program. If the deletion fails, the next setup or `swarm uninstall` removes the file.
    let script = format!("rm -f {SETUP_PROGRAM}");
    join_all(machines.iter().map(|machine| machine.server.run(&script, &[]))).await;
}

async fn check_and_install(
    machines: &mut [CheckedServer],
    goal: SetupGoal<'_>,
    advertise_addr: &str,
    has_consent: bool,
    progress: &SetupProgress,
) -> anyhow::Result<()> {
    let version = match goal {
        SetupGoal::Init => install::version(),
        SetupGoal::Join(cluster) => cluster.version.clone(),
    };
    program::copy(machines, &version, progress).await?;
    let reports = progress
        .on_all(&*machines, "checking the machine", |machine| check(&machine.server, goal, advertise_addr));
    let reports = reports.await?;
    for (machine, report) in machines.iter_mut().zip(reports) {
        machine.report = report;
    }
    let new: Vec<&CheckedServer> =
        machines.iter().filter(|machine| machine.report.node_id.is_empty()).collect();
    ask_for_consent(&new, has_consent, progress)?;
    let run = async |step, arguments| {
        progress.on_all(new.clone(), step, |machine| machine.server.swarm(arguments)).await
    };
    let mut opened = run("checking the ports", "machine open-ports").await.map(drop);
    if let (Ok(()), SetupGoal::Join(cluster)) = (&opened, goal) {
        opened = network::check(&new, cluster, advertise_addr).await;
    }
    if let Err(error) = opened {
        let restored = run("restoring the firewall", "machine close-ports").await;
        return join_errors([error].into_iter().chain(restored.err()).collect());
    }
    run("installing", "machine install --prepare").await?;
    for machine in new.iter().filter(|machine| machine.server.uses_password()) {
        machine.server.address.end_sharing().await?;
        machine.server.client().prepare().await?;
    }
    Ok(())
}

async fn check(server: &Server, goal: SetupGoal<'_>, advertise_addr: &str) -> anyhow::Result<MachineReport> {
    let mut options = match goal {
        SetupGoal::Init => String::new(),
        SetupGoal::Join(cluster) => {
            let manager = cluster.manager_addresses().into_iter().find(|manager| !manager.ip().is_loopback());
            let manager = manager.context(
                "the managers only have loopback addresses. Create a cluster with another --advertise-addr",
            )?;
            format!("--manager='{manager}'")
        }
    };
    if !advertise_addr.is_empty() {
        options += &format!(" --advertise-addr={}", quote(advertise_addr));
    }
    let output = server.swarm(&format!("machine check {options}")).await?;
    let mut report: MachineReport =
        serde_json::from_str(&output).context("unexpected result of the checks")?;
    let address = &server.address;
    if !report.node_id.is_empty() {
        match goal {
            SetupGoal::Join(cluster) => ensure!(
                cluster.nodes.iter().any(|node| node.id == report.node_id),
                "the machine belongs to another cluster. Remove it from there with `swarm --host {address} leave`"
            ),
            SetupGoal::Init => ensure!(
                report.is_manager,
                "the machine is a worker of a cluster. Name a manager of this cluster"
            ),
        }
        return Ok(report);
    }
    if server.clock_skew > CLOCK_SKEW_MAX {
        report.problems.push(format!(
            "the clock differs from the clock of this computer by {} s. Synchronize it with `timedatectl set-ntp true`",
            server.clock_skew.as_secs()
        ));
    }
    if let SetupGoal::Join(cluster) = goal
        && cluster.version.to_string() != report.version
    {
        report.problems.push(format!(
            "Swarm {} is installed, but the cluster has version {}. Remove it with `swarm uninstall {address}`",
            report.version, cluster.version
        ));
    }
    ensure!(report.problems.is_empty(), report.problems.join(&format!("\n{address}: ")));
    Ok(report)
}

fn ask_for_consent(
    machines: &[&CheckedServer],
    has_consent: bool,
    progress: &SetupProgress,
) -> anyhow::Result<()> {
    let mut text = String::new();
    for CheckedServer { server, report } in machines {
        text.extend(report.changes.iter().map(|change| format!("\n  {}: {change}", server.address.host)));
    }
    if text.is_empty() {
        return Ok(());
    }
    note(&format!("The installation needs these changes:{text}"));
    progress.0.replace(ProgressDisplay::on_stderr()); // continues below the question
    if has_consent || (std::io::stdin().is_terminal() && prompt::confirm()?) {
        return Ok(());
    }
    Err(CommandFailure::usage("nothing was changed. Accept the changes with --yes, or make them yourself")
        .into())
}

impl SetupProgress {
    pub fn new() -> Self {
        Self(RefCell::new(ProgressDisplay::on_stderr()))
    }

    pub fn show(&self, machine: &CheckedServer, text: &str) {
        self.0.borrow_mut().show(vec![ProgressLine::new(machine.server.address.to_string(), text)]);
    }

    /// Runs a step on all machines at the same time, and reports the errors of all of them.
    async fn on_all<'a, T, F: Future<Output = anyhow::Result<T>>>(
        &self,
        machines: impl IntoIterator<Item = &'a CheckedServer>,
        text: &str,
        step: impl Fn(&'a CheckedServer) -> F,
    ) -> anyhow::Result<Vec<T>> {
        let run = async |machine: &'a CheckedServer| {
            self.show(machine, text);
            step(machine).await.with_context(|| machine.server.address.to_string())
        };
        let mut values = Vec::new();
        let mut errors = Vec::new();
        for result in join_all(machines.into_iter().map(&run)).await {
            match result {
                Ok(value) => values.push(value),
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors).map(|()| values)
    }
}
