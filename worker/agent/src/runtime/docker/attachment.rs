//! Runtime for containers that users start on cluster networks with `docker run --network`. Each container is
//! represented by a task. This runtime only watches the containers, and never creates, starts, stops or removes them.
//!
//! The task exists before its container. It makes sure that the node's own network exists, and then waits for the
//! container, which is recognized by its labels. From then on, the task follows the state of the container: it is
//! `Starting` while the container is not running, and ends when the container is removed. If the task is removed first,
//! the container continues to run without cluster networks.
//!
//! `docker network connect` and `disconnect` create a new task for an existing container, which replaces its earlier task. This
//! task connects the container to the node's network, and finds it through `connected`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, NetworkConnectRequest};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use model::limits::{ENGINE_RETRY_MAX, ENGINE_STEP_TIME_MAX};
use model::object::TaskId;
use model::object::container_networks::{CONNECTED_CONTAINER_LABEL, ENGINE_DNS};
use model::object::service::RuntimeKind;
use model::object::task::ContainerStatus;
use model::object::task_error::TaskError;
use model::wire::logs::LogLine;
use system::shutdown::BackgroundTasks;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};
use traffic::dns::TaskDirectory;
use traffic::task_port::TaskAddresses;

use super::address::ContainerAddresses;
use super::bridge::{NetworkHold, NodeNetwork};
use super::connected::{ConnectedContainer, ConnectedContainers};
use super::container_state::{self, ContainerStage, stage};
use super::containers::TaskContainers;
use super::engine::EngineCallKind;
use super::{address, names};
use crate::runtime::{
    CommandResult, LogOptions, ObservedTask, ProgressCallback, RunError, TaskExit, TaskHealth, TaskRuntime,
    TaskSetup,
};

/// How long the attachment of a container to a cluster network is kept if the container is not created.
const ATTACH_UNUSED_TIME_MAX: Duration = Duration::from_secs(120);

/// Why a user's container cannot be attached to a network.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AttachmentError {
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Network(RunError),
}

pub struct Attachments {
    pub(super) containers: TaskContainers,
    pub(super) network: Arc<NodeNetwork>,
    pub(super) names: Arc<TaskDirectory>,
    pub(super) connected: Arc<ConnectedContainers>,
    pub(super) tasks: BackgroundTasks,
    pub(super) awaited: watch::Sender<BTreeMap<TaskId, AwaitedContainer>>,
    /// Tasks that no longer belong to a container (see `detach`) and that the agent has not removed yet. They are
    /// reported as ended.
    pub(super) detached: Mutex<BTreeSet<TaskId>>,
}

/// Settings with which a user's container must be created, so that it belongs to its task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachmentSettings {
    pub network: String,
    pub resolver: Option<IpAddr>,
    pub labels: BTreeMap<String, String>,
}

/// A container that the user has not created yet, although its task exists.
pub(super) struct AwaitedContainer {
    /// Settings for the container, or the reason why it cannot be created.
    settings: Result<AttachmentSettings, AttachmentError>,
    until: Instant,
    /// Keeps the network until the container has joined it. `None` if no container will be created.
    held: Option<NetworkHold>,
}

impl Attachments {
    /// Waits until the user's container can be created, and returns the settings for this container.
    pub async fn wait_for_settings(&self, task: TaskId) -> Result<AttachmentSettings, AttachmentError> {
        let mut awaited = self.awaited.subscribe();
        let found = awaited.wait_for(|awaited| awaited.contains_key(&task)).await;
        let found = found.map_err(|_| AttachmentError::Stopping)?;
        found.get(&task).map_or(Err(AttachmentError::Stopping), |awaited| awaited.settings.clone())
    }

    /// Ends the task of a user's container. If the container does not exist yet, the task stops waiting for it.
    /// Otherwise, the container continues to run, but no longer belongs to the task.
    pub fn detach(&self, task: TaskId) {
        self.detached_tasks().insert(task);
        self.awaited.send_modify(|awaited| drop(awaited.remove(&task)));
        self.containers.known.wake(task);
    }

    /// Prepares the start of a connected container, so that its first command already finds the names of the cluster. The caller
    /// drops the result when the engine has responded to the start. Returns `None` for other containers.
    pub async fn watch_start(&self, container: &str) -> Option<oneshot::Sender<()>> {
        if self.connected.is_empty() {
            return None;
        }
        let found = self.containers.inspect(container).await.ok()??;
        let task = self.connected.task_of(found.id.as_deref()?)?;
        if stage(&found).ok()? == ContainerStage::Running {
            return None;
        }
        let gateway = self.network.hold().await.ok()?.address;
        let addresses = ContainerAddresses::of(&found, gateway)?.of_connected(self.connected.get(task)?);
        let engine = self.containers.engine.clone();
        let names = self.names.clone();
        let (guard, ended) = oneshot::channel();
        self.tasks.spawn_until_stopped(async move {
            let start = async {
                let _ = ended.await; // the caller drops the sender
                Ok(())
            };
            // If this fails, the next inspection of the container adds the addresses.
            let _ =
                addresses.add_during(&engine, start, |address| names.set_addresses(task, [address])).await;
        });
        Some(guard)
    }

