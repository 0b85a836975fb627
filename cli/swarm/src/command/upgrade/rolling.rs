//! Changes the program of one node after the other, and stops at the first problem.
//!
//! Each node completes or reverts its own step without the client. The nodes also have the progress, so the same command
//! continues after an interruption.

use std::io::{Cursor, Stderr};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use install::Version;
use model::engine_api::node::Node;
use model::engine_api::problem::{Problem, ProblemSeverity};
use model::engine_api::program::{ProgramStatus, ProgramSwitch};
use model::foreign_text;
use model::object::{NodeAvailability, NodeState};
use serde_json::Value;

use super::plan::{self, NodeProgram, UpgradeStep};
use crate::client::{ApiClient, escape};
use crate::exit::ExitReason;
use crate::output::{note, print_line};
use crate::polling::StatePolling;
use crate::progress::show::{ProgressDisplay, ProgressLine};
use crate::releases::Releases;

/// Includes a return to the old program, a reboot, or a user who unlocks a manager.
const SWITCH_WAIT: Duration = Duration::from_secs(15 * 60);
/// Time after the restart of a node in which new problems of the cluster must end.
const RECOVERY_WAIT: Duration = Duration::from_secs(120);
const POLL_PERIOD: Duration = Duration::from_secs(1);
const NAME_CHARS_MAX: usize = 64;

pub async fn upgrade(client: &ApiClient, requested: Option<Version>) -> anyhow::Result<()> {
    let mut releases = Releases::fetch().await?;
    let to = requested.clone().map_or_else(|| releases.newest(), Ok)?;
    let (nodes, failures) =
        programs(client, |node| node.spec.availability() == Some(NodeAvailability::Drain)).await?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    let mut steps = plan::upgrade(&nodes, &to, requested.is_some())?;
    // Download and verify all release files first, so that a missing or damaged file cannot stop the upgrade halfway.
    for step in &steps {
        for version in step.uploads() {
            releases.file(version, &step.node.status.file_suffix).await?;
        }
    }
    let known = errors(client).await?;
    for Problem { object, summary, .. } in known.iter().filter(|_| !steps.is_empty()) {
        note(&format!(
            "The upgrade ignores {} {}, which already has a problem: {summary}",
            object.kind, object.name
        ));
    }
    let mut display = begin(client, &steps).await?;
    while let Some(step) = next(client, &mut steps).await? {
        let run = async {
            for version in step.uploads() {
                show(&mut display, &step, &format!("receiving {version}"));
                let body = releases.upload_body(version, &step.node.status.file_suffix).await?;
                client.upload::<Value>(&path(&step.node.id), &[], Box::new(Cursor::new(body))).await?;
            }
            switch(client, &step, &mut display).await?;
            wait_for_recovery(client, &known).await
        };
        run.await.map_err(|error| {
            anyhow!(
                "the upgrade has stopped at node {}: {error:#}\nContinue with the same command, or return with `swarm \
                 upgrade --undo`.",
                step.node.name
            )
        })?;
    }
    print_line(&format!("All nodes that are ready have version {to}."))?;
    if install::version() < to && client.endpoint().socket().is_none() {
        note(&format!(
            "This client still has version {}. Upgrade it with `install.sh --client`.",
            install::version()
        ));
    }
    Ok(())
}

/// Ignores the problems of the cluster, because the new version may cause them. Needs no download.
pub async fn undo(client: &ApiClient) -> anyhow::Result<()> {
    let (nodes, failures) = programs(client, |_| true).await?;
    for failure in &failures {
        note(failure);
    }
    let (mut steps, staying) = plan::undo(&nodes)?;
    let mut display = begin(client, &steps).await?;
    while let Some(step) = next(client, &mut steps).await? {
        let switched = switch(client, &step, &mut display).await;
        switched.with_context(|| format!("cannot undo the upgrade of node {}", step.node.name))?;
    }
    let names: Vec<&str> = staying.iter().map(|node| node.name.as_str()).collect();
    ensure!(
        names.is_empty(),
        "cannot undo the upgrade of {}: either it is finished, or these nodes were installed with the new version. See \
         `swarm help operating`",
        names.join(", ")
    );
    ensure!(
        failures.is_empty(),
        "undid the upgrade only on the nodes that responded. Repeat this command for the others"
    );
    Ok(print_line("Undid the upgrade on all nodes that are ready.")?)
}

