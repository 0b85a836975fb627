//! Rows and columns of the tables with the load of services, nodes and tasks.

use model::engine_api::load::{ClusterLoad, Load, LoadPoint, NodeLoad, RequestLoad, ServiceLoad, TaskLoad};
use serde_json::{Value, json};

use crate::output::listing::Listing;
use crate::output::{fit, natural};
use crate::parse::size;

/// Kind of the objects in a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LoadSubject {
    #[default]
    Services,
    Nodes,
    Tasks,
}

/// Name and title of each column of all tables. Columns that also exist in `docker stats` have the same names. `NetIO`
/// has another meaning: bytes per second instead of totals.
const COLUMNS: &[(&str, &str)] = &[
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Node", "NODE"),
    ("Tasks", "TASKS"),
    ("CPUPerc", "CPU %"),
    ("MemUsage", "MEM USAGE / LIMIT"),
    ("MemPerc", "MEM %"),
    ("NetIO", "NET I/O/S"),
    ("Open", "OPEN"),
    ("Connections", "CONN/S"),
    ("Failures", "FAILED/S"),
    ("FirstByte", "FIRST BYTE"),
    ("Requests", "REQ/S"),
    ("ClientErrors", "4XX/S"),
    ("Errors", "5XX/S"),
    ("Response", "RESPONSE"),
];

impl LoadSubject {
    /// The columns for HTTP requests are only displayed while a service receives some.
    pub fn listing(self, rows: &[LoadRow]) -> Listing<'static> {
        let table = match self {
            Self::Services if rows.iter().any(|row| !row.requests.is_empty()) => {
                "{{.Name}}\t{{.Tasks}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.Requests}}\t{{.ClientErrors}}\t{{.Errors}}\t{{.Response}}\t{{.NetIO}}\t{{.Open}}\t{{.Connections}}\t{{.Failures}}\t{{.FirstByte}}"
            }
            Self::Services => {
                "{{.Name}}\t{{.Tasks}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.NetIO}}\t{{.Open}}\t{{.Connections}}\t{{.Failures}}\t{{.FirstByte}}"
            }
            Self::Nodes => {
                "{{.Name}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.NetIO}}\t{{.Open}}\t{{.Connections}}\t{{.Failures}}\t{{.FirstByte}}"
            }
            Self::Tasks => {
                "{{.Name}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.NetIO}}\t{{.Open}}\t{{.Connections}}\t{{.Failures}}\t{{.FirstByte}}"
            }
        };
        Listing { columns: COLUMNS, table }
    }
}

/// Lays out the cells of a table. Omits the last columns on a narrow terminal, because truncated numbers are useless.
pub fn fit_columns(cells: &str, width: usize) -> String {
    let columns = cells.lines().next().map_or(0, |titles| titles.split('\t').count());
    let mut tables = (1..=columns).rev().map(|columns| {
        let lines =
            cells.lines().map(|line| line.split('\t').take(columns).collect::<Vec<_>>().join("\t") + "\n");
        fit::truncate(&lines.collect::<String>(), width)
    });
    tables.find(|table| !table.contains('…')).unwrap_or_else(|| fit::truncate(cells, width))
}

/// Load of one service, node or task.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadRow {
    pub id: String,
    pub name: String,
    /// Name of the node that runs the task.
    node: String,
    /// Number of measured tasks of the service.
    tasks: Option<u64>,
    /// Memory of the node, or memory limit of the task. 0 without a limit.
    memory_limit_bytes: u64,
    pub load: Option<Load>,
    requests: Vec<RequestLoad>,
}

impl From<&ServiceLoad> for LoadRow {
    fn from(service: &ServiceLoad) -> Self {
        Self {
            id: service.id.clone(),
            name: service.name.clone(),
            tasks: Some(service.measured_tasks),
            load: service.load.clone(),
            requests: service.requests.clone(),
            ..Self::default()
        }
    }
}

impl From<&NodeLoad> for LoadRow {
    fn from(node: &NodeLoad) -> Self {
        Self {
            id: node.id.clone(),
            name: node.hostname.clone(),
            memory_limit_bytes: node.memory_total_bytes,
            load: node.load.clone(),
            ..Self::default()
        }
    }
}

impl From<&TaskLoad> for LoadRow {
    fn from(task: &TaskLoad) -> Self {
        Self {
            id: task.id.clone(),
            name: task.name.clone(),
            node: task.hostname.clone(),
            memory_limit_bytes: task.memory_limit_bytes,
            load: task.load.clone(),
            ..Self::default()
        }
    }
}

impl LoadRow {
    /// Returns this row, and a row for each version if several versions of the service receive requests.
    pub fn with_versions(self) -> Vec<Self> {
        let version = |load: &RequestLoad| {
            let name = format!("{} v{}", self.name, load.version?);
            Some(Self { id: self.id.clone(), name, requests: vec![load.clone()], ..Self::default() })
        };
        let mut versions: Vec<Self> = self.requests.iter().rev().filter_map(version).collect();
        if versions.len() == 1 {
            versions.clear();
        }
        [self].into_iter().chain(versions).collect()
    }

