//! Creates, starts, stops and removes the containers of tasks.
//!
//! Each step first checks the current state of the container, because an earlier step may have been interrupted by the
//! daemon or by a restart of the engine.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, ContainerInspectResponse};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, KillContainerOptionsBuilder, RemoveContainerOptionsBuilder,
    StopContainerOptionsBuilder,
};
use model::limits::{ENGINE_CALL_TIME_MAX, ENGINE_STEP_TIME_MAX};
use model::object::TaskId;

use super::address::ContainerAddresses;
use super::container::whole_seconds;
use super::container_state::{ContainerStage, stage};
use super::engine::{CONFLICT, EngineCallError, EngineCallKind, EngineClient, NOT_FOUND};
use super::images::LocalImage;
use super::watch::{self, KnownContainers};
use super::{container_list, group, names, volumes};
use crate::runtime::{RunError, TaskSetup};

/// Time between the stop signal and the kill, if the service does not set a stop grace period.
const GRACE_DEFAULT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct TaskContainers {
    pub engine: Arc<EngineClient>,
    pub known: Arc<KnownContainers>,
}

impl TaskContainers {
    /// Returns the container of a task, which is found by its labels.
    pub async fn find(&self, task: TaskId) -> Result<Option<ContainerInspectResponse>, RunError> {
        self.find_labelled(task, names::filter(self.known.node, Some(task))).await
    }

