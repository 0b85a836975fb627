//! Measures how many tasks the planner places per second: first many new tasks at once, then single replacements for
//! ended tasks.
//!
//! Everything runs in this process. The first measurement works like a new leader: it calculates the resource usage per
//! node from the tables, and selects a node for every task. Writing the result is measured separately. The second
//! measurement works like an established leader: it updates the resource usage for two changed tasks, and selects a
//! node for one.

use std::time::Duration;

use anyhow::Context;
use control::placement::{PlacementState, TaskPlacement, place};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use model::object::node::NodeDescription;
use model::object::service::RuntimeKind;
use model::object::{
    Node, NodeAvailability, NodeId, NodeRole, NodeState, Service, ServiceId, ServiceSpec, Task, TaskId,
    TaskSlot, TaskState,
};
use model::policy::placement::{ANTI_AFFINITY_LABEL, PRIORITY_LABEL};
use model::random::{Random, SeededRandom};
use model::time::Clock;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};
use system::clock::SystemClock;

use crate::machine::{ProcessUsage, now};
use crate::options::BenchmarkOptions;

/// Minimum number of placed tasks per second. Docker's scheduler places 6,000 tasks per second if each task belongs to
/// a different service, and 14,000 to 22,000 for larger services.
const RATE_MIN: f64 = 300_000.0;
const MEMORY_MAX: f64 = 1024.0;
/// Number of tasks that end and are replaced one after the other.
const ENDS: usize = 2_000;
const ENDS_SHORT: usize = 50;
const CHANGES_PER_PROPOSAL: usize = 200;
const MIB: i64 = 1 << 20;

/// Cluster and workload for one measurement.
#[derive(Clone, Copy)]
struct PlacementWorkload {
    nodes: u128,
    services: u128,
    tasks_each: u64,
    requirements: PlacementRequirements,
    /// If `true`, `RATE_MIN` applies to this workload.
    is_target: bool,
    /// If `true`, the memory usage is also measured. Such a workload runs only once, before all others.
    is_large: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PlacementRequirements {
    Nothing,
    Reservations,
    /// Placement constraint on a label that every third node has.
    Constraint,
    ReservationsAndConstraint,
    Spread,
    /// No two tasks of a service run on the same node.
    AntiAffinity,
    /// Reservations, and ten different priorities.
    Priorities,
}

const fn shape(
    nodes: u128,
    services: u128,
    tasks_each: u64,
    asks: PlacementRequirements,
) -> PlacementWorkload {
    PlacementWorkload { nodes, services, tasks_each, requirements: asks, is_target: false, is_large: false }
}

const fn target(
    nodes: u128,
    services: u128,
    tasks_each: u64,
    asks: PlacementRequirements,
) -> PlacementWorkload {
    PlacementWorkload { is_target: true, ..shape(nodes, services, tasks_each, asks) }
}

const SHAPES: [PlacementWorkload; 17] = [
    PlacementWorkload { is_large: true, ..shape(10_000, 10_000, 100, PlacementRequirements::Reservations) },
    shape(100, 1, 10_000, PlacementRequirements::Nothing),
    shape(100, 10_000, 1, PlacementRequirements::Nothing),
    target(1_000, 100_000, 1, PlacementRequirements::Nothing),
    target(1_000, 100_000, 1, PlacementRequirements::Constraint),
    target(1_000, 1, 100_000, PlacementRequirements::Reservations),
    target(1_000, 100, 1_000, PlacementRequirements::Reservations),
    target(1_000, 10_000, 10, PlacementRequirements::ReservationsAndConstraint),
    shape(1_000, 100, 1_000, PlacementRequirements::Spread),
    shape(1_000, 100, 1_000, PlacementRequirements::AntiAffinity),
    shape(1_000, 10_000, 10, PlacementRequirements::AntiAffinity),
    shape(1_000, 10_000, 10, PlacementRequirements::Priorities),
    shape(5_000, 100_000, 1, PlacementRequirements::Nothing),
    shape(5_000, 100_000, 1, PlacementRequirements::Constraint),
    shape(5_000, 1, 100_000, PlacementRequirements::Reservations),
    shape(10_000, 100_000, 1, PlacementRequirements::ReservationsAndConstraint),
    shape(10_000, 100, 1_000, PlacementRequirements::Reservations),
];

pub fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let ends = if options.is_short() { ENDS_SHORT } else { ENDS };
    let mut rows = Vec::new();
    for shape in SHAPES {
        let shape = if options.is_short() { shape.shortened() } else { shape };
        let times = if shape.is_large { 1 } else { options.times(3) };
        let mut results = Vec::new();
        for _ in 0..times {
            results.push(run(&shape, ends)?);
        }
        eprintln!("placing: {}", shape.name());
        rows.extend(shape.rows(&results));
    }
    Ok(MeasurementTable(rows))
}

