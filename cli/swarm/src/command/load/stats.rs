//! `swarm service stats` and `swarm node stats`: display the load like `docker stats`.

use std::time::Duration;

use model::engine_api::history::{UsageHistory, to_seconds};
use model::engine_api::service::Service;
use model::limits::LOAD_VIEW_PERIOD;
use model::time::Clock;
use serde_json::Value;
use system::clock::SystemClock;

use super::{NO_DATA, request_nodes, request_services, waiting_message};
use crate::client::{ApiClient, ClientError, escape};
use crate::command::node;
use crate::exit::{CommandFailure, ExitReason};
use crate::load_view::graph::graphs;
use crate::load_view::history;
use crate::load_view::rows::{LoadRow, LoadTable, fit_columns};
use crate::output::listing::{ListFlags, ListFormat};
use crate::output::live::{self, LiveOutput};
use crate::output::{note, print, terminal_width};
use crate::parse::moment;

/// How long `swarm service stats --no-stream` and similar commands wait if the leader is new and has no load data yet.
const LOAD_VIEW_WAIT_MAX: Duration = Duration::from_secs(15);

/// Display a live stream of resource usage
///
/// With a single service, the table has one row per task. On a terminal, graphs show the last ten minutes.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
As in `docker stats`, two busy processors are 200%. Only connections through the routing mesh are counted. FIRST BYTE is \
the mean time until a task responds.

Columns for --format:
  .ID .Name .Node .Tasks .CPUPerc .MemUsage .MemPerc .NetIO .Open .Connections .Failures .FirstByte
  .Requests .ClientErrors .Errors .Response
  .Requests .Errors .Response

Examples:
  swarm service stats
  swarm service stats web
  swarm service stats --since 24h web
  swarm service stats --no-stream --format 'table {{.Name}}\\t{{.CPUPerc}}' web api")]
pub struct ServiceArgs {
    /// Names, IDs or ID prefixes of the services [default: all services]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,

    /// Show the history since a timestamp or relative time (e.g. 24h), at most a week
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,

    #[command(flatten)]
    pub flags: StatsFlags,
}

/// Display a live stream of resource usage
///
/// With a single node, the table has one row per task. On a terminal, graphs show the last ten minutes.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
As in `docker stats`, two busy processors are 200%. Only connections through the routing mesh are counted. FIRST BYTE is \
the mean time until a task responds.

Columns for --format:
  .ID .Name .Node .CPUPerc .MemUsage .MemPerc .NetIO .Open .Connections .Failures .FirstByte

Examples:
  swarm node stats
  swarm node stats self
  swarm node stats --no-stream --format json")]
pub struct NodeArgs {
    /// Hostnames, IDs or ID prefixes of the nodes [default: all nodes]
    #[arg(value_name = "self|NODE")]
    pub nodes: Vec<String>,

    #[command(flatten)]
    pub flags: StatsFlags,
}

#[derive(Clone, Debug, clap::Args)]
pub struct StatsFlags {
    /// Disable streaming stats and only pull the first result
    #[arg(long)]
    pub no_stream: bool,

    #[command(flatten)]
    pub list: ListFlags,
}

pub async fn run_services(args: ServiceArgs, client: &ApiClient) -> anyhow::Result<()> {
    if let Some(since) = &args.since {
        return show_history(&args, since, client).await;
    }
    let request = async || request_services(client, &args.services).await;
    live::until_interrupted(show(&args.flags, request)).await
}

async fn show_history(args: &ServiceArgs, since: &str, client: &ApiClient) -> anyhow::Result<()> {
    let invalid = |text: String| CommandFailure::new(ExitReason::Usage, text);
    let is_json = match args.flags.list.format {
        ListFormat::Table => false,
        ListFormat::Json => true,
        ListFormat::TableOf(_) | ListFormat::Rows(_) => {
            return Err(invalid("--since supports no templates: use --format json".into()).into());
        }
    };
    let now = SystemClock.now();
    let since: f64 = moment::parse(since, now).map_err(invalid)?.parse()?;
    let seconds = to_seconds(now).saturating_sub(since as u64);
    let mut names = args.services.clone();
    if names.is_empty() {
        let services: Vec<Service> = client.get("/services").await?;
        names.extend(services.into_iter().map(|service| service.spec.name));
        names.sort();
    }
    let mut texts = Vec::new();
    for name in names {
        let path = format!("/swarm/x/history/services/{}?seconds={seconds}", escape(&name));
        let usage: UsageHistory = client.get(&path).await?;
        texts.push(if is_json { serde_json::to_string(&usage)? + "\n" } else { history::describe(&usage) });
    }
    Ok(print(&texts.join(if is_json { "" } else { "\n" }))?)
}

pub async fn run_nodes(args: NodeArgs, client: &ApiClient) -> anyhow::Result<()> {
    let mut nodes = Vec::with_capacity(args.nodes.len());
    for reference in &args.nodes {
        nodes.push(node::resolve(client, reference).await?);
    }
    let request = async || request_nodes(client, &nodes).await;
    live::until_interrupted(show(&args.flags, request)).await
}

/// Displays the result of `request` at a fixed interval.
///
/// On a terminal, missing data is explained above the table. For other outputs and with `--no-stream`, the explanation
/// is printed to standard error, and the table follows when it is complete, or after `LOAD_VIEW_WAIT_MAX`.
pub async fn show(
    flags: &StatsFlags,
    request: impl AsyncFn() -> Result<LoadTable, ClientError>,
) -> anyhow::Result<()> {
    let output = LiveOutput::new(flags.no_stream);
    let started = SystemClock.monotonic();
    let mut has_data = false;
    let mut printed = None;
    let mut noted = None;
    loop {
        let (text, message) = match request().await {
            Ok(table) => {
                has_data = true;
                (Some(text(&table, flags)?), (!table.is_measured).then(|| NO_DATA.to_owned()))
            }
            Err(error) if flags.no_stream => return Err(error.into()),
            Err(error) => (None, Some(waiting_message(error, has_data)?)),
        };
        if output.replaces_text() {
            let lines: Vec<String> = message.into_iter().chain(text).collect();
            output.show(&lines.join("\n"))?;
        } else {
            // After `LOAD_VIEW_WAIT_MAX`, print the table even if data is missing, because a node that is down never
            // sends any.
            let is_complete =
                message.is_none() || SystemClock.monotonic().since(started) >= LOAD_VIEW_WAIT_MAX;
            if let Some(message) = message.as_ref().filter(|message| noted.as_ref() != Some(*message)) {
                note(message);
            }
            noted = message;
            if let Some(text) = text.filter(|text| is_complete && printed.as_ref() != Some(text)) {
                if !output.show(&text)? || flags.no_stream {
                    return Ok(());
                }
                printed = Some(text);
            }
        }
        tokio::time::sleep(LOAD_VIEW_PERIOD).await;
    }
}

/// Formats the table. On a terminal, limits it to the width of the terminal, and adds graphs above it, unless the user
/// has specified `--format` or `--no-trunc`.
fn text(table: &LoadTable, flags: &StatsFlags) -> anyhow::Result<String> {
    let rows: Vec<Value> = table.rows.iter().map(LoadRow::texts).collect();
    let listing = table.subject.listing(&table.rows);
    Ok(match (&flags.list.format, terminal_width()) {
        (ListFormat::Table, Some(width)) if !flags.list.no_trunc => {
            let graphs = graphs(&table.history);
            let space = if graphs.is_empty() { "" } else { "\n" };
            format!("{graphs}{space}{}", fit_columns(&listing.cells(&rows)?, width))
        }
        _ => listing.show(&flags.list, false, &rows)?,
    })
}