    /// Returns the texts of all columns. A missing value is displayed as `-`, for example if it was not measured.
    pub fn texts(&self) -> Value {
        let load = self.load.as_ref();
        let shown = |value: Option<String>| value.unwrap_or_else(|| "-".into());
        let connections =
            |read: fn(&Load) -> f64| shown(load.map(|load| format!("{:.1}", read(load).max(0.0))));
        let memory = load.and_then(|load| load.memory_bytes);
        let limit = Some(self.memory_limit_bytes).filter(|limit| *limit > 0);
        let sum =
            |read: fn(&RequestLoad) -> f64| self.requests.iter().map(read).reduce(|sum, more| sum + more);
        let rate = |rate: Option<f64>| shown(rate.map(|rate| format!("{rate:.1}")));
        let requests = sum(|version| version.requests_per_second);
        let time = sum(|version| version.response_ms * version.requests_per_second).zip(requests);
        json!({
            "ID": self.id,
            "Name": self.name,
            "Node": self.node,
            "Tasks": shown(self.tasks.map(|tasks| tasks.to_string())),
            "CPUPerc": shown(load.and_then(|load| load.cpus).map(percent)),
            "MemUsage": shown(memory.map(|memory| match limit {
                Some(limit) => format!("{} / {}", bytes(memory), bytes(limit)),
                None => bytes(memory),
            })),
            "MemPerc": shown(memory.zip(limit).map(|(memory, limit)| percent(memory as f64 / limit as f64))),
            "NetIO": shown(load.and_then(|load| {
                let (received, sent) = load.received_bytes_per_second.zip(load.sent_bytes_per_second)?;
                Some(format!("{} / {}", bytes(received), bytes(sent)))
            })),
            "Open": shown(load.map(|load| load.open_connections.to_string())),
            "Connections": connections(|load| load.new_connections_per_second),
            "Failures": connections(|load| load.failed_connections_per_second),
            "FirstByte": shown(load.and_then(|load| load.first_byte_ms).map(|time| format!("{time:.1} ms"))),
            "Requests": rate(requests),
            "ClientErrors": rate(sum(|version| version.client_errors_per_second)),
            "Errors": rate(sum(|version| version.errors_per_second)),
            "Response": shown(time.map(|(time, requests)| format!("{:.1} ms", time / requests))),
        })
    }
}

/// Formats a processor or memory usage as a percentage: 0.5 becomes `50.00%`. As in `docker stats`, 100% is one busy
/// processor, so two busy processors are 200%.
pub fn percent(share: f64) -> String {
    format!("{:.2}%", share * 100.0)
}

pub fn bytes(count: u64) -> String {
    size::show(i64::try_from(count).unwrap_or(i64::MAX))
}

/// Result of `service stats` or `node stats`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadTable {
    pub subject: LoadSubject,
    pub rows: Vec<LoadRow>,
    /// Earlier measurements of the selected service or node. Empty if several services or nodes are selected.
    pub history: Vec<LoadPoint>,
    /// `false` if load data is missing, for example because the leader was just elected. The command then also prints a
    /// message that explains this.
    pub is_measured: bool,
}

impl LoadTable {
    /// Returns a table with the load of the cluster's services or nodes.
    pub fn of_cluster(subject: LoadSubject, cluster: &ClusterLoad) -> Self {
        let rows = match subject {
            LoadSubject::Services => cluster.services.iter().map(LoadRow::from).collect(),
            LoadSubject::Nodes | LoadSubject::Tasks => cluster.nodes.iter().map(LoadRow::from).collect(),
        };
        Self { subject, rows, is_measured: is_measured(cluster), ..Self::default() }.sorted()
    }

    /// Returns a table with one row per service. If `services` contains only one service, the rows are the tasks of
    /// this service.
    pub fn of_services(services: &[ServiceLoad]) -> Self {
        // Ignores services without running tasks, because they never have a load.
        let is_measured = services.iter().all(|service| service.load.is_some() || service.tasks.is_empty());
        match services {
            [service] => Self::of_tasks(&service.tasks, &service.history, is_measured),
            services => {
                let rows = services.iter().map(LoadRow::from).collect();
                Self { subject: LoadSubject::Services, rows, is_measured, ..Self::default() }.sorted()
            }
        }
    }

    /// Returns a table with one row per node. If `nodes` contains only one node, the rows are the tasks on this node.
    pub fn of_nodes(nodes: &[NodeLoad]) -> Self {
        let is_measured = nodes.iter().any(|node| node.load.is_some()); // nodes without a load can be down
        match nodes {
            [node] => Self::of_tasks(&node.tasks, &node.history, is_measured),
            nodes => {
                let rows = nodes.iter().map(LoadRow::from).collect();
                Self { subject: LoadSubject::Nodes, rows, is_measured, ..Self::default() }.sorted()
            }
        }
    }

