//! Writes the connection statistics of the mesh in Prometheus' text format.
//!
//! Pure. A task has its own series from its first connection on this node until the task is removed. There are
//! therefore at most `MESH_COUNTED_TASKS_MAX` series of each kind.

use model::metrics::{MetricsPage, escape_label_value};
use model::wire::mesh::EndpointState;
use traffic::stats::{CONNECT_TIME_BUCKETS_US, ServiceStats, StatsByService, TaskStats};
use traffic::table::{KnownService, MeshTable};

use super::view;

/// A metric that exists for each task: its name, its type, its help text, and the function that reads its value.
type TaskMetric = (&'static str, &'static str, &'static str, fn(&TaskStats) -> u64);

const TASK_METRICS: [TaskMetric; 5] = [
    ("connections_open", "gauge", "Open connections", |task| task.open),
    ("connections_total", "counter", "Accepted connections", TaskStats::connections),
    ("bytes_to_task_total", "counter", "Bytes from clients to tasks", |task| task.bytes_to_task),
    ("bytes_from_task_total", "counter", "Bytes from tasks to clients", |task| task.bytes_from_task),
    ("retries_total", "counter", "Connections that a task refused", |task| task.refused),
];

/// Writes all metrics of the mesh. `problems` is the number of current problems of this node.
pub fn write(
    page: &mut MetricsPage,
    table: &MeshTable,
    taken: &StatsByService,
    served: &StatsByService,
    problems: usize,
) {
    page.family(
        "swarm_mesh_problems",
        "gauge",
        "Problems with published ports, service names and networks on this node",
    );
    page.sample("swarm_mesh_problems", "", problems);
    page.family(
        "swarm_mesh_endpoints",
        "gauge",
        "Tasks of services that can be reached from this node, by state",
    );
    for known in table.services() {
        for state in [
            EndpointState::Starting,
            EndpointState::Serving,
            EndpointState::Leaving,
            EndpointState::Impaired,
            EndpointState::Unproven,
        ] {
            let count = known.endpoints.iter().filter(|endpoint| endpoint.state == state).count();
            let labels = format!("{},state=\"{state}\"", of_service(known));
            page.sample("swarm_mesh_endpoints", &labels, count);
        }
    }
    let counted = |numbers: &'_ StatsByService| -> Vec<(String, ServiceStats)> {
        let of = |known: &KnownService| Some((of_service(known), numbers.get(&known.service.id)?.clone()));
        table.services().filter_map(of).collect()
    };
    page.family(
        "swarm_mesh_failures_total",
        "counter",
        "Connections that arrived on this node and that no task accepted",
    );
    for (labels, service) in counted(taken) {
        page.sample("swarm_mesh_failures_total", &labels, service.failures);
    }
    page.family(
        "swarm_mesh_connect_seconds",
        "histogram",
        "Time from the arrival of a connection on this node until a task accepted it",
    );
    for (labels, service) in counted(taken) {
        let waits = &service.sum.connect_times;
        page.histogram(
            "swarm_mesh_connect_seconds",
            &labels,
            &CONNECT_TIME_BUCKETS_US,
            &waits.ranges,
            waits.sum,
        );
    }
    let ledgers = [
        ("swarm_mesh", "that arrived on this node", taken),
        ("swarm_mesh_served", "that other nodes forwarded to tasks on this node", served),
    ];
    for (prefix, which, numbers) in ledgers {
        for (name, kind, help, read) in TASK_METRICS {
            let name = format!("{prefix}_{name}");
            page.family(&name, kind, &format!("{help} (connections {which})"));
            for (labels, task) in of_tasks(table, numbers) {
                page.sample(&name, &labels, read(task));
            }
        }
    }
}

fn of_service(known: &KnownService) -> String {
    format!("service=\"{}\"", escape_label_value(&known.service.name))
}

/// Returns the statistics of all known tasks that have accepted or refused a connection, each with the task's metric
/// labels.
fn of_tasks<'a>(
    table: &'a MeshTable,
    numbers: &'a StatsByService,
) -> impl Iterator<Item = (String, &'a TaskStats)> {
    table.services().flat_map(|known| {
        let counted = numbers.get(&known.service.id);
        known.endpoints.iter().filter_map(move |endpoint| {
            let task = counted?.tasks.get(&endpoint.task)?;
            let name = view::task_name(&known.service.name, endpoint);
            let labels = format!(
                "{},task=\"{}\",task_id=\"{}\"",
                of_service(known),
                escape_label_value(&name),
                endpoint.task
            );
            Some((labels, task))
        })
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;
    use model::object::{ServiceId, TaskId};
    use traffic::stats::ConnectionStats;
    use traffic::testing::{endpoint, service, table};

    #[test]
    fn the_page_is_as_prometheus_reads_it() {
        let mut odd = service(2, 9090);
        odd.name = "a\"b\\c".into();
        let known = table(&[service(1, 8080), odd], &[endpoint(11, 1, 1, false), endpoint(12, 1, 2, true)]);
        let (taken, served) = (ConnectionStats::default(), ConnectionStats::default());
        let tally = taken.opened(ServiceId(1), TaskId(11), Duration::from_millis(2));
        tally.add(true, 7);
        served.refused(ServiceId(1), TaskId(12), "the task is not ready");
        let mut page = MetricsPage::default();
        write(&mut page, &known, &taken.read(), &served.read(), 3);
        let page = page.into_text();
        let (first, second) = (TaskId(11), TaskId(12));
        #[rustfmt::skip]
        let expected = [
            "swarm_mesh_problems 3".to_owned(),
            "swarm_mesh_endpoints{service=\"s1\",state=\"serving\"} 1".into(),
            "swarm_mesh_endpoints{service=\"s1\",state=\"leaving\"} 1".into(),
            "swarm_mesh_endpoints{service=\"a\\\"b\\\\c\",state=\"serving\"} 0".into(),
            "swarm_mesh_failures_total{service=\"s1\"} 0".into(),
            "swarm_mesh_connect_seconds_bucket{service=\"s1\",le=\"0.001\"} 0".into(),
            "swarm_mesh_connect_seconds_bucket{service=\"s1\",le=\"0.0025\"} 1".into(),
            "swarm_mesh_connect_seconds_bucket{service=\"s1\",le=\"+Inf\"} 1".into(),
            "swarm_mesh_connect_seconds_sum{service=\"s1\"} 0.002".into(),
            format!("swarm_mesh_connections_open{{service=\"s1\",task=\"s1.1\",task_id=\"{first}\"}} 1"),
            format!("swarm_mesh_bytes_from_task_total{{service=\"s1\",task=\"s1.1\",task_id=\"{first}\"}} 7"),
            format!("swarm_mesh_served_retries_total{{service=\"s1\",task=\"s1.1\",task_id=\"{second}\"}} 1"),
        ];
        let lines: Vec<&str> = page.lines().collect();
        for line in expected {
            assert!(lines.contains(&line.as_str()), "{line}\n{page}");
        }
        // Each series must appear once, after the `TYPE` line of its metric.
        let mut seen = BTreeSet::new();
        let mut family = "";
        for line in lines {
            match line.strip_prefix("# TYPE ") {
                Some(head) => family = head.split(' ').next().unwrap_or_default(),
                None if line.starts_with('#') => {}
                None => {
                    let (series, value) = line.rsplit_once(' ').unwrap();
                    assert!(series.starts_with(family) && value.parse::<f64>().is_ok(), "{line}");
                    assert!(seen.insert(series), "twice: {line}");
                }
            }
        }
    }
}
