//! `swarm stack logs`: prints the logs of all services of a stack.

use model::engine_api::service::Service;

use super::files::{service_of_project, stack_name};
use super::{member_filter, not_found};
use crate::client::{ApiClient, escape};
use crate::command::service::logs::{LogFlags, print_services};
use crate::parse::filter::with_filters;

/// Fetch the logs of all services in the stack
///
/// Each line starts with the name of its task and node. With --follow, the output includes new tasks, but not services
/// that are created later.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack logs -f --tail 10
  swarm stack logs web
  swarm stack logs --since 10m --timestamps shop")]
pub struct Args {
    /// Name of the stack, or a service of the Compose file in this directory [default: the stack of this file]
    pub stack: Option<String>,

    #[command(flatten)]
    pub flags: LogFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let stack = stack_name(args.stack)?;
    let mut services: Vec<Service> = client.get(&with_filters("/services", &[member_filter(&stack)])).await?;
    if services.is_empty()
        && let Some(name) = service_of_project(&stack)
    {
        services.push(client.get(&format!("/services/{}", escape(&name))).await?);
    }
    if services.is_empty() {
        return Err(not_found(&stack));
    }
    print_services(client, &args.flags, &services).await
}
