//! Tests of the rule that excludes failing tasks.

use model::object::rollout::TrafficSplit;
use model::policy::Labels;
use model::wire::mesh::{MeshAccess, MeshPolicy, RoutedService};

use super::*;
use crate::testing::{endpoint, service, table};

const WAY: MeshRoute = MeshRoute {
    service: ServiceId(1),
    task: None,
    through: MeshAccess::Published,
    target: 80,
    protocol: PortProtocol::Tcp,
};

struct FailingFixture {
    failing: FailingTasks,
    table: Arc<MeshTable>,
    now: Monotonic,
}

impl FailingFixture {
    /// Creates one task for each version. Their IDs start at 0.
    fn new(policy: MeshPolicy, versions: &[u64]) -> Self {
        let tasks =
            (0..).zip(versions).map(|(id, &version)| RoutedEndpoint { version, ..endpoint(id, 1, 1, false) });
        let table = table(&[RoutedService { policy, ..service(1, 8080) }], &Vec::from_iter(tasks));
        Self { failing: FailingTasks::default(), table: Arc::new(table), now: Monotonic::default() }
    }

    fn record(&mut self, way: MeshRoute, task: u128, cause: ExclusionCause, has_failed: bool) {
        let attempt = TaskAttempt { way, task: TaskId(task), cause, has_failed };
        self.failing.record(attempt, || self.table.clone(), self.now);
    }

    /// Sends requests to the tasks in turn. Each task repeats its word: `.` works, `e` is an error, `r` is a refusal.
    fn send(&mut self, rounds: usize, words: &str) {
        for round in 0..rounds {
            for (task, word) in (0..).zip(words.split(' ')) {
                let result = word.as_bytes()[round % word.len()];
                self.record(WAY, task, ExclusionCause::Refusals, result == b'r');
                if result != b'r' {
                    self.record(WAY, task, ExclusionCause::HttpErrors, result == b'e');
                }
            }
        }
    }

    fn excluded(&self) -> Vec<u128> {
        (0..10).filter(|task| self.failing.excludes(WAY, TaskId(*task), self.now)).collect()
    }
}

fn labelled(name: &str, value: &str) -> MeshPolicy {
    Labels::from([(name.into(), value.into())]).policy().into()
}

#[test]
fn tasks_are_excluded_if_they_fail_much_more_often_than_others() {
    #[rustfmt::skip]
    let cases: [(_, _, &[u128]); 12] = [ // rounds, results of each task, excluded tasks
        (4,   "e . . . .",       &[]),
        (5,   "e . . . .",       &[0]),
        (5,   ". r",             &[1]),
        (200, "e... . .",        &[0]),
        (200, "e......... . .",  &[]),
        (200, "e e......... .",  &[0]),
        (200, "e. e.. e...",     &[]),
        (200, "e e e e",         &[]),
        (200, "r r",             &[]),
        (200, "e",               &[]),
        (200, "e e . .",         &[0, 1]),
        (200, "e r e . .",       &[0, 1]),
    ];
    for (rounds, words, expected) in cases {
        let mut fixture = FailingFixture::new(MeshPolicy::default(), &vec![1; words.split(' ').count()]);
        fixture.send(rounds, words);
        assert_eq!(fixture.excluded(), expected, "{rounds} rounds of {words}");
    }
}

#[test]
fn versions_and_labels_limit_the_rule() {
    let update = || MeshPolicy { is_updating: true, ..MeshPolicy::default() };
    let canary = || MeshPolicy { split: Some(TrafficSplit { new_version: 2, percent: 10 }), ..update() };
    #[rustfmt::skip]
    let cases: [(_, _, &[u128]); 8] = [ // policy, results of two old and two new tasks, excluded tasks
        (MeshPolicy::default(),                         ". . e e", &[2, 3]), // the service was only scaled
        (update(),                                      ". . e e", &[]),
        (update(),                                      ". . . e", &[3]),
        (canary(),                                      ". . e e", &[]),
        (canary(),                                      "e . . e", &[0]),
        (labelled("swarm.exclude-failing", "false"),    "e . . .", &[]),
        (labelled("swarm.exclude-failing.81", "false"), "e . . .", &[0]),
        (labelled("swarm.affinity", "client"),          "e . . .", &[]),
    ];
    for (policy, words, expected) in cases {
        let mut fixture = FailingFixture::new(policy.clone(), &[1, 1, 2, 2]);
        fixture.send(100, words);
        assert_eq!(fixture.excluded(), expected, "{words} with {policy:?}");
    }
}

#[test]
fn pauses_grow_until_the_task_works_again() {
    let mut fixture = FailingFixture::new(MeshPolicy::default(), &[1, 1]);
    fixture.send(4, "e .");
    for pause in [1, 2, 4, 8, 16, 32, 60, 60] {
        for _ in 0..pause {
            fixture.send(1, "e .");
            assert_eq!(fixture.excluded(), [0]);
            fixture.now = fixture.now.plus(Duration::from_secs(1));
        }
        assert!(fixture.excluded().is_empty(), "after {pause} s");
    }
    assert_eq!(fixture.failing.exclusions().len(), 1);
    fixture.send(1, ". .");
    assert!(fixture.failing.exclusions().is_empty());
    fixture.send(63, ". .");
    assert!(fixture.failing.0.is_empty());
}

#[test]
fn exclusions_end_if_the_table_no_longer_allows_them() {
    #[rustfmt::skip]
    let cases = [ // new policy, remaining tasks, number of excluded tasks
        (MeshPolicy::default(),                      4, 2),
        (MeshPolicy::default(),                      3, 1),
        (MeshPolicy::default(),                      1, 0),
        (labelled("swarm.exclude-failing", "false"), 4, 0),
    ];
    for (policy, tasks, expected) in cases {
        let mut fixture = FailingFixture::new(MeshPolicy::default(), &[1; 4]);
        fixture.send(5, "e e . .");
        fixture.failing.follow(&FailingFixture::new(policy, &vec![1; tasks]).table, fixture.now);
        assert_eq!(fixture.excluded().len(), expected, "{tasks} tasks");
    }
}

#[test]
fn other_ports_and_direct_connections_exclude_nothing_and_need_limited_memory() {
    let mut fixture = FailingFixture::new(MeshPolicy::default(), &[1, 1]);
    let others =
        [MeshRoute { task: Some(TaskId(0)), ..WAY }, MeshRoute { protocol: PortProtocol::Udp, ..WAY }];
    for way in (100..200).map(|target| MeshRoute { target, ..WAY }).chain(others) {
        (0..5).for_each(|_| fixture.record(way, 0, ExclusionCause::Refusals, true));
    }
    assert!(fixture.excluded().is_empty());
    assert_eq!(fixture.failing.histories(TaskId(0)).count(), HISTORIES_MAX);
}
