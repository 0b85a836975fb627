//! `swarm mesh ls`: lists the services that are reachable from a node, with their connection counters.

use model::engine_api::mesh::MeshService;
use serde_json::{Value, json};

use super::{endpoints, pick, request_view};
use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{note, ports, print};
use crate::parse::filter::FilterOption;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Filter the output (same key: OR, different keys: AND)
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<FilterOption>,

    #[command(flatten)]
    pub list: ListFlags,

    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Ports", "PORTS"),
        ("Networks", "NETWORKS"),
        ("Endpoints", "ENDPOINTS"),
        ("Open", "OPEN"),
        ("Connections", "CONNECTIONS"),
        ("Retries", "RETRIES"),
        ("Failures", "FAILURES"),
        ("BytesToTasks", "BYTES TO TASKS"),
        ("BytesFromTasks", "BYTES FROM TASKS"),
    ],
    table: "{{.Name}}\t{{.Ports}}\t{{.Networks}}\t{{.Endpoints}}\t{{.Open}}\t{{.Connections}}\t{{.Failures}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let view = request_view(client).await?;
    let services = pick::matching(view.services, &args.filters)?;
    let rows: Vec<Value> = services.iter().map(|service| row(service, &args.list)).collect();
    print(&LISTING.show(&args.list, args.quiet, &rows)?)?;
    for problem in &view.problems {
        note(&format!("WARNING: {problem}"));
    }
    Ok(())
}

fn row(service: &MeshService, list: &ListFlags) -> Value {
    let networks: Vec<&str> = service.networks.iter().map(|network| network.name.as_str()).collect();
    let connections = &service.connections;
    json!({
        "ID": list.id(&service.id),
        "Name": service.name,
        "Ports": ports::show(&service.ports, |_| "*".into()),
        "Networks": networks.join(", "),
        "Endpoints": endpoints(service),
        "Open": connections.open,
        "Connections": connections.total,
        "Retries": connections.retries,
        "Failures": service.failures,
        "BytesToTasks": connections.bytes_to_task,
        "BytesFromTasks": connections.bytes_from_task,
    })
}
