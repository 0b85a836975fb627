//! `swarm notify`: manages the targets to which the cluster sends its problems.

use clap::Subcommand;
use model::engine_api::notification::{NotificationTargetRequest, NotificationTargetSummary};
use model::object::sensitive::Sensitive;
use model::object::volume::is_volume_name;
use serde_json::{Value, json};

use crate::client::ApiClient;
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::output::listing::{ListFlags, Listing};
use crate::output::{note, print, print_line};
use crate::prompt;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Add(AddTargetArgs),
    /// List the targets
    #[command(visible_alias = "list")]
    Ls(ListTargetsArgs),
    /// Send a sample message
    Test {
        /// Names of the targets [default: all targets]
        #[arg(value_name = "NAME", value_parser = target_name)]
        names: Vec<String>,
    },
    /// Remove one or more targets
    #[command(visible_alias = "remove")]
    Rm {
        /// Names of the targets
        #[arg(value_name = "NAME", required = true, value_parser = target_name)]
        names: Vec<String>,
    },
}

/// Send the problems of the cluster to a URL
///
/// The target gets a message when a problem of `swarm doctor` begins, and when it ends. A heartbeat gets a request every
/// minute instead, so that an external service notices if the whole cluster fails. See `swarm help production`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm notify add https://ntfy.sh/my-secret-topic
  swarm notify add --type slack --deployments - < webhook-url.txt
  swarm notify add --type heartbeat https://status.example.com/ping/7f3a")]
pub struct AddTargetArgs {
    /// URL of the target, or - to read it from standard input, which keeps it out of the list of processes
    pub url: String,

    /// Format of the requests [default: recognized from the URL, or json]
    #[arg(long = "type", value_name = "TYPE", value_parser = ["json", "slack", "ntfy", "heartbeat"])]
    pub format: Option<String>,

    /// Name of the target [default: its type]
    #[arg(long)]
    pub name: Option<String>,

    /// Also send completed deployments, and rollouts that wait for a user
    #[arg(long)]
    pub deployments: bool,
}

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Name .Type .Host .Deployments .Waiting .Error")]
pub struct ListTargetsArgs {
    #[command(flatten)]
    pub list: ListFlags,

    /// Print names only
    #[arg(short, long)]
    pub quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Name", "NAME"),
        ("Type", "TYPE"),
        ("Host", "HOST"),
        ("Deployments", "DEPLOYMENTS"),
        ("Waiting", "WAITING"),
        ("Error", "ERROR"),
    ],
    table: "{{.Name}}\t{{.Type}}\t{{.Host}}\t{{.Deployments}}\t{{.Waiting}}\t{{.Error}}",
};

const PATH: &str = "/swarm/x/notifications";

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Add(args) => add(args, client).await,
        Command::Ls(args) => {
            let targets: Vec<NotificationTargetSummary> = client.get(PATH).await?;
            let rows: Vec<Value> = targets.iter().map(row).collect();
            Ok(print(&LISTING.show(&args.list, args.quiet, &rows)?)?)
        }
        Command::Test { names } => test(names, client).await,
        Command::Rm { names } => {
            let mut errors = Vec::new();
            for name in names {
                match client.delete(&format!("{PATH}/{name}")).await {
                    Ok(()) => print_line(&name)?,
                    Err(error) => errors.push(error.into()),
                }
            }
            join_errors(errors)
        }
    }
}

/// Rejects a URL, because the audit log records the name.
fn target_name(text: &str) -> Result<String, &'static str> {
    is_volume_name(text).then(|| text.into()).ok_or("expected a name from `swarm notify ls`")
}

async fn add(args: AddTargetArgs, client: &ApiClient) -> anyhow::Result<()> {
    let url = if args.url == "-" { prompt::read_secret("URL: ")? } else { Sensitive::new(args.url) };
    let request = NotificationTargetRequest {
        name: args.name.unwrap_or_default(),
        url: Some(url),
        format: args.format.unwrap_or_default(),
        deployments: args.deployments,
    };
    let target: NotificationTargetSummary = client.post_for(PATH, &request).await?;
    print_line(&format!("Added the target {} with the type {}", target.name, target.format))?;
    if let Some(key) = &target.signing_key {
        print_line(&format!("Key of its signatures, which is only displayed once: {}", key.reveal()))?;
    }
    note(&client.options.add_to_text(&format!("Send a sample with `swarm notify test {}`.", target.name)));
    Ok(())
}

async fn test(mut names: Vec<String>, client: &ApiClient) -> anyhow::Result<()> {
    if names.is_empty() {
        let targets: Vec<NotificationTargetSummary> = client.get(PATH).await?;
        names = targets.into_iter().map(|target| target.name).collect();
    }
    if names.is_empty() {
        let text = "the cluster has no targets. Add one with `swarm notify add URL`";
        return Err(CommandFailure::new(ExitReason::NotFound, text).into());
    }
    let mut errors = Vec::new();
    for name in names {
        match client.post_empty(&format!("{PATH}/{name}/test")).await {
            Ok(()) => print_line(&format!("Sent a sample to {name}"))?,
            Err(error) => errors.push(error.into()),
        }
    }
    join_errors(errors)
}

fn row(target: &NotificationTargetSummary) -> Value {
    json!({
        "Name": target.name, "Type": target.format, "Host": target.host,
        "Deployments": target.deployments.to_string(), "Waiting": target.waiting.to_string(), "Error": target.error,
    })
}
