//! `swarm service ls`: lists services.

use std::net::IpAddr;

use model::engine_api::service::{Mode, Service};
use model::policy::Labels;
use serde_json::{Value, json};

use crate::client::{ApiClient, ClientError};
use crate::command::selection::SelectorFlag;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{natural, ports, print};
use crate::parse::filter::{FilterOption, with_filters};
use crate::parse::image;

/// List services
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  id, name, label, selector, mode (replicated|global|replicated-job|global-job), runtime

Columns for --format:
  .ID .Name .Mode .Replicas .Image .Ports

Examples:
  swarm service ls
  swarm service ls --filter mode=global --filter label=team=web
  swarm service ls --format '{{.Name}}: {{.Replicas}}'")]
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
        ("Name", "NAME"),
        ("Mode", "MODE"),
        ("Replicas", "REPLICAS"),
        ("Image", "IMAGE"),
        ("Ports", "PORTS"),
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    show(request(client, &args.selector.and(&args.filters), args.quiet).await?, &args.list, args.quiet)
}

/// Returns the services that match the filters. With `quiet`, does not request the number of their tasks.
pub async fn request(
    client: &ApiClient,
    filters: &[FilterOption],
    quiet: bool,
) -> Result<Vec<Service>, ClientError> {
    let mut path = with_filters("/services", filters);
    if !quiet {
        path.push_str(if filters.is_empty() { "?status=true" } else { "&status=true" });
    }
    client.get(&path).await
}

pub fn show(mut services: Vec<Service>, list: &ListFlags, quiet: bool) -> anyhow::Result<()> {
    services.sort_by(|left, right| natural::compare(&left.spec.name, &right.spec.name));
    let rows: Vec<Value> = services.iter().map(|service| row(service, list)).collect();
    print(&LISTING.show(list, quiet, &rows)?)?;
    Ok(())
}

fn row(service: &Service, list: &ListFlags) -> Value {
    let written = service.spec.task_template.container_spec.as_ref();
    let written = written.map(|container| container.image.as_str()).unwrap_or_default();
    json!({
        "ID": list.id(&service.id),
        "Name": service.spec.name,
        "Mode": mode(service),
        "Replicas": replicas(service),
        "Image": image::list_form(written),
        "Ports": ports::show(&service.endpoint.ports, |published| listen_address(service, published)),
    })
}

fn mode(service: &Service) -> &'static str {
    match &service.spec.mode {
        Mode { replicated: Some(_), .. } => "replicated",
        Mode { global: Some(_), .. } => "global",
        Mode { replicated_job: Some(_), .. } => "replicated job",
        Mode { global_job: Some(_), .. } => "global job",
        _ => "",
    }
}

/// Returns the number of running and desired tasks, for example `2/3`. For jobs, the number of completed tasks follows,
/// and for services with a limit, the maximum number of tasks per node.
fn replicas(service: &Service) -> String {
    let status = service.service_status.clone().unwrap_or_default();
    let running = status.running_tasks;
    let desired = status.desired_tasks;
    let completed = status.completed_tasks;
    let mode = &service.spec.mode;
    let total = match (&mode.replicated_job, &mode.global_job) {
        (Some(job), _) => Some(job.total_completions.unwrap_or_default()),
        // For a global job, `desired` only counts the tasks that have not completed yet. The total also contains the
        // completed tasks.
        (None, Some(_)) => Some(desired + completed),
        (None, None) => None,
    };
    let placement = service.spec.task_template.placement.as_ref();
    let max = placement.map_or(0, |placement| placement.max_replicas);
    match total {
        Some(total) => format!("{running}/{desired} ({completed}/{total} completed)"),
        None if max > 0 && mode.replicated.is_some() => format!("{running}/{desired} (max {max} per node)"),
        None => format!("{running}/{desired}"),
    }
}

/// Returns the address at which nodes accept connections to a published port. `*` means all addresses.
fn listen_address(service: &Service, published: u32) -> String {
    let labels = Labels::from(service.spec.labels.clone());
    let one = u16::try_from(published).ok().and_then(|port| labels.policy().connections.host_ip(port));
    match one {
        None => "*".into(),
        Some(IpAddr::V4(address)) => address.to_string(),
        Some(IpAddr::V6(address)) => format!("[{address}]"),
    }
}
