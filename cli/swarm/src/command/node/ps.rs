//! `swarm node ps`: lists the tasks of nodes.

use std::collections::BTreeMap;

use serde_json::Value;

use super::resolve;
use crate::client::{ApiClient, escape};
use crate::command::edit::text;
use crate::command::task_list::{self, TaskListFlags, TaskListOptions};
use crate::exit::join_errors;
use crate::output::print;
use crate::parse::filter::{FilterOption, with_filters};

/// List tasks running on one or more nodes, defaults to current node
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  id, name, label, selector, desired-state (running|shutdown|accepted)

Columns for --format:
  .ID .Name .Image .Node .DesiredState .CurrentState .Error .Ports

Examples:
  swarm node ps
  swarm node ps node1 --filter desired-state=running")]
pub struct Args {
    /// Hostnames, IDs or ID prefixes of the nodes
    #[arg(value_name = "self|NODE", default_value = "self")]
    pub nodes: Vec<String>,

    #[command(flatten)]
    pub list: TaskListFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors = Vec::new();
    // Maps task IDs to tasks, so that tasks are not repeated if the user names a node twice.
    let mut tasks: BTreeMap<String, Value> = BTreeMap::new();
    for reference in &args.nodes {
        match tasks_of(client, reference, &args.list.selector.and(&args.list.filters)).await {
            Ok(found) => tasks.extend(found.into_iter().map(|task| (text(&task, &["ID"]).to_owned(), task))),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() || !tasks.is_empty() {
        // As in Docker, `node ps` truncates the task IDs even with --quiet, unlike `service ps`.
        let shown = TaskListOptions { truncate: !args.list.output.no_trunc, ..args.list.options() };
        print(&task_list::show(client, tasks.into_values().collect(), shown).await?)?;
    }
    join_errors(errors)
}

async fn tasks_of(
    client: &ApiClient,
    reference: &str,
    filters: &[FilterOption],
) -> anyhow::Result<Vec<Value>> {
    let node = resolve(client, reference).await?;
    let node: Value = client.get(&format!("/nodes/{}", escape(&node))).await?;
    let mut filters = filters.to_vec();
    filters.push(FilterOption { key: "node".into(), value: text(&node, &["ID"]).into() });
    Ok(client.get(&with_filters("/tasks", &filters)).await?)
}
