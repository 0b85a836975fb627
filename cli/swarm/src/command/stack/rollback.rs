//! `swarm stack rollback`: restores an earlier revision of a stack.

use model::engine_api::stack::StackRollbackRequest;

use super::files::stack_name;
use super::{changes, confirm, git, path, wait};
use crate::client::ApiClient;
use crate::command::service::flags::wait::WaitFlags;

/// Restore an earlier revision of a stack
///
/// Restores the services and networks of the revision, and the versions of its secrets and configs, without canary steps.
/// Rotated secrets keep their value. Without --to, the stack returns to the last revision before the current one that has
/// worked, and a second rollback reverts the first one. Use `swarm stack history` to list the revisions.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack rollback
  swarm stack rollback --to 3 --dry-run shop")]
pub struct Args {
    /// Name of the stack [default: the stack of the Compose file in this directory]
    pub stack: Option<String>,

    /// Number of the revision to restore
    #[arg(long, value_name = "NUMBER")]
    pub to: Option<u64>,

    /// Show what would change, but change nothing
    #[arg(long)]
    pub dry_run: bool,

    /// Do not ask before removing labels that a command has set, or restoring a revision that has never worked
    #[arg(short, long)]
    pub yes: bool,

    #[command(flatten)]
    pub wait: WaitFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let stack = stack_name(args.stack)?;
    let result = confirm::send(&stack, args.yes || args.dry_run, async |ask| {
        let request = StackRollbackRequest {
            revision: args.to,
            person: git::person(".".as_ref()),
            dry_run: args.dry_run,
            ask,
        };
        Ok(client.post_for(&format!("{}/rollback", path(&stack)), &request).await?)
    });
    let result = result.await?;
    if args.dry_run {
        return Ok(changes::print_plan(&stack, &result)?);
    }
    changes::print_changes(&stack, &result)?;
    wait::wait(client, &args.wait, &stack, &result, None).await
}
