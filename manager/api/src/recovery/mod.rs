//! Backs up the cluster to a backup target, and restores a lost cluster from it.
//!
//! - `backup`: writes the state and the images, when the control loop requests it.
//! - `restore`: creates the cluster on a new node. `source`: reads the target before this cluster exists.
//! - This file: the endpoints `/swarm/x/recovery`, with which the client then restores the volumes and starts the services.
//!
//! Not here: the rules (`control::cluster_backups`), and backups in a file of the user (`cluster::backup`).

pub(crate) mod backup;
pub(crate) mod restore;
mod source;

use control::cluster_backups::plan::plan;
use control::volumes::backup::target;
use model::object::{Cluster, NodeId};
use store::{ObjectWrite, ProposedChange, Tables};
use volume_io::BackupStorage;

use crate::context::{ApiCall, ApiContext, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};
use crate::volume::targets::in_time;

/// Returns the nodes and volumes that the restore has not dealt with yet.
pub(crate) async fn remaining(context: &ApiContext, _: ApiCall) -> ApiResult {
    let control = context.control()?;
    let tables = control.read().await?;
    let (_, name) = restoring_cluster(&tables)?;
    let location = &target(&tables, name).map_err(|error| ApiError::conflict(error.to_string()))?.location;
    let stored =
        in_time(name, async { BackupStorage::open(&*control, location).await?.list("").await }).await?;
    // A new node that is down for a moment is not lost, and keeps the volumes that it has received.
    let is_old = |id: NodeId| {
        tables.is_lost(id) && tables.nodes.get(id).is_none_or(|node| node.status.has_unknown_volumes)
    };
    response::json(&plan(&tables, name, &stored, control.now(), is_old))
}

/// Ends the restore, so that services, jobs and backups start.
pub(crate) async fn finish(context: &ApiContext, call: ApiCall) -> ApiResult {
    change(&*context.control()?, &call.caller, |tables| {
        let cluster = Cluster { restoring_from: None, ..restoring_cluster(tables)?.0.clone() };
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(cluster))], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Returns the cluster, and the name of the target from which it is being restored.
fn restoring_cluster(tables: &Tables) -> Result<(&Cluster, &str), ApiError> {
    let restoring =
        tables.cluster().and_then(|cluster| Some((&**cluster, cluster.restoring_from.as_deref()?)));
    restoring.ok_or_else(|| {
        ApiError::conflict(
            "this machine already belongs to a cluster, and no restore is in progress. Use new machines, or remove Swarm with \
             `swarm uninstall`",
        )
    })
}
