//! `swarm stack diff`: displays what a deployment would change.

use super::build::BuildMode;
use super::deploy::{CodeRequest, StackContentFlags};
use super::{changes, deploy};
use crate::client::ApiClient;

/// Show what a deployment would change
///
/// Lists the objects that `swarm stack deploy` would create, update and remove, and whether it would replace running
/// tasks. The output is empty if the stack is up to date.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack diff
  swarm stack diff --build                         # also detects changes in the source files of images
  swarm stack diff -c compose.yaml -c compose.prod.yaml --prune shop")]
pub struct Args {
    /// Name of the stack [default: `name` in the Compose file, or the current directory]
    pub stack: Option<String>,

    #[command(flatten)]
    pub content: StackContentFlags,

    /// Detect changes in the source files of images, by building the images without their names
    #[arg(long)]
    pub build: bool,

    /// Show the values of changed variables, which can be passwords
    #[arg(long)]
    pub show_values: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let build = if args.build { CodeRequest::Build(BuildMode::Compare) } else { CodeRequest::Keep };
    let options =
        deploy::SendOptions { dry_run: true, build, shows_values: args.show_values, ..Default::default() };
    let (stack, result) = deploy::send(client, &args.content, args.stack, options).await?;
    Ok(changes::print_plan(&stack, &result)?)
}
