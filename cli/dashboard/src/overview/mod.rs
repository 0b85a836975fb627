//! The first page: problems, nodes, services and events.
//!
//! - `problems`: the heading, and a row for each problem and each update in progress (`rollouts`).
//! - `nodes`: a column with the tasks of each node. `tiles`: a tile for each node of a large cluster.
//! - `services`: the table of services.

mod nodes;
mod problems;
mod rollouts;
#[cfg(test)]
mod sample;
mod services;
#[cfg(test)]
mod tests;
mod tiles;

use model::engine_api::overview::ClusterOverview;

use crate::events::{self, EventHistory};
use crate::page::{Page, PageContext, Row};

/// Maximum number of nodes that the page shows as columns. In a larger cluster, each node is a small tile instead.
const COLUMNS_MAX: usize = 12;

/// Returns the overview page. `filter` is the text by which the daemon has selected the services in `data`. It is empty
/// if all services are selected.
pub fn page(data: &ClusterOverview, events: &EventHistory, filter: &str, context: &PageContext) -> Page {
    let nodes =
        if data.nodes.len() > COLUMNS_MAX { tiles::part(data) } else { nodes::part(data, context.now) };
    let mut rows = vec![Row::Full(problems::part(data, filter, context)), Row::Full(nodes)];
    if !is_new(data, filter) {
        rows.push(Row::Halves(services::part(data, filter, context.now), events::latest(events)));
    }
    Page { title: problems::title(data, filter), crumbs: Vec::new(), rows }
}

/// Returns `true` if the cluster has no services and no problems. The page then shows commands to start with.
fn is_new(data: &ClusterOverview, filter: &str) -> bool {
    data.service_count == 0 && filter.is_empty() && data.problems.is_empty()
}
