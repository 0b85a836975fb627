//! Content of the terminal during `swarm top`.

use model::engine_api::load::{ClusterLoad, Load, NodeLoad};

use super::rows::{LoadRow, LoadSubject, bytes, fit_columns};
use super::top::{KEYS_HELP, RowWindow, TopData, TopState};
use crate::output::live::TerminalSize;

/// Number of lines above the rows: the summary, the range of displayed rows, and the titles of the columns.
const HEADER_LINES: usize = 3;

/// Returns how many rows fit on the terminal, and how many there are.
pub fn window(state: &TopState, data: &TopData, size: TerminalSize) -> RowWindow {
    let rows = match state.subject {
        LoadSubject::Services => state.rows(data).len(),
        LoadSubject::Nodes => data.cluster.nodes.len(),
        LoadSubject::Tasks => data.tasks.len(),
    };
    RowWindow { rows, visible: size.lines().saturating_sub(HEADER_LINES).max(1) }
}

/// Returns the lines that the terminal displays.
pub fn draw(state: &TopState, data: &TopData, size: TerminalSize) -> Vec<String> {
    if state.shows_help {
        let text = format!(
            "{KEYS_HELP}\n\nAs in `docker stats`, two busy processors are 200%.\nPress any key to continue."
        );
        return text.lines().map(str::to_owned).collect();
    }
    let window = window(state, data, size);
    let first = window.first_row(state.first_row);
    let rows = state.rows(data);
    let rows = &rows[first..rows.len().min(first + window.visible)];
    let mut lines = vec![
        data.message.clone().unwrap_or_else(|| summary(&data.cluster)),
        position(state, data, first, rows.len()),
    ];
    lines.extend(table(state, rows, size.width));
    lines
}

/// Returns the first line of the display: the number of nodes and services, and the total load of the nodes that have
/// been measured.
fn summary(cluster: &ClusterLoad) -> String {
    let measured: Vec<(&NodeLoad, &Load)> =
        cluster.nodes.iter().filter_map(|node| Some((node, node.load.as_ref()?))).collect();
    let missing = match cluster.nodes.len() - measured.len() {
        0 => String::new(),
        missing => format!(" ({missing} without data)"),
    };
    let sum =
        |read: fn(&NodeLoad, &Load) -> f64| measured.iter().map(|(node, load)| read(node, load)).sum::<f64>();
    format!(
        "{}{missing}, {}. CPU: {:.2} of {}. Memory: {} of {}.",
        count(cluster.nodes.len(), "node"),
        count(cluster.services.len(), "service"),
        sum(|_, load| load.cpus.unwrap_or_default()),
        sum(|node, _| node.cpus),
        bytes(sum(|_, load| load.memory_bytes.unwrap_or_default() as f64) as u64),
        bytes(sum(|node, _| node.memory_total_bytes as f64) as u64),
    )
}

fn count(number: usize, name: &str) -> String {
    format!("{number} {name}{}", if number == 1 { "" } else { "s" })
}

/// Returns the line with the range of displayed rows, such as `Services: 1-2 of 4`.
fn position(state: &TopState, data: &TopData, first: usize, shown: usize) -> String {
    let (subject, rows) = match state.subject {
        LoadSubject::Services => ("Services", state.rows(data).len()),
        LoadSubject::Nodes => ("Nodes", data.cluster.nodes.len()),
        LoadSubject::Tasks => ("Tasks", data.tasks.len()),
    };
    let nodes = data.cluster.nodes.len();
    let part = if state.subject == LoadSubject::Tasks && data.nodes_with_tasks < nodes {
        format!(" on {} of {nodes} nodes", data.nodes_with_tasks)
    } else {
        String::new()
    };
    let range = if shown == 0 { "0".into() } else { format!("{}-{}", first + 1, first + shown) };
    format!("{subject}: {range} of {rows}{part}. Press h for help, q to quit.")
}

