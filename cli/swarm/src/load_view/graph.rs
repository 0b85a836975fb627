//! Graphs of the load in the last minutes, drawn with characters.

use model::engine_api::load::{Load, LoadPoint};

use super::rows::{bytes, percent};
use crate::output::table::align;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Maximum number of bars in a graph. If there are more measurements, each bar shows the highest of several
/// measurements.
const BARS_MAX: usize = 40;

/// Name of a measured value such as `CPU %`, the function that reads it, and the function that formats it.
type GraphedValue = (&'static str, fn(&Load) -> Option<f64>, fn(f64) -> String);

/// Returns a line for each of processor, memory and new connections: its graph, its latest and its highest measurement.
/// Omits values without measurements.
pub fn graphs(history: &[LoadPoint]) -> String {
    #[rustfmt::skip]
    let values: [GraphedValue; 3] = [
        ("CPU %",  |load| load.cpus,                                percent),
        ("MEMORY", |load| load.memory_bytes.map(|used| used as f64), |used| bytes(used as u64)),
        ("CONN/S", |load| Some(load.new_connections_per_second),    |rate| format!("{rate:.1}")),
    ];
    let lines = values.into_iter().filter_map(|(name, read, show)| {
        let measured: Vec<Option<f64>> = history.iter().map(|point| read(&point.load)).collect();
        let latest = measured.iter().rev().find_map(|value| *value)?;
        let highest = measured.iter().flatten().copied().fold(latest, f64::max);
        Some(format!("{name}\t{}\t{}\tmax. {}\n", bars(&measured, highest), show(latest), show(highest)))
    });
    align(&lines.collect::<String>())
}

/// Draws the values as bars whose height is relative to `highest`. A bar without any known value is a space.
pub fn bars(values: &[Option<f64>], highest: f64) -> String {
    let values_per_bar = values.len().div_ceil(BARS_MAX).max(1);
    let bars = values.chunks(values_per_bar).map(|values| {
        let value = values.iter().flatten().copied().reduce(f64::max);
        value.map_or(' ', |value| {
            let share = if highest > 0.0 { value / highest } else { 0.0 };
            BARS[((share * BARS.len() as f64) as usize).min(BARS.len() - 1)]
        })
    });
    bars.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_relative_to_the_highest_value() {
        let all: Vec<Option<f64>> = (0..8).map(|value| Some(f64::from(value))).collect();
        #[rustfmt::skip]
        let cases = [
            (vec![],                                   0.0, ""),
            (vec![Some(0.0), None, Some(0.0)],         0.0, "▁ ▁"),
            (all,                                      7.0, "▁▂▃▄▅▆▇█"),
            (vec![Some(-1.0), Some(f64::NAN), Some(9.0)], 1.0, "▁▁█"),
        ];
        for (values, highest, expected) in cases {
            assert_eq!(bars(&values, highest), expected, "{values:?}");
        }
        assert_eq!(bars(&[Some(1.0); 120], 1.0).chars().count(), BARS_MAX);
    }

    #[test]
    fn graphs_show_the_latest_and_the_highest_value() {
        let point = |cpus, connections| LoadPoint {
            load: Load { cpus, new_connections_per_second: connections, ..Load::default() },
            ..LoadPoint::default()
        };
        let history = [point(Some(1.0), 0.0), point(Some(0.25), 4.0), point(None, 2.0)];
        let expected = "\
CPU %     █▃        25.00%    max. 100.00%
CONN/S    ▁█▅       2.0       max. 4.0
";
        assert_eq!(graphs(&history), expected);
        assert_eq!(graphs(&[]), "");
    }
}