    fn of_tasks(tasks: &[TaskLoad], history: &[LoadPoint], is_measured: bool) -> Self {
        let rows = tasks.iter().map(LoadRow::from).collect();
        Self { subject: LoadSubject::Tasks, rows, history: history.to_vec(), is_measured }.sorted()
    }

    fn sorted(mut self) -> Self {
        self.rows.sort_by(|left, right| {
            natural::compare(&left.name, &right.name).then_with(|| left.id.cmp(&right.id))
        });
        self
    }
}

/// Returns `false` if the leader has no current load data of any node.
pub fn is_measured(cluster: &ClusterLoad) -> bool {
    cluster.nodes.is_empty() || cluster.nodes.iter().any(|node| node.load.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load_view::fixture::{cluster, load, node, service, task};

    fn shown(table: &LoadTable) -> String {
        let rows: Vec<Value> = table.rows.iter().map(LoadRow::texts).collect();
        table.subject.listing(&table.rows).cells(&rows).expect("a valid template").replace('\t', "|")
    }

    #[test]
    fn every_table_has_its_columns() {
        let cluster = cluster();
        let tasks = [
            task("web.10", 64, Some(load(2.0, 16, 1.0))),
            task("web.2", 0, Some(Load::default())),
            task("web.3", 0, None),
        ];
        let web = ServiceLoad { tasks: tasks.to_vec(), ..service("web", Some(load(2.0, 16, 1.0))) };
        #[rustfmt::skip]
        let cases = [
            (LoadTable::of_cluster(LoadSubject::Services, &cluster), "\
NAME|TASKS|CPU %|MEM USAGE / LIMIT|NET I/O/S|OPEN|CONN/S|FAILED/S|FIRST BYTE
api|2|25.00%|300MiB|1.5KiB / 20B|3|8.0|0.2|2.2 ms
db|2|50.00%|100MiB|1.5KiB / 20B|3|0.0|0.2|2.2 ms
idle|0|-|-|-|-|-|-|-
web|2|12.50%|20MiB|1.5KiB / 20B|3|9.5|0.2|2.2 ms
"),
            (LoadTable::of_cluster(LoadSubject::Nodes, &cluster), "\
NAME|CPU %|MEM USAGE / LIMIT|NET I/O/S|OPEN|CONN/S|FAILED/S|FIRST BYTE
n1|150.00%|512MiB / 2GiB|1.5KiB / 20B|3|9.0|0.2|2.2 ms
n2|25.00%|1GiB / 2GiB|1.5KiB / 20B|3|0.0|0.2|2.2 ms
n10|-|-|-|-|-|-|-
"),
            (LoadTable::of_services(&[web]), "\
NAME|NODE|CPU %|MEM USAGE / LIMIT|NET I/O/S|OPEN|CONN/S|FAILED/S|FIRST BYTE
web.2|n1|-|-|-|0|0.0|0.0|-
web.3|n1|-|-|-|-|-|-|-
web.10|n1|200.00%|16MiB / 64MiB|1.5KiB / 20B|3|1.0|0.2|2.2 ms
"),
        ];
        for (table, expected) in cases {
            assert_eq!(shown(&table), expected);
        }
    }

    #[test]
    fn narrow_terminals_show_complete_numbers() {
        let cells = "NAME\tNET I/O/S\tOPEN\nshop_web\t1.5KiB / 2.5KiB\t12345\n";
        #[rustfmt::skip]
        let cases = [
            (33, "NAME      NET I/O/S        OPEN\nshop_web  1.5KiB / 2.5KiB  12345\n"),
            (31, "NAME       NET I/O/S\nshop_web   1.5KiB / 2.5KiB\n"),
            (20, "NAME\nshop_web\n"),
        ];
        for (width, expected) in cases {
            let table = fit_columns(cells, width);
            let lines: String = table.lines().map(|line| format!("{}\n", line.trim_end())).collect();
            assert_eq!(lines, expected, "{width}");
        }
    }

    #[test]
    fn missing_data_is_detected() {
        let measured = Some(load(1.0, 1, 1.0));
        let with_task = |load| ServiceLoad { tasks: vec![task("web.1", 0, None)], ..service("web", load) };
        let nodes = |nodes| ClusterLoad { nodes, ..ClusterLoad::default() };
        #[rustfmt::skip]
        let cases = [
            (LoadTable::of_services(&[with_task(None)]).is_measured,                         false),
            (LoadTable::of_services(&[with_task(measured.clone())]).is_measured,             true),
            (LoadTable::of_services(&[service("idle", None)]).is_measured,                   true),
            (LoadTable::of_nodes(&[node("n1", None), node("n2", measured.clone())]).is_measured, true),
            (LoadTable::of_nodes(&[node("n1", None)]).is_measured,                           false),
            (is_measured(&nodes(vec![node("n1", None), node("n2", measured)])),              true),
            (is_measured(&nodes(vec![node("n1", None)])),                                    false),
        ];
        for (at, (seen, expected)) in cases.into_iter().enumerate() {
            assert_eq!(seen, expected, "case {at}");
        }
    }
}