/// Placed tasks, written tasks and replaced tasks per second, and memory usage in MiB.
struct PlacementRates {
    first: f64,
    written: f64,
    steady: f64,
    memory: f64,
}

impl PlacementWorkload {
    fn tasks(&self) -> usize {
        usize::try_from(self.services).expect("small number")
            * usize::try_from(self.tasks_each).expect("small number")
    }

    /// Reduces the workload so far that it only shows whether the measurement works.
    fn shortened(self) -> Self {
        let most = |count: u128, most: u128| count.min(most);
        Self {
            nodes: most(self.nodes, 50),
            services: most(self.services, 40),
            tasks_each: self.tasks_each.min(40),
            is_target: false,
            ..self
        }
    }

    fn name(&self) -> String {
        let asks = match self.requirements {
            PlacementRequirements::Nothing => "",
            PlacementRequirements::Reservations => ", with reservations",
            PlacementRequirements::Constraint => ", with constraints",
            PlacementRequirements::ReservationsAndConstraint => ", with reservations and constraints",
            PlacementRequirements::Spread => ", spread over a label",
            PlacementRequirements::AntiAffinity => ", with anti-affinity",
            PlacementRequirements::Priorities => ", with reservations and priorities",
        };
        format!("{} × {} tasks on {} nodes{asks}", self.services, self.tasks_each, self.nodes)
    }

    fn rows(&self, results: &[PlacementRates]) -> Vec<MeasurementRow> {
        let figures = |value: fn(&PlacementRates) -> f64| {
            Measurements::from_values(results.iter().map(value).collect())
        };
        let row = |what: &str, unit, figures: Option<Measurements>, limits| {
            figures.map(|figures| MeasurementRow {
                what: format!("{}: {what}", self.name()),
                unit,
                figures,
                limits,
            })
        };
        let wanted = self
            .is_target
            .then(|| MeasurementLimit::at_least(Statistic::Median, RATE_MIN))
            .into_iter()
            .collect();
        let mut rows = vec![
            row("placed", "1/s", figures(|result| result.first), wanted),
            row("placed and written", "1/s", figures(|result| result.written), vec![]),
            row("replaced one by one", "1/s", figures(|result| result.steady), vec![]),
        ];
        if self.is_large {
            let limit = vec![MeasurementLimit::at_most(Statistic::Max, MEMORY_MAX)];
            rows.push(row("total memory", "MiB", figures(|result| result.memory), limit));
        }
        rows.into_iter().flatten().collect()
    }

    fn node(&self, id: u128) -> Node {
        let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
        node.status.state = NodeState::Ready;
        node.spec.labels.insert("third".into(), if id.is_multiple_of(3) { "yes" } else { "no" }.into());
        node.spec.labels.insert("zone".into(), format!("z{}", id % 10));
        let mut description = NodeDescription { hostname: format!("n{id}"), ..NodeDescription::default() };
        description.resources.nano_cpus = 1_000_000_000_000;
        description.resources.memory_bytes = 1_000_000 * MIB;
        description.runtimes = vec!["fake".into()];
        node.description = Some(description);
        node
    }

    fn spec(&self, service: u128) -> ServiceSpec {
        let mut spec = ServiceSpec { name: format!("s{service}"), ..ServiceSpec::default() };
        spec.task.runtime = RuntimeKind::Fake;
        let reserved = &mut spec.task.resources.reservations;
        if matches!(
            self.requirements,
            PlacementRequirements::Reservations
                | PlacementRequirements::Priorities
                | PlacementRequirements::ReservationsAndConstraint
        ) {
            // Use reservations of several sizes, as in real clusters.
            reserved.nano_cpus = 1_000_000 * i64::try_from(1 + service % 4).expect("small number");
            reserved.memory_bytes = 64 * MIB;
        }
        if matches!(
            self.requirements,
            PlacementRequirements::Constraint | PlacementRequirements::ReservationsAndConstraint
        ) {
            spec.task.placement.constraints = vec!["node.labels.third == yes".into()];
        }
        if self.requirements == PlacementRequirements::AntiAffinity {
            spec.labels.insert(ANTI_AFFINITY_LABEL.into(), spec.name.clone());
        }
        if self.requirements == PlacementRequirements::Priorities {
            spec.labels.insert(PRIORITY_LABEL.into(), (service % 10).to_string());
        }
        if self.requirements == PlacementRequirements::Spread {
            spec.task.placement.spread_over = vec!["node.labels.zone".into()];
        }
        spec
    }
}

/// Store to which changes are applied in the same way as from the Raft log.
struct AppliedLog {
    store: ClusterStore,
    index: u64,
}