    /// Connects an existing container to the node's network, and gives it the addresses of the task.
    async fn connect(&self, setup: &TaskSetup, container: &str) -> Result<(), RunError> {
        let was_removed = || RunError::Fatal("the container was removed".into());
        let found = self.containers.inspect(container).await?.ok_or_else(was_removed)?;
        let network = names::network_name(self.containers.known.node);
        let joined = found.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
        if !joined.is_some_and(|joined| joined.contains_key(&network)) {
            let request = NetworkConnectRequest { container: container.into(), endpoint_config: None };
            let call = async |client: bollard::Docker| client.connect_network(&network, request).await;
            self.containers.engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, call).await?;
        }
        let labels = found.config.as_ref().and_then(|config| config.labels.as_ref());
        let first = names::watching_task(labels, self.containers.known.node);
        let earlier = self.connected.task_of(container).or(first).filter(|earlier| *earlier != setup.task);
        let dns = setup.spec.container.dns.as_ref();
        let record = ConnectedContainer {
            id: container.into(),
            addresses: setup.addresses.clone(),
            relays_dns: dns.is_some_and(|dns| dns.nameservers == [ENGINE_DNS.to_string()]),
        };
        let connected = self.connected.clone();
        let task = setup.task;
        tokio::task::spawn_blocking(move || connected.insert(task, record)).await.expect("no panic")?;
        earlier.inspect(|earlier| self.containers.known.wake(*earlier));
        self.look(task).await.map(drop)
    }

    async fn hold(&self, setup: &TaskSetup) -> Result<(AttachmentSettings, NetworkHold), RunError> {
        let held = self.network.hold().await?;
        let node = self.containers.known.node;
        let place = AttachmentSettings {
            network: names::network_name(node),
            resolver: self.names.resolver(held.address).await?,
            labels: names::attachment_labels(node, setup.task)
                .into_iter()
                .chain([names::address_label(setup)])
                .collect(),
        };
        Ok((place, held))
    }

    async fn find(&self, task: TaskId) -> Result<Option<ContainerInspectResponse>, RunError> {
        if let Some(record) = self.connected.get(task) {
            self.containers.known.remember(task, &record.id);
            return self.containers.inspect(&record.id).await;
        }
        let filter = names::attachment_filter(self.containers.known.node, task);
        let found = self.containers.find_labelled(task, filter).await?;
        // The labels of a container still name its first task after a later task has replaced it.
        Ok(found.filter(|found| self.connected.task_of(found.id.as_deref().unwrap_or_default()).is_none()))
    }

    /// Returns how much longer the task waits for its container, or `None` if it does not wait.
    fn awaited_for(&self, task: TaskId) -> Option<Duration> {
        let until = self.awaited.borrow().get(&task).filter(|awaited| awaited.held.is_some())?.until;
        until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
    }

    fn no_more_awaited(&self, task: TaskId) {
        self.awaited.send_if_modified(|awaited| {
            // An entry of `docker network connect` holds no network. It must stay until `wait_for_settings` has read it.
            awaited.get(&task).is_some_and(|entry| entry.held.is_some()) && awaited.remove(&task).is_some()
        });
    }

    /// Removes this node's network from the Docker Engine, in the background, if no other container needs it.
    fn leave(&self) {
        let network = self.network.clone();
        self.tasks.spawn_until_stopped(async move { network.remove_if_unused().await });
    }

    fn detached_tasks(&self) -> MutexGuard<'_, BTreeSet<TaskId>> {
        self.detached.lock().expect("no holder panics")
    }
}

/// Converts the state of a user's container to the state of its task. A stopped container counts as `Starting`, because
/// the user can start it again. The health check is ignored, because an unhealthy container is the user's
/// responsibility and must not end the task.
fn seen_as_task(found: &ContainerInspectResponse) -> Result<ObservedTask, RunError> {
    let runs = stage(found)? == ContainerStage::Running;
    let pid = found.state.as_ref().and_then(|state| state.pid).filter(|_| runs);
    let id = found.id.clone().unwrap_or_default();
    let container = ContainerStatus { id, pid: pid.unwrap_or_default(), exit_code: None };
    let health = if runs { TaskHealth::Unchecked } else { TaskHealth::Starting };
    Ok(ObservedTask::Running { container, ports: Vec::new(), health })
}

fn not_ours() -> RunError {
    RunError::Fatal("the container is not managed by the cluster: use the Docker Engine of its node".into())
}

