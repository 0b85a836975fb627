//! `swarm service rollback`: returns a service to an earlier spec.

use std::cell::RefCell;

use serde_json::Value;

use super::convergence;
use super::flags::wait::WaitFlags;
use crate::client::ApiClient;
use crate::command::edit::{self, ServiceWrite};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{note, print_line};
use crate::progress::WaitPurpose;

/// Revert changes to a service's configuration
///
/// Without --to, the service returns to its previous specification, and a second rollback reverts the first one. Use
/// `swarm service history` to list the numbers of earlier specifications.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm service rollback web
  swarm service rollback --to 3 web")]
pub struct Args {
    /// Name, ID or ID prefix of the service
    pub service: String,

    /// Number of the specification to return to
    #[arg(long, value_name = "NUMBER")]
    pub to: Option<u64>,

    #[command(flatten)]
    pub wait: WaitFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    match args.to {
        None => roll_back_to_previous(client, &args.service, &args.wait).await,
        Some(number) => roll_back_to(client, &args.service, &number.to_string(), &args.wait).await,
    }
}

pub async fn roll_back_to_previous(
    client: &ApiClient,
    service: &str,
    wait: &WaitFlags,
) -> anyhow::Result<()> {
    roll_back_to(client, service, "previous", wait).await
}

/// Rolls a service back to the spec `which`: `previous` or a number. The API also requires a spec in the request, but
/// the daemon ignores it and restores the stored spec.
async fn roll_back_to(
    client: &ApiClient,
    service: &str,
    which: &str,
    wait: &WaitFlags,
) -> anyhow::Result<()> {
    let write = ServiceWrite { query: &format!("rollback={which}"), registry_auth: None };
    // Spec of the service at the first attempt. `edit::service` repeats the request if the service has changed in the
    // meantime. If another client has changed the spec, the rollback must then fail, because `previous` would now
    // select a different spec.
    let first = RefCell::new(None::<Value>);
    let unchanged = |spec: &mut Value| {
        if first.borrow_mut().get_or_insert_with(|| spec.clone()) != spec {
            let text = format!("service {service} was not rolled back: another client has changed it");
            return Err(CommandFailure::new(ExitReason::Conflict, text).into());
        }
        Ok(())
    };
    let (id, warnings) = edit::service(client, service, write, unchanged).await?;
    for warning in warnings {
        note(&warning);
    }
    print_line(service)?;
    convergence::wait(client, wait, &id, WaitPurpose::RollBack).await
}
