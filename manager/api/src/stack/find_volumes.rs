//! Looks on the nodes for volumes that are new to the cluster, before their first tasks are placed.
//!
//! Nodes only list their volumes every few seconds, so the planner can lack a volume that Docker Compose has just filled.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use model::object::data_stamp::FoundData;
use model::object::volume::{is_anonymous, is_volume_name, local_data};
use model::object::{LocalData, NodeId, ServiceSpec};
use model::wire::volumes::{VolumeOrder, VolumeReport};
use store::Tables;
use tokio::time::{sleep, timeout};
use volume_io::NodeOrder;

use super::find_paths::has_engine;
use crate::host::ClusterControl;
use crate::http::error::ApiError;

/// How long a slow node can delay a deployment. After this time, its last list of volumes applies.
const FIND_WAIT: Duration = Duration::from_secs(3);
/// How long a node can take to list a volume that it has just found. After this time, the deployment is refused.
const REPORT_WAIT: Duration = Duration::from_secs(10);
const REPORT_POLL: Duration = Duration::from_millis(50);

/// Returns when the descriptions of the nodes contain all of these volumes that already have files.
pub async fn find_volumes(
    control: &dyn ClusterControl,
    tables: &Tables,
    specs: &[ServiceSpec],
) -> Result<(), ApiError> {
    // Skip volumes with a generated name, because nodes only list those if they have a stamp.
    let is_new = |data: &LocalData| {
        matches!(data, LocalData::Volume(name) if is_volume_name(name) && !is_anonymous(name))
            && tables.copies_of(data).next().is_none()
    };
    let new = specs.iter().flat_map(|spec| local_data(&spec.task.container)).filter(is_new).collect();
    let nodes = tables.nodes.iter().filter(|node| tables.is_ready(node.id) && has_engine(node));
    let queries: Vec<_> = nodes.map(|node| query(control, node.id, &new)).collect();
    try_join_all(queries).await.map(drop)
}

async fn query(
    control: &dyn ClusterControl,
    node: NodeId,
    volumes: &BTreeSet<LocalData>,
) -> Result<(), ApiError> {
    let mut found = Vec::new();
    let finding = async {
        for data in volumes {
            let order = VolumeOrder::Inspect { data: data.clone(), adopts: false };
            let report = async { NodeOrder::send(control, node, &order).await?.next().await };
            if let Ok(VolumeReport::Found(FoundData::Unstamped)) = report.await {
                found.push(data);
            }
        }
    };
    let _ = timeout(FIND_WAIT, finding).await;
    for data in found {
        let is_known = |tables: Tables| {
            tables.nodes_with_unstamped(data).any(|other| other.id == node)
                || tables.copies_of(data).next().is_some()
        };
        let listing = async {
            while !is_known(control.local_tables()) {
                sleep(REPORT_POLL).await;
            }
        };
        if timeout(REPORT_WAIT, listing).await.is_err() {
            return Err(ApiError::conflict(format!(
                "node {} has the {data}, but does not list it, so a task could start without its data. Remove some other \
                 volumes of this node, and deploy again",
                control.hostname(node)
            )));
        }
    }
    Ok(())
}
