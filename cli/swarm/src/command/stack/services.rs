//! `swarm stack services`: lists the services of a stack.

use super::files::stack_name;
use super::{member_filter, not_found};
use crate::client::ApiClient;
use crate::command::selection::SelectorFlag;
use crate::command::service::ls;
use crate::output::listing::ListFlags;
use crate::parse::filter::FilterOption;

/// List the services in the stack
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  id, name, label, selector, mode (replicated|global|replicated-job|global-job), runtime

Columns for --format:
  .ID .Name .Mode .Replicas .Image .Ports

Examples:
  swarm stack services
  swarm stack services --format '{{.Name}}: {{.Replicas}}' shop")]
pub struct Args {
    /// Name of the stack [default: the stack of the Compose file in this directory]
    pub stack: Option<String>,

    /// Filter the output (same key: OR, different keys or labels: AND)
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<FilterOption>,

    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub list: ListFlags,

    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let stack = stack_name(args.stack)?;
    let mut filters = args.selector.and(&args.filters);
    let is_filtered = !filters.is_empty();
    filters.push(member_filter(&stack));
    let services = ls::request(client, &filters, args.quiet).await?;
    if services.is_empty() && !is_filtered {
        return Err(not_found(&stack));
    }
    ls::show(services, &args.list, args.quiet)
}
