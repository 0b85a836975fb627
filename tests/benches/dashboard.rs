//! Measures the dashboard in a browser: the time until a page appears, and the cost of its updates.
//!
//! The dashboard and the browser are real. The data is prepared, because this machine cannot run 1,000 nodes.

use anyhow::Context;
use harness::browser::Browser;
use harness::browser::dashboard::DashboardProcess;
use harness::browser::prepared_api::{PreparedApi, Responses};
use harness::figures::{MeasurementRow, MeasurementTable, Measurements};
use model::engine_api::load::Load;
use model::engine_api::overview::{ClusterOverview, NodeOverview, ServiceOverview, TaskOverview};
use model::limits::{LOAD_POINTS_MAX, OVERVIEW_SERVICES_MAX, OVERVIEW_TASKS_MAX};
use model::object::{NodeAvailability, NodeRole, NodeState, TaskState};

use crate::machine::{ProcessUsage, milliseconds};
use crate::options::BenchmarkOptions;

/// Number of nodes, and of tasks per node.
const SIZES: [(usize, usize); 3] = [(5, 10), (100, 50), (1_000, 100)];
const TIME: &str = "2026-12-22T12:00:00Z";
const FIRST_PAINT: &str = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime";
/// Records the size of each update, and the time in which the page processes and arranges it. Updates without a change
/// are omitted.
const RECORD: &str = "{
    window.updates = [];
    const receiveEvent = connection.source.onmessage;
    connection.source.onmessage = (event) => {
        const isChange = JSON.parse(event.data).update?.parts.length > 0;
        const start = performance.now();
        receiveEvent(event);
        document.body.getBoundingClientRect();
        if (isChange) updates.push([new Blob([event.data]).size / 1024, performance.now() - start]);
    };
}";

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut browser = Browser::start().await;
    let mut rows = Vec::new();
    for (nodes, tasks_per_node) in SIZES {
        let cluster = SampleCluster { nodes, tasks_per_node, ..SampleCluster::default() };
        rows.extend(measure_size(&mut browser, cluster, options.times(10)).await?);
    }
    Ok(MeasurementTable(rows))
}

