//! Prometheus metrics of a manager.
//!
//! Other modules increment the counters where the events occur. `write` exports these counters together with the state
//! of Raft and of the store. The objects of the cluster are only counted during a request for metrics, so they cost
//! nothing at other times.

use std::collections::BTreeMap;

use control::problems::ServiceJudge;
use model::engine_api::load::{Load, ServiceLoad};
use model::engine_api::problem::{Problem, ProblemSeverity, ServiceState};
use model::metrics::{Counter, DurationHistogram, MetricsPage, escape_label_value};
use model::object::node::NodeState;
use model::object::{NodeRole, Task, TaskState};
use model::time::Timestamp;
use raft::RaftGroupStatus;
use raft::metrics::{LOG_WRITTEN_BYTES, PROPOSALS, PROPOSALS_FAILED, SNAPSHOTS};
use store::{ObjectWrite, ProposedChange, Tables};

/// Maximum number of services whose load is exported as metrics. The services with the lowest IDs are selected, so that
/// the selection is stable.
const LOAD_METRIC_SERVICES_MAX: usize = 1_000;

pub static PASSES: DurationHistogram = DurationHistogram::new();
pub static DECISIONS: DurationHistogram = DurationHistogram::new();
pub static TASKS_PLACED: Counter = Counter::new();

pub static SESSIONS_OPENED: Counter = Counter::new();
pub static ASSIGNMENTS_SENT: Counter = Counter::new();
pub static REPORTS_RECEIVED: Counter = Counter::new();

/// State of a manager at the time of a request for metrics.
pub struct ManagerMetrics<'a> {
    pub raft: &'a RaftGroupStatus,
    /// `true` if this manager knows a working leader.
    pub has_leader: bool,
    pub is_leader: bool,
    pub log_bytes: u64,
    pub sessions: usize,
    pub tables: &'a Tables,
    pub problems: &'a [Problem],
    pub now: Timestamp,
}

pub fn write(page: &mut MetricsPage, view: &ManagerMetrics<'_>) {
    write_raft(page, view);
    write_loops(page, view);
    write_objects(page, view.tables);
    write_problems(page, view.problems);
    write_verdicts(page, view);
}

fn write_raft(page: &mut MetricsPage, view: &ManagerMetrics<'_>) {
    let raft = view.raft;
    let index = |index: Option<u64>| index.unwrap_or_default();
    let voters = raft.members.iter().filter(|member| member.voter).count();
    page.gauge("swarm_raft_term", "Current Raft term", raft.term);
    page.gauge("swarm_raft_is_leader", "1 if this manager is the leader", u8::from(view.is_leader));
    page.gauge("swarm_raft_has_leader", "1 if this manager knows the leader", u8::from(view.has_leader));
    page.gauge("swarm_raft_voters", "Number of voters in the Raft group", voters);
    page.gauge("swarm_raft_last_log_index", "Index of the newest log entry", index(raft.last_log));
    page.gauge(
        "swarm_raft_committed_index",
        "Index of the newest committed log entry",
        index(raft.committed),
    );
    page.gauge("swarm_raft_applied_index", "Index of the newest applied log entry", index(raft.applied));
    page.gauge(
        "swarm_raft_snapshot_index",
        "Index of the newest log entry in a snapshot",
        index(raft.snapshot),
    );
    page.gauge("swarm_raft_log_bytes", "Size of the Raft log file", view.log_bytes);
    let help = "Size of the entries that this manager has written to its Raft log";
    page.counter("swarm_raft_log_written_bytes_total", help, LOG_WRITTEN_BYTES.get());
    page.counter("swarm_raft_snapshots_total", "Snapshots created by this manager", SNAPSHOTS.get());
    let help = "Time until a proposal is committed and applied on the leader";
    page.duration_histogram("swarm_raft_proposal_seconds", help, &PROPOSALS);
    let help = "Proposals that were rejected, usually because of a conflict, or whose result is unknown";
    page.counter("swarm_raft_proposals_failed_total", help, PROPOSALS_FAILED.get());
}

fn write_loops(page: &mut MetricsPage, view: &ManagerMetrics<'_>) {
    let help = "Duration of one pass of the control loop, including writes";
    page.duration_histogram("swarm_control_pass_seconds", help, &PASSES);
    let help = "Duration of the decisions about services and tasks in one pass";
    page.duration_histogram("swarm_control_decision_seconds", help, &DECISIONS);
    page.counter("swarm_control_tasks_placed_total", "Tasks assigned to a node", TASKS_PLACED.get());
    page.gauge("swarm_dispatch_sessions", "Nodes with a session on this manager", view.sessions);
    page.counter("swarm_dispatch_sessions_total", "Sessions opened by nodes", SESSIONS_OPENED.get());
    let help = "Assignment messages sent to nodes";
    page.counter("swarm_dispatch_assignments_total", help, ASSIGNMENTS_SENT.get());
    let help = "Task states reported by nodes";
    page.counter("swarm_dispatch_reports_total", help, REPORTS_RECEIVED.get());
}

