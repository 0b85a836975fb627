//! A job starts at most once for each scheduled time. Each simulation covers three days around a change of daylight
//! saving time, and compares the tasks that the store receives with a fixed list of times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use control::ControlTopic;
use control::machine::{ControlMachine, ControlSettings};
use control::topic::{ControlEvent, ControlView, SessionEvent, SessionId};
use harness::sample;
use model::object::job_run::JobTrigger;
use model::object::{NodeId, Service, Task, TaskId};
use model::random::{Random, SeededRandom};
use model::time::{Monotonic, Timestamp};
use model::wire::assignment::TaskReport;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange, Tables};

use super::{ONE_TASK, spec};
use crate::clusters::planted::{self, PlantedBug};
use crate::services::cluster::ServiceWorld;
use crate::services::worker::{SimulatedWorker, TaskBehaviour};
use crate::world::control::{DECISIONS_PER_MOMENT_MAX, next_decision, peer};
use crate::world::{seconds, seeds};

const HOUR: Duration = seconds(3_600);
const STEP: Duration = seconds(600);
const STEPS: u32 = 3 * 24 * 6;
/// Start of a simulation, and the times of `30 2 * * *` in Berlin. The clocks change on the second day.
const SEASONS: [[&str; 4]; 2] = [
    ["2027-03-26T12:10", "2027-03-27T01:30", "2027-03-28T01:00", "2027-03-29T00:30"],
    ["2027-10-29T12:10", "2027-10-30T00:30", "2027-10-31T00:30", "2027-11-01T01:30"],
];

struct ScheduleSimulation {
    store: ClusterStore,
    control: ControlMachine,
    worker: SimulatedWorker,
    random: SeededRandom,
    bug: PlantedBug,
    elapsed: Duration,
    /// Time on the clock of the leader when `elapsed` is zero.
    clock_start: Timestamp,
    has_faults: bool,
    /// Proposals whose result the leader has not received. They can still be written after its later proposals.
    delayed: Vec<Vec<ProposedChange>>,
    /// The tasks that were created for each job and scheduled time.
    starts: BTreeMap<(String, Timestamp), BTreeSet<TaskId>>,
}

impl ScheduleSimulation {
    fn new(seed: u64, start: Timestamp, bug: PlantedBug) -> Self {
        let mut world = ServiceWorld::new(seed);
        world.now = start;
        world.add_node("n1", |_| ());
        let overlap = ["forbid", "allow", "replace"][seed as usize / 2 % 3];
        for (name, schedule) in [("nightly", "30 2 * * *"), ("hourly", "0 * * * *")] {
            let zone = ("swarm.schedule.timezone", "Europe/Berlin");
            let labels = [("swarm.schedule", schedule), zone, ("swarm.schedule.overlap", overlap)];
            world.create_service(spec(name, ONE_TASK, &labels));
        }
        Self {
            control: leader(&world.store, Duration::ZERO),
            store: world.store,
            worker: SimulatedWorker::default(),
            random: SeededRandom::new(seed, "schedules"),
            bug,
            elapsed: Duration::ZERO,
            clock_start: start,
            has_faults: false,
            delayed: Vec::new(),
            starts: BTreeMap::new(),
        }
    }

    fn is_faulty(&mut self, one_of: u64) -> bool {
        self.has_faults && self.random.next_u64().is_multiple_of(one_of)
    }

    fn wall(&self) -> Timestamp {
        self.clock_start.plus(self.elapsed)
    }

    /// With `jumps`, the clock of the leader is up to three hours wrong, except in the last hours.
    fn run(&mut self, jumps: bool) {
        let start = self.clock_start;
        self.decide();
        for step in 0..STEPS {
            self.has_faults = step < STEPS - 24;
            if !self.has_faults {
                self.clock_start = start;
            } else if jumps && self.is_faulty(12) {
                let error = self.random.next_u64() % (6 * HOUR).as_nanos() as u64;
                self.clock_start = Timestamp(start.0 - (3 * HOUR).as_nanos() as u64 + error);
            }
            // The short pauses let the leader repeat failed proposals.
            for pause in [seconds(5), seconds(5), STEP - seconds(10)] {
                self.elapsed += pause;
                self.decide();
                if self.is_faulty(2) {
                    self.write_delayed();
                }
            }
        }
    }

    /// Runs the worker and the control loop until nothing is due.
    fn decide(&mut self) {
        for _ in 0..DECISIONS_PER_MOMENT_MAX {
            self.report();
            let view = ControlView::new(&self.store, Monotonic(self.elapsed), self.wall());
            let Some((decision, _)) = next_decision(&mut self.control, &view, &mut self.random) else {
                return;
            };
            for changes in decision.proposals {
                let is_answered = !self.is_faulty(6);
                let is_written = (is_answered || self.is_faulty(3)) && self.write(changes.clone());
                self.control.proposal_ended(&self.store, &changes, is_written && is_answered);
                if !is_answered && !is_written && self.is_faulty(2) {
                    self.delayed.push(changes);
                }
                if self.is_faulty(6) {
                    // A new leader applies all committed entries before its first decision.
                    self.write_delayed();
                    self.control = leader(&self.store, self.elapsed);
                    break;
                }
            }
        }
        panic!("decisions cause each other endlessly");
    }

