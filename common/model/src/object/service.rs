//! A service: its current spec, and all earlier specs that its tasks still use.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::container::{ContainerSpec, DriverConfig};
use super::image::ImageContent;
use super::job_run::ScheduleStatus;
use super::lifecycle::{RestartCondition, RestartPolicy, UpdateConfig};
use super::placement::Placement;
use super::ports::{EndpointMode, EndpointSpec, PortConfig, PublishMode};
use super::resources::Requirements;
use super::rollout::RolloutStatus;
use super::scaling::{self, ScalingStatus};
use super::sensitive::Sensitive;
use super::stack_access::stack_in_labels;
pub use super::update_status::{UpdateCause, UpdateState, UpdateStatus};
use super::words::words;
use super::{NetworkId, ObjectMeta, ServiceId};
use crate::policy::scaling::ReplicaRange;
use crate::policy::{Labels, Policy};
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// A service. After a user has removed it, it stays in the store, but hidden, until its last task has stopped, because
/// the spec determines how to stop a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub meta: ObjectMeta,
    /// The current spec.
    pub current: ServiceSpecVersion,
    /// Earlier specs by number: those that tasks still use, and some others for rollbacks and for the history.
    #[serde(default, skip_serializing_if = "is_default")]
    pub earlier: BTreeMap<u64, ServiceSpecVersion>,
    /// Number of the spec that `current` has replaced. A rollback by a user returns to this spec, unless the user
    /// selects another one. `None` if there is none, for example after an automatic rollback, because the replaced spec
    /// has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub previous: Option<u64>,
    /// Status of the update in progress, or of the last update.
    #[serde(default, skip_serializing_if = "is_default")]
    pub update: Option<UpdateStatus>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub job: Option<JobStatus>,
    /// State of a job that runs on a schedule. `job` then refers to the newest run that has started.
    #[serde(default, skip_serializing_if = "is_default")]
    pub schedule: Option<Box<ScheduleStatus>>,
    /// Published ports of the service. In the mode `ingress`, a port whose number is 0 in the spec has its assigned
    /// number here. In the mode `host`, the number stays 0, because each node selects one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Vec<PortConfig>,
    /// Virtual IP of the service on each network that `ServiceSpec::address_networks` returns, in the same order. Empty
    /// with endpoint mode `dnsrr`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub virtual_ips: Vec<(NetworkId, IpAddr)>,
    /// Why the service has not started yet, such as `waiting for db to be healthy`. `None` as soon as the conditions of
    /// the label `swarm.after` have been met. Afterwards, only an update waits again, for a job that changes with it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waiting: Option<Box<str>>,
    /// Number of requests to rebalance the tasks of the service across nodes (`service rebalance`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebalance_requests: u64,
    /// Value of `rebalance_requests` for which the last rebalance was completed. While the two values differ, a
    /// rebalance is pending or in progress.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebalance_completed: u64,
    /// The stack that owns the service, or `None` for the cluster. The owner never changes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: Option<String>,
    /// Number of the first spec whose tasks all run in the sandbox. `None` unless an operator has changed the stack.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first_sandboxed_spec: Option<u64>,
    /// Number of the newest spec with which a task that was deleted since may have changed data, or 0. Only recorded in
    /// stacks, whose automatic rollbacks must not start an older program on this data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_spec_of_deleted_writers: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub removed: bool,
    /// `true` if a client of Docker's API has created the service with several replicas. As in Docker, replicas on the same
    /// node then use the same volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replicas_may_share_data: bool,
    /// `None` until the service was scaled automatically.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scaling: Option<Box<ScalingStatus>>,
    /// State of the update in progress, if it is a canary or blue-green rollout.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollout: Option<Box<RolloutStatus>>,
    /// The only port that the image exposes, if a route without a port leads there instead of port 80.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exposed_port: Option<u16>,
    /// `true` if a deployment has failed before it had replaced the tasks or completed the job. No further task starts with
    /// the current spec, until the service gets another spec or a user resumes its update.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_halted: bool,
}