/// Queries all nodes that are ready, and also returns a message for each query that has failed. Other nodes are an error
/// unless `may_be_off` accepts them.
async fn programs(
    client: &ApiClient,
    may_be_off: fn(&Node) -> bool,
) -> anyhow::Result<(Vec<NodeProgram>, Vec<String>)> {
    let mut programs = Vec::new();
    let mut failures = Vec::new();
    for node in client.get_with_retries::<Vec<Node>>("/nodes").await? {
        let name = foreign_text::clean(&node.description.hostname, NAME_CHARS_MAX);
        if node.status.state != NodeState::Ready {
            ensure!(
                may_be_off(&node),
                "node {name} is not ready. Start it, remove it with `swarm node rm {name}`, or leave it out with `swarm \
                 node update --availability drain {name}`"
            );
            note(&format!(
                "Node {name} is not ready, and keeps its version. Repeat this command when it is back."
            ));
            continue;
        }
        match program(client, node.id, &name).await {
            Ok(program) => programs.push(program),
            Err(error) => failures.push(format!("cannot read the version of node {name}: {error:#}")),
        }
    }
    Ok((programs, failures))
}

async fn program(client: &ApiClient, id: String, name: &str) -> anyhow::Result<NodeProgram> {
    let mut status: ProgramStatus = client.get_with_retries(&path(&id)).await?;
    if is_switching(&status) {
        note(&format!("Waiting for node {name}, which is changing its version."));
        status = wait_for_switch(client, &id).await?;
    }
    Ok(NodeProgram { id, name: name.into(), version: status.version.parse()?, status })
}

async fn begin(client: &ApiClient, steps: &[UpgradeStep]) -> anyhow::Result<ProgressDisplay<Stderr>> {
    let swarm: Value = client.get_with_retries("/swarm").await?;
    if !steps.is_empty() && swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] == true {
        note("Each manager is locked after its restart. Run `swarm unlock` on it, while this command waits.");
    }
    Ok(ProgressDisplay::on_stderr())
}

async fn next(client: &ApiClient, steps: &mut Vec<UpgradeStep>) -> anyhow::Result<Option<UpgradeStep>> {
    Ok(plan::take_next(steps, &client.get_with_retries::<Vec<Node>>("/nodes").await?))
}

async fn switch(
    client: &ApiClient,
    step: &UpgradeStep,
    display: &mut ProgressDisplay<Stderr>,
) -> anyhow::Result<()> {
    let UpgradeStep { node, to } = step;
    client.post_empty(&format!("{}?switch={}", path(&node.id), escape(&to.to_string()))).await?;
    show(display, step, &format!("restarting with {to}"));
    let status = wait_for_switch(client, &node.id).await?;
    if status.version != to.to_string() {
        show(display, step, "failed");
        bail!(
            "the node has returned to version {}, because {}. See `journalctl --unit swarm` on the node",
            status.version,
            status.last_switch.unwrap_or_default().failure
        );
    }
    show(display, step, &format!("changed from {} to {to}", node.version));
    Ok(())
}

/// Tolerates errors, because the node restarts, and the connected manager can be this node.
async fn wait_for_switch(client: &ApiClient, node: &str) -> anyhow::Result<ProgramStatus> {
    let polling = StatePolling::new(Some(SWITCH_WAIT));
    loop {
        tokio::time::sleep(POLL_PERIOD).await;
        match client.get(&path(node)).await {
            Ok(status) if !is_switching(&status) => return Ok(status),
            Err(error) if error.exit() == ExitReason::NotFound => return Err(error.into()),
            response if polling.time_left() == Some(Duration::ZERO) => {
                response.context("the node has not responded after its restart")?;
                bail!(
                    "the node has not completed the change. See `journalctl --unit swarm-upgrade` on the node"
                );
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// Waits until only objects have errors that already had errors before the upgrade.
async fn wait_for_recovery(client: &ApiClient, known: &[Problem]) -> anyhow::Result<()> {
    let polling = StatePolling::new(Some(RECOVERY_WAIT));
    let is_new = |problem: &Problem| known.iter().all(|old| old.object != problem.object);
    while let Some(Problem { object, summary, .. }) = errors(client).await?.into_iter().find(is_new) {
        ensure!(
            polling.time_left() != Some(Duration::ZERO),
            "{} {} has a new problem: {summary}. See `swarm doctor`",
            object.kind,
            object.name
        );
        tokio::time::sleep(POLL_PERIOD).await;
    }
    Ok(())
}

async fn errors(client: &ApiClient) -> anyhow::Result<Vec<Problem>> {
    let mut problems: Vec<Problem> = client.get_with_retries("/swarm/x/problems").await?;
    // Any visitor can make requests fail, and must not be able to stop an upgrade.
    problems.retain(|problem| {
        !problem.known && !matches!(&*problem.kind, "requests-failing" | "connections-refused")
    });
    problems.retain(|problem| problem.severity == ProblemSeverity::Error);
    Ok(problems)
}

fn is_switching(status: &ProgramStatus) -> bool {
    status.last_switch.as_ref().is_some_and(ProgramSwitch::is_in_progress)
}

fn show(display: &mut ProgressDisplay<Stderr>, step: &UpgradeStep, text: &str) {
    display.show(vec![ProgressLine::new(&step.node.name, text)]);
}

fn path(node: &str) -> String {
    format!("/swarm/x/nodes/{}/program", escape(node))
}
