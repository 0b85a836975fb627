//! Calls to the engine for named volumes that are copied or removed, and for the containers that use them.
//!
//! Not here: the content of the volumes (`volume`).

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum, Volume, VolumeCreateRequest};
use bollard::query_parameters::{
    ListVolumesOptions, ListVolumesOptionsBuilder, RemoveContainerOptionsBuilder, RemoveVolumeOptions,
};
use model::limits::{ENGINE_CALL_TIME_MAX, ENGINE_STEP_TIME_MAX};
use model::object::volume::is_anonymous;
use model::object::{NodeId, TaskId};

use super::engine::{EngineCallError, EngineCallKind, EngineClient, NOT_FOUND};
use super::volumes::anonymous_volumes;
use super::{container_list, names};
use crate::project::ProjectFolders;

#[derive(Clone)]
pub struct NamedVolumes {
    pub(super) engine: Arc<EngineClient>,
    pub(super) node: NodeId,
    pub(crate) projects: Arc<ProjectFolders>,
}

pub struct EngineVolume {
    pub name: String,
    pub folder: PathBuf,
    pub labels: BTreeMap<String, String>,
    /// `false` if the volume has another driver or options, so that its data is not stored in `folder`.
    pub is_plain: bool,
}

impl EngineVolume {
    pub fn is_of_sandbox(&self) -> bool {
        self.labels.contains_key(names::VOLUME_OWNER_LABEL)
    }

    pub fn is_anonymous(&self) -> bool {
        is_anonymous(&self.name)
    }
}

/// A container that mounts a volume.
pub struct VolumeContainer {
    pub id: String,
    pub name: String,
    /// `true` if the container has processes, even if they are paused.
    pub is_running: bool,
    pub is_paused: bool,
    /// `true` if the container belongs to a task of this node.
    pub is_task: bool,
    /// Names of the anonymous volumes of the container, by their path in the container.
    pub anonymous: BTreeMap<String, String>,
    /// Folders of all named and anonymous volumes of the container.
    pub folders: Vec<PathBuf>,
}

impl NamedVolumes {
    pub fn node(&self) -> NodeId {
        self.node
    }

