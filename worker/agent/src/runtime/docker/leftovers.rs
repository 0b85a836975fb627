//! Removes the containers, the network and the volumes that a node has left in its engine, if its daemon was killed and
//! will not start again as the same node.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bollard::errors::Error::DockerResponseServerError;
use bollard::query_parameters::{
    ListVolumesOptions, ListVolumesOptionsBuilder, RemoveContainerOptionsBuilder, RemoveVolumeOptions,
};
use model::limits::ENGINE_STEP_TIME_MAX;
use model::object::NodeId;
use model::object::data_stamp::FoundData;
use tokio::time::sleep;

use super::bridge::NodeNetwork;
use super::engine::{CONFLICT, EngineCallKind, EngineClient, NOT_FOUND};
use super::volumes::{anonymous_volumes, marks_disposable, remove_unused};
use super::{names, watch};
use crate::folder::stamp;
use crate::runtime::RunError;

const REMOVAL_POLL: Duration = Duration::from_millis(200);

/// Selects the containers of a node to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftoverScope {
    /// Containers of the cluster's tasks. Anonymous volumes that count as data remain.
    Tasks,
    /// Task containers, users' containers on cluster networks, and all their anonymous volumes. For
    /// disposable clusters.
    AllContainers,
}

pub struct LeftoverVolume {
    pub name: String,
    /// `true` if a task has used the data, and the data has not continued on another node.
    pub is_current: bool,
}

/// Lists all volumes of the engine at `socket`. Needs no manager, because the users of a worker cannot query one.
pub async fn list_volumes(socket: &Path, node: Option<NodeId>) -> Result<Vec<LeftoverVolume>, RunError> {
    let engine = Arc::new(EngineClient::at(socket));
    // Find the anonymous volumes of tasks through their containers, because no stamp marks them as the cluster's data.
    let mut anonymous = BTreeSet::new();
    if let Some(node) = node {
        for container in watch::list(&engine, node, None).await? {
            let labels = container.labels.as_ref();
            let is_running = container.state == Some(bollard::models::ContainerSummaryStateEnum::RUNNING);
            if is_running && names::task_of(labels, node).is_some() && !marks_disposable(labels) {
                anonymous.extend(anonymous_volumes(container.mounts.as_deref()).into_values());
            }
        }
    }
    let list = async |client: bollard::Docker| client.list_volumes(None::<ListVolumesOptions>).await;
    let listed = engine.call(EngineCallKind::Query, ENGINE_STEP_TIME_MAX, list).await?;
    let volumes = listed.volumes.into_iter().flatten().map(super::named_volumes::volume);
    let is_current = |folder: &Path| match stamp::find(folder) {
        Ok(FoundData::Stamped(stamp)) => !stamp.is_retired,
        Ok(FoundData::Missing | FoundData::Unstamped) => false,
        Ok(FoundData::Unverifiable) | Err(_) => true,
    };
    Ok(volumes
        .map(|volume| LeftoverVolume {
            is_current: anonymous.contains(&volume.name) || (volume.is_plain && is_current(&volume.folder)),
            name: volume.name,
        })
        .collect())
}

/// Removes the containers that `node` has left in the engine at `socket`, because its daemon can no longer remove them
/// itself. Also removes the node's network if no container remains on it.
pub async fn remove_leftovers(socket: &Path, node: NodeId, whose: LeftoverScope) -> Result<(), RunError> {
    let engine = Arc::new(EngineClient::at(socket));
    let mut volumes = BTreeSet::new();
    for container in watch::list(&engine, node, None).await? {
        if whose == LeftoverScope::Tasks && names::task_of(container.labels.as_ref(), node).is_none() {
            continue;
        }
        let with_volumes =
            whose == LeftoverScope::AllContainers || marks_disposable(container.labels.as_ref());
        if with_volumes {
            volumes.extend(anonymous_volumes(container.mounts.as_deref()).into_values());
        }
        let id = container.id.unwrap_or_default();
        let options = RemoveContainerOptionsBuilder::default().force(true).v(with_volumes).build();
        let remove = async |client: bollard::Docker| loop {
            match client.remove_container(&id, Some(options.clone())).await {
                // The engine is still executing an earlier request to remove this container.
                Err(DockerResponseServerError { status_code: CONFLICT, .. }) => sleep(REMOVAL_POLL).await,
                result => return result,
            }
        };
        match engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, remove).await {
            Err(error) if !error.has_status(NOT_FOUND) => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
    }
    remove_unused(&engine, volumes).await?;
    Ok(NodeNetwork::of(node, engine).remove().await?)
}

/// Removes the named volumes that the tasks of a node have created, with their data. The containers that use these
/// volumes must be removed first.
pub async fn remove_volumes(socket: &Path, node: NodeId) -> Result<(), RunError> {
    let engine = EngineClient::at(socket);
    let options = ListVolumesOptionsBuilder::default().filters(&names::filter(node, None)).build();
    let remove = async |client: bollard::Docker| {
        for volume in client.list_volumes(Some(options)).await?.volumes.unwrap_or_default() {
            client.remove_volume(&volume.name, None::<RemoveVolumeOptions>).await?;
        }
        Ok(())
    };
    Ok(engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, remove).await?)
}