impl Service {
    /// Creates a service with its first spec.
    pub fn new(id: ServiceId, spec: ServiceSpec, at: Timestamp) -> Self {
        let is_job = spec.mode.is_job();
        let has_dependencies = !spec.policy().dependencies.is_empty();
        Self {
            id,
            meta: ObjectMeta::default(),
            owner: stack_in_labels(&spec.labels).map(Into::into),
            current: ServiceSpecVersion::new(1, Arc::new(spec), at),
            earlier: BTreeMap::new(),
            previous: None,
            update: None,
            job: is_job.then_some(JobStatus { iteration: 0, last_execution: at }),
            schedule: None,
            ports: Vec::new(),
            virtual_ips: Vec::new(),
            waiting: has_dependencies.then(Box::default),
            rebalance_requests: 0,
            rebalance_completed: 0,
            first_sandboxed_spec: None,
            last_spec_of_deleted_writers: 0,
            removed: false,
            replicas_may_share_data: false,
            scaling: None,
            rollout: None,
            exposed_port: None,
            is_halted: false,
        }
    }

    /// Returns the current spec.
    pub fn spec(&self) -> &Arc<ServiceSpec> {
        &self.current.spec
    }

    pub fn name(&self) -> &str {
        &self.current.spec.name
    }

    /// Returns the spec with this number, or `None` if it is no longer stored.
    pub fn spec_at(&self, number: u64) -> Option<&Arc<ServiceSpec>> {
        self.version_at(number).map(|version| &version.spec)
    }

    pub fn version_at(&self, number: u64) -> Option<&ServiceSpecVersion> {
        if number == self.current.number { Some(&self.current) } else { self.earlier.get(&number) }
    }

    /// Returns all stored specs. Tasks can still run with an earlier one, and a rollback can return to it.
    pub fn versions(&self) -> impl Iterator<Item = &ServiceSpecVersion> {
        self.earlier.values().chain([&self.current])
    }

    /// Returns `true` if any stored spec has privileged settings.
    pub fn is_privileged(&self) -> bool {
        self.versions().any(|version| version.privileged)
    }

    /// Returns the stack of the service if new tasks run in the sandbox.
    pub fn sandboxed_stack(&self) -> Option<&str> {
        self.first_sandboxed_spec.and(self.owner.as_deref())
    }

    /// Returns `false` if tasks with this spec can run outside of the sandbox, so that operators must not run commands in them.
    pub fn is_spec_sandboxed(&self, number: u64) -> bool {
        self.first_sandboxed_spec.is_some_and(|first| number >= first)
    }

    /// Replaces the current spec. The new spec gets the next number, and the old one is stored in `earlier`.
    pub fn replace_spec(&mut self, spec: Arc<ServiceSpec>, at: Timestamp) {
        let number = self.newest_number().saturating_add(1);
        let before = std::mem::replace(&mut self.current, ServiceSpecVersion::new(number, spec, at));
        self.previous = Some(before.number);
        self.is_halted = false;
        self.earlier.insert(before.number, before);
    }

    /// Makes an earlier spec the current one again, under its old number. Returns `false` if this spec is no longer
    /// stored.
    pub fn restore_spec(&mut self, number: u64, at: Timestamp) -> bool {
        let Some(mut next) = self.earlier.remove(&number) else { return false };
        next.at = at;
        next.author = String::new();
        if ReplicaRange::of(&next.spec).is_some() {
            scaling::set_scaled_replicas(Arc::make_mut(&mut next.spec), scaling::replicas(self.spec()));
        }
        let before = std::mem::replace(&mut self.current, next);
        self.previous = Some(before.number);
        self.is_halted = false;
        self.earlier.insert(before.number, before);
        true
    }

    /// Returns the earlier spec that worked and was in use last. Ignores specs that an automatic rollback must skip.
    pub fn last_working_version(&self) -> Option<&ServiceSpecVersion> {
        self.last_working_version_if(|_| true)
    }