    /// Returns the container that runs `task`, or the user's container that `task` represents. If the ID of the
    /// container is not known yet, `filter` selects the container by its labels.
    pub async fn find_labelled(
        &self,
        task: TaskId,
        filter: HashMap<String, Vec<String>>,
    ) -> Result<Option<ContainerInspectResponse>, RunError> {
        if let Some(id) = self.known.container(task) {
            if let Some(found) = self.inspect(&id).await? {
                return Ok(Some(found));
            }
            self.known.forget(task);
        }
        // Check the owner of each match, because a task's container can have any extra label, even that
        // of a network attachment.
        let listed = container_list::list_filtered(&self.engine, filter).await?.into_iter();
        for listed in listed
            .filter(|listed| names::watching_task(listed.labels.as_ref(), self.known.node) == Some(task))
        {
            let id = listed.id.unwrap_or_default();
            if let Some(found) = self.inspect(&id).await? {
                self.known.remember(task, &id);
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the container with the name of the task's container. Fails if that container does not belong to the
    /// task.
    pub async fn find_by_name(
        &self,
        setup: &TaskSetup,
    ) -> Result<Option<ContainerInspectResponse>, RunError> {
        let Some(found) = self.inspect(&setup.name).await? else { return Ok(None) };
        let id = found.id.clone().unwrap_or_default();
        let labels = found.config.as_ref().and_then(|config| config.labels.as_ref());
        if names::task_of(labels, self.known.node) != Some(setup.task) {
            let message =
                format!("container name {} is already in use by container {id} of another owner", setup.name);
            return Err(RunError::Fatal(message.into()));
        }
        self.known.remember(setup.task, &id);
        Ok(Some(found))
    }

    /// Returns the tasks of this node that have containers.
    pub async fn all(&self) -> Result<Vec<TaskId>, RunError> {
        let mut tasks = Vec::new();
        for listed in watch::list(&self.engine, self.known.node, None).await? {
            if let (Some(task), Some(id)) =
                (names::task_of(listed.labels.as_ref(), self.known.node), listed.id)
            {
                self.known.remember(task, &id);
                tasks.push(task);
            }
        }
        tasks.sort();
        tasks.dedup();
        Ok(tasks)
    }

    pub async fn inspect(&self, id_or_name: &str) -> Result<Option<ContainerInspectResponse>, RunError> {
        let found = self
            .engine
            .call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
                client.inspect_container(id_or_name, None).await
            })
            .await;
        match found {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.has_status(NOT_FOUND) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates the container of a task from an image. If the name of the image refers to another image in the meantime,
    /// replaces the container.
    pub async fn create_from(
        &self,
        setup: &TaskSetup,
        body: ContainerCreateBody,
        LocalImage { name, id }: LocalImage,
    ) -> Result<(), RunError> {
        self.create(setup, ContainerCreateBody { image: Some(name), ..body.clone() }).await?;
        if id.is_none() || self.find(setup.task).await?.is_none_or(|found| found.image == id) {
            return Ok(());
        }
        self.remove(setup.task).await?;
        self.create(setup, ContainerCreateBody { image: id, ..body }).await
    }

    async fn create(&self, setup: &TaskSetup, mut body: ContainerCreateBody) -> Result<(), RunError> {
        volumes::inherit(self, setup, &mut body).await?;
        group::share_namespaces(self, setup, &mut body).await?;
        let options = CreateContainerOptionsBuilder::default().name(&setup.name).build();
        let created = self
            .engine
            .call(EngineCallKind::Create, ENGINE_STEP_TIME_MAX, async |client: bollard::Docker| {
                client.create_container(Some(options), body).await
            })
            .await;
        match created {
            Ok(created) => {
                self.known.remember(setup.task, &created.id);
                Ok(())
            }
            Err(error) if error.has_status(CONFLICT) => match self.find_by_name(setup).await? {
                // An earlier attempt has already created the container of this task.
                Some(_) => Ok(()),
                // The container that had this name was removed after the engine reported the conflict, so a retry can
                // succeed.
                None => Err(RunError::Temporary(error.to_string().into())),
            },
            Err(error) => Err(error.into()),
        }
    }

    /// Starts the container of a task if it is in the stage `from`.
    /// `gateway` is the node's address on its bridge, if the task is on cluster networks.
    /// `register` then gets the address of the container before its first command.
    pub async fn start(
        &self,
        task: TaskId,
        from: ContainerStage,
        gateway: Option<IpAddr>,
        register: impl FnOnce(IpAddr),
    ) -> Result<(), RunError> {
        let Some(found) = self.find(task).await? else {
            return Err(RunError::Fatal("the container was removed before it was started".into()));
        };
        if stage(&found)? != from {
            // An earlier attempt has started the container.
            return Ok(());
        }
        volumes::check_unused(self, &found).await?;
        let addresses = gateway.and_then(|gateway| ContainerAddresses::of(&found, gateway));
        let failed_before = found.state.and_then(|state| state.error).is_some_and(|error| !error.is_empty());
        let id = found.id.unwrap_or_default();
        let start = async {
            let call = async |client: bollard::Docker| client.start_container(&id, None).await;
            let started = self.engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, call).await;
            started.map(drop).map_err(|error| start_error(error, failed_before))
        };
        match addresses {
            Some(addresses) => addresses.add_during(&self.engine, start, register).await,
            None => start.await,
        }
    }

    pub async fn stop(&self, task: TaskId, grace: Option<Duration>) -> Result<(), RunError> {
        let Some(found) = self.find(task).await? else { return Ok(()) };
        if stage(&found)? != ContainerStage::Running {
            return Ok(());
        }
        let id = found.id.unwrap_or_default();
        let grace = grace.unwrap_or(GRACE_DEFAULT);
        let seconds = i32::try_from(whole_seconds(grace)).unwrap_or(i32::MAX);
        let options = StopContainerOptionsBuilder::default().t(seconds).build();
        let limit = grace.saturating_add(ENGINE_STEP_TIME_MAX);
        let stopped = self
            .engine
            .call(EngineCallKind::Stop, limit, async |client: bollard::Docker| {
                client.stop_container(&id, Some(options)).await
            })
            .await;
        unless_gone(stopped.map(drop))
    }

    /// Sends a signal to the first process of the task's container. Does nothing if the container is not running.
    pub async fn signal(&self, task: TaskId, signal: &str) -> Result<(), RunError> {
        let Some(found) = self.find(task).await? else { return Ok(()) };
        if stage(&found)? != ContainerStage::Running {
            return Ok(());
        }
        let id = found.id.unwrap_or_default();
        let options = KillContainerOptionsBuilder::default().signal(signal).build();
        let sent = self
            .engine
            .call(EngineCallKind::Change, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
                client.kill_container(&id, Some(options)).await
            })
            .await;
        match sent {
            // The container has ended in the meantime.
            Err(error) if error.has_status(CONFLICT) => Ok(()),
            sent => unless_gone(sent),
        }
    }

    pub async fn remove(&self, task: TaskId) -> Result<(), RunError> {
        let ids = match self.known.container(task) {
            Some(id) => vec![id],
            None => {
                let listed = watch::list(&self.engine, self.known.node, Some(task)).await?;
                listed.into_iter().filter_map(|container| container.id).collect()
            }
        };
        for id in ids {
            let found = self.inspect(&id).await?;
            let disposable = found.as_ref().filter(|found| volumes::are_disposable(found));
            let inherited = disposable.map(volumes::inherited_volumes).unwrap_or_default();
            // Also remove the new anonymous volumes of a container that has never run, because they only
            // contain files of its image.
            let has_never_run =
                found.as_ref().is_some_and(|found| stage(found) == Ok(ContainerStage::Created));
            let with_volumes = disposable.is_some() || has_never_run;
            let options = RemoveContainerOptionsBuilder::default().force(true).v(with_volumes).build();
            let removed = self
                .engine
                .call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, async |client: bollard::Docker| {
                    client.remove_container(&id, Some(options)).await
                })
                .await;
            match removed {
                // Another removal of the container is in progress. Return an error, so that a retry checks whether the
                // container still exists.
                Err(error) if error.has_status(CONFLICT) => {
                    return Err(RunError::Temporary(error.to_string().into()));
                }
                removed => unless_gone(removed)?,
            }
            volumes::remove_unused(&self.engine, inherited).await?;
        }
        self.known.forget(task);
        Ok(())
    }
}

/// Converts an error of a container's start. If the engine has already refused an earlier attempt, the error is final,
/// whatever its reason is. Otherwise, the task would remain in the state `starting`, although a new container or another
/// node may work.
fn start_error(error: EngineCallError, failed_before: bool) -> RunError {
    match error {
        EngineCallError::Refused { message, .. } if failed_before => RunError::Fatal(message.into()),
        error => error.into(),
    }
}

/// Treats a missing container as success, because there is nothing to stop or remove.
fn unless_gone(outcome: Result<(), EngineCallError>) -> Result<(), RunError> {
    match outcome {
        Err(error) if error.has_status(NOT_FOUND) => Ok(()),
        outcome => Ok(outcome?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_the_engine_refuses_to_start_twice_fails() {
        let refused = EngineCallError::Refused { status: 500, message: "unknown reason".into() };
        let down = EngineCallError::Unavailable("is down".into());
        assert!(matches!(start_error(refused.clone(), false), RunError::Temporary(_)));
        assert_eq!(start_error(refused, true), RunError::Fatal("unknown reason".into()));
        assert!(matches!(start_error(down, true), RunError::Temporary(_)));
    }
}
