//! `swarm node ls`: lists the nodes of the cluster.

use std::cmp::Ordering;

use model::engine_api::node::Node;
use model::engine_api::swarm::TlsInfo;
use model::engine_api::system::SwarmInfo;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::ApiClient;
use crate::command::selection::SelectorFlag;
use crate::output::human::title;
use crate::output::listing::{ListFlags, ListFormat, Listing};
use crate::output::{natural, note, print};
use crate::parse::filter::{FilterOption, with_filters};

/// List nodes in the cluster
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  id, name, label, node.label, selector, role (worker|manager), membership (accepted|pending)

Columns for --format:
  .ID .Self .Hostname .Status .Availability .ManagerStatus .EngineVersion .TLSStatus .FeatureLevel

Examples:
  swarm node ls
  swarm node ls --filter role=manager -q
  swarm node ls --format 'table {{.Hostname}}\\t{{.Status}}'
  swarm node ls --format json")]
pub struct Args {
    /// Filter the output (same key: OR, different keys or labels: AND)
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<FilterOption>,

    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub list: ListFlags,

    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Self", ""),
        ("Hostname", "HOSTNAME"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("EngineVersion", "ENGINE VERSION"),
        ("TLSStatus", "TLS STATUS"),
        ("FeatureLevel", "FEATURE LEVEL"),
    ],
    table: "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t\
            {{.EngineVersion}}",
};

/// Part of the response to `GET /info` that this command uses: the connected node and its cluster.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct InfoResponse {
    swarm: SwarmInfo,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut nodes: Vec<Node> = client.get(&with_filters("/nodes", &args.selector.and(&args.filters))).await?;
    let info =
        if nodes.is_empty() || args.quiet { InfoResponse::default() } else { client.get("/info").await? };
    nodes.sort_by(by_name);
    let rows: Vec<Value> = nodes.iter().map(|node| row(node, &info.swarm)).collect();
    // Without an upgrade, the table has the same columns as in Docker.
    let upgrade = info.swarm.upgrade.and_then(|upgrade| upgrade.summary());
    let with_level = format!("{}\t{{{{.FeatureLevel}}}}", LISTING.table);
    let table = if upgrade.is_some() { &with_level } else { LISTING.table };
    print(&Listing { table, ..LISTING }.show(&args.list, args.quiet, &rows)?)?;
    if let (Some(upgrade), ListFormat::Table) = (upgrade, &args.list.format) {
        note(&upgrade);
    }
    Ok(())
}

fn by_name(left: &Node, right: &Node) -> Ordering {
    natural::compare(&left.description.hostname, &right.description.hostname)
        .then_with(|| left.id.cmp(&right.id))
}

fn row(node: &Node, this: &SwarmInfo) -> Value {
    let manager_status = match &node.manager_status {
        None => "",
        Some(manager) if manager.leader => "leader",
        Some(manager) => &manager.reachability.to_string(),
    };
    json!({
        "ID": node.id,
        "Self": node.id == this.node_id,
        "Hostname": node.description.hostname,
        "Status": title(&node.status.state.to_string()),
        "Availability": title(&node.spec.availability),
        "ManagerStatus": title(manager_status),
        "EngineVersion": node.description.engine.engine_version,
        "TLSStatus": tls_status(&node.description.tls_info, this),
        "FeatureLevel": node.description.feature_level.map(|level| level.to_string()).unwrap_or_default(),
    })
}

/// Returns `Ready` if the node trusts the current root CA of the cluster and has a certificate from it. Returns
/// `Needs Rotation` if the node still uses an earlier root CA, and `Unknown` if the data is missing.
fn tls_status(node: &TlsInfo, this: &SwarmInfo) -> &'static str {
    let unknown = TlsInfo::default();
    match this.cluster.as_ref().map(|cluster| &cluster.tls_info) {
        Some(cluster) if *cluster != unknown && *node != unknown => {
            if node == cluster {
                "Ready"
            } else {
                "Needs Rotation"
            }
        }
        _ => "Unknown",
    }
}