impl AppliedLog {
    fn write(&mut self, changes: impl IntoIterator<Item = ProposedChange>) -> anyhow::Result<()> {
        let mut changes = changes.into_iter();
        loop {
            let changes: Vec<ProposedChange> = changes.by_ref().take(CHANGES_PER_PROPOSAL).collect();
            if changes.is_empty() {
                return Ok(());
            }
            self.index += 1;
            let proposal = Proposal { id: self.index, at: SystemClock.now(), changes };
            self.store.apply(self.index, proposal).context("apply generated changes")?;
        }
    }

    fn assign(&mut self, assigned: &[TaskPlacement]) -> anyhow::Result<()> {
        for assigned in assigned.chunks(CHANGES_PER_PROPOSAL) {
            // Take a new snapshot for each proposal, because an older snapshot would keep the old tasks in memory.
            let tables = self.store.snapshot();
            let changes = assigned.iter().filter_map(|assigned| {
                let mut task = Task::clone(tables.tasks.get(assigned.task)?);
                task.node = Some(assigned.node);
                task.granted = assigned.granted.clone();
                task.status.state = TaskState::Assigned;
                Some(ProposedChange::Task(ObjectWrite::update(task)))
            });
            self.write(changes.collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

fn run(shape: &PlacementWorkload, ends: usize) -> anyhow::Result<PlacementRates> {
    let mut random = SeededRandom::new(7, "placing");
    let mut log = AppliedLog { store: ClusterStore::new(), index: 0 };
    log.write((1..=shape.nodes).map(|id| ProposedChange::Node(ObjectWrite::create(shape.node(id)))))?;
    let services: Vec<ServiceId> = (0..shape.services).map(|_| ServiceId::generate(&mut random)).collect();
    log.write(services.iter().zip(0..).map(|(id, number)| {
        ProposedChange::Service(ObjectWrite::create(Service::new(*id, shape.spec(number), SystemClock.now())))
    }))?;

    let mut tasks = Vec::with_capacity(shape.tasks());
    for slot in 1..=shape.tasks_each {
        tasks.extend(services.iter().map(|service| (TaskId::generate(&mut random), *service, slot)));
    }
    log.write(tasks.iter().map(|(id, service, slot)| new_task(*id, *service, *slot)))?;

    let tables = log.store.snapshot();
    let start = now();
    let mut placement = PlacementState::new(&tables);
    let placed = place(&tables, &mut placement, SystemClock.now());
    let first = now().since(start);
    anyhow::ensure!(placed.assigned.len() == tasks.len(), "{} of {}", placed.assigned.len(), tasks.len());
    drop(tables);
    log.assign(&placed.assigned)?;
    let written = now().since(start);
    drop(placed);

    let steady = measure_replacements(&mut log, &mut placement, &mut tasks, &mut random, ends)?;
    let memory = ProcessUsage::of(std::process::id())?.memory;
    let rate = |time: Duration| shape.tasks() as f64 / time.as_secs_f64();
    Ok(PlacementRates { first: rate(first), written: rate(written), steady, memory })
}

/// Repeatedly ends a task, creates its replacement and places it. Only the time for the placement decisions counts.
fn measure_replacements(
    log: &mut AppliedLog,
    placement: &mut PlacementState,
    tasks: &mut [(TaskId, ServiceId, u64)],
    random: &mut SeededRandom,
    ends: usize,
) -> anyhow::Result<f64> {
    let mut time = Duration::ZERO;
    for _ in 0..ends {
        let at = usize::try_from(random.next_u64() % tasks.len() as u64)?;
        let (old, service, slot) = tasks[at];
        let new = TaskId::generate(random);
        tasks[at].0 = new;
        let mut ended = Task::clone(log.store.snapshot().tasks.get(old).context("the task does not exist")?);
        ended.status.state = TaskState::Complete;
        log.write([ProposedChange::Task(ObjectWrite::update(ended)), new_task(new, service, slot)])?;
        let tables = log.store.snapshot();
        let start = now();
        placement.sync_task(&tables, old);
        placement.sync_task(&tables, new);
        let placed = place(&tables, placement, SystemClock.now());
        time += now().since(start);
        anyhow::ensure!(placed.assigned.len() == 1, "{placed:?}");
        log.assign(&placed.assigned)?;
        placement.sync_task(&log.store.snapshot(), new);
    }
    Ok(ends as f64 / time.as_secs_f64())
}

fn new_task(id: TaskId, service: ServiceId, slot: u64) -> ProposedChange {
    let mut task = Task::new(id, service, TaskSlot::Number(slot), 1, TaskState::Running);
    task.status.state = TaskState::Pending;
    ProposedChange::Task(ObjectWrite::create(task))
}