    /// Writes or loses the delayed proposals.
    fn write_delayed(&mut self) {
        if self.is_faulty(2) {
            return self.delayed.clear();
        }
        for changes in std::mem::take(&mut self.delayed) {
            self.write(changes);
        }
    }

    fn report(&mut self) {
        let behaviour =
            TaskBehaviour { start: seconds(0), end: Some((seconds(0), 0)), ..TaskBehaviour::default() };
        for task in self.store.snapshot().tasks.iter().filter(|task| task.is_on_node()) {
            let (status, _) = self.worker.step(task, &behaviour, true, Timestamp(0).plus(self.elapsed));
            let reports = status.into_iter().map(|status| TaskReport { task: task.id, status }).collect();
            let from = SessionId { node: NodeId(1), session: 0 };
            self.control.receive(ControlEvent::Session(SessionEvent::Reports { from, number: 0, reports }));
        }
    }

    fn write(&mut self, changes: Vec<ProposedChange>) -> bool {
        let before = self.store.snapshot();
        let changes = (self.bug)(&before, changes);
        let proposal = Proposal { id: self.random.next_u64() | 1, at: self.wall(), changes };
        let is_written = self.store.apply(before.version.0 + 1, proposal).is_ok();
        let after = self.store.snapshot();
        for task in after.tasks.iter().filter(|task| before.tasks.get(task.id).is_none()) {
            self.starts.entry(scheduled_time(&after, task)).or_default().insert(task.id);
        }
        is_written
    }
}

fn leader(store: &ClusterStore, elapsed: Duration) -> ControlMachine {
    let topics = &[ControlTopic::Services];
    let settings =
        ControlSettings { topics, full_pass_period: HOUR, ..ControlSettings::new(peer(NodeId(0))) };
    ControlMachine::new(settings, &store.snapshot(), Monotonic(elapsed))
}

fn scheduled_time(tables: &Tables, task: &Task) -> (String, Timestamp) {
    let service = tables.services.get(task.service).expect("jobs are not removed");
    let mut runs = service.schedule.iter().flat_map(|status| &status.runs);
    match runs.find(|run| Some(run.number) == task.job_iteration).map(|run| &run.trigger) {
        Some(JobTrigger::Schedule(time)) => (service.name().into(), *time),
        other => panic!("task {} has no scheduled run: {other:?}", task.id),
    }
}

/// Returns the number of scheduled times that have started a task, and the number of all scheduled times.
fn simulate(seed: u64, jumps: bool, bug: PlantedBug) -> Result<(usize, usize), String> {
    let time = |text: &str| Timestamp::from_rfc3339(&format!("{text}:00Z")).expect("a valid time");
    let [start, nights @ ..] = SEASONS[seed as usize % 2].map(time);
    let hours = (0..72).map(|hour| ("hourly".to_owned(), start.plus(seconds(3_000) + HOUR * hour)));
    let expected: BTreeSet<_> = hours.chain(nights.map(|night| ("nightly".to_owned(), night))).collect();
    let mut simulation = ScheduleSimulation::new(seed, start, bug);
    simulation.run(jumps);
    match simulation.starts.iter().find(|(time, tasks)| tasks.len() > 1 || !expected.contains(*time)) {
        Some(((job, time), tasks)) => Err(format!("{job} has started {} tasks for {time}", tasks.len())),
        None => Ok((simulation.starts.len(), expected.len())),
    }
}

#[test]
fn job_starts_at_most_once_for_each_time_if_clocks_jump_and_leaders_are_killed() {
    seeds(sample::rounds(6, 100), |seed| {
        let (started, times) = simulate(seed, true, planted::nothing).unwrap();
        assert!(started > times / 2, "only {started} of {times} times have started a run");
    });
}

#[test]
fn job_starts_exactly_once_for_each_time_if_only_leaders_are_killed() {
    seeds(sample::rounds(6, 100), |seed| {
        let (started, times) = simulate(seed, false, planted::nothing).unwrap();
        assert_eq!(started, times);
    });
}

/// Sometimes stores a run without marking its time as handled.
fn time_stays_unhandled(tables: &Tables, mut changes: Vec<ProposedChange>) -> Vec<ProposedChange> {
    for change in &mut changes {
        if let ProposedChange::Service(ObjectWrite::Update { value, .. }) = change
            && tables.version.0.is_multiple_of(5)
            && let Service { schedule: Some(status), .. } = Arc::make_mut(value)
        {
            status.handled_until.0 -= 1;
        }
    }
    changes
}

#[test]
fn repeated_start_is_detected() {
    let error = simulate(1, true, time_stays_unhandled).unwrap_err();
    assert!(error.contains("tasks for 2027-"), "{error}");
}
