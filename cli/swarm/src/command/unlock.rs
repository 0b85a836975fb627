//! `swarm unlock`: unlocks this manager after a restart.

use model::engine_api::swarm::UnlockKey;
use model::engine_api::system::{LocalNodeState, SwarmInfo};
use serde_json::Value;

use super::cluster_flags::member_or_null;
use crate::client::ApiClient;
use crate::prompt;

/// Unlock a manager
///
/// Reads the unlock key from the terminal or from a pipe. Run `swarm unlock-key` on an unlocked manager to display the
/// key. A manager that was down while the key was rotated still requires the previous key.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm unlock
  pass show swarm/unlock-key | swarm unlock")]
pub struct Args {}

pub async fn run(_: Args, client: &ApiClient) -> anyhow::Result<()> {
    let info: Value = client.get("/info").await?;
    let swarm: SwarmInfo =
        serde_json::from_value(member_or_null(&info, &["Swarm"]).clone()).unwrap_or_default();
    match swarm.local_node_state {
        Some(LocalNodeState::Inactive) => anyhow::bail!("error: this node is not part of a swarm"),
        // A daemon that has just started reports `pending` until it has read its state from disk. The request waits for
        // this.
        Some(LocalNodeState::Locked) | Some(LocalNodeState::Pending) => {}
        _ => anyhow::bail!("error: swarm is not locked"),
    }
    let key = prompt::read_secret("Enter unlock key: ")?;
    client.post("/swarm/unlock", &UnlockKey { unlock_key: key.reveal().into() }).await?;
    Ok(())
}
