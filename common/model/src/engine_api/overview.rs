//! `GET /swarm/x/overview`, an extension to Docker's API: the state of the whole cluster in one response. The first page
//! of the dashboard shows it. The size of the response is limited, also for 1,000 nodes and 100,000 tasks.

use super::document::document;
use super::load::Load;
use super::problem::{Problem, ServiceState};
use super::upgrade::UpgradeStatus;
use crate::object::service::UpdateState;
use crate::object::{NodeAvailability, NodeRole, NodeState, TaskState};

document! {
    pub struct ClusterOverview {
        always:
        /// Time of the response by the clock of the manager, in RFC 3339 format.
        pub time: String,
        /// Hostname of the leader, or an empty string if the responding manager knows no leader.
        pub leader: String,
        /// Problems of the cluster, at most `OVERVIEW_PROBLEMS_MAX`. The most severe problems come first, and the
        /// newest first among problems of the same severity.
        pub problems: Vec<Problem>,
        /// All nodes, ordered by hostname.
        pub nodes: Vec<NodeOverview>,
        /// Services that match the request, sorted by name, at most `OVERVIEW_SERVICES_MAX`. If more services match,
        /// those with problems are selected first, then those with missing tasks or an update. A request with `offset`
        /// returns further services.
        pub services: Vec<ServiceOverview>,
        /// Number of services that match the request, including those that `services` omits.
        pub service_count: u64,
        /// Number of running tasks of all services in the cluster, also of those that do not match the request.
        pub running_tasks: u64,
        /// Number of tasks that should run, of all services in the cluster.
        pub desired_tasks: u64,

        when_set:
        /// Number of problems that a user has marked as known. `problems` omits them.
        pub known_problems: u64,
        pub upgrade: Option<UpgradeStatus>,
        /// Stacks of the services in `services`.
        pub stacks: Vec<StackOverview>,
        /// Tasks that should run but are not assigned to a node yet, at most `OVERVIEW_UNASSIGNED_TASKS_MAX`.
        pub unassigned: Vec<TaskOverview>,
        /// Number of all tasks that should run but are not assigned to a node yet.
        pub unassigned_count: u64,
    }

    pub struct NodeOverview {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub hostname: String,
        pub role: NodeRole,
        pub state: NodeState,
        pub availability: NodeAvailability,
        /// Time at which `state` last changed.
        pub since: String,
        /// Number of processors of the node. `reserved_cpus` is the part of them that tasks have reserved.
        pub cpus: f64,
        pub memory_bytes: u64,
        pub reserved_cpus: f64,
        pub reserved_memory_bytes: u64,
        pub running_tasks: u64,

        when_set:
        pub leader: bool,
        /// Value of the node label `zone`.
        pub zone: String,
        /// Number of processors in use, or `None` if no recent measurement is available.
        pub used_cpus: Option<f64>,
        pub used_memory_bytes: Option<u64>,
        /// Tasks that should run on the node. If the node is down: the tasks that it was running and that were replaced
        /// on other nodes. Empty if more than `OVERVIEW_TASKS_MAX` tasks should run in the cluster.
        pub tasks: Vec<TaskOverview>,
    }

    pub struct TaskOverview {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        /// Name of the task without its ID and its stack: `web.1`, or `web` for a global service.
        pub name: String,
        /// Name of the task's service, including the name of its stack.
        pub service: String,
        pub state: TaskState,
        /// Time at which `state` last changed.
        pub since: String,

        when_set:
        pub global: bool,
        /// `true` if an update or rollback of the service is unfinished, and this task already matches the new spec.
        pub updated: bool,
        /// Why the task waits or has failed.
        pub error: String,
        /// If the node is down: hostname of the node that runs the task's replacement.
        pub moved_to: String,
    }

    pub struct ServiceOverview {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        /// Full name, including the name of the stack.
        pub name: String,
        /// `replicated`, `global`, `replicated-job` or `global-job`.
        pub mode: String,
        /// Image without its digest. Empty if the tasks are processes without a container.
        pub image: String,
        /// Number of the current spec in the history of the service.
        pub spec_number: u64,
        pub running_tasks: u64,
        pub desired_tasks: u64,
        pub created_at: String,
        pub state: ServiceState,

        when_set:
        /// Number of completed tasks of a job in its current run. `desired_tasks` does not include them.
        pub completed_tasks: u64,
        /// Name of the stack that the service belongs to.
        pub stack: String,
        /// State of the last update. `None` without an update.
        pub update_state: Option<UpdateState>,
        pub update_started_at: String,
        /// During an update: number of running tasks with the new spec.
        pub updated_tasks: u64,
        /// During an update: image of the service before the update.
        pub previous_image: String,
        /// Short form of the Git commit from which the image was built.
        pub commit: String,
        pub load: Option<Load>,
        /// New connections per second in each interval of the last ten minutes, oldest first. `failures` contains the
        /// failed connections per second in the same intervals. The intervals are the same for all services.
        pub connections: Vec<f64>,
        pub failures: Vec<f64>,
        /// HTTP requests through the routes of the service in the last ten minutes.
        pub requests: u64,
        /// Number of these requests whose response has a status of 500 or more.
        pub request_errors: u64,
    }

    pub struct StackOverview {
        always:
        pub name: String,
        /// Number of the current revision. 0 if Docker's client has deployed the stack.
        pub revision: u64,
        pub deployed_at: String,
    }
}
