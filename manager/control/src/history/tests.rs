//! Tests of the history with a simulated clock.

use std::sync::Arc;

use model::engine_api::history::{UsageMark, from_seconds};
use model::engine_api::problem::{Problem, ProblemObject};
use model::object::{Service, ServiceSpec};
use model::wire::codec;

use super::*;

const HOUR: u64 = 3_600;
const WEEK: u64 = 168 * HOUR;
const START: u64 = 500_000 * HOUR;
const WEB: HistorySubject = HistorySubject::Service(ServiceId(1));
const BUSY_MINUTE: UsageTotals = UsageTotals {
    seconds: 60,
    requests: 60_000,
    errors: 600,
    response_us: 3_000_000_000,
    restarts: 1,
    measurements: 3,
    cpu_millis: 6_000,
    memory_kib: 3 << 20,
    disk_permille: 0,
};

fn run(history: &mut ClusterHistory, subject: HistorySubject, start: u64, seconds: u64) {
    let series = history.series_mut(subject).unwrap();
    (start..start + seconds).step_by(60).for_each(|now| series.record(now, BUSY_MINUTE));
}

fn recorded_minutes(history: &ClusterHistory, now: u64) -> u64 {
    history.read(WEB, WEEK, from_seconds(now)).total(|point| point.restarts)
}

#[test]
fn week_of_100_services_fits_the_goals_for_disk_and_memory() {
    let mut history = ClusterHistory::default();
    for subject in (1..=100).map(|id| HistorySubject::Service(ServiceId(id))) {
        run(&mut history, subject, START, WEEK + 2 * HOUR);
        for start in START..START + 120 {
            let problem = start.is_multiple_of(2).then(|| "tasks-failing".into());
            history.series_mut(subject).unwrap().mark(UsageMark {
                start,
                end: start,
                problem,
                text: "x".repeat(160),
            });
        }
    }
    let memory_of = |series: &UsageSeries| {
        let intervals: usize = series.tiers.iter().map(Vec::capacity).sum();
        let texts = series.marks.iter().flat_map(|mark| mark.problem.iter().chain([&mark.text]));
        2 * size_of::<(HistorySubject, UsageSeries)>()
            + intervals * size_of::<(u64, UsageTotals)>()
            + series.marks.capacity() * size_of::<UsageMark>()
            + texts.map(String::capacity).sum::<usize>()
    };
    let memory: usize = history.series.values().map(memory_of).sum();
    let pages: Vec<_> = history.pages().map(|page| codec::encode(&page)).collect();
    let disk: usize = pages.iter().map(Vec::len).sum();
    println!("a week of 100 services: {disk} bytes on disk, {memory} bytes in memory");
    assert!(disk < 5_000_000 && memory < 8 << 20, "the goals are 50 MB and 10 MiB: {disk}, {memory}");

    let mut restored = ClusterHistory::default();
    pages.iter().for_each(|page| restored.merge(codec::decode(page).unwrap()));
    assert!(restored == history);
    for (seconds, step, count) in
        [(HOUR, 60, 61), (24 * HOUR, 600, 145), (WEEK, HOUR, 169), (u64::MAX, HOUR, 169)]
    {
        let read = history.read(WEB, seconds, from_seconds(START + WEEK + 2 * HOUR - 1));
        assert_eq!(read.step_seconds, step);
        assert_eq!(read.values(|point| point.response_ms), vec![Some(50.0); count]);
    }
}

#[test]
fn leader_without_history_catches_up_and_erases_nothing() {
    let mut old = ClusterHistory::default();
    let mut new = ClusterHistory::default();
    run(&mut old, WEB, START, HOUR);
    run(&mut new, WEB, START + HOUR, 300);
    for _ in 0..2 {
        old.merge(new.page(HistoryCursor { since: from_seconds(START + HOUR + 1), after: None }));
        old.pages().for_each(|page| new.merge(page));
    }
    assert_eq!(old, new);
    assert_eq!(recorded_minutes(&new, START + HOUR + 300), 65);
}

#[test]
fn clock_jumps_erase_nothing() {
    let mut history = ClusterHistory::default();
    for start in [START, START + 500 * WEEK, 0, START + HOUR] {
        run(&mut history, WEB, start, HOUR);
    }
    assert_eq!(recorded_minutes(&history, START + 2 * HOUR), 120);
    assert_eq!(recorded_minutes(&history, 0), 60);
}

#[test]
fn releases_and_lasting_problems_are_marked_once() {
    let spec = |image: &str| {
        let mut spec = ServiceSpec::default();
        spec.task.container.image = image.into();
        spec
    };
    let mut service = Service::new(ServiceId(1), spec("web:1"), from_seconds(START));
    let object = ProblemObject { id: service.id.to_string(), ..ProblemObject::default() };
    let problems = &[Problem { object, summary: "fails".into(), ..Problem::default() }];
    let mut history = ClusterHistory::default();
    let mut tables = Tables::default();
    for (seconds, image) in [(20, "web:1"), (40, "web:2@sha256:0"), (60, "web:2@sha256:0")] {
        let now = from_seconds(START + seconds);
        service.replace_spec(Arc::new(spec(image)), now);
        tables.set(service.id, Some(Arc::new(service.clone())));
        history.record(HistorySample {
            tables: &tables,
            load: BTreeMap::new(),
            problems,
            since: now,
            now,
            seconds: 20,
        });
    }
    let marks = history.read(WEB, HOUR, from_seconds(START + 60)).marks;
    let words: Vec<_> = marks.iter().filter_map(|mark| mark.text.rsplit(' ').next()).collect();
    assert_eq!(words, ["web:1", "fails", "web:2"]);
    assert_eq!((marks[1].start, marks[1].end), (START + 20, START + 60));
    history.forget_removed_objects(&Tables::default());
    assert_eq!(history.pages().count(), 0);
}
