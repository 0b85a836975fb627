//! One service under a simulated load. Its new tasks serve after one period.

use std::time::Duration;

use model::engine_api::load::Load;
use model::limits::LOAD_PERIOD;
use model::object::ServiceSpec;
use model::object::service::{UpdateState, UpdateStatus};
use model::policy::scaling::{SCALE_LABEL, ScaleSignal};
use proptest::prelude::*;

use super::*;

/// Friday, 2026-11-20, 08:00 UTC.
const START: Timestamp = Timestamp(1_795_161_600_000_000_000);
const PERIODS_PER_MINUTE: usize = 12;

struct ScalingWorld {
    scaler: Autoscaler,
    tables: Tables,
    now: Monotonic,
    serving: u64,
    /// Number of serving tasks whose node sends no reports.
    silent: u64,
    query: Option<QueryResult>,
}

impl ScalingWorld {
    /// Creates a service with labels such as `=2..10 | .cpu=70%`, whose names omit `swarm.scale`.
    fn new(labels: &str, replicas: u64) -> Self {
        let labels = labels.split(" | ").filter_map(|label| label.split_once('='));
        let labels = labels.map(|(name, value)| (format!("{SCALE_LABEL}{name}"), value.to_owned())).collect();
        let spec =
            ServiceSpec { labels, mode: ServiceMode::Replicated { replicas }, ..ServiceSpec::default() };
        let (scaler, mut tables, now): (_, Tables, _) = Default::default();
        tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, START))));
        Self { scaler, tables, now, serving: replicas, silent: 0, query: None }
    }

    fn service(&self) -> Arc<Service> {
        self.tables.services.get(ServiceId(1)).unwrap().clone()
    }

    fn decision(&self) -> String {
        self.service().scaling.as_ref().unwrap().decision.clone()
    }

    /// Spreads processors and connections over the tasks for one period. Returns the replicas afterwards.
    fn step(&mut self, amount: f64) -> u64 {
        self.now = self.now.plus(LOAD_PERIOD);
        let share = amount / self.serving.max(1) as f64;
        let load = Load { cpus: Some(share), new_connections_per_second: share, ..Load::default() };
        let task = TaskUsage { load, serving_for: Duration::MAX };
        let tasks = vec![task; self.serving.saturating_sub(self.silent) as usize];
        let usage = ServiceUsage { tasks, query: self.query.clone(), ..ServiceUsage::default() };
        self.scaler.observe(&self.tables, [(ServiceId(1), usage)].into(), self.now);
        self.decide()
    }

    fn decide(&mut self) -> u64 {
        for change in self.scaler.decide(&self.tables, self.now, START.plus(self.now.0)) {
            change.preview(&mut self.tables);
        }
        self.serving = replicas(self.service().spec()).unwrap();
        self.serving
    }

    fn run(&mut self, minutes: usize, amount: f64) -> u64 {
        (0..minutes * PERIODS_PER_MINUTE).map(|_| self.step(amount)).last().unwrap()
    }
}

#[test]
fn replicas_follow_a_load_that_doubles_every_minute() {
    let mut world = ScalingWorld::new("=2..1000 | .cpu=70%", 2);
    for period in 0..8 * PERIODS_PER_MINUTE {
        let cpus = 1.4 * 2_f64.powf(period as f64 / PERIODS_PER_MINUTE as f64);
        assert!(
            cpus <= world.serving as f64,
            "{} tasks have more than a processor each: {cpus}",
            world.serving
        );
        assert!(world.step(cpus) as f64 <= cpus / 0.7 + 1.0, "more replicas than needed for {cpus}");
    }
    assert_eq!(world.service().current.number, 1, "scaling creates no version of the spec");
}

#[test]
fn growth_is_limited_and_shrinking_waits_for_the_cooldown() {
    let mut world = ScalingWorld::new("=2..20 | .requests=10", 2);
    let steps: Vec<u64> = (0..8).map(|_| world.step(1_000.0)).collect();
    assert_eq!(steps, [6, 6, 6, 12, 12, 12, 20, 20]);
    assert_eq!((world.run(5, 25.0), world.run(1, 25.0)), (20, 3));
    assert_eq!(
        world.decision(),
        "scaled from 20 to 3: 25 requests per second, with a target of 10 per task, at most for 300 s"
    );
}

