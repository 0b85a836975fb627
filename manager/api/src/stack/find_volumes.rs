//! Looks on the nodes for volumes that are new to the cluster, before their first tasks are placed.
//!
//! Nodes only list their volumes every few seconds, so the planner can lack a volume that Docker Compose has just filled.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use model::object::data_stamp::FoundData;
use model::object::volume::{is_volume_name, local_data};
use model::object::{LocalData, NodeId, ServiceSpec};
use model::wire::volumes::{VolumeOrder, VolumeReport};
use store::Tables;
use tokio::time::{sleep, timeout};
use volume_io::NodeOrder;

use super::find_paths::has_engine;
use crate::host::ClusterControl;

/// How long a slow node can delay a deployment. After this time, its last list of volumes applies.
const FIND_WAIT: Duration = Duration::from_secs(3);
const REPORT_POLL: Duration = Duration::from_millis(50);

/// Returns when the descriptions of the nodes contain all of these volumes that already have files.
pub async fn find_volumes(control: &dyn ClusterControl, tables: &Tables, specs: &[ServiceSpec]) {
    let is_new = |data: &LocalData| {
        matches!(data, LocalData::Volume(name) if is_volume_name(name))
            && tables.copies_of(data).next().is_none()
    };
    let new = specs.iter().flat_map(|spec| local_data(&spec.task.container)).filter(is_new).collect();
    let nodes = tables.nodes.iter().filter(|node| tables.is_ready(node.id) && has_engine(node));
    let queries: Vec<_> = nodes.map(|node| query(control, node.id, &new)).collect();
    let _ = timeout(FIND_WAIT, join_all(queries)).await;
}

async fn query(control: &dyn ClusterControl, node: NodeId, volumes: &BTreeSet<LocalData>) {
    for data in volumes {
        let order = VolumeOrder::Inspect { data: data.clone(), adopts: false };
        let report = async { NodeOrder::send(control, node, &order).await?.next().await };
        let has_files = matches!(report.await, Ok(VolumeReport::Found(FoundData::Unstamped)));
        let is_listed = || control.local_tables().nodes_with_unstamped(data).any(|other| other.id == node);
        while has_files && !is_listed() {
            sleep(REPORT_POLL).await;
        }
    }
}
