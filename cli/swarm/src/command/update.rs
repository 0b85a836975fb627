//! `swarm update`: changes the settings of the cluster.

use super::cluster_flags::{ClusterFlags, member, member_or_null};
use super::edit::{self, KeysToRotate};
use super::init::unlock_text;
use crate::client::ApiClient;
use crate::output::{print, print_line};

/// Update the cluster
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm update --cert-expiry 720h
  swarm update --autolock=true          # displays the key that unlocks managers after a restart
  swarm update --liveness wan --task-history-limit 2")]
pub struct Args {
    /// Change manager autolocking setting
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false")]
    pub autolock: Option<bool>,

    #[command(flatten)]
    pub cluster: ClusterFlags,
}

impl Args {
    /// Returns `true` if no option was given. The command then prints its help instead of sending a request.
    pub fn is_empty(&self) -> bool {
        self.autolock.is_none() && !self.cluster.is_any_given()
    }
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    const AUTOLOCK: [&str; 2] = ["EncryptionConfig", "AutoLockManagers"];
    let before = edit::cluster(client, KeysToRotate::default(), |spec| {
        if let Some(autolock) = args.autolock {
            *member(spec, &AUTOLOCK) = autolock.into();
        }
        args.cluster.apply(spec);
    })
    .await?;
    print_line("Swarm updated.")?;
    // As in Docker, the unlock key is displayed only if this command has enabled autolocking.
    let was_locked = member_or_null(&before, &["Spec"]).pointer("/EncryptionConfig/AutoLockManagers");
    if args.autolock == Some(true) && was_locked.and_then(serde_json::Value::as_bool) != Some(true) {
        print(&unlock_text(client).await?)?;
    }
    Ok(())
}
