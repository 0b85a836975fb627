//! `swarm stack rm`: removes stacks, but keeps their volumes.

use std::collections::BTreeSet;

use model::engine_api::service::Service;
use model::engine_api::stack::StackResult;

use super::files::stack_name;
use super::{changes, member_filter, path};
use crate::client::ApiClient;
use crate::exit::{ExitReason, join_errors};
use crate::output::{note, print};
use crate::parse::filter::with_filters;

/// Remove one or more stacks
///
/// Removes the services, networks, secrets, configs and the history of each stack. Volumes are kept, because they
/// contain data.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack rm
  swarm stack rm shop blog")]
pub struct Args {
    /// Names of the stacks [default: the stack of the Compose file in this directory]
    #[arg(value_name = "STACK")]
    pub stacks: Vec<String>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let stacks = if args.stacks.is_empty() { vec![stack_name(None)?] } else { args.stacks };
    let mut errors = Vec::new();
    for stack in stacks {
        if let Err(error) = remove(client, &stack).await {
            errors.push(error);
        }
    }
    join_errors(errors)
}

async fn remove(client: &ApiClient, stack: &str) -> anyhow::Result<()> {
    let services: Vec<Service> = client.get(&with_filters("/services", &[member_filter(stack)])).await?;
    let result: StackResult = match client.delete_for(&path(stack)).await {
        Ok(result) => result,
        // As in Docker, a missing stack is not an error, so that scripts can remove a stack that may not exist.
        Err(error) if error.exit() == ExitReason::NotFound => {
            note(&format!("Nothing found in stack: {stack}"));
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    if result.changes.is_empty() {
        // The stack had no more objects, for example because `docker stack rm` has removed them. Only its history was
        // left.
        print(&format!("Removing the history of stack {stack}\n"))?;
        return Ok(());
    }
    changes::print_changes(stack, &result)?;
    let volumes = volumes(&services);
    if !volumes.is_empty() {
        let volumes = Vec::from_iter(volumes).join(" ");
        note(&format!("Volumes are kept on their nodes. To delete them, use `swarm volume rm`: {volumes}"));
    }
    Ok(())
}

/// Returns the names of all volumes that the services use.
fn volumes(services: &[Service]) -> BTreeSet<&str> {
    let containers = services.iter().filter_map(|service| service.spec.task_template.container_spec.as_ref());
    let mounts = containers.flat_map(|container| &container.mounts);
    mounts
        .filter(|mount| mount.kind == "volume" && !mount.source.is_empty())
        .map(|mount| &*mount.source)
        .collect()
}