/// Returns the lines of the table, beginning with the titles. An arrow marks the column that determines the order.
fn table(state: &TopState, rows: &[LoadRow], width: usize) -> Vec<String> {
    let texts: Vec<_> = rows.iter().map(LoadRow::texts).collect();
    let cells = state.subject.listing(rows).cells(&texts).unwrap_or_else(|failure| failure.text);
    let title = state.sort.title();
    let arrow = if state.is_reversed { '▲' } else { '▼' };
    let cells = cells.replacen(title, &format!("{arrow}{title}"), 1);
    fit_columns(&cells, width).lines().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use model::engine_api::load::RequestLoad;

    use super::*;
    use crate::load_view::fixture::{cluster, load, task};
    use crate::load_view::top::TopOrder;

    fn drawn(state: TopState, data: &TopData, width: usize, height: usize) -> String {
        let lines = draw(&state, data, TerminalSize { width, height });
        lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
    }

    #[test]
    fn table_fits_the_terminal() {
        let data = TopData { cluster: cluster(), ..TopData::default() };
        let wide = "\
3 nodes (1 without data), 4 services. CPU: 1.75 of 8. Memory: 1.5GiB of 4GiB.
Services: 1-2 of 4. Press h for help, q to quit.
NAME      TASKS     ▼CPU %    MEM USAGE / LIMIT   NET I/O/S      OPEN      CONN/S    FAILED/S   FIRST BYTE
db        2         50.00%    100MiB              1.5KiB / 20B   3         0.0       0.2        2.2 ms
api       2         25.00%    300MiB              1.5KiB / 20B   3         8.0       0.2        2.2 ms
";
        assert_eq!(drawn(TopState::default(), &data, 120, 6), wide);
        let scrolled =
            TopState { first_row: 9, is_reversed: true, sort: TopOrder::Name, ..TopState::default() };
        let narrow = "\
3 nodes (1 without data), 4 services. CPU: 1.75 of 8. Memory: 1.5GiB of 4GiB.
Services: 4-4 of 4. Press h for help, q to quit.
▲NAME  TASKS  CPU %   MEM     NET I/O/S     OPEN  CONN/S  FAILED/S  FIRST
api    2      25.00%  300MiB  1.5KiB / 20B  3     8.0     0.2       2.2 ms
";
        assert_eq!(drawn(scrolled, &data, 80, 5), narrow);
    }

    #[test]
    fn versions_have_their_own_rows_during_an_update() {
        let mut data = TopData { cluster: cluster(), ..TopData::default() };
        let requests = |version, errors_per_second| RequestLoad {
            version: Some(version),
            requests_per_second: 10.0,
            errors_per_second,
            ..RequestLoad::default()
        };
        data.cluster.services[0].requests = vec![requests(1, 0.0), requests(2, 4.0)];
        data.cluster.services[1].requests = vec![requests(1, 0.0)];
        let rows = TopState::default().rows(&data);
        let rows = rows.iter().map(LoadRow::texts).map(|row| format!("{} {}", row["Name"], row["Errors"]));
        let rows: Vec<String> = rows.map(|row| row.replace('"', "")).take(4).collect();
        assert_eq!(rows, ["db 0.0", "api 4.0", "api v2 4.0", "api v1 0.0"]);
        assert!(drawn(TopState::default(), &data, 200, 24).contains("1-6 of 6"));
    }

    #[test]
    fn missing_data_is_explained() {
        let tasks = TopState { subject: LoadSubject::Tasks, ..TopState::default() };
        let data = TopData {
            cluster: cluster(),
            tasks: vec![task("web.1", 0, Some(load(1.0, 1, 1.0)))],
            nodes_with_tasks: 1,
            message: Some("No data yet.".into()),
        };
        let lines = draw(&tasks, &data, TerminalSize { width: 120, height: 24 });
        assert_eq!(
            lines[..2],
            ["No data yet.", "Tasks: 1-1 of 1 on 1 of 3 nodes. Press h for help, q to quit."]
        );
        let lines = draw(&tasks, &TopData::default(), TerminalSize { width: 0, height: 0 });
        assert_eq!(lines[1], "Tasks: 0 of 0. Press h for help, q to quit.");
    }

    #[test]
    fn help_fits_on_a_small_terminal() {
        let help = drawn(TopState { shows_help: true, ..TopState::default() }, &TopData::default(), 80, 24);
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.chars().count() <= 80), "{help}");
    }
}
