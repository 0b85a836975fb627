//! Adds the observations of the leader to the history: load, restarts, releases and problems.

use std::collections::BTreeMap;

use model::engine_api::history::{UsageMark, to_seconds};
use model::engine_api::problem::Problem;
use model::foreign_text;
use model::object::Service;
use model::time::Timestamp;
use store::Tables;

use super::series::UsageSeries;
use super::{ClusterHistory, HistorySubject, UsageTotals};
use crate::services::commit_of_image;

/// Longer texts of marks are truncated.
const MARK_CHARS_MAX: usize = 160;
/// A problem that returns within this time extends its mark, so that a crash loop has only one mark.
const PROBLEM_PAUSE_SECONDS_MAX: u64 = 120;

/// The observations of the leader between `since` and `now`.
pub struct HistorySample<'a> {
    pub tables: &'a Tables,
    pub load: BTreeMap<HistorySubject, UsageTotals>,
    pub problems: &'a [Problem],
    pub since: Timestamp,
    pub now: Timestamp,
    /// Length of the period by the monotonic clock.
    pub seconds: u64,
}

impl ClusterHistory {
    pub fn record(&mut self, sample: HistorySample<'_>) {
        let HistorySample { tables, mut load, problems, since, now, seconds } = sample;
        for service in tables.services.iter() {
            let subject = HistorySubject::Service(service.id);
            let Some(series) = self.series_mut(subject) else { continue };
            mark_releases(series, tables, service, now);
            let restarts = tables.tasks_of_service(service.id).filter(|task| {
                (since..now).contains(&task.meta.created_at)
                    && task.restarts.as_ref().is_some_and(|restarts| restarts.count > 0)
            });
            load.entry(subject).or_default().restarts = restarts.count() as u64;
        }
        for (subject, values) in load.into_iter().filter(|(subject, _)| subject.exists(tables)) {
            if let Some(series) = self.series_mut(subject) {
                series.record(to_seconds(now), UsageTotals { seconds, ..values });
            }
        }
        for problem in problems {
            let id = &problem.object.id;
            let subjects =
                [id.parse().ok().map(HistorySubject::Service), id.parse().ok().map(HistorySubject::Node)];
            let subject = subjects.into_iter().flatten().find(|subject| subject.exists(tables));
            if let Some(series) = subject.and_then(|subject| self.series_mut(subject)) {
                mark_problem(series, problem, now);
            }
        }
    }
}

/// Marks the new versions that change the tasks of a service. Scaling is not a release.
fn mark_releases(series: &mut UsageSeries, tables: &Tables, service: &Service, now: Timestamp) {
    let marked = series.marks.iter().rfind(|mark| mark.problem.is_none()).map(|mark| mark.start);
    let mut versions: Vec<_> = service.versions().collect();
    versions.sort_by_key(|version| version.at);
    for (index, version) in versions.iter().enumerate() {
        let start = to_seconds(version.at);
        let is_release = || {
            versions[..index].last().map_or(marked.is_none(), |before| before.spec.task != version.spec.task)
        };
        if Some(start) <= marked || !is_release() {
            continue;
        }
        let mut parts = vec![format!("version {}", version.number)];
        parts.extend(
            commit_of_image(tables, &version.spec).map(|commit| format!("commit {}", commit.short())),
        );
        let image = version.spec.task.container.image.split('@').next();
        parts.extend(image.filter(|image| !image.is_empty()).map(String::from));
        let text = foreign_text::clean(&parts.join(", "), MARK_CHARS_MAX);
        series.mark(UsageMark { start, end: to_seconds(now), problem: None, text });
    }
}

fn mark_problem(series: &mut UsageSeries, problem: &Problem, now: Timestamp) {
    let end = to_seconds(now);
    let since = to_seconds(Timestamp::from_rfc3339(&problem.since).unwrap_or(now).min(now));
    let start = match series.marks.iter().rfind(|mark| mark.problem.as_ref() == Some(&problem.kind)) {
        Some(earlier) if since.saturating_sub(earlier.end) <= PROBLEM_PAUSE_SECONDS_MAX => earlier.start,
        _ => since,
    };
    let text = foreign_text::clean(&problem.summary, MARK_CHARS_MAX);
    series.mark(UsageMark { start, end, problem: Some(problem.kind.clone()), text });
}