    pub async fn find(&self, name: &str) -> Result<Option<EngineVolume>, EngineCallError> {
        // The name becomes a part of the path of the request.
        if !model::object::volume::is_volume_name(name) {
            return Ok(None);
        }
        let inspect = async |client: bollard::Docker| client.inspect_volume(name).await;
        match self.engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, inspect).await {
            Err(error) if error.has_status(NOT_FOUND) => Ok(None),
            found => Ok(Some(volume(found?))),
        }
    }

    /// Returns the volumes that this node has created.
    pub async fn list(&self) -> Result<Vec<EngineVolume>, EngineCallError> {
        let options = ListVolumesOptionsBuilder::default().filters(&names::filter(self.node, None)).build();
        self.list_with(options).await
    }

    /// Returns all volumes of the engine. A machine that has joined again has created its volumes as another node.
    pub async fn list_all(&self) -> Result<Vec<EngineVolume>, EngineCallError> {
        self.list_with(ListVolumesOptions::default()).await
    }

    async fn list_with(&self, options: ListVolumesOptions) -> Result<Vec<EngineVolume>, EngineCallError> {
        let list = async |client: bollard::Docker| client.list_volumes(Some(options)).await;
        let listed = self.engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, list).await?;
        Ok(listed.volumes.into_iter().flatten().map(volume).collect())
    }

    pub async fn create(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<EngineVolume, EngineCallError> {
        let labels = Some(labels.into_iter().chain(names::node_labels(self.node)).collect());
        let request = VolumeCreateRequest { name: Some(name.into()), labels, ..Default::default() };
        let create = async |client: bollard::Docker| client.create_volume(request).await;
        self.engine.call(EngineCallKind::Change, ENGINE_CALL_TIME_MAX, create).await.map(volume)
    }

    /// Creates a volume that the tasks of the sandboxed stack `owner` may mount.
    pub async fn create_for(&self, name: &str, owner: Option<&str>) -> Result<EngineVolume, EngineCallError> {
        self.create(
            name,
            owner.map(|stack| (names::VOLUME_OWNER_LABEL.into(), stack.into())).into_iter().collect(),
        )
        .await
    }

    /// Returns the ID of the container of a task.
    pub async fn task_container(&self, task: TaskId) -> Result<Option<String>, EngineCallError> {
        let found = container_list::list_filtered(&self.engine, names::filter(self.node, Some(task))).await?;
        Ok(found.into_iter().find_map(|found| found.id))
    }

    /// Removes a volume with its data. The engine refuses this while any container mounts the volume.
    pub async fn remove(&self, name: &str) -> Result<(), EngineCallError> {
        let remove =
            async |client: bollard::Docker| client.remove_volume(name, None::<RemoveVolumeOptions>).await;
        self.engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, remove).await
    }

    /// Returns all containers that mount the volume, newest first.
    pub async fn containers(&self, volume: &str) -> Result<Vec<VolumeContainer>, EngineCallError> {
        let mut listed = self.list_containers("volume", volume).await?;
        // The filter of the engine also matches the target of a mount, which any image can choose.
        listed
            .retain(|found| found.mounts.iter().flatten().any(|mount| mount.name.as_deref() == Some(volume)));
        Ok(listed.into_iter().map(|found| container(found, self.node)).collect())
    }

    pub async fn paused_containers(&self) -> Result<Vec<VolumeContainer>, EngineCallError> {
        let listed = self.list_containers("status", "paused").await?;
        Ok(listed.into_iter().map(|found| container(found, self.node)).collect())
    }

    pub async fn set_paused(&self, container: &str, is_paused: bool) -> Result<(), EngineCallError> {
        let change = async |client: bollard::Docker| {
            if is_paused {
                client.pause_container(container).await
            } else {
                client.unpause_container(container).await
            }
        };
        // These calls must not wait for slow changes of other containers.
        self.engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, change).await
    }

    /// Removes a container unless it is running.
    pub async fn remove_container(&self, container: &str) -> Result<(), EngineCallError> {
        let options = RemoveContainerOptionsBuilder::default().build();
        let remove = async |client: bollard::Docker| client.remove_container(container, Some(options)).await;
        match self.engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, remove).await {
            Err(error) if error.has_status(NOT_FOUND) => Ok(()),
            removed => removed,
        }
    }

    async fn list_containers(
        &self,
        key: &str,
        value: &str,
    ) -> Result<Vec<ContainerSummary>, EngineCallError> {
        container_list::list_filtered(&self.engine, HashMap::from([(key.into(), vec![value.into()])])).await
    }
}

pub(super) fn volume(found: Volume) -> EngineVolume {
    EngineVolume {
        is_plain: found.driver == "local" && found.options.is_empty(),
        name: found.name,
        folder: found.mountpoint.into(),
        labels: found.labels.into_iter().collect(),
    }
}

fn container(found: ContainerSummary, node: NodeId) -> VolumeContainer {
    use ContainerSummaryStateEnum as State;
    let name = found.names.iter().flatten().next().map_or("", |name| name.trim_start_matches('/'));
    let volumes = found.mounts.iter().flatten().filter(|mount| mount.name.is_some());
    VolumeContainer {
        name: name.into(),
        is_running: !matches!(
            found.state,
            Some(State::CREATED | State::EXITED | State::DEAD | State::REMOVING)
        ),
        is_paused: found.state == Some(State::PAUSED),
        is_task: names::task_of(found.labels.as_ref(), node).is_some(),
        anonymous: anonymous_volumes(found.mounts.as_deref()),
        folders: volumes.filter_map(|mount| mount.source.as_ref().map(PathBuf::from)).collect(),
        id: found.id.unwrap_or_default(),
    }
}
