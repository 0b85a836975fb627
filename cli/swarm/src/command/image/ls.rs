//! `swarm image ls`: lists the images of all nodes.

use model::engine_api::image::{ClusterImage, ClusterImages};
use serde_json::{Value, json};

use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{note, print, terminal_width};
use crate::parse::size;

/// Length of an abbreviated image ID, as in `docker image ls`.
const SHORT_ID_LENGTH: usize = 12;
/// Maximum number of hostnames per image in the table. For further nodes, the table only shows their number.
const NODES_MAX: usize = 3;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub list: ListFlags,

    /// Only display image IDs
    #[arg(short, long)]
    pub quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Names", "NAMES"),
        ("ID", "IMAGE ID"),
        ("Size", "SIZE"),
        ("Nodes", "NODES"),
        ("NodeCount", "NODE COUNT"),
    ],
    table: "{{.Names}}\t{{.ID}}\t{{.Size}}\t{{.Nodes}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let found: ClusterImages = client.get("/swarm/x/images").await?;
    let rows: Vec<Value> = found.images.iter().map(|image| row(image, &args.list)).collect();
    print(&LISTING.show(&args.list, args.quiet, &rows)?)?;
    for node in &found.unavailable {
        note(&format!("warning: the images of node {} are missing: {}", node.hostname, node.reason));
    }
    Ok(())
}

fn row(image: &ClusterImage, list: &ListFlags) -> Value {
    let digits = image.id.strip_prefix("sha256:").unwrap_or(&image.id);
    let id = if list.no_trunc { image.id.clone() } else { digits.chars().take(SHORT_ID_LENGTH).collect() };
    let names = if image.names.is_empty() { "<none>".into() } else { image.names.join(", ") };
    json!({
        "ID": id,
        "Names": names,
        "Size": size::show(i64::try_from(image.size).unwrap_or(i64::MAX)),
        "Nodes": nodes(&image.nodes, list.no_trunc || terminal_width().is_none()),
        "NodeCount": image.nodes.len().to_string(),
    })
}

fn nodes(nodes: &[String], whole: bool) -> String {
    match nodes.len().checked_sub(NODES_MAX) {
        Some(more @ 1..) if !whole => format!("{} and {more} more", nodes[..NODES_MAX].join(", ")),
        _ => nodes.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_of_nodes_are_abbreviated() {
        let names: Vec<String> = (1..=5).map(|number| format!("n{number}")).collect();
        #[rustfmt::skip]
        let cases = [
            (0, false, ""),
            (3, false, "n1, n2, n3"),
            (5, false, "n1, n2, n3 and 2 more"),
            (5, true,  "n1, n2, n3, n4, n5"),
        ];
        for (count, whole, expected) in cases {
            assert_eq!(nodes(&names[..count], whole), expected);
        }
    }
}
