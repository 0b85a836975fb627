//! `swarm node df`: shows what uses the disk space of each node.

use std::time::Duration;

use model::engine_api::disk::NodeDiskUsage;
use serde_json::{Value, json};

use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{note, print};
use crate::parse::size;

/// Engines read the size of each file in their volumes, and managers wait up to a minute for each of them.
const RESPONSE_WAIT: Duration = Duration::from_secs(300);

/// Show disk usage of all nodes
///
/// RECLAIMABLE is the build cache that is not in use, and the images that no container, service or rollback needs. Nodes
/// remove such images themselves if Swarm has fetched or built them. Remove others with `swarm image rm`, and the build
/// cache with `docker builder prune` on its node.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Hostname .Size .Free .Images .Containers .Logs .Volumes .BuildCache .Reclaimable

Example:
  swarm node df")]
pub struct Args {
    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Hostname", "HOSTNAME"),
        ("Size", "SIZE"),
        ("Free", "FREE"),
        ("Images", "IMAGES"),
        ("Containers", "CONTAINERS"),
        ("Logs", "LOGS"),
        ("Volumes", "VOLUMES"),
        ("BuildCache", "BUILD CACHE"),
        ("Reclaimable", "RECLAIMABLE"),
    ],
    table: "{{.Hostname}}\t{{.Size}}\t{{.Free}}\t{{.Images}}\t{{.Containers}}\t{{.Logs}}\t{{.Volumes}}\t{{.BuildCache}}\t\
            {{.Reclaimable}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let nodes: Vec<NodeDiskUsage> =
        client.clone().with_request_timeout(RESPONSE_WAIT).get("/swarm/x/disks").await?;
    print(&LISTING.show(&args.list, false, &Vec::from_iter(nodes.iter().map(row)))?)?;
    for node in nodes.iter().filter(|node| !node.error.is_empty()) {
        note(&format!("warning: values of node {} are missing: {}", node.hostname, node.error));
    }
    Ok(())
}

fn row(node: &NodeDiskUsage) -> Value {
    let show = |bytes: u64| match bytes {
        0 if !node.error.is_empty() => "-".into(),
        _ => size::show(i64::try_from(bytes).unwrap_or(i64::MAX)),
    };
    json!({
        "Hostname": node.hostname,
        "Size": show(node.size),
        "Free": show(node.free),
        "Images": show(node.images),
        "Containers": show(node.containers),
        "Logs": show(node.logs),
        "Volumes": show(node.volumes),
        "BuildCache": show(node.build_cache),
        "Reclaimable": show(node.reclaimable),
    })
}
