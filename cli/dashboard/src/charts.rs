//! Charts of the last hour, day or week on the pages of services and nodes, with marks for releases and problems.
//!
//! The script of the page shows the value under the pointer, and opens the logs of a clicked interval. For the keyboard,
//! the highest value of each chart and each mark are links.

use askama::Template;
use model::engine_api::history::{UsageHistory, UsageMark, UsagePoint};

use crate::component::DayTime;
use crate::page::{Page, Row};
use crate::part::Part;
use crate::{link, text};

/// Height of a chart in SVG units. Each interval is one unit wide.
const HEIGHT: f64 = 64.0;
/// The link of a mark selects the logs from this time before its start until this time after its start.
const MARK_LOG_SECONDS: u64 = 120;

/// The period that the charts show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ChartRange {
    #[default]
    Hour,
    Day,
    Week,
}

impl ChartRange {
    const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Week];

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|range| range.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
        }
    }

    pub fn seconds(self) -> u64 {
        match self {
            Self::Hour => 3_600,
            Self::Day => 24 * 3_600,
            Self::Week => 7 * 24 * 3_600,
        }
    }
}

/// The title of a chart, the function that reads its value, and the function that formats the value.
type ChartedValue = (&'static str, fn(&UsagePoint) -> Option<f64>, fn(f64) -> String);

#[rustfmt::skip]
const OF_ROUTES: [ChartedValue; 3] = [
    ("Requests",      |point| Some(point.requests_per_second), |rate| format!("{}/s", text::rate(rate))),
    ("Server errors", |point| Some(point.errors as f64),       text::rate),
    ("Response time", |point| point.response_ms,               |ms| format!("{ms:.*} ms", usize::from(ms < 10.0))),
];
const CPU: ChartedValue = ("CPU", |point| point.cpus, |cpus| format!("{cpus:.2}"));
const MEMORY: ChartedValue = ("Memory", |point| point.memory_bytes, |used| text::bytes(used as u64));
const RESTARTS: ChartedValue = ("Restarts", |point| Some(point.restarts as f64), text::rate);
const DISK: ChartedValue = ("Disk", |point| point.disk_percent, |used| format!("{used:.0} %"));

#[derive(Template)]
#[template(path = "charts.html")]
struct Charts<'a> {
    history: &'a UsageHistory,
    range: ChartRange,
    /// Address of the page without the range.
    address: String,
    has_logs: bool,
    charts: Vec<Chart>,
}

struct Chart {
    title: &'static str,
    line: String,
    area: String,
    /// The value at the upper edge.
    highest: String,
    /// Start of the interval with the highest value. `None` if all values are zero.
    highest_at: Option<u64>,
    /// The values of all intervals, separated by `|`.
    values: String,
}

pub fn insert_for_service(page: &mut Page, history: &UsageHistory, range: ChartRange) {
    let has_requests = history.total(|point| point.requests) > 0;
    let values = OF_ROUTES.into_iter().filter(|_| has_requests).chain([CPU, MEMORY, RESTARTS]);
    let charts = values.map(|value| chart(history, value)).collect();
    insert(page, &Charts { history, range, address: link::service(&history.name), has_logs: true, charts });
}

/// `node` is the hostname or ID in the address of the page.
pub fn insert_for_node(page: &mut Page, node: &str, history: &UsageHistory, range: ChartRange) {
    let charts = [CPU, MEMORY, DISK].map(|value| chart(history, value)).into();
    insert(page, &Charts { history, range, address: link::node(node), has_logs: false, charts });
}

/// Inserts the charts above the logs, or at the end of a page without logs.
fn insert(page: &mut Page, charts: &Charts<'_>) {
    let logs = page.rows.iter().position(|row| matches!(row, Row::Full(part) if part.id == "logs"));
    page.rows.insert(logs.unwrap_or(page.rows.len()), Row::Full(Part::new("charts", charts)));
}

