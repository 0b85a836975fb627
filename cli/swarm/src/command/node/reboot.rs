//! `swarm node reboot`: asks the leader to restart machines one after the other, and shows the progress.

use std::time::Duration;

use anyhow::bail;
use model::engine_api::reboot::{RebootRequest, RebootState, RebootStatus};
use model::time::Clock;
use serde_json::Value;
use system::clock::SystemClock;

use super::resolve;
use crate::client::{ApiClient, escape};
use crate::command::edit::text;
use crate::output::{note, print_line};
use crate::polling::{StatePolling, unless_interrupted};
use crate::progress::show::{ProgressDisplay, ProgressLine};

const PATH: &str = "/swarm/x/reboot";
/// How long the command waits for a manager, whose machine may be rebooting.
const SILENCE_MAX: Duration = Duration::from_secs(20 * 60);

/// Reboot machines one after the other
///
/// Drains each node, reboots its machine, and waits until the cluster is healthy again. Stops at the first problem.
/// Tasks with data on the node pause during its reboot. The cluster continues without this command, which shows the
/// progress again if you run it without arguments.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm node reboot --all
  swarm node reboot node1 node2")]
pub struct Args {
    /// Hostnames, IDs or ID prefixes of the nodes, in the order of the reboots
    #[arg(value_name = "NODE", conflicts_with_all = ["all", "cancel"])]
    pub nodes: Vec<String>,

    /// Reboot all nodes: workers first, then the connected node, and nodes with a primary task last
    #[arg(long, conflicts_with = "cancel")]
    pub all: bool,

    /// Reboot no further node, and restore the availability of the current one
    #[arg(long)]
    pub cancel: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if args.cancel {
        client.delete(PATH).await?;
        print_line("No further node is rebooted.")?;
        if client.get::<RebootStatus>(PATH).await?.state == RebootState::Running {
            note(
                "One machine has its order already. The cluster waits for it, as `swarm node reboot` shows.",
            );
        }
        return Ok(());
    }
    if args.all || !args.nodes.is_empty() {
        start(args, client).await?;
    }
    unless_interrupted(wait(client), "swarm node reboot").await?
}

async fn start(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let me = resolve(client, "self").await?;
    let mut all: Vec<Value> = client.get("/nodes").await?;
    let managers = all.iter().filter(|node| is_manager(node)).count();
    if args.all {
        sort_for_reboot(&mut all, &client.get::<Vec<Value>>("/tasks").await?, &me);
    } else {
        all.clear();
        for name in &args.nodes {
            all.push(client.get(&format!("/nodes/{}", escape(&resolve(client, name).await?))).await?);
        }
    }
    let nodes: Vec<String> = all.iter().map(|node| text(node, &["ID"]).into()).collect();
    client.post(PATH, &RebootRequest { nodes: nodes.clone() }).await?;
    if managers < 3 && all.iter().any(is_manager) {
        note(
            "With fewer than three managers, the cluster accepts no changes while a manager reboots. Other nodes keep their tasks.",
        );
    }
    if nodes.contains(&me) {
        note(
            "The connected node reboots, too. If this command ends with it, `swarm node reboot` shows the result.",
        );
    }
    Ok(())
}

fn is_manager(node: &Value) -> bool {
    text(node, &["Spec", "Role"]) == "manager"
}

fn sort_for_reboot(nodes: &mut [Value], tasks: &[Value], connected: &str) {
    let primaries = tasks.iter().filter(|task| text(task, &["Status", "Role"]) == "primary");
    let with_primary: Vec<&str> = primaries.map(|task| text(task, &["NodeID"])).collect();
    nodes.sort_by_key(|node| {
        let id = text(node, &["ID"]);
        let hostname = text(node, &["Description", "Hostname"]).to_owned();
        (with_primary.contains(&id), id == connected, is_manager(node), hostname)
    });
}

async fn wait(client: &ApiClient) -> anyhow::Result<()> {
    let mut polling = StatePolling::new(None);
    let mut display = ProgressDisplay::on_stderr();
    let mut responded_at = SystemClock.monotonic();
    let mut nodes_max = 0;
    loop {
        match client.get::<RebootStatus>(PATH).await {
            Ok(RebootStatus { state, nodes, failure }) => {
                responded_at = SystemClock.monotonic();
                // A shorter list of nodes means that the reboot was cancelled, because a late --cancel removes the
                // remaining nodes.
                let state = if nodes.len() < nodes_max { RebootState::Cancelled } else { state };
                nodes_max = nodes.len();
                display.show(
                    nodes.into_iter().map(|node| ProgressLine::new(node.name, node.progress)).collect(),
                );
                match state {
                    RebootState::Running => {}
                    RebootState::Finished => return Ok(()),
                    RebootState::NotRequested => {
                        bail!("no reboot was requested: name the nodes, or use --all")
                    }
                    RebootState::Cancelled => bail!("the reboot was cancelled"),
                    RebootState::Failed => bail!(
                        "the reboot has stopped: {failure}. Check the cluster with `swarm doctor`, and then reboot the \
                         remaining nodes"
                    ),
                }
            }
            Err(error)
                if error.is_transient() && SystemClock.monotonic().since(responded_at) < SILENCE_MAX => {}
            Err(error) => return Err(error.into()),
        }
        polling.sleep(Duration::MAX).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn workers_reboot_first_and_primary_tasks_last() {
        let mut nodes =
            [("primary", "worker"), ("connected", "manager"), ("other", "manager"), ("standby", "worker")]
                .map(|(id, role)| json!({ "ID": id, "Spec": { "Role": role } }));
        let tasks = ["primary", "standby"].map(|role| json!({ "NodeID": role, "Status": { "Role": role } }));
        sort_for_reboot(&mut nodes, &tasks, "connected");
        assert_eq!(
            nodes.each_ref().map(|node| text(node, &["ID"])),
            ["standby", "other", "connected", "primary"]
        );
    }
}
