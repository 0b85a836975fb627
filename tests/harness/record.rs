//! Writes a table of measurements to files: as JSON with every value, and as a bar chart.
//!
//! The chart shows how much better than its limit each measurement is, on a logarithmic scale.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context;
use serde_json::{Value, json};

use crate::figures::{MeasurementRow, MeasurementTable, Measurements};

/// Writes `<name>.json` and `<name>.svg` to a folder, and creates the folder if necessary.
pub fn write(folder: &Path, name: &str, machine: &str, table: &MeasurementTable) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder).with_context(|| format!("create the folder {}", folder.display()))?;
    let record = serde_json::to_string_pretty(&record(name, machine, table))? + "\n";
    for (ending, text) in [("json", record), ("svg", picture(name, table))] {
        let file = folder.join(format!("{name}.{ending}"));
        std::fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
    }
    Ok(())
}

fn record(name: &str, machine: &str, table: &MeasurementTable) -> Value {
    let rows = table.0.iter().map(|row| {
        let limits = row.limits.iter().map(|limit| {
            json!({
                "limit": limit.text(row.unit),
                "ratio": limit.ratio(&row.figures).as_ref().map(min_median_max),
                "met": limit.is_met(&row.figures),
            })
        });
        json!({
            "what": row.what, "unit": row.unit, "values": row.figures.values(),
            "limits": limits.collect::<Vec<_>>(),
        })
    });
    json!({ "name": name, "machine": machine, "rows": rows.collect::<Vec<_>>() })
}

fn min_median_max(figures: &Measurements) -> [f64; 3] {
    [figures.min(), figures.median(), figures.max()]
}

/// Bar of the chart, for a measurement and one of its limits. Values above 1 are better than the reference value of the
/// limit, for minimum and maximum limits.
struct ChartBar<'a> {
    what: &'a str,
    /// Lowest, median and highest ratio to the reference value, inverted for maximum limits.
    margin: [f64; 3],
}

fn bars(row: &MeasurementRow) -> impl Iterator<Item = ChartBar<'_>> {
    row.limits.iter().filter_map(|limit| {
        let [low, middle, high] = min_median_max(&limit.ratio(&row.figures)?);
        let upside_down = |ratio: f64| 1.0 / ratio.max(f64::MIN_POSITIVE);
        let margin =
            if limit.is_floor() { [low, middle, high] } else { [high, middle, low].map(upside_down) };
        Some(ChartBar { what: &row.what, margin })
    })
}

const LABEL: f64 = 430.0;
const CHART: f64 = 480.0;
const LINE: f64 = 22.0;
const TOP: f64 = 44.0;
/// Maximum range of the scale in powers of ten, in each direction. Longer bars are cut off.
const DECADES: f64 = 3.0;

fn picture(name: &str, table: &MeasurementTable) -> String {
    let bars: Vec<ChartBar> = table.0.iter().flat_map(bars).collect();
    let farthest = bars.iter().flat_map(|bar| bar.margin).map(|margin| margin.log10().abs());
    let decades = farthest.fold(1.0, f64::max).min(DECADES).ceil();
    let place = |margin: f64| {
        LABEL + CHART / 2.0 * (1.0 + (margin.max(f64::MIN_POSITIVE).log10() / decades).clamp(-1.0, 1.0))
    };
    let height = TOP + LINE * bars.len() as f64 + 10.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{0}\" height=\"{height}\" viewBox=\"0 0 {0} {height}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n\
         <text x=\"8\" y=\"18\" font-weight=\"bold\">{1}: times better than the limit</text>\n",
        LABEL + CHART + 60.0,
        escape_xml(name),
    );
    let mut line =
        |text: std::fmt::Arguments| writeln!(svg, "{text}").expect("writing to a string never fails");
    for decade in -decades as i32..=decades as i32 {
        let (x, strong) = (place(10_f64.powi(decade)), decade == 0);
        let color = if strong { "black" } else { "#ccc" };
        line(format_args!(
            "<line x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{TOP}\" y2=\"{height}\" stroke=\"{color}\"/>"
        ));
        let label = if decade < 0 {
            format!("1/{}", 10_i32.pow(decade.unsigned_abs()))
        } else {
            10_i32.pow(decade.unsigned_abs()).to_string()
        };
        line(format_args!("<text x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{label}</text>", TOP - 6.0));
    }
    for (index, bar) in bars.iter().enumerate() {
        let y = TOP + LINE * index as f64 + 4.0;
        let [low, middle, high] = bar.margin.map(place);
        let (one, color) = (place(1.0), if bar.margin[1] >= 1.0 { "#3a8f4d" } else { "#c0392b" });
        let (left, width) = (one.min(middle), (middle - one).abs().max(1.0));
        line(format_args!("<text x=\"8\" y=\"{:.1}\">{}</text>", y + 11.0, escape_xml(bar.what)));
        line(format_args!(
            "<rect x=\"{left:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"14\" fill=\"{color}\"/>"
        ));
        line(format_args!(
            "<line x1=\"{low:.1}\" x2=\"{high:.1}\" y1=\"{0:.1}\" y2=\"{0:.1}\" stroke=\"black\"/>",
            y + 7.0
        ));
        line(format_args!(
            "<text x=\"{:.1}\" y=\"{:.1}\">{:.2}</text>",
            LABEL + CHART + 6.0,
            y + 11.0,
            bar.margin[1]
        ));
    }
    svg + "</svg>\n"
}

fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::{LimitKind, MeasurementLimit};

    fn table() -> MeasurementTable {
        let row = |what: &str, value: f64, limits| MeasurementRow {
            what: what.into(),
            unit: "ms",
            figures: Measurements::single(value),
            limits,
        };
        MeasurementTable(vec![
            row(
                "a < b",
                20.0,
                vec![MeasurementLimit::compared_to(LimitKind::AtMost, "theirs", &[200.0], &[20.0])],
            ),
            row(
                "worse",
                0.0,
                vec![MeasurementLimit::compared_to(LimitKind::AtLeast, "theirs", &[5.0], &[0.0])],
            ),
            row("by itself", 1.0, vec![]),
        ])
    }

    #[test]
    fn record_contains_values_and_results() {
        let record = record("compare", "two processors", &table());
        assert_eq!(record["rows"][0]["values"], json!([20.0]));
        assert_eq!(record["rows"][0]["limits"][0]["ratio"], json!([0.1, 0.1, 0.1]));
        assert_eq!(record["rows"][1]["limits"][0]["met"], json!(false));
        assert_eq!(record["rows"][2]["limits"], json!([]));
    }

    #[test]
    fn chart_shows_measurements_with_a_limit() {
        let picture = picture("compare", &table());
        assert!(picture.contains("a &lt; b") && picture.contains(">10.00<"), "{picture}");
        assert!(
            !picture.contains("by itself") && !picture.contains("NaN") && !picture.contains("inf"),
            "{picture}"
        );
        assert_eq!(picture.matches("<rect").count(), 3, "the background and two bars");
    }

    #[test]
    fn record_and_chart_are_written_to_a_new_folder() {
        let folder = crate::run::folder().join("records/new");
        write(&folder, "compare", "here", &table()).unwrap();
        let files: Vec<_> =
            std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().file_name()).collect();
        assert_eq!(files.len(), 2, "{files:?}");
    }
}
