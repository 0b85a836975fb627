//! A job starts at most once for each scheduled time. Each simulation covers three days around a change of daylight
//! saving time, and compares the tasks that the store receives with a fixed list of times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use control::ControlTopic;
use control::topic::{ControlEvent, SessionEvent, SessionId};
use harness::sample;
use model::object::job_run::JobTrigger;
use model::object::{NodeId, Service, Task, TaskId};
use model::random::Random;
use model::time::Timestamp;
use model::wire::assignment::TaskReport;
use store::{ObjectWrite, ProposedChange, Tables};

use super::{ONE_TASK, spec};
use crate::services::cluster::ServiceWorld;
use crate::services::worker::{SimulatedWorker, TaskBehaviour};
use crate::world::fixtures::{LEADER, peer};
use crate::world::{
    DecidedProposal, LeaderObservations, PlantedBug, ProposalFaults, RandomChoices, Simulation, World,
    no_bug, seconds, seeds,
};

const HOUR: Duration = seconds(3_600);
const STEP: Duration = seconds(600);
const STEPS: u32 = 3 * 24 * 6;
const FAULTS: ProposalFaults = ProposalFaults { failing: 6, written_anyway: 3, delayed: 2 };
/// Start of a simulation, and the times of `30 2 * * *` in Berlin. The clocks change on the second day.
const SEASONS: [[&str; 4]; 2] = [
    ["2027-03-26T12:10", "2027-03-27T01:30", "2027-03-28T01:00", "2027-03-29T00:30"],
    ["2027-10-29T12:10", "2027-10-30T00:30", "2027-10-31T00:30", "2027-11-01T01:30"],
];

struct ScheduleSimulation {
    world: World,
    worker: SimulatedWorker,
    has_faults: bool,
    /// The tasks that were created for each job and scheduled time.
    starts: BTreeMap<(String, Timestamp), BTreeSet<TaskId>>,
}

impl ScheduleSimulation {
    fn new(seed: u64, start: Timestamp, bug: PlantedBug) -> Self {
        let mut world = ServiceWorld::new(seed);
        world.epoch = start;
        world.add_node("n1", |_| ());
        let overlap = ["forbid", "allow", "replace"][seed as usize / 2 % 3];
        for (name, schedule) in [("nightly", "30 2 * * *"), ("hourly", "0 * * * *")] {
            let zone = ("swarm.schedule.timezone", "Europe/Berlin");
            let labels = [("swarm.schedule", schedule), zone, ("swarm.schedule.overlap", overlap)];
            world.create_service(spec(name, ONE_TASK, &labels));
        }
        let ServiceWorld { mut world, .. } = world;
        world.settings.topics = &[ControlTopic::Services];
        world.settings.full_pass_period = HOUR;
        world.bug = bug;
        world.elect(peer(LEADER));
        Self { world, worker: SimulatedWorker::default(), has_faults: false, starts: BTreeMap::new() }
    }

    fn is_faulty(&mut self, one_of: u64) -> bool {
        self.has_faults && self.world.random.one_in(one_of)
    }

    /// With `jumps`, the clock of the leader is up to three hours wrong, except in the last hours.
    fn run(&mut self, jumps: bool) {
        let start = self.world.epoch;
        self.run_leader(LEADER).unwrap();
        for step in 0..STEPS {
            self.has_faults = step < STEPS - 24;
            self.world.faults = if self.has_faults { FAULTS } else { ProposalFaults::default() };
            if !self.has_faults {
                self.world.epoch = start;
            } else if jumps && self.is_faulty(12) {
                let error = self.world.random.next_u64() % (6 * HOUR).as_nanos() as u64;
                self.world.epoch = Timestamp(start.0 - (3 * HOUR).as_nanos() as u64 + error);
            }
            // The short pauses let the leader repeat failed proposals.
            for pause in [seconds(5), seconds(5), STEP - seconds(10)] {
                self.world.advance(pause);
                self.run_leader(LEADER).unwrap();
                if self.is_faulty(2) {
                    self.end_delayed_proposals();
                }
            }
        }
    }

    fn report(&mut self) {
        let behaviour =
            TaskBehaviour { start: seconds(0), end: Some((seconds(0), 0)), ..TaskBehaviour::default() };
        for task in self.world.store.snapshot().tasks.iter().filter(|task| task.is_on_node()) {
            let (status, _) =
                self.worker.step(task, &behaviour, true, Timestamp(0).plus(self.world.elapsed()));
            let reports = status.into_iter().map(|status| TaskReport { task: task.id, status }).collect();
            let from = SessionId { node: NodeId(1), session: 0 };
            self.world.notify(ControlEvent::Session(SessionEvent::Reports { from, number: 0, reports }));
        }
    }
}

impl Simulation for ScheduleSimulation {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn decide(&mut self, leader: NodeId) -> bool {
        self.report();
        self.world.decide(leader, LeaderObservations::default()).is_some()
    }

    fn write_proposal(&mut self, proposal: DecidedProposal) -> bool {
        let before = self.world.store.snapshot();
        let is_written = self.world.commit(proposal.changes).is_ok();
        let after = self.world.store.snapshot();
        for task in after.tasks.iter().filter(|task| before.tasks.get(task.id).is_none()) {
            self.starts.entry(scheduled_time(&after, task)).or_default().insert(task.id);
        }
        is_written
    }

    fn after_proposal(&mut self) {
        if self.is_faulty(6) {
            self.kill_leader(LEADER);
            self.world.elect(peer(LEADER));
        }
    }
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
        let (started, times) = simulate(seed, true, no_bug).unwrap();
        assert!(started > times / 2, "only {started} of {times} times have started a run");
    });
}

#[test]
fn job_starts_exactly_once_for_each_time_if_only_leaders_are_killed() {
    seeds(sample::rounds(6, 100), |seed| {
        let (started, times) = simulate(seed, false, no_bug).unwrap();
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