    /// Like `last_working_version`, but only returns a spec for which `is_allowed` returns `true`.
    pub fn last_working_version_if(
        &self,
        is_allowed: impl Fn(&ServiceSpecVersion) -> bool,
    ) -> Option<&ServiceSpecVersion> {
        let working = self.earlier.values().filter(|version| version.worked && !version.rollback_forbidden);
        working.filter(|version| is_allowed(version)).max_by_key(|version| version.at)
    }

    /// Returns the number of the spec that a user should restore after a failed update. Returns `None` if this is the
    /// previous spec, which a rollback restores without a number.
    pub fn rollback_number(&self) -> Option<u64> {
        let previous = self.previous.and_then(|number| self.version_at(number));
        let target = self.last_working_version().filter(|_| previous.is_some_and(|version| !version.worked));
        target.map(|version| version.number)
    }

    /// Makes the current spec differ from all earlier specs, so that every task is replaced.
    pub fn force_new_tasks(&mut self) {
        let forced = self.versions().map(|version| version.spec.task.force_update).max().unwrap_or_default();
        Arc::make_mut(&mut self.current.spec).task.force_update = forced.wrapping_add(1);
    }

    pub fn newest_number(&self) -> u64 {
        self.earlier.keys().next_back().copied().unwrap_or_default().max(self.current.number)
    }
}

/// A version of a service's spec. Numbers increase and are never reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpecVersion {
    pub number: u64,
    pub spec: Arc<ServiceSpec>,
    /// Time at which this version of the spec became the current one.
    pub at: Timestamp,
    /// Name of the client that made this version the current one. Empty after an automatic rollback, which has no
    /// client.
    pub author: String,
    /// `true` if the service has worked with this spec: an update to it succeeded, or most tasks were serving with it.
    /// An automatic rollback prefers such a spec.
    #[serde(default, skip_serializing_if = "is_default")]
    pub worked: bool,
    /// `true` if an automatic rollback must skip this spec, because the author of the last update is not allowed to set
    /// it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollback_forbidden: bool,
    /// `true` if the spec has settings that can give its tasks root access to their nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub privileged: bool,
}

impl ServiceSpecVersion {
    fn new(number: u64, spec: Arc<ServiceSpec>, at: Timestamp) -> Self {
        Self {
            number,
            spec,
            at,
            author: String::new(),
            worked: false,
            rollback_forbidden: false,
            privileged: false,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    pub name: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: Labels,
    pub task: TaskSpec,
    pub mode: ServiceMode,
    #[serde(default, skip_serializing_if = "is_default")]
    pub update: Option<UpdateConfig>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollback: Option<UpdateConfig>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub endpoint: Option<EndpointSpec>,
    /// `true` if the client set `task.networks` in the deprecated member `Networks` of the service. Clients that do so,
    /// such as docker-py, also read the networks there.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_deprecated_networks: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceMode {
    Replicated { replicas: u64 },
    Global,
    ReplicatedJob { concurrent_max: u64, completions: u64 },
    GlobalJob,
}

impl Default for ServiceMode {
    fn default() -> Self {
        ServiceMode::Replicated { replicas: 1 }
    }
}

impl ServiceMode {
    pub fn is_job(self) -> bool {
        matches!(self, ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob)
    }

    pub fn is_global(self) -> bool {
        matches!(self, ServiceMode::Global | ServiceMode::GlobalJob)
    }

    /// Returns the name of the service mode, such as `replicated-job`, for filters and for the option `--mode`.
    pub fn name(self) -> &'static str {
        match self {
            ServiceMode::Replicated { .. } => "replicated",
            ServiceMode::Global => "global",
            ServiceMode::ReplicatedJob { .. } => "replicated-job",
            ServiceMode::GlobalJob => "global-job",
        }
    }
}

/// Template from which the tasks of a service are created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    pub runtime: RuntimeKind,
    pub container: ContainerSpec,
    #[serde(default, skip_serializing_if = "is_default")]
    pub resources: Requirements,
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart: Option<RestartPolicy>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub placement: Placement,
    #[serde(default, skip_serializing_if = "is_default")]
    pub networks: Vec<NetworkAttachment>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub log_driver: Option<DriverConfig>,
    /// Number of updates with `--force`. Each change of this number replaces all tasks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force_update: u64,
    /// Credentials for the registry of the image, as the client sent them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub registry_auth: Option<Sensitive>,
    /// Content of the image at the time at which the service got this image. `None` if the manager did not have the
    /// image.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image_content: Option<ImageContent>,
    /// The additional field of the simulated next version (module `trial`). It has no effect on the task.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trial: bool,
}

