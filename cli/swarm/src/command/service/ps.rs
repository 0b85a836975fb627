//! `swarm service ps`: lists the tasks of services, and the causes why the services do not work.

use serde_json::Value;

use super::explain;
use crate::client::ApiClient;
use crate::command::edit::text;
use crate::command::task_list::{self, TaskListFlags};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::print;
use crate::parse::filter::{FilterOption, with_filters};

/// List the tasks of one or more services
///
/// Earlier tasks are indented below the task that replaced them. If a service does not work, the causes are printed to
/// STDERR, with the next command to run.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  id, name, node, label, selector, desired-state (running|shutdown|accepted)

Columns for --format:
  .ID .Name .Image .Node .DesiredState .CurrentState .Error .Ports

Examples:
  swarm service ps web
  swarm service ps --no-trunc --filter desired-state=running web
  swarm service ps --filter node=self --format '{{.Name}} {{.CurrentState}}' web api")]
pub struct Args {
    /// Names, IDs or ID prefixes of the services
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,

    #[command(flatten)]
    pub list: TaskListFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let (ids, missing) = find_services(client, &args.services).await?;
    let missing =
        (!missing.is_empty()).then(|| CommandFailure::new(ExitReason::NotFound, missing.join("\n")));
    if ids.is_empty() {
        return missing.map_or(Ok(()), |missing| Err(missing.into()));
    }
    let mut filters = args.list.filters(client).await?;
    filters.extend(ids.iter().map(|id| FilterOption { key: "service".into(), value: id.clone() }));
    let tasks: Vec<Value> = client.get(&with_filters("/tasks", &filters)).await?;
    print(&task_list::show(client, tasks, args.list.options()).await?)?;
    if args.list.is_default_table() {
        explain::print_failures(client, &ids).await;
    }
    missing.map_or(Ok(()), |missing| Err(missing.into()))
}

/// Returns the IDs of the referenced services, and an error message for each service that does not exist.
async fn find_services(
    client: &ApiClient,
    references: &[String],
) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let request = async |key: &str| {
        let filters: Vec<FilterOption> = references
            .iter()
            .map(|reference| FilterOption { key: key.into(), value: reference.clone() })
            .collect();
        client.get::<Vec<Value>>(&with_filters("/services", &filters)).await
    };
    let by_id = request("id").await?;
    let by_name = request("name").await?;
    let mut ids = Vec::new();
    let mut missing = Vec::new();
    for reference in references {
        let exact_id = by_id.iter().find(|service| text(service, &["ID"]) == reference);
        let exact =
            exact_id.or_else(|| by_name.iter().find(|service| text(service, &["Spec", "Name"]) == reference));
        let mut starting =
            by_id.iter().filter(|service| text(service, &["ID"]).starts_with(reference.as_str()));
        match (exact, starting.next(), starting.next()) {
            (Some(service), ..) | (None, Some(service), None) => ids.push(text(service, &["ID"]).to_owned()),
            (None, Some(_), Some(_)) => {
                let error = format!("multiple services found with provided prefix: {reference}");
                return Err(CommandFailure::new(ExitReason::Failed, error).into());
            }
            (None, None, _) => missing.push(format!("no such service: {reference}")),
        }
    }
    Ok((ids, missing))
}
