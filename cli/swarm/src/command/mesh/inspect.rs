//! `swarm mesh inspect`: displays services with their endpoints and connection counters.

use std::fmt::Write;

use model::engine_api::mesh::{MeshConnections, MeshService};
use model::object::id::SHORT_ID_LENGTH;

use super::{pick, request_view};
use crate::client::ApiClient;
use crate::command::inspected::InspectedObjects;
use crate::output::inspect::InspectFormat;
use crate::output::{ports, print, printable, table};
use crate::parse::size;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names, IDs or ID prefixes of the services
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,

    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,

    /// Do not truncate output of --pretty
    #[arg(long, requires = "pretty")]
    pub no_trunc: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let view = request_view(client).await?;
    let request = async |reference: &str| Ok(serde_json::to_vec(pick::service(&view, reference)?)?.into());
    let found = InspectedObjects::request(&args.services, request).await;
    if !args.pretty {
        return found.show(args.format.as_ref(), |_| Ok(()));
    }
    let texts: Result<Vec<String>, serde_json::Error> = found
        .bodies
        .iter()
        .map(|body| printable::parse(body).map(|service| pretty(&service, args.no_trunc)))
        .collect();
    print(&texts?.join("\n"))?;
    found.into_result()
}

fn pretty(service: &MeshService, no_trunc: bool) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    let _ = write_pretty(&mut text, service, no_trunc);
    text
}

fn write_pretty(out: &mut String, service: &MeshService, no_trunc: bool) -> std::fmt::Result {
    writeln!(out, "ID:\t\t{}", service.id)?;
    writeln!(out, "Name:\t\t{}", service.name)?;
    if !service.ports.is_empty() {
        writeln!(out, "Ports:\t\t{}", ports::show(&service.ports, |_| "*".into()))?;
    }
    for network in &service.networks {
        writeln!(out, "Network:\t{} {}", network.name, network.virtual_ip)?;
    }
    writeln!(out, "Connections:\t{}", summary(&service.connections))?;
    writeln!(out, "Failures:\t{} not accepted by any task", service.failures)?;
    writeln!(out, "Served:\t\t{}", summary(&service.served))?;
    let mut rows = String::from(
        "TASK\tID\tNODE\tSTATE\tOPEN\tCONNECTIONS\tTO TASK\tFROM TASK\tRETRIES\tMEAN\tP99\tSERVED\n",
    );
    for endpoint in &service.endpoints {
        let connections = &endpoint.connections;
        let latency = &connections.latency;
        writeln!(
            rows,
            "{}\t{}\t{}\t{}\t{}\t{}\t{}\t{}\t{}\t{:.1} ms\t{:.1} ms\t{}",
            endpoint.name,
            short(&endpoint.task_id),
            short(&endpoint.node_id),
            endpoint.state,
            connections.open,
            connections.total,
            bytes(connections.bytes_to_task),
            bytes(connections.bytes_from_task),
            connections.retries,
            latency.mean_ms,
            latency.p99_ms,
            endpoint.served.total,
        )?;
    }
    writeln!(out, "Endpoints:\n{}", table::show(rows.trim_end(), no_trunc))?;
    for endpoint in service.endpoints.iter().filter(|endpoint| !endpoint.exclusions.is_empty()) {
        writeln!(out, "{} receives less traffic: {}", endpoint.name, endpoint.exclusions.join(", "))?;
    }
    for endpoint in service.endpoints.iter().filter(|endpoint| !endpoint.connections.last_retry.is_empty()) {
        writeln!(out, "{} did not accept a connection: {}", endpoint.name, endpoint.connections.last_retry)?;
    }
    Ok(())
}

fn summary(connections: &MeshConnections) -> String {
    format!(
        "{} open, {} in total; {} to tasks, {} from tasks",
        connections.open,
        connections.total,
        bytes(connections.bytes_to_task),
        bytes(connections.bytes_from_task)
    )
}

fn short(id: &str) -> String {
    id.chars().take(SHORT_ID_LENGTH).collect()
}

fn bytes(count: u64) -> String {
    size::show(i64::try_from(count).unwrap_or(i64::MAX))
}
