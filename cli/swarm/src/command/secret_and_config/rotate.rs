//! `swarm secret rotate` and `swarm config rotate`: replace the value of a secret or config, and wait until the
//! services that use it are updated.

use std::collections::BTreeSet;
use std::time::Duration;

use model::engine_api::payload::{PayloadVersion, RotateRequest, Rotated};
use model::object::PayloadKind;
use model::time::Clock;
use system::clock::SystemClock;

use super::data::{self, DataArgs};
use super::path;
use crate::client::{ApiClient, escape};
use crate::command::service;
use crate::command::service::flags::wait::WaitFlags;
use crate::exit::join_errors;
use crate::output::{note, print_line};
use crate::progress::WaitPurpose;

/// How long tasks with an old value can take to stop after all services have converged.
const OLD_TASKS_WAIT: Duration = Duration::from_secs(15);
const OLD_TASKS_PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name, ID or ID prefix of the secret or config
    pub name: String,

    #[command(flatten)]
    pub data: DataArgs,

    #[command(flatten)]
    pub wait: WaitFlags,
}

pub async fn run(args: Args, kind: PayloadKind, client: &ApiClient) -> anyhow::Result<()> {
    let Some(data) = args.data.read()? else { return Err(data::missing_value()) };
    let path = format!("/swarm/x/{}/{}/rotate", path(kind), escape(&args.name));
    let rotated: Rotated = client.post_for(&path, &RotateRequest { data: Some(data) }).await?;
    print_line(&args.name)?;
    let names: Vec<&str> = rotated.services.iter().map(|service| service.name.as_str()).collect();
    if !args.wait.quiet {
        let services = if names.is_empty() { "none".into() } else { names.join(", ") };
        note(&format!(
            "{kind} {} is now at version {}. Services to update: {services}",
            args.name, rotated.version
        ));
    }
    let mut errors = Vec::new();
    for rolling in &rotated.services {
        if args.wait.waits() && !args.wait.quiet && names.len() > 1 {
            note(&format!("{}:", rolling.name));
        }
        // If the update of one service fails, the command still waits for the other services.
        if let Err(error) =
            service::wait_until_converged(client, &args.wait, &rolling.id, WaitPurpose::Apply).await
        {
            errors.push(error.context(format!("service {}", rolling.name)));
        }
    }
    join_errors(errors)?;
    if args.wait.waits() { check_old_tasks(client, kind, &args.name, rotated.version).await } else { Ok(()) }
}

/// Returns an error if tasks still have an older value, such as the tasks of a job, or those on a node that is down.
async fn check_old_tasks(
    client: &ApiClient,
    kind: PayloadKind,
    name: &str,
    newest: u64,
) -> anyhow::Result<()> {
    let start = SystemClock.monotonic();
    loop {
        let versions: Vec<PayloadVersion> =
            client.get(&format!("/swarm/x/{}/{}/history", path(kind), escape(name))).await?;
        let old = versions.iter().filter(|version| version.number < newest);
        let services: BTreeSet<&str> =
            old.flat_map(|version| &version.services_of_tasks).map(String::as_str).collect();
        let Some(first) = services.first() else { return Ok(()) };
        if SystemClock.monotonic().since(start) >= OLD_TASKS_WAIT {
            anyhow::bail!(
                "tasks of {} still have an old value of the {kind} {name}. List them with `swarm service ps {first}`",
                Vec::from_iter(services.iter().copied()).join(", ")
            );
        }
        tokio::time::sleep(OLD_TASKS_PAUSE).await;
    }
}
