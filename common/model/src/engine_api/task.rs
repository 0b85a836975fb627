//! `/tasks`, and the member `TaskTemplate` of services. Durations are in nanoseconds.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ObjectVersion;
use super::container::{ContainerSpec, Driver};
use super::convert::mount::mount_from_api;
use super::document::document;
use super::network::TaskNetwork;
use super::node::Platform;
use super::service::Port;
use crate::object::{LocalData, TaskState};
use crate::policy::data::may_be_lost;

impl Task {
    /// Returns a volume or folder whose data only the task's node has, or `None` if the task can be replaced on another
    /// node.
    pub fn bound_data(&self) -> Option<LocalData> {
        let mounts = self.spec.container_spec.iter().flat_map(|container| &container.mounts);
        let mounts = mounts.filter_map(|mount| mount_from_api(mount.clone()).ok());
        let mut data =
            mounts.filter(|mount| !may_be_lost(mount)).filter_map(|mount| LocalData::of_mount(&mount));
        data.find(|data| !data.is_project())
    }
}

document! {
    pub struct Task {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub version: ObjectVersion,
        pub created_at: String,
        pub updated_at: String,
        /// Spec of the task. It is shared, because most tasks in a list have the same spec.
        pub spec: Arc<TaskSpec>,

        when_set:
        /// Name of the task: `<service>.<slot>.<id>`. For a global service, the ID of the node replaces the slot
        /// number.
        pub name: String,
        /// Labels of the service.
        pub labels: BTreeMap<String, String>,
        #[serde(rename = "ServiceID")]
        pub service_id: String,
        pub slot: u64,
        #[serde(rename = "NodeID")]
        pub node_id: String,
        pub status: TaskStatus,
        pub desired_state: TaskState,
        pub networks_attachments: Vec<TaskNetwork>,
        /// Extension: how many containers of the task's group are ready, such as `2/2`.
        pub group: String,
        /// Generic resources that are assigned to the task.
        pub generic_resources: Vec<GenericResource>,
        pub job_iteration: Option<ObjectVersion>,
        /// Extension to Docker's API: number of the task's spec in the history of the service.
        pub spec_number: u64,
        /// Extension to Docker's API: what has happened to the task, oldest first. Lists of tasks omit it.
        pub timeline: Vec<TaskEvent>,
    }

    pub struct TaskEvent {
        always:
        /// Time by the clock of the managers, in RFC 3339 format. The end of a restart delay can be in the future.
        pub time: String,
        pub text: String,
    }

    pub struct TaskStatus {
        always:
        pub port_status: PortStatus,
        pub timestamp: String,
        pub state: TaskState,

        when_set:
        pub message: String,
        /// Error message: why the task is waiting, or why it has failed.
        pub err: String,
        pub container_status: Option<ContainerStatus>,
        /// Extension to Docker's API: `true` if the task can accept connections.
        pub ready: bool,
        /// Extension to Docker's API: `primary` or `standby`, if the service has a primary task.
        pub role: String,
        /// Extension to Docker's API: the cause of `err`, such as `port-in-use`. See `TaskCause`.
        pub cause: String,
        /// Extension to Docker's API: last output of a failing health check. Hidden from viewers.
        pub output: String,
    }

    pub struct ContainerStatus {
        always:
        #[serde(rename = "ContainerID")]
        pub container_id: String,
        #[serde(rename = "PID")]
        pub pid: i64,
        pub exit_code: i64,
    }

    pub struct PortStatus {
        when_set:
        pub ports: Vec<Port>,
    }

    /// Member `TaskTemplate` of a service, and member `Spec` of a task.
    pub struct TaskSpec {
        always:
        pub force_update: u64,

        when_set:
        pub container_spec: Option<ContainerSpec>,
        /// Settings of a Docker plugin that runs as a service. Not supported: requests that set this member are
        /// rejected.
        pub plugin_spec: Option<serde_json::Value>,
        /// Settings of a task that attaches a container to a network. Requests that set this member are rejected.
        pub network_attachment_spec: Option<serde_json::Value>,
        pub resources: Option<Resources>,
        pub restart_policy: Option<RestartPolicy>,
        pub placement: Option<Placement>,
        pub networks: Vec<NetworkAttachment>,
        pub log_driver: Option<Driver>,
        /// Runtime of the task: `container`, or one of the extensions `process` and `fake`, which Docker does not have.
        pub runtime: String,
        /// Extension for tests of upgrades: uses the additional field of the simulated next version.
        pub trial: bool,
    }

    pub struct Resources {
        when_set:
        pub limits: Option<Limits>,
        pub reservations: Option<Reservations>,
        pub swap_bytes: Option<i64>,
        pub memory_swappiness: Option<i64>,
    }

    pub struct Limits {
        when_set:
        #[serde(rename = "NanoCPUs")]
        pub nano_cpus: i64,
        pub memory_bytes: i64,
        pub pids: i64,
    }

    pub struct Reservations {
        when_set:
        #[serde(rename = "NanoCPUs")]
        pub nano_cpus: i64,
        pub memory_bytes: i64,
        pub generic_resources: Vec<GenericResource>,
    }

    /// A generic resource. Exactly one of the two members is set.
    pub struct GenericResource {
        when_set:
        pub named_resource_spec: Option<NamedResource>,
        pub discrete_resource_spec: Option<DiscreteResource>,
    }

    pub struct NamedResource {
        when_set:
        pub kind: String,
        pub value: String,
    }

    pub struct DiscreteResource {
        when_set:
        pub kind: String,
        pub value: i64,
    }

    pub struct RestartPolicy {
        when_set:
        /// When a task is restarted after it has ended: `none`, `on-failure` or `any`.
        pub condition: String,
        pub delay: Option<i64>,
        pub max_attempts: Option<u64>,
        pub window: Option<i64>,
        /// Extension to Docker's API: maximum of the restart delay, which grows with repeated failures.
        pub max_delay: Option<i64>,
    }

    pub struct Placement {
        when_set:
        pub constraints: Vec<String>,
        pub preferences: Vec<Preference>,
        pub max_replicas: u64,
        pub platforms: Vec<Platform>,
    }

    pub struct Preference {
        when_set:
        pub spread: Option<Spread>,
    }

    pub struct Spread {
        when_set:
        pub spread_descriptor: String,
    }

    pub struct NetworkAttachment {
        when_set:
        pub target: String,
        pub aliases: Vec<String>,
        pub driver_opts: BTreeMap<String, String>,
    }
}