#[test]
fn missing_data_a_new_leader_and_an_update_remove_no_replicas() {
    let mut world = ScalingWorld::new("=0..10", 5);
    world.silent = 1;
    assert_eq!(world.run(20, 0.0), 5);
    world.silent = 0;
    for _ in 0..3 {
        world.scaler = Autoscaler::default();
        assert_eq!(world.run(4, 0.0), 5);
    }
    let update = Some(UpdateStatus::new(UpdateState::Paused, "", START));
    world.tables.set(ServiceId(1), Some(Arc::new(Service { update, ..Service::clone(&world.service()) })));
    assert_eq!((world.run(20, 0.0), world.run(1, 7.0)), (5, 10));
}

#[test]
fn new_task_that_is_busy_with_its_start_adds_no_replicas() {
    let task = |cpus, seconds| TaskUsage {
        load: Load { cpus: Some(cpus), ..Load::default() },
        serving_for: Duration::from_secs(seconds),
    };
    let usage = ServiceUsage { tasks: vec![task(0.25, 60), task(4.0, 5)], ..ServiceUsage::default() };
    let total = usage.total(ScaleSignal::Cpus, 0.5, 2);
    assert!((total.amount - 0.75).abs() < 1e-9, "{total:?}");
}

#[test]
fn idle_service_stops_until_a_connection_waits() {
    let mut world = ScalingWorld::new("=0..1 | .idle=2m", 1);
    assert_eq!((world.run(10, 0.2), world.run(1, 0.0), world.run(2, 0.0)), (1, 1, 0));
    assert_eq!(world.decision(), "scaled from 1 to 0: no traffic for 120 s");
    world.scaler = Autoscaler::default();
    world.scaler.wake(&world.service(), world.now);
    assert_eq!((world.decide(), world.run(1, 0.0), world.run(2, 0.0)), (1, 1, 0));
}

#[test]
fn query_starts_and_stops_a_service_but_not_while_it_fails() {
    let mut world = ScalingWorld::new("=0..10 | .query=queue | .query-target=100", 0);
    let mut run = |query: QueryResult| {
        world.query = Some(query);
        (
            world.run(10, 0.0),
            world.service().scaling.as_ref().is_some_and(|status| status.query_failure.is_some()),
        )
    };
    let results = [
        Ok(0.0),
        Ok(250.0),
        Err(super::PrometheusQueryError::Empty),
        Ok(1.0),
        Ok(0.0),
        Err(super::PrometheusQueryError::Empty),
    ]
    .map(&mut run);
    assert_eq!(results, [(0, false), (3, false), (3, true), (1, false), (0, false), (0, true)]);
}

#[test]
fn schedule_changes_the_range_in_its_time_zone() {
    let schedule = "CRON_TZ=Europe/Berlin 10 9 * * 1-5 4..10; CRON_TZ=Europe/Berlin 30 9 * * * 1..10";
    let mut world = ScalingWorld::new(&format!("=1..10 | .schedule={schedule}"), 1);
    assert_eq!([9, 2, 18, 2].map(|minutes| world.run(minutes, 0.0)), [1, 4, 4, 1]);
}

proptest! {
    #[test]
    fn noise_around_a_constant_load_never_reverses_a_change(
        cpus in 0.5..60.0_f64,
        start in 2..100_u64,
        noise in proptest::collection::vec(0.92..1.08_f64, 360),
    ) {
        let mut world = ScalingWorld::new("=2..100", start);
        let counts: Vec<u64> = noise.iter().map(|noise| world.step(cpus * noise)).collect();
        let after_growth = counts.windows(2).skip_while(|pair| pair[1] >= pair[0]);
        prop_assert!(after_growth.clone().all(|pair| pair[1] <= pair[0]), "{counts:?}");
    }

    #[test]
    fn any_load_stays_in_the_range_and_growth_lasts_for_the_cooldown(
        loads in proptest::collection::vec((0.0..30.0_f64, 1..80_usize), 1..10),
    ) {
        let mut world = ScalingWorld::new("=2..20", 2);
        let mut grown_at = Monotonic::default();
        for cpus in loads.into_iter().flat_map(|(cpus, periods)| std::iter::repeat_n(cpus, periods)) {
            let (before, after) = (world.serving, world.step(cpus));
            prop_assert!((2..=20).contains(&after));
            prop_assert!(after >= before || world.now.since(grown_at) >= Duration::from_secs(300));
            grown_at = if after > before { world.now } else { grown_at };
        }
    }
}
