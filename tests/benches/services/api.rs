//! Creates, changes and observes services through the API of any cluster, on a persistent connection.

use std::time::Duration;

use anyhow::Context;
use harness::services::{TestSpec, TestTask, filters, summary};
use hyper::Method;
use model::time::Monotonic;
use serde_json::{Value, json};

use crate::api::{ApiConnection, CONFLICT};
use crate::machine::now;

/// Minimum pause between two requests while waiting for a state.
const LOOK: Duration = Duration::from_millis(2);
/// Minimum pause as a multiple of the duration of the last request.
const PAUSE_PER_LOOK: u32 = 3;
/// Divisor for the minimum pause relative to the elapsed time. Slow changes are checked less often, so that the checks
/// do not slow them down.
const PASSED_PER_PAUSE: u32 = 200;
/// Time limit for each state. If it passes, the measurement fails.
const DEADLINE: Duration = Duration::from_secs(300);

pub struct ServiceClient {
    /// Name of the measured system, for error messages.
    pub name: &'static str,
    pub api: ApiConnection,
}

impl ServiceClient {
    pub async fn create(&mut self, spec: &TestSpec) -> anyhow::Result<()> {
        self.api.request_json(Method::POST, "/services/create", &spec.0).await.map(drop)
    }

    /// Reads a service, changes its spec and writes it back. Repeats this after a conflict. Returns the time at which
    /// the last write was sent.
    pub async fn change(
        &mut self,
        name: &str,
        change: impl Fn(TestSpec) -> TestSpec,
    ) -> anyhow::Result<Monotonic> {
        loop {
            let service =
                self.api.request_json(Method::GET, &format!("/services/{name}"), &Value::Null).await?;
            let version = service["Version"]["Index"].as_u64().context("the response contains no version")?;
            let spec = change(TestSpec(service["Spec"].clone()));
            let path = format!("/services/{name}/update?version={version}");
            let start = now();
            match self.api.request_json(Method::POST, &path, &spec.0).await {
                Ok(_) => return Ok(start),
                Err(error) if format!("{error:#}").contains(CONFLICT) => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub async fn scale(&mut self, name: &str, replicas: usize) -> anyhow::Result<Monotonic> {
        self.change(name, |spec| spec.with("Mode.Replicated.Replicas", json!(replicas))).await
    }

    /// Waits until this number of tasks of a service is running. The request only returns the number, which causes
    /// little work for the leader.
    pub async fn until_running(&mut self, name: &str, count: usize) -> anyhow::Result<Monotonic> {
        let path = format!("/services?status=true&{}", filters(json!({ "name": [name] })));
        self.until(&path, async |services: &Value| {
            let running = &services[0]["ServiceStatus"]["RunningTasks"];
            if running.as_u64() == Some(count as u64) { Ok(()) } else { Err(format!("{running} running")) }
        })
        .await
    }

    /// Waits until the tasks of a service meet a condition.
    pub async fn until_tasks(
        &mut self,
        name: &str,
        wanted: impl Fn(&[TestTask]) -> bool,
    ) -> anyhow::Result<Monotonic> {
        let path = format!("/tasks?{}", filters(json!({ "service": [name] })));
        self.until(&path, async |tasks: &Value| {
            let tasks: Vec<TestTask> = tasks.as_array().into_iter().flatten().map(TestTask::of).collect();
            if wanted(&tasks) { Ok(()) } else { Err(summary(&tasks)) }
        })
        .await
    }

    /// Repeats a request until its response meets a condition, and returns the time of this response.
    pub async fn until(
        &mut self,
        path: &str,
        mut wanted: impl AsyncFnMut(&Value) -> Result<(), String>,
    ) -> anyhow::Result<Monotonic> {
        let start = now();
        loop {
            let asked = now();
            let answer = self.api.request_json(Method::GET, path, &Value::Null).await;
            let at = now();
            let seen = match &answer {
                Ok(answer) => wanted(answer).await,
                // For example, while the cluster has no leader.
                Err(error) => Err(format!("{error:#}")),
            };
            let Err(seen) = seen else { return Ok(at) };
            anyhow::ensure!(at.since(start) < DEADLINE, "{}, {path}: {seen}", self.name);
            // Pause for longer after slow requests, so that the measurement does not measure the load that these
            // requests cause.
            let pause = LOOK.max(PAUSE_PER_LOOK * at.since(asked));
            tokio::time::sleep(pause.max(at.since(start) / PASSED_PER_PAUSE)).await;
        }
    }

    /// Waits until a node has this state.
    pub async fn until_node(&mut self, node: &str, state: &str) -> anyhow::Result<Monotonic> {
        self.until(&format!("/nodes/{node}"), async |node: &Value| match &node["Status"]["State"] {
            Value::String(now) if now == state => Ok(()),
            now => Err(now.to_string()),
        })
        .await
    }

    pub async fn tasks(&mut self, name: &str) -> anyhow::Result<Vec<TestTask>> {
        let path = format!("/tasks?{}", filters(json!({ "service": [name] })));
        let tasks = self.api.request_json(Method::GET, &path, &Value::Null).await?;
        Ok(tasks.as_array().context("the response is not a list")?.iter().map(TestTask::of).collect())
    }

    /// Stops all tasks of a service and then removes the service.
    pub async fn clear(&mut self, name: &str) -> anyhow::Result<()> {
        self.scale(name, 0).await?;
        self.until_tasks(name, |tasks| !tasks.iter().any(TestTask::is_alive)).await?;
        self.api.request_json(Method::DELETE, &format!("/services/{name}"), &Value::Null).await.map(drop)
    }
}