async fn measure_size(
    browser: &mut Browser,
    mut cluster: SampleCluster,
    times: usize,
) -> anyhow::Result<Vec<MeasurementRow>> {
    let api = PreparedApi::start(cluster.responses()?)?;
    let dashboard = DashboardProcess::start(api.socket()).await?;
    let process = dashboard.process_id().context("the dashboard has exited")?;
    let mut rows = Vec::new();
    let nodes = cluster.nodes;
    let mut add = |what: &str, unit, values| {
        let figures = Measurements::from_values(values).context("no measured values")?;
        let what = format!("{nodes} nodes: {what}");
        rows.push(MeasurementRow { what, unit, figures, limits: vec![] });
        anyhow::Ok(())
    };

    let mut paints = Vec::new();
    for _ in 0..times {
        browser.open(&dashboard.page("")).await?;
        paints.push(browser.wait_for("the page appears", FIRST_PAINT).await?.as_f64().context("a time")?);
    }
    add("page opened → first paint", "ms", paints)?;

    browser.wait_for("the page has received its first update", "connection.server").await?;
    browser.evaluate(RECORD).await?;
    type Change = (&'static str, fn(&mut SampleCluster));
    let changes: [Change; 3] = [
        ("a task fails or starts", |cluster| cluster.missing_tasks = 1 - cluster.missing_tasks),
        ("the load of everything changes", |cluster| cluster.load += 1),
        ("a node leaves or joins", |cluster| cluster.missing_nodes = 1 - cluster.missing_nodes),
    ];
    for (what, change) in changes {
        let (mut sizes, mut server_times, mut page_times) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..times {
            change(&mut cluster);
            let before = ProcessUsage::of(process)?.time;
            api.change(cluster.responses()?);
            let update = browser.wait_for("the page is updated", "updates.shift()").await?;
            server_times.push(milliseconds(ProcessUsage::of(process)?.time.since(before)));
            let (size, time): (f64, f64) = serde_json::from_value(update)?;
            sizes.push(size);
            page_times.push(time);
        }
        add(&format!("{what}: size of the update"), "KiB", sizes)?;
        add("… processor time of the dashboard", "ms", server_times)?;
        add("… time in the page", "ms", page_times)?;
    }
    add("memory of the dashboard (PSS)", "MiB", vec![ProcessUsage::of(process)?.memory])?;
    // Otherwise, the page would report the end of the dashboard as an error.
    browser.open("about:blank").await?;
    Ok(rows)
}

#[derive(Clone, Copy, Default)]
struct SampleCluster {
    nodes: usize,
    tasks_per_node: usize,
    /// Each value results in a different load of all nodes and services.
    load: usize,
    /// Number of tasks of the first service that do not run.
    missing_tasks: u64,
    /// Number of nodes that have left.
    missing_nodes: usize,
}

impl SampleCluster {
    fn responses(&self) -> anyhow::Result<Responses> {
        Ok([("/swarm/x/overview", serde_json::to_string(&self.overview())?)].into())
    }

    /// Returns what a manager of such a cluster responds, with the same limits.
    fn overview(&self) -> ClusterOverview {
        let tasks = self.nodes * self.tasks_per_node;
        let services = (tasks / 10).min(OVERVIEW_SERVICES_MAX);
        ClusterOverview {
            time: TIME.into(),
            leader: "node-0".into(),
            nodes: (0..self.nodes - self.missing_nodes)
                .map(|index| self.node(index, tasks <= OVERVIEW_TASKS_MAX))
                .collect(),
            services: (0..services).map(|index| self.service(index)).collect(),
            service_count: tasks as u64 / 10,
            running_tasks: tasks as u64 - self.missing_tasks,
            desired_tasks: tasks as u64,
            ..ClusterOverview::default()
        }
    }

    fn node(&self, index: usize, with_tasks: bool) -> NodeOverview {
        let task = |number: usize| TaskOverview {
            id: format!("task{index}x{number}"),
            name: format!("service{number}.{index}"),
            service: format!("service{number}"),
            state: TaskState::Running,
            since: TIME.into(),
            ..TaskOverview::default()
        };
        let tasks = if with_tasks { self.tasks_per_node } else { 0 };
        NodeOverview {
            id: format!("node{index}"),
            hostname: format!("node-{index}"),
            role: if index < 3 { NodeRole::Manager } else { NodeRole::Worker },
            state: NodeState::Ready,
            availability: NodeAvailability::Active,
            since: TIME.into(),
            cpus: 8.0,
            memory_bytes: 100 << 30,
            running_tasks: self.tasks_per_node as u64,
            used_cpus: Some(self.varying(index)),
            used_memory_bytes: Some((10 + self.load as u64 % 50) << 30),
            tasks: (0..tasks).map(task).collect(),
            ..NodeOverview::default()
        }
    }

    fn service(&self, index: usize) -> ServiceOverview {
        let connections: Vec<f64> =
            (0..LOAD_POINTS_MAX as usize).map(|point| self.varying(index + point)).collect();
        ServiceOverview {
            id: format!("service{index}"),
            name: format!("service{index}"),
            mode: "replicated".into(),
            image: "registry.example.com/service:1.2".into(),
            running_tasks: 10 - if index == 0 { self.missing_tasks } else { 0 },
            desired_tasks: 10,
            created_at: TIME.into(),
            load: Some(Load { cpus: connections.last().copied(), ..Load::default() }),
            connections,
            ..ServiceOverview::default()
        }
    }

    /// Returns a number from 0 to 8 that differs between objects, and changes with the load.
    fn varying(&self, index: usize) -> f64 {
        ((index + self.load) * 37 % 80) as f64 / 10.0
    }
}