/// Draws a step for each interval, so that a single interval is visible. Unknown values are gaps.
fn chart(history: &UsageHistory, (title, read, show): ChartedValue) -> Chart {
    let values = history.values(read);
    let known: Vec<(usize, f64)> =
        values.iter().enumerate().filter_map(|(index, value)| Some((index, (*value)?))).collect();
    let highest = known.iter().copied().max_by(|(_, one), (_, other)| one.total_cmp(other));
    let scale_min = if title == DISK.0 { 100.0 } else { 0.01 };
    let scale_max = highest.map_or(0.0, |(_, value)| value).max(scale_min);
    let y = |value: f64| (HEIGHT - (HEIGHT - 2.0) * value / scale_max).round() - 1.0;
    let mut line = String::new();
    let mut area = String::new();
    for run in known.chunk_by(|(before, _), (after, _)| before + 1 == *after) {
        let (x, first) = run[0];
        let steps = run.iter().map(|(_, value)| format!("V{}h1", y(*value))).collect::<Vec<_>>().concat();
        line.push_str(&format!("M{x} {}{steps}", y(first)));
        area.push_str(&format!("M{x} {HEIGHT}{steps}V{HEIGHT}z"));
    }
    Chart {
        title,
        line,
        area,
        highest: text::or_dash(highest.map(|(_, value)| show(value))),
        highest_at: highest.filter(|(_, value)| *value > 0.0).map(|(index, _)| history.start_of(index)),
        values: values.iter().map(|value| value.map(show).unwrap_or_default()).collect::<Vec<_>>().join("|"),
    }
}

impl Charts<'_> {
    fn link(&self, range: &ChartRange) -> String {
        format!("{}&range={}", self.address, range.name())
    }

    fn logs_link(&self, from: u64, seconds: u64) -> String {
        format!("{}&from={from}&to={}#logs", self.link(&self.range), from.saturating_add(seconds))
    }

    fn interval_link(&self, start: &u64) -> String {
        self.logs_link(*start, self.history.step_seconds)
    }

    fn mark_link(&self, mark: &UsageMark) -> String {
        self.logs_link(mark.start.saturating_sub(MARK_LOG_SECONDS), 2 * MARK_LOG_SECONDS)
    }

    fn time(&self, seconds: &u64) -> DayTime {
        DayTime(*seconds)
    }

    fn duration(&self, mark: &UsageMark) -> String {
        text::duration(std::time::Duration::from_secs(mark.end.saturating_sub(mark.start)))
    }

    fn x(&self, time: u64) -> f64 {
        time.saturating_sub(self.history.start) as f64 / self.history.step_seconds.max(1) as f64
    }

    /// Returns the SVG path with a vertical line for each release.
    fn releases(&self) -> String {
        let marks = self
            .history
            .marks
            .iter()
            .filter(|mark| mark.problem.is_none() && mark.start >= self.history.start);
        marks.map(|mark| format!("M{:.1} 0V{HEIGHT}", self.x(mark.start))).collect::<Vec<_>>().concat()
    }

    /// Returns the SVG path with a band for each problem.
    fn problems(&self) -> String {
        let bands = self.history.marks.iter().filter(|mark| mark.problem.is_some()).map(|mark| {
            let left = self.x(mark.start);
            format!("M{left:.1} 0V{HEIGHT}H{:.1}V0z", self.x(mark.end).max(left + 0.5))
        });
        bands.collect::<Vec<_>>().concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn charts_show_gaps_and_marks_and_link_to_the_logs() {
        let point = |ms| Some(UsagePoint { requests: 1, response_ms: Some(ms), ..UsagePoint::default() });
        let history = UsageHistory {
            name: "web".into(),
            start: 600,
            step_seconds: 60,
            points: vec![point(100.0), None, point(200.0)],
            marks: vec![UsageMark { start: 690, end: 700, problem: None, text: "<web:2>".into() }],
        };
        let mut page = Page { title: String::new(), crumbs: Vec::new(), rows: Vec::new() };
        insert_for_service(&mut page, &history, ChartRange::Hour);
        let html = page.main().replace("&#38;", "&");
        for expected in
            ["M0 32V32h1M2 1V1h1", "100 ms||200 ms", "M1.5 0V64", "range=hour&from=720&to=780", "&#60;web:2"]
        {
            assert!(html.contains(expected), "{expected}: {html}");
        }
    }
}