/// How a task runs on its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RuntimeKind {
    /// The task runs as a container of the Docker Engine.
    #[default]
    Container,
    /// The task runs as a process on the node, without a container.
    Process,
    /// The task does not really run: the runtime only simulates it, for tests and large test clusters.
    Fake,
    /// The node only observes a container that a user has attached to a cluster network. No service uses this value:
    /// managers set it when they send an `Attachment` to its node.
    Attachment,
}

impl RuntimeKind {
    /// Returns the name of the runtime that runs tasks of this kind, such as `docker`. Only nodes that list this runtime
    /// in their description can run these tasks.
    pub fn node_runtime(self) -> &'static str {
        match self {
            RuntimeKind::Container | RuntimeKind::Attachment => "docker",
            RuntimeKind::Process => "process",
            RuntimeKind::Fake => "fake",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    /// Name of a network that exists on every node, such as `host`, or ID of a cluster network.
    pub target: String,
    pub aliases: Vec<String>,
    pub driver_options: BTreeMap<String, String>,
}

impl NetworkAttachment {
    /// Returns the ID of the cluster network, or `None` if the target is a network that exists on every node.
    pub fn network(&self) -> Option<NetworkId> {
        self.target.parse().ok()
    }
}

impl TaskSpec {
    /// Returns `true` if the spec or the labels of its service set a health check or a readiness check.
    pub fn has_check(&self, labels: &Labels) -> bool {
        let mut commands = self.container.health.iter().filter_map(|check| check.test.first());
        commands.any(|kind| kind != "NONE")
            || labels.policy().health.probe().is_some()
            || self.ready_check(labels).is_some()
    }

    /// Returns the cluster networks that the tasks are attached to, without duplicates.
    pub fn cluster_networks(&self) -> impl Iterator<Item = NetworkId> {
        let ids = || self.networks.iter().filter_map(NetworkAttachment::network);
        ids()
            .enumerate()
            .filter(move |(at, id)| !ids().take(*at).any(|before| before == *id))
            .map(|(_, id)| id)
    }
}

impl ServiceSpec {
    /// Returns `true` if the restart condition is `none`.
    pub fn never_restarts(&self) -> bool {
        self.task.restart.as_ref().is_some_and(|policy| policy.condition() == RestartCondition::None)
    }

    pub fn policy(&self) -> &Policy {
        self.labels.policy()
    }

    pub fn endpoint_mode(&self) -> EndpointMode {
        self.endpoint.as_ref().map(|endpoint| endpoint.mode).unwrap_or_default()
    }

    /// Returns `true` if the service publishes a port in the mode `ingress`, so that every node listens on it.
    pub fn publishes_in_ingress(&self) -> bool {
        let mut ports = self.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        ports.any(|port| port.mode == PublishMode::Ingress)
    }

    /// Returns the cluster's networks on which the service and its tasks have addresses. `ingress` is the network of
    /// published ports, which comes first, as in Docker.
    pub fn address_networks(&self, ingress: Option<NetworkId>) -> impl Iterator<Item = NetworkId> {
        ingress.filter(|_| self.publishes_in_ingress()).into_iter().chain(self.task.cluster_networks())
    }
}

/// Status of a job. An update of its service runs the job again, unless it only rotates a secret or config, or the job
/// has a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStatus {
    pub iteration: u64,
    pub last_execution: Timestamp,
}

words!(
    RuntimeKind,
    "runtime",
    "container, process or fake",
    Container = "container",
    Process = "process",
    Fake = "fake",
    Attachment = "attachment"
);
