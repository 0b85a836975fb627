//! Cluster that runs services of one runtime for a benchmark.

use std::time::Duration;

use anyhow::Context;
use harness::cluster::{TestCluster, options};
use harness::figures::{MeasurementLimit, MeasurementRow, Measurements};
use harness::services::{TestRuntime, TestSpec};
use serde_json::json;

use super::api::ServiceClient;
use super::engine::BareEngine;
use crate::api::ApiConnection;
use crate::machine::milliseconds;

/// Time limit for the election of the first leader.
const DEADLINE: Duration = Duration::from_secs(300);

pub struct BenchmarkCluster {
    pub cluster: TestCluster,
    pub runtime: TestRuntime,
    pub services: ServiceClient,
    /// The engine of this machine, if the tasks are containers.
    pub engine: Option<BareEngine>,
}

impl BenchmarkCluster {
    /// Starts a cluster whose daemons can simulate network failures. Tasks only run on workers, if there are any.
    pub async fn new(runtime: TestRuntime, managers: usize, workers: usize) -> anyhow::Result<Self> {
        let engine = match runtime {
            TestRuntime::Fake | TestRuntime::Process => None,
            TestRuntime::Docker => Some(BareEngine::connect().await?),
        };
        let nodes = options(managers, workers).into_iter().map(|node| {
            let node = node.with_argument("--lab");
            match runtime {
                TestRuntime::Fake => node.with_argument("--engine=none").with_argument("--runtime=fake"),
                TestRuntime::Process => node.with_argument("--engine=none"),
                TestRuntime::Docker => node,
            }
        });
        let cluster = TestCluster::with_options(managers, nodes.collect()).await?;
        let leader = cluster.leader(DEADLINE).await?;
        let api = ApiConnection::new(cluster.nodes[leader].socket());
        Ok(Self { cluster, runtime, services: ServiceClient { name: runtime_name(runtime), api }, engine })
    }

    pub fn name(&self) -> &'static str {
        runtime_name(self.runtime)
    }

    /// Returns the spec of a service whose tasks only run on workers.
    pub fn on_workers(&self, name: &str, replicas: u64) -> TestSpec {
        let constraints = json!(["node.role == worker"]);
        self.runtime.service(name, replicas).with("TaskTemplate.Placement.Constraints", constraints)
    }

    /// Removes the only service, and waits until its containers are gone. Dropping the cluster kills its daemons, so a
    /// container that they have not removed yet would stay.
    pub async fn clear(&mut self, name: &str) -> anyhow::Result<()> {
        self.services.clear(name).await?;
        if let Some(engine) = &self.engine {
            engine.until_empty().await?;
        }
        Ok(())
    }

    pub async fn availability(&self, node: &str, availability: &str) -> anyhow::Result<()> {
        self.cluster.client(0).change_node(node, |spec| spec.availability = availability.into()).await
    }
}

pub fn runtime_name(runtime: TestRuntime) -> &'static str {
    match runtime {
        TestRuntime::Fake => "fake",
        TestRuntime::Process => "process",
        TestRuntime::Docker => "docker",
    }
}

pub fn duration_row(
    what: String,
    times: &[Duration],
    limits: Vec<MeasurementLimit>,
) -> anyhow::Result<MeasurementRow> {
    let figures = Measurements::from_values(times.iter().copied().map(milliseconds).collect())
        .context("no measured values")?;
    Ok(MeasurementRow { what, unit: "ms", figures, limits })
}

/// Returns the median of the durations in milliseconds.
pub fn median(times: &[Duration]) -> Option<f64> {
    Measurements::from_values(times.iter().copied().map(milliseconds).collect())
        .map(|figures| figures.median())
}
