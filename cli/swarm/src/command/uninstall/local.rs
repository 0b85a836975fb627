//! Checks that the cluster can do without this machine, leaves the cluster, and removes the installation.
//!
//! The program is removed last, so that the command can be repeated after an interruption.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::leftovers;
use install::layout::{self, InstallMethod};
use install::lock::InstallationLock;
use model::engine_api::node::{ManagerReachability, Node};
use model::engine_api::system::LocalNodeState;
use serde_json::Value;
use system::paths::{self, DaemonSocket};

use crate::client::ApiClient;
use crate::command::edit::{self, EditOutcome, text};
use crate::context::ssh::SYSTEM_SOCKET;
use crate::output::{print_line, print_text};
use crate::polling::StatePolling;

const DEMOTION_WAIT: Duration = Duration::from_secs(60);

pub async fn run(force: bool) -> anyhow::Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "only root can remove Swarm from this machine. For another machine, use `swarm uninstall ssh://USER@HOST`"
    );
    let _lock = InstallationLock::acquire();
    let state_dir = layout::setting("SWARM_STATE_DIR")?.map_or_else(paths::default_state_dir, PathBuf::from);
    let Some(method) = InstallMethod::of_this_machine() else { return undo_preparation(&state_dir) };
    let socket: DaemonSocket = layout::setting("SWARM_HOST")?.as_deref().unwrap_or(SYSTEM_SOCKET).parse()?;
    let engine = leftovers::engine(layout::setting("SWARM_ENGINE")?.as_deref())?;
    let client = ApiClient::new(socket);
    ensure!(
        force || !install::upgrade::is_supervised(),
        "an upgrade of this node is in progress. Wait for its end, or use --force"
    );
    let is_member = leftovers::is_member(&state_dir);
    if is_member && !force {
        let released = release(&client, &state_dir, engine.as_deref()).await;
        released.context("cannot remove Swarm without --force")?;
    }
    let node = leftovers::keep_node_id(&state_dir);
    if is_member {
        match client.post_empty("/swarm/leave?force=1").await {
            Err(error) if !force => return Err(error.into()),
            Ok(()) | Err(_) => {} // the next steps also work without the daemon
        }
    }
    layout::stop()?;
    let volumes = leftovers::volumes(&state_dir, engine.as_deref()).await;
    let kept_files =
        leftovers::remove_state(&state_dir, node, engine.as_deref().filter(|_| volumes.is_ok())).await?;
    layout::remove(method)?;

    let mut text = String::from("Removed Swarm.\n");
    match volumes {
        Ok(volumes) => text.extend(volumes.iter().map(|volume| format!("Kept the volume {}\n", volume.name))),
        Err(error) => {
            text += &format!(
                "Docker does not respond, so the containers and the network of the node remain, and all volumes: {error}\n"
            )
        }
    }
    text.extend(kept_files.iter().map(|path| format!("Kept {}\n", path.display())));
    print_text(&text)?;
    if let Some(node) = node {
        print_line(&format!(
            "If the cluster still exists, remove the node from its list: swarm node rm {node}"
        ))?;
    }
    Ok(())
}

/// Cleans up after an installation over SSH that has ended before it installed the first file.
fn undo_preparation(state_dir: &Path) -> anyhow::Result<()> {
    ensure!(
        Path::new(layout::SETUP_PROGRAM).exists(),
        "this machine has no installed node. For another machine, use `swarm uninstall ssh://USER@HOST`"
    );
    ensure!(
        !leftovers::is_member(state_dir),
        "Swarm is not installed, but the machine still belongs to a cluster. Install Swarm again, and repeat this command"
    );
    layout::remove_preparation()?;
    Ok(print_line("Removed an incomplete installation of Swarm.")?)
}

/// Returns an error if the cluster needs this node. Otherwise, gives up the role of a manager.
async fn release(client: &ApiClient, state_dir: &Path, engine: Option<&Path>) -> anyhow::Result<()> {
    let info: Value = match client.get("/info").await {
        Err(error) if error.is_unreachable() => {
            bail!("the daemon is stopped. Start it with `systemctl start swarm`")
        }
        info => info?,
    };
    let state = text(&info, &["Swarm", "LocalNodeState"]);
    ensure!(
        state.parse() == Ok(LocalNodeState::Active),
        "the state of this node is {state}. Check it with `swarm info`"
    );
    let me = text(&info, &["Swarm", "NodeID"]);
    if is_manager(&info) {
        check_quorum(&client.get::<Vec<Node>>("/nodes").await?, me)?;
    }
    let current =
        leftovers::current_data(state_dir, engine).await.context("cannot list the data of this node")?;
    ensure!(
        current.is_empty(),
        "this node has the only current copy of {}. Use `swarm volume move` or `swarm volume rm` first",
        current.join(", ")
    );
    if is_manager(&info) { demote(client, me).await } else { Ok(()) }
}

/// Also `true` if the manager on this node has stopped, for example because its disk is full.
fn is_manager(info: &Value) -> bool {
    let swarm = &info["Swarm"];
    let mut managers = swarm["RemoteManagers"].as_array().into_iter().flatten();
    swarm["ControlAvailable"] == true || managers.any(|manager| manager["NodeID"] == swarm["NodeID"])
}

fn check_quorum(nodes: &[Node], me: &str) -> anyhow::Result<()> {
    let others = || nodes.iter().filter(|node| node.id != me).filter_map(|node| node.manager_status.as_ref());
    let reachable = others().filter(|manager| manager.reachability == ManagerReachability::Reachable).count();
    match others().count() {
        0 => bail!(
            "this node is the last manager, so the cluster would be deleted. Use `swarm node promote` first"
        ),
        count if reachable <= count / 2 => bail!(
            "the managers would lose their quorum, because only {reachable} of the other {count} can be reached. Start or \
             demote the missing managers first"
        ),
        _ => Ok(()),
    }
}

/// The leader checks the quorum again, which matters if several managers are removed at the same time.
async fn demote(client: &ApiClient, me: &str) -> anyhow::Result<()> {
    let demote = |_: &Value, spec: &mut Value| {
        spec["Role"] = "worker".into();
        Ok(EditOutcome::Changed)
    };
    edit::node(client, me, demote).await?;
    let mut polling = StatePolling::new(Some(DEMOTION_WAIT));
    while is_manager(&client.get("/info").await?) {
        polling.pause(Duration::MAX, "the demotion of this manager").await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::engine_api::node::ManagerStatus;

    use super::*;

    #[test]
    fn remaining_managers_need_a_quorum() {
        let manager = |id: &str, reachability: ManagerReachability| {
            let status = ManagerStatus { reachability, ..Default::default() };
            Node { id: id.into(), manager_status: Some(status), ..Default::default() }
        };
        // other managers that are reachable and unreachable, whether this one may leave
        for (up, down, accepted) in [(0, 0, false), (1, 0, true), (1, 1, false), (2, 1, true), (2, 2, false)]
        {
            let mut nodes = vec![manager("me", ManagerReachability::Reachable), Node::default()];
            nodes.extend(vec![manager("up", ManagerReachability::Reachable); up]);
            nodes.extend(vec![manager("down", ManagerReachability::Unreachable); down]);
            assert_eq!(check_quorum(&nodes, "me").is_ok(), accepted, "{up} up, {down} down");
        }
    }
}
