//! `swarm stack rollback`: restores an earlier revision of a stack.

use common::engine_api::stack::{StackResult, StackRollbackRequest};

use super::files::stack_name;
use super::{changes, path, wait};
use crate::client::ApiClient;
use crate::command::service::flags::wait::WaitFlags;
use crate::progress::WaitPurpose;

/// Restore an earlier revision of a stack
///
/// Restores the services and networks of the revision, and the versions of its secrets and configs. Without --to, the
/// stack returns to the revision before the current one, and a second rollback reverts the first one. Revisions that
/// have failed are skipped. Use `swarm stack history` to list the revisions.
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

    #[command(flatten)]
    pub wait: WaitFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let stack = stack_name(args.stack)?;
    let request = StackRollbackRequest { revision: args.to, dry_run: args.dry_run };
    let result: StackResult = client.post_for(&format!("{}/rollback", path(&stack)), &request).await?;
    if args.dry_run {
        return Ok(changes::print_plan(&stack, &result)?);
    }
    changes::print_changes(&stack, &result)?;
    wait::wait(client, &args.wait, &stack, &result, WaitPurpose::RollBack).await
}
