//! SVG graphs.

use askama::Template;
use askama::filters::HtmlSafe;

/// Width and height of a `Spark` in SVG units. The style sheet defines the displayed size.
const WIDTH: f64 = 88.0;
const HEIGHT: f64 = 20.0;

/// A small line graph without axes. The lower edge stands for zero.
#[derive(Clone, Debug, PartialEq, Template)]
#[template(path = "spark.html")]
pub struct Spark {
    /// Text for screen readers.
    pub label: String,
    /// SVG path of the line.
    line: String,
    /// Horizontal positions of the marks for failures.
    failures: Vec<String>,
}

impl HtmlSafe for Spark {}

impl Spark {
    /// Draws `values`, oldest first, and marks each position at which `failures` is not zero. The upper edge stands for
    /// `scale_max`, which must be the same for graphs that users compare.
    pub fn new(label: impl Into<String>, values: &[f64], failures: &[f64], scale_max: f64) -> Self {
        let step = WIDTH / (values.len().max(2) - 1) as f64;
        let x = |index: usize| format!("{:.1}", index as f64 * step);
        let scale_max = scale_max.max(0.001);
        let scale = (HEIGHT - 2.0) / scale_max;
        let point = |(index, value): (usize, &f64)| {
            let command = if index == 0 { 'M' } else { 'L' };
            format!("{command}{} {:.1}", x(index), HEIGHT - value.clamp(0.0, scale_max) * scale)
        };
        Self {
            label: label.into(),
            line: values.iter().enumerate().map(point).collect(),
            failures: failures
                .iter()
                .enumerate()
                .filter(|(_, value)| **value > 0.0)
                .map(|(index, _)| x(index))
                .collect(),
        }
    }
}

/// A bar that shows how much of a resource is used and reserved. The used part is drawn on top of the reserved part.
#[derive(Clone, Debug, PartialEq, Eq, Template)]
#[template(
    source = r#"<svg class="meter" viewBox="0 0 100 4" preserveAspectRatio="none" role="img" aria-label="{{ name }} {{ used }} % used{% if reserved > 0 %}, {{ reserved }} % reserved{% endif %}">{% if reserved > 0 %}<rect class="kept" width="{{ reserved }}" height="4"/>{% endif %}{% if used > 0 %}<rect class="used" width="{{ used }}" height="4"/>{% endif %}</svg>"#,
    ext = "html"
)]
pub struct Meter {
    /// Name of the resource, for screen readers.
    name: &'static str,
    /// Used amount in percent of the total.
    pub used: u64,
    /// Reserved amount in percent of the total.
    reserved: u64,
}

impl HtmlSafe for Meter {}

impl Meter {
    /// Creates the bar from amounts that all have the same unit.
    pub fn new(name: &'static str, used: f64, reserved: f64, total: f64) -> Self {
        Self { name, used: percent(used, total), reserved: percent(reserved, total) }
    }
}

/// Returns `part` in percent of `total`, rounded and limited to the range from 0 to 100.
pub fn percent(part: f64, total: f64) -> u64 {
    // The conversion with `as` cannot fail: NaN becomes 0.
    if total > 0.0 { (part / total * 100.0).round().clamp(0.0, 100.0) as u64 } else { 0 }
}

/// Width and height of a `Graph` in SVG units.
const GRAPH_WIDTH: f64 = 320.0;
const GRAPH_HEIGHT: f64 = 64.0;
/// Maximum distance between two neighbouring values that a line connects, as a fraction of the graph's width. A larger
/// distance means that values are missing, and becomes a gap in the line.
const GAP_MAX: f64 = 0.1;

/// A large line graph of values over time. The lower edge stands for zero.
#[derive(Clone, Debug, PartialEq, Template)]
#[template(path = "graph.html")]
pub struct Graph {
    /// Text for screen readers.
    pub label: String,
    line: String,
    /// SVG path around the area below the line.
    area: String,
    /// Vertical position of the dashed line that shows a limit, or `None` if there is no limit.
    limit: Option<String>,
}

impl HtmlSafe for Graph {}

/// Horizontal position from 0 (left edge, oldest) to 1 (right edge, newest), and the value at this time.
pub type GraphPoint = (f64, f64);

impl Graph {
    /// Draws a line through `points`, oldest first, and a dashed horizontal line at the value `limit`.
    pub fn new(label: impl Into<String>, points: &[GraphPoint], scale_max: f64, limit: Option<f64>) -> Self {
        let y = |value: f64| GRAPH_HEIGHT * (1.0 - (value / scale_max.max(0.001)).clamp(0.0, 1.0));
        let mut line = String::new();
        let mut area = String::new();
        for part in points.chunk_by(|(before, _), (after, _)| after - before <= GAP_MAX) {
            let x = |(time, _): &GraphPoint| time.clamp(0.0, 1.0) * GRAPH_WIDTH;
            let corners: Vec<String> =
                part.iter().map(|point| format!("{:.1} {:.1}", x(point), y(point.1))).collect();
            let corners = corners.join("L");
            line.push_str(&format!("M{corners}"));
            if let (Some(first), Some(last)) = (part.first(), part.last()) {
                area.push_str(&format!("M{corners}L{:.1} {GRAPH_HEIGHT}H{:.1}z", x(last), x(first)));
            }
        }
        Self { label: label.into(), line, area, limit: limit.map(|limit| format!("{:.1}", y(limit))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn graph_starts_at_zero() {
        let spark = Spark::new("Connections", &[0.0, 5.0, 20.0], &[0.0, 1.0, 0.0], 10.0);
        assert_eq!(spark.line, "M0.0 20.0L44.0 11.0L88.0 2.0");
        assert_eq!(spark.failures, ["44.0"]);
        assert_eq!(Spark::new("", &[], &[], 0.0).line, "");
        assert!(!Spark::new("", &[0.0], &[], 0.0).line.contains("NaN"));
    }

    #[test]
    fn meter_shows_used_and_reserved_parts() {
        let meter = Meter::new("Memory", 29.0, 63.2, 100.0).to_string();
        assert!(meter.contains(r#"aria-label="Memory 29 % used, 63 % reserved""#), "{meter}");
        assert!(
            meter.contains(r#"<rect class="kept" width="63" height="4"/><rect class="used" width="29""#),
            "{meter}"
        );
        #[rustfmt::skip]
        let cases = [(1.0, 3.0, 33), (5.0, 4.0, 100), (1.0, 0.0, 0), (f64::NAN, 1.0, 0), (-1.0, 1.0, 0)];
        for (part, total, expected) in cases {
            assert_eq!(percent(part, total), expected, "{part} of {total}");
        }
    }

    #[test]
    fn line_has_a_gap_while_values_are_missing() {
        let graph = Graph::new("CPU", &[(0.0, 0.0), (0.1, 2.0), (0.5, 4.0), (0.55, 9.0)], 4.0, Some(1.0));
        assert_eq!(graph.line, "M0.0 64.0L32.0 32.0M160.0 0.0L176.0 0.0");
        assert_eq!(graph.area, "M0.0 64.0L32.0 32.0L32.0 64H0.0zM160.0 0.0L176.0 0.0L176.0 64H160.0z");
        assert_eq!(graph.limit.as_deref(), Some("48.0"));
        assert_eq!(Graph::new("", &[], 0.0, None).line, "");
    }
}
