//! `/services`, and the extensions to it under `/swarm/x/services/`. Durations are in nanoseconds.

use std::collections::BTreeMap;

use super::ObjectVersion;
use super::document::document;
use super::problem::ServiceVerdict;
use super::task::{NetworkAttachment, TaskEvent, TaskSpec};
use crate::object::service::UpdateState;
use crate::object::{NodeAvailability, NodeState, TaskState};

document! {
    pub struct Service {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub version: ObjectVersion,
        pub created_at: String,
        pub updated_at: String,
        pub spec: ServiceSpec,
        pub endpoint: Endpoint,

        when_set:
        pub previous_spec: Option<ServiceSpec>,
        pub update_status: Option<UpdateStatus>,
        /// Number of tasks by state. Set only in lists that are requested with `status=true`.
        pub service_status: Option<ServiceStatus>,
        pub job_status: Option<JobStatus>,
        /// Extension to Docker's API: number of the current spec in the history of the service.
        pub spec_number: u64,
        /// Extension to Docker's API: problems that nodes have with the published ports of the service.
        pub warnings: Vec<String>,
    }

    pub struct ServiceSpec {
        always:
        pub name: String,
        pub labels: BTreeMap<String, String>,
        pub task_template: TaskSpec,
        pub mode: Mode,

        when_set:
        pub update_config: Option<UpdateConfig>,
        pub rollback_config: Option<UpdateConfig>,
        /// Networks of the tasks. Deprecated, and ignored if the task template contains networks.
        pub networks: Vec<NetworkAttachment>,
        pub endpoint_spec: Option<EndpointSpec>,
    }

    /// Mode of a service. At most one member is set. If none is set, the service has one replica.
    pub struct Mode {
        when_set:
        pub replicated: Option<Replicated>,
        pub global: Option<Nothing>,
        pub replicated_job: Option<ReplicatedJob>,
        pub global_job: Option<Nothing>,
    }

    pub struct Nothing {}

    pub struct Replicated {
        when_set:
        pub replicas: Option<u64>,
    }

    pub struct ReplicatedJob {
        when_set:
        pub max_concurrent: Option<u64>,
        pub total_completions: Option<u64>,
    }

    pub struct UpdateConfig {
        always:
        /// Number of tasks to update at the same time. 0 updates all tasks at once.
        pub parallelism: u64,
        pub max_failure_ratio: f64,

        when_set:
        pub delay: i64,
        /// Action if the update fails: `pause`, `continue` or `rollback`.
        pub failure_action: String,
        pub monitor: Option<i64>,
        /// Whether the old task stops before or after the new one starts: `stop-first` or `start-first`.
        pub order: String,
        /// Extension to Docker's API: the update fails if no further slot is updated within this time.
        pub progress_deadline: Option<i64>,
        /// Extension to Docker's API: how long a new task must be ready before its slot counts as updated.
        pub min_healthy: Option<i64>,
    }

    pub struct EndpointSpec {
        when_set:
        /// Endpoint mode: `vip` or `dnsrr`.
        pub mode: String,
        pub ports: Vec<Port>,
    }

    pub struct Endpoint {
        always:
        pub spec: EndpointSpec,

        when_set:
        pub ports: Vec<Port>,
        #[serde(rename = "VirtualIPs")]
        pub virtual_ips: Vec<VirtualIp>,
    }

    pub struct Port {
        when_set:
        pub name: String,
        /// Protocol of the port: `tcp`, `udp` or `sctp`.
        pub protocol: String,
        pub target_port: u32,
        pub published_port: u32,
        /// Publish mode: `ingress` or `host`.
        pub publish_mode: String,
    }

    pub struct VirtualIp {
        when_set:
        #[serde(rename = "NetworkID")]
        pub network_id: String,
        pub addr: String,
    }

    pub struct UpdateStatus {
        when_set:
        pub state: Option<UpdateState>,
        pub started_at: Option<String>,
        pub completed_at: Option<String>,
        pub message: String,
        /// Extension to Docker's API: name of the user who has paused the update.
        pub paused_by: String,
    }

    pub struct ServiceStatus {
        always:
        pub running_tasks: u64,
        pub desired_tasks: u64,
        pub completed_tasks: u64,
    }

    pub struct JobStatus {
        always:
        pub job_iteration: ObjectVersion,

        when_set:
        pub last_execution: String,
    }

    /// Response of `POST /services/create`.
    pub struct ServiceCreated {
        always:
        #[serde(rename = "ID")]
        pub id: String,

        when_set:
        pub warnings: Vec<String>,
    }

    /// Response of `POST /services/{id}/update`.
    pub struct ServiceUpdated {
        always:
        pub warnings: Vec<String>,

        when_set:
        /// Extension: decisions of the cluster that users should know, such as the order of the update.
        pub notes: Vec<String>,
    }

    /// An entry in the history of a service: the current spec or an earlier one. `GET /swarm/x/services/{id}/history`
    /// returns all entries, newest first.
    pub struct SpecVersion {
        always:
        pub number: u64,
        /// Time at which this spec became the current one.
        pub at: String,
        /// Name of the client that made this spec the current one. Empty after an automatic rollback.
        pub author: String,
        pub current: bool,
        /// `true` if a rollback returns to this spec when the user specifies no number.
        pub previous: bool,
        /// `true` if the service has worked with this spec: an update to it succeeded, or most tasks were serving with
        /// it.
        pub worked: bool,
        pub image: String,
        /// Differences from the previous spec in the history, one text per member, such as `Image nginx:1 -> nginx:2`.
        pub changes: Vec<String>,
        /// The differences in `changes` in structured form.
        pub differences: Vec<SpecDifference>,
        /// Short form of the Git commit from which the image was built.
        pub commit: String,
        /// Number of tasks that run, or will run, with this spec.
        pub tasks: u64,
    }

    /// Difference between two specs in one member. Long values are shortened.
    pub struct SpecDifference {
        always:
        /// Path of the member, such as `Image` or `Resources.Limits.MemoryBytes`.
        pub member: String,
        /// Values that only the previous spec contains. A member that is not a list has at most one value.
        pub removed: Vec<String>,
        /// Values that only the new spec contains.
        pub added: Vec<String>,
    }

    /// Response of `GET /swarm/x/services/{id}/explain`: why tasks fail or wait, and which nodes could run another
    /// task.
    pub struct Explanation {
        always:
        pub name: String,
        pub service_status: ServiceStatus,
        pub update_status: Option<UpdateStatus>,
        pub verdict: ServiceVerdict,
        pub waiting: Vec<WaitingTask>,
        pub nodes: Vec<NodeVerdict>,

        when_set:
        pub update_progress: Option<UpdateProgress>,
        /// Time of the response by the clock of the manager, in RFC 3339 format.
        pub time: String,
        /// Number of waiting tasks, including those that `waiting` omits.
        pub waiting_tasks: u64,
        /// The newest task of each slot, failed and waiting tasks first. Only set if the request contains the parameter
        /// `limit`, which is the maximum number of tasks.
        pub tasks: Vec<SlotTask>,
        /// Number of tasks that must complete. Only set for jobs.
        pub completions: u64,
        /// Number of slots, including those that `tasks` omits. Only set if the request contains the parameter `limit`.
        pub slots: u64,
        /// The range and the last decision of automatic scaling, as sentences.
        pub scaling: Vec<String>,
        /// The failing tasks that receive less traffic, as sentences. Not set if the request contains the parameter `limit`.
        pub exclusions: Vec<String>,
        pub rollout: Option<RolloutProgress>,
    }

    /// Progress of a canary or blue-green rollout.
    pub struct RolloutProgress {
        always:
        /// What happens in the current phase, and why it has begun.
        pub message: String,
        /// Start of the phase, in RFC 3339 format.
        pub since: String,
        /// Numbers of the old and of the new tasks that are ready.
        pub old_tasks: u64,
        pub new_tasks: u64,
        /// `true` if `swarm rollout promote` can end the phase.
        pub can_promote: bool,
        /// `true` if the step waits for a user, or if the old tasks are only kept for a rollback.
        pub is_at_rest: bool,

        when_set:
        /// The result of each gate with its numbers, as sentences.
        pub gates: Vec<String>,
        /// `true` if the new tasks exceed the limit of a gate, with too few samples to withdraw them.
        pub is_worse: bool,
    }

    /// Progress of the update or rollback in `update_status`.
    pub struct UpdateProgress {
        always:
        /// Number of running tasks that match the current spec.
        pub updated_tasks: u64,
        /// Number of new tasks that have ended within their monitoring period since the update was started or resumed.
        /// Each task counts only once.
        pub failed_tasks: u64,
    }

    /// The newest task of a slot.
    pub struct SlotTask {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub state: TaskState,
        /// Time at which `state` last changed.
        pub since: String,
        /// Number of the task's spec in the history of the service.
        pub spec_number: u64,

        when_set:
        /// Number of the slot. `None` for a global service.
        pub slot: Option<u64>,
        pub hostname: String,
        /// `true` if an update or rollback of the service is unfinished, and this task already matches the new spec.
        pub updated: bool,
        /// `primary` or `standby`, if the service has a primary task.
        pub role: String,
        /// Why the task waits, or why it has failed.
        pub error: String,
        /// Cause of `error`, such as `port-in-use`. Empty if the task only waits for its next step.
        pub cause: String,
        /// What has happened to the task, oldest first. Omitted if the request contains `details=false`.
        pub timeline: Vec<TaskEvent>,
    }

    pub struct NodeVerdict {
        always:
        #[serde(rename = "NodeID")]
        pub node_id: String,
        pub hostname: String,
        /// `true` if the node could run another task of the service.
        pub suitable: bool,
        /// Number of tasks of the service that should run on this node.
        pub tasks: u64,
        /// Why the node cannot run another task. Empty if it can.
        pub reasons: Vec<String>,
        pub state: NodeState,
        pub availability: NodeAvailability,
        /// Number of processors of the node. `free_cpus` is the part of them that no task has reserved.
        pub cpus: f64,
        pub memory_bytes: u64,
        pub free_cpus: f64,
        pub free_memory_bytes: u64,

        when_set:
        /// The check that the node fails first, such as `plugins`. Empty if the node is suitable.
        pub failed_check: String,
        /// Constraints of the service that the node does not meet.
        pub unmet_constraints: Vec<String>,
    }

    pub struct WaitingTask {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub slot: u64,
        pub state: TaskState,
        pub reason: String,
    }
}

impl Explanation {
    /// Returns `true` if the service is in the state that its spec requests. A job must have completed.
    pub fn has_converged(&self) -> bool {
        self.verdict.state.has_converged(self.completions > 0)
    }
}

impl ServiceSpec {
    /// Returns the networks of the tasks, also if the client set them in the deprecated member `networks`.
    pub fn task_networks(&self) -> &[NetworkAttachment] {
        let networks = &self.task_template.networks;
        if networks.is_empty() { &self.networks } else { networks }
    }
}
