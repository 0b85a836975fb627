//! `swarm stack ps`: lists the tasks of a stack, with their errors.

use std::collections::BTreeSet;

use serde_json::Value;

use super::files::stack_name;
use super::{member_filter, not_found};
use crate::client::ApiClient;
use crate::command::edit::text;
use crate::command::service::explain;
use crate::command::task_list::{self, TaskListFlags};
use crate::output::print;
use crate::parse::filter::with_filters;

/// List the tasks in the stack
///
/// Earlier tasks are indented below the task that replaced them. If tasks fail, the complete errors are printed to
/// STDERR, with the next command to run.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  id, name, node, service, label, selector, desired-state (running|shutdown|accepted)

Columns for --format:
  .ID .Name .Image .Node .DesiredState .CurrentState .Error .Ports

Examples:
  swarm stack ps
  swarm stack ps --no-trunc --filter desired-state=running shop")]
pub struct Args {
    /// Name of the stack [default: the stack of the Compose file in this directory]
    pub stack: Option<String>,

    #[command(flatten)]
    pub list: TaskListFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let stack = stack_name(args.stack)?;
    let mut filters = args.list.filters(client).await?;
    filters.push(member_filter(&stack));
    let tasks: Vec<Value> = client.get(&with_filters("/tasks", &filters)).await?;
    if tasks.is_empty() && args.list.filters.is_empty() && !args.list.selector.is_set() {
        return Err(not_found(&stack));
    }
    let services: BTreeSet<String> = tasks.iter().map(|task| text(task, &["ServiceID"]).to_owned()).collect();
    print(&task_list::show(client, tasks, args.list.options()).await?)?;
    if args.list.is_default_table() {
        explain::print_failures(client, &Vec::from_iter(services)).await;
    }
    Ok(())
}
