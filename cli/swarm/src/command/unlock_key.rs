//! `swarm unlock-key`: displays or rotates the key that unlocks managers.

use model::engine_api::swarm::UnlockKey;
use serde_json::Value;

use super::cluster_flags::member_or_null;
use super::edit::{self, KeysToRotate};
use super::init::unlock_text;
use crate::client::ApiClient;
use crate::output::{print, print_line};

/// Manage the unlock key
///
/// Keep the previous key after a rotation: managers that were down during the rotation still require it.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm unlock-key
  swarm unlock-key -q
  swarm unlock-key --rotate")]
pub struct Args {
    /// Rotate unlock key
    #[arg(long)]
    pub rotate: bool,

    /// Only display the key
    #[arg(short, long)]
    pub quiet: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if args.rotate {
        let swarm: Value = client.get("/swarm").await?;
        let locks = member_or_null(&swarm, &["Spec", "EncryptionConfig", "AutoLockManagers"]).as_bool();
        anyhow::ensure!(locks == Some(true), "cannot rotate because autolock is not turned on");
        edit::cluster(client, KeysToRotate { unlock_key: true, ..KeysToRotate::default() }, |_| {}).await?;
        if !args.quiet {
            print("Successfully rotated manager unlock key.\n\n")?;
        }
    }
    let key: UnlockKey = client.get("/swarm/unlockkey").await?;
    anyhow::ensure!(!key.unlock_key.is_empty(), "no unlock key is set");
    if args.quiet {
        print_line(&key.unlock_key)?;
        return Ok(());
    }
    print(&unlock_text(client).await?)?;
    Ok(())
}
