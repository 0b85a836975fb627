//! `swarm task ls`: lists the tasks of all services.

use serde_json::Value;

use crate::client::ApiClient;
use crate::command::task_list::{self, TaskListFlags};
use crate::output::print;
use crate::parse::filter::with_filters;

/// List tasks
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  id, name, node, service, label, selector, desired-state (running|shutdown|accepted)

Columns for --format:
  .ID .Name .Image .Node .DesiredState .CurrentState .Error .Ports

Examples:
  swarm task ls --filter desired-state=running
  swarm task ls --filter node=self --filter service=web -q")]
pub struct Args {
    #[command(flatten)]
    pub list: TaskListFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let filters = args.list.filters(client).await?;
    let tasks: Vec<Value> = client.get(&with_filters("/tasks", &filters)).await?;
    print(&task_list::show(client, tasks, args.list.options()).await?)?;
    Ok(())
}