fn write_objects(page: &mut MetricsPage, tables: &Tables) {
    let mut nodes = BTreeMap::new();
    for node in tables.nodes.iter() {
        *nodes.entry((node.role, node.status.state)).or_insert(0_u64) += 1;
    }
    page.family("swarm_nodes", "gauge", "Nodes by role and state");
    for (role, state) in NodeRole::ALL.into_iter().flat_map(|role| NodeState::ALL.map(|state| (role, state)))
    {
        let count = nodes.get(&(role, state)).copied().unwrap_or_default();
        page.sample("swarm_nodes", &format!("role=\"{role}\",state=\"{state}\""), count);
    }
    let services = tables.services.iter().filter(|service| !service.removed).count();
    page.gauge("swarm_services", "Number of services", services);
    let mut waiting = 0_u64;
    let states = tables.tasks.iter().map(|task| {
        waiting += u64::from(is_waiting(task));
        task.status.state
    });
    let help = "Tasks by state, including ended tasks in the history";
    page.count_by_label("swarm_tasks", help, "state", TaskState::observable(), states);
    page.gauge("swarm_tasks_waiting", "Tasks waiting for a node or an address", waiting);
}

fn write_verdicts(page: &mut MetricsPage, view: &ManagerMetrics<'_>) {
    let mut judge = ServiceJudge::new(view.tables, view.now, view.has_leader);
    let services = view.tables.services.iter().filter(|service| !service.removed);
    let states = services.map(|service| judge.observed_verdict(service).state);
    let help = "Services by the state that `swarm service explain` reports";
    page.count_by_label("swarm_service_states", help, "state", ServiceState::ALL, states);
}

/// Writes the number of problems by type and severity. A type without problems has no time series.
fn write_problems(page: &mut MetricsPage, problems: &[Problem]) {
    let mut counts: BTreeMap<(&str, ProblemSeverity), u64> = BTreeMap::new();
    for problem in problems.iter().filter(|problem| !problem.known) {
        *counts.entry((&problem.kind, problem.severity)).or_default() += 1;
    }
    page.family("swarm_problems", "gauge", "Problems that `swarm doctor` reports, by type");
    for ((kind, severity), count) in counts {
        let severity = match severity {
            ProblemSeverity::Warning => "warning",
            ProblemSeverity::Error => "error",
        };
        page.sample("swarm_problems", &format!("problem=\"{kind}\",severity=\"{severity}\""), count);
    }
}

/// Writes the current load of services. Only the leader has this data. There are at most `LOAD_METRIC_SERVICES_MAX`
/// series of each kind.
pub fn write_load(page: &mut MetricsPage, services: &[ServiceLoad]) {
    type LoadMetric = (&'static str, &'static str, fn(&Load) -> Option<f64>);
    let metrics: [LoadMetric; 3] = [
        ("swarm_service_cpus", "Processors that the tasks of a service use", |load| load.cpus),
        ("swarm_service_memory_bytes", "Memory that the tasks of a service use", |load| {
            load.memory_bytes.map(|bytes| bytes as f64)
        }),
        ("swarm_service_connections_open", "Open connections to the tasks of a service", |load| {
            Some(load.open_connections as f64)
        }),
    ];
    for (name, help, read) in metrics {
        page.family(name, "gauge", help);
        for service in services.iter().take(LOAD_METRIC_SERVICES_MAX) {
            if let Some(value) = service.load.as_ref().and_then(read) {
                page.sample(name, &format!("service=\"{}\"", escape_label_value(&service.name)), value);
            }
        }
    }
}

/// Returns `true` if the task should run but is not assigned to a node yet.
fn is_waiting(task: &Task) -> bool {
    task.status.state <= TaskState::Pending && !task.desired.is_final()
}