impl TaskRuntime for Attachments {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Attachment
    }

    fn prepare<'a>(
        &'a self,
        setup: &'a TaskSetup,
        _: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            let prepared = async {
                let (place, held) = self.hold(setup).await?;
                match setup.spec.container.labels.get(CONNECTED_CONTAINER_LABEL) {
                    Some(container) => self.connect(setup, container).await.map(|()| (place, None)),
                    None => Ok((place, Some(held))),
                }
            };
            let (place, held, outcome) = match prepared.await {
                Ok((place, held)) => (Ok(place), held, Ok(())),
                Err(error) => (Err(AttachmentError::Network(error.clone())), None, Err(error)),
            };
            let now = Instant::now();
            self.awaited.send_modify(|awaited| {
                awaited.retain(|_, awaited| awaited.until > now);
                let until = now + ATTACH_UNUSED_TIME_MAX;
                awaited.insert(setup.task, AwaitedContainer { settings: place, until, held });
            });
            outcome
        })
    }

    /// Does nothing, because the user starts the container.
    fn start<'a>(&'a self, _: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn look(&self, task: TaskId) -> BoxFuture<'_, Result<ObservedTask, RunError>> {
        Box::pin(async move {
            if self.detached_tasks().contains(&task) {
                self.names.set_addresses(task, None);
                return Ok(ObservedTask::Ended(TaskExit {
                    container: ContainerStatus::default(),
                    code: 0,
                    reason: TaskError::default(),
                }));
            }
            let Some(found) = self.find(task).await? else {
                self.names.set_addresses(task, None);
                if self.awaited_for(task).is_some() {
                    let container = ContainerStatus::default();
                    let ports = Vec::new();
                    return Ok(ObservedTask::Running { container, ports, health: TaskHealth::Starting });
                }
                self.no_more_awaited(task);
                self.leave();
                return Ok(ObservedTask::Absent);
            };
            let network = names::network_name(self.containers.known.node);
            // DNS queries of the container wait for its registration, so most programs connect after this step.
            address::add_missing(&found, &network, self.connected.get(task)).await;
            self.names.set_addresses(task, container_state::address_in(&found, &network)?);
            self.no_more_awaited(task);
            seen_as_task(&found)
        })
    }

    fn wait_until_changed<'a>(
        &'a self,
        task: TaskId,
        before: &'a ObservedTask,
    ) -> BoxFuture<'a, Result<ObservedTask, RunError>> {
        Box::pin(async move {
            let mut waiter = self.containers.known.waiter(task);
            loop {
                let pause = match self.look(task).await {
                    Ok(seen) if seen != *before => return Ok(seen),
                    Ok(_) => self.awaited_for(task),
                    Err(RunError::Temporary(_)) => Some(ENGINE_RETRY_MAX),
                    Err(error @ RunError::Fatal(_)) => return Err(error),
                };
                match pause {
                    Some(pause) => drop(timeout(pause, waiter.changed()).await),
                    None => waiter.changed().await,
                }
            }
        })
    }

    /// Separates the task from its container, which continues to run.
    fn stop<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        self.detach(setup.task);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Separates the task from its container and deletes everything that is known about the task.
    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        self.detach(task);
        self.detached_tasks().remove(&task);
        self.connected.remove(task);
        let container = self.containers.known.container(task);
        self.containers.known.forget(task);
        self.names.set_addresses(task, None);
        // If a later task represents the same container, it must register the address again.
        container.inspect(|container| self.containers.known.wake_container(container));
        self.leave();
        Box::pin(std::future::ready(Ok(())))
    }

    fn refresh_files<'a>(&'a self, _: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn delete_files(&self, _: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Always returns an empty list. The agent removes listed tasks that it does not know, but these containers belong
    /// to users and must not be removed.
    fn existing_tasks(&self) -> BoxFuture<'_, Result<Vec<TaskId>, RunError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn exec<'a>(
        &'a self,
        _: TaskId,
        _: &'a [String],
        _: Duration,
    ) -> BoxFuture<'a, Result<CommandResult, RunError>> {
        Box::pin(std::future::ready(Err(not_ours())))
    }

    fn addresses(&self, task: TaskId) -> BoxFuture<'_, Result<TaskAddresses, RunError>> {
        Box::pin(async move {
            self.find(task)
                .await?
                .map_or(Ok(TaskAddresses::default()), |found| container_state::addresses(&found))
        })
    }

    fn logs(
        &self,
        _: TaskId,
        _: LogOptions,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<LogLine, RunError>>, RunError>> {
        Box::pin(std::future::ready(Err(not_ours())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_follows_state_of_user_container() {
        #[rustfmt::skip]
        let cases = [ // columns: state in the engine, expected process ID, whether the task is running
            (serde_json::json!({"Status": "created"}),                                                  0, false),
            (serde_json::json!({"Status": "running", "Pid": 7}),                                        7, true),
            (serde_json::json!({"Status": "running", "Pid": 7, "Health": {"Status": "unhealthy"}}),     7, true),
            (serde_json::json!({"Status": "paused", "Pid": 7}),                                         7, true),
            (serde_json::json!({"Status": "exited", "Pid": 0, "ExitCode": 1}),                          0, false),
        ];
        for (state, pid, serves) in cases {
            let found = serde_json::from_value(serde_json::json!({"Id": "c", "State": state})).unwrap();
            let container = ContainerStatus { id: "c".into(), pid, exit_code: None };
            let health = if serves { TaskHealth::Unchecked } else { TaskHealth::Starting };
            let expected = ObservedTask::Running { container, ports: Vec::new(), health };
            assert_eq!(seen_as_task(&found).unwrap(), expected, "{state}");
        }
    }
}