/// Returns how many tasks get a node through these changes and had none in `before`.
pub fn count_placed_tasks(before: &Tables, changes: &[ProposedChange]) -> u64 {
    let is_placed = |change: &&ProposedChange| match change {
        ProposedChange::Task(ObjectWrite::Create(task) | ObjectWrite::Update { value: task, .. }) => {
            task.node.is_some() && before.tasks.get(task.id).is_none_or(|task| task.node.is_none())
        }
        ProposedChange::Task(ObjectWrite::Remove { .. })
        | ProposedChange::Cluster(_)
        | ProposedChange::Node(_)
        | ProposedChange::Service(_)
        | ProposedChange::Payload(_)
        | ProposedChange::Network(_)
        | ProposedChange::StackRevision(_)
        | ProposedChange::VolumeCopy(_)
        | ProposedChange::VolumeJob(_)
        | ProposedChange::ManagedCertificate(_)
        | ProposedChange::Doubt(_)
        | ProposedChange::NotificationTarget(_)
        | ProposedChange::Maintenance(_)
        | ProposedChange::TrialRecord(_)
        | ProposedChange::Attachment(_) => false,
    };
    changes.iter().filter(is_placed).count() as u64
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::{NodeId, ServiceId, TaskId, TaskSlot};

    use super::*;

    fn task(id: u128, node: Option<u128>) -> Task {
        let task = Task::new(TaskId(id), ServiceId(1), TaskSlot::Number(1), 0, TaskState::Running);
        Task { node: node.map(NodeId), ..task }
    }

    fn tables(tasks: impl IntoIterator<Item = Task>) -> Tables {
        let mut tables = Tables::default();
        tasks.into_iter().for_each(|task| drop(tables.set(task.id, Some(Arc::new(task)))));
        tables
    }

    #[test]
    fn a_task_is_placed_once() {
        let before = tables([task(1, None), task(2, Some(7)), task(3, None)]);
        let update = |task| ProposedChange::Task(ObjectWrite::update(task));
        let changes = [
            update(task(1, Some(7))),
            update(task(2, Some(7))),
            update(task(3, None)),
            ProposedChange::Task(ObjectWrite::create(task(4, Some(7)))),
            ProposedChange::Task(ObjectWrite::create(task(5, None))),
        ];
        assert_eq!(count_placed_tasks(&before, &changes), 2);
    }

    #[test]
    fn problems_are_counted_by_type_and_severity() {
        let problem = |kind: &str, severity| Problem { kind: kind.into(), severity, ..Problem::default() };
        let problems = [
            problem("node-down", ProblemSeverity::Error),
            problem("task-pending", ProblemSeverity::Warning),
            problem("node-down", ProblemSeverity::Error),
        ];
        let mut page = MetricsPage::default();
        write_problems(&mut page, &problems);
        let text = page.into_text();
        assert!(text.contains("swarm_problems{problem=\"node-down\",severity=\"error\"} 2\n"), "{text}");
        assert!(text.contains("swarm_problems{problem=\"task-pending\",severity=\"warning\"} 1\n"), "{text}");
    }

    #[test]
    fn load_is_exported_for_a_limited_number_of_services() {
        let service = |name: String, load| ServiceLoad { name, load: Some(load), ..ServiceLoad::default() };
        let load = Load { cpus: Some(1.5), open_connections: 3, ..Load::default() };
        let mut services = vec![service("we\"b".into(), load.clone())];
        services.extend((1..=LOAD_METRIC_SERVICES_MAX).map(|id| service(format!("s{id}"), load.clone())));
        let mut page = MetricsPage::default();
        write_load(&mut page, &services);
        let text = page.into_text();
        assert!(text.contains("swarm_service_cpus{service=\"we\\\"b\"} 1.5\n"), "{text}");
        assert!(text.contains("swarm_service_connections_open{service=\"s1\"} 3\n"));
        assert!(!text.contains("swarm_service_memory_bytes{"), "an unknown value has no series");
        assert_eq!(text.matches("swarm_service_cpus{").count(), LOAD_METRIC_SERVICES_MAX);
    }

    #[test]
    fn tasks_wait_until_they_have_a_node_or_are_not_wanted() {
        let seen = |id, state, desired| {
            let mut task = task(id, None);
            (task.status.state, task.desired) = (state, desired);
            task
        };
        let tables = tables([
            seen(1, TaskState::New, TaskState::Running),
            seen(2, TaskState::Pending, TaskState::Ready),
            seen(3, TaskState::Pending, TaskState::Shutdown),
            seen(4, TaskState::Assigned, TaskState::Running),
            seen(5, TaskState::Running, TaskState::Running),
        ]);
        let mut page = MetricsPage::default();
        write_objects(&mut page, &tables);
        let text = page.into_text();
        for line in [
            "swarm_tasks_waiting 2",
            "swarm_tasks{state=\"pending\"} 2",
            "swarm_tasks{state=\"failed\"} 0",
            "swarm_nodes{role=\"manager\",state=\"down\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
