//! Services in tests: specs for each runtime, and the tasks that the API returns.
//!
//! Requests and responses are plain JSON, so that the tests see the same data as any API client.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use crate::client::{ApiResponse, NodeClient, RequestError};
use crate::cluster::TestCluster;
use crate::run;

/// Runtime that runs the tasks of a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestRuntime {
    Fake,
    Process,
    Docker,
}

/// Image for the containers of tests: a shell with its tools. The tests create it themselves and never pull it.
pub const IMAGE: &str = "swarm-test-shell:1";

impl TestRuntime {
    /// Imports the test image into the engine of this machine, if this runtime needs it.
    pub fn prepare(self) {
        if self == TestRuntime::Docker {
            import_image(Path::new("/var/run/docker.sock"))
                .expect("this test needs a Docker Engine and busybox");
        }
    }

    /// Returns the spec of a service whose tasks run until they are stopped.
    pub fn service(self, name: &str, replicas: u64) -> TestSpec {
        let container = match self {
            TestRuntime::Fake => json!({ "Command": ["fake"] }),
            TestRuntime::Process => {
                json!({ "Command": ["sleep", "100000"], "StopGracePeriod": 5_000_000_000_u64 })
            }
            // Stop containers with SIGKILL, because `sleep` ignores SIGTERM if it is the first process of a container.
            TestRuntime::Docker => json!({
                "Image": IMAGE, "Command": ["sleep", "100000"], "StopSignal": "KILL", "Init": false,
                "Labels": { TEST_LABEL: run::label() },
            }),
        };
        let word = match self {
            TestRuntime::Fake => "fake",
            TestRuntime::Process => "process",
            TestRuntime::Docker => "container",
        };
        TestSpec(json!({
            "Name": name,
            "TaskTemplate": { "Runtime": word, "ContainerSpec": container, "RestartPolicy": { "Delay": 0 } },
            "Mode": { "Replicated": { "Replicas": replicas } },
        }))
    }
}

/// Label of the containers that tests create. The cleanup of a test run finds them by this label.
pub const TEST_LABEL: &str = "swarm-test";

/// Service spec as JSON, with methods for the changes that tests need.
#[derive(Clone, Debug)]
pub struct TestSpec(pub Value);

impl TestSpec {
    /// Sets the field with this path, for example `TaskTemplate.ContainerSpec.Env`.
    pub fn with(mut self, path: &str, value: Value) -> Self {
        let mut place = &mut self.0;
        for name in path.split('.') {
            place = &mut place[name];
        }
        *place = value;
        self
    }

    /// Sets a shell script as the command of the service's tasks.
    pub fn shell(self, script: &str) -> Self {
        self.with("TaskTemplate.ContainerSpec.Command", json!(["/bin/sh", "-c", script]))
    }

    pub fn env(self, variables: &[&str]) -> Self {
        self.with("TaskTemplate.ContainerSpec.Env", json!(variables))
    }

    pub fn update(self, config: Value) -> Self {
        self.with("UpdateConfig", config)
    }
}

/// Task as returned by the API.
#[derive(Clone, Debug, PartialEq)]
pub struct TestTask {
    pub id: String,
    pub slot: u64,
    pub node: String,
    pub state: String,
    pub desired: String,
    pub error: String,
    pub container: String,
    pub pid: i64,
    /// If `true`, the task accepts connections according to its ready check.
    pub ready: bool,
    pub env: Vec<String>,
}

impl TestTask {
    pub fn of(value: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let status = &value["Status"];
        Self {
            id: text(&value["ID"]),
            slot: value["Slot"].as_u64().unwrap_or_default(),
            node: text(&value["NodeID"]),
            state: text(&status["State"]),
            desired: text(&value["DesiredState"]),
            error: text(&status["Err"]),
            container: text(&status["ContainerStatus"]["ContainerID"]),
            pid: status["ContainerStatus"]["PID"].as_i64().unwrap_or_default(),
            ready: status["Ready"].as_bool().unwrap_or_default(),
            env: value["Spec"]["ContainerSpec"]["Env"]
                .as_array()
                .map(|env| env.iter().map(text).collect())
                .unwrap_or_default(),
        }
    }

    pub fn runs(&self) -> bool {
        self.state == "running" && self.desired == "running"
    }

    /// Returns `true` if the task is on a node and has not ended.
    pub fn is_alive(&self) -> bool {
        matches!(
            self.state.as_str(),
            "assigned" | "accepted" | "preparing" | "ready" | "starting" | "running"
        )
    }
}

/// Requests for services and their tasks.
impl NodeClient {
    pub async fn create_service(&self, spec: &TestSpec) -> anyhow::Result<String> {
        let answer: Value = self.post("/services/create", &spec.0).await?.json()?;
        Ok(answer["ID"].as_str().context("the response contains no ID")?.to_owned())
    }

    pub async fn service(&self, name: &str) -> anyhow::Result<Value> {
        self.get(&format!("/services/{name}")).await?.json()
    }

    pub async fn try_update_service(
        &self,
        name: &str,
        version: u64,
        spec: &Value,
    ) -> Result<ApiResponse, RequestError> {
        self.post(&format!("/services/{name}/update?version={version}"), spec).await
    }

    /// Reads a service, changes its spec and writes it back. Repeats this if another client changed the service in the
    /// meantime.
    pub async fn change_service(
        &self,
        name: &str,
        change: impl Fn(TestSpec) -> TestSpec,
    ) -> anyhow::Result<()> {
        loop {
            let service = self.service(name).await?;
            let version = service["Version"]["Index"].as_u64().context("the response contains no version")?;
            let spec = change(TestSpec(service["Spec"].clone()));
            let answer = self.try_update_service(name, version, &spec.0).await?;
            if answer.is_ok() || !answer.message().contains("update out of sequence") {
                return answer.ok().map(drop);
            }
        }
    }

    pub async fn scale(&self, name: &str, replicas: u64) -> anyhow::Result<()> {
        self.change_service(name, |spec| spec.with("Mode.Replicated.Replicas", json!(replicas))).await
    }

    /// Returns all tasks of a service, including ended ones.
    pub async fn tasks(&self, service: &str) -> anyhow::Result<Vec<TestTask>> {
        let filters = filters(json!({ "service": { service: true } }));
        let tasks: Vec<Value> = self.get(&format!("/tasks?{filters}")).await?.json()?;
        Ok(tasks.iter().map(TestTask::of).collect())
    }

    pub async fn remove_service(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&format!("/services/{name}")).await?.ok().map(drop)
    }
}

impl TestCluster {
    /// Waits until exactly `count` tasks of a service are running with the desired state `running`, and no other task
    /// of the service is alive. Returns the running tasks.
    pub async fn wait_for_running(
        &self,
        service: &str,
        count: usize,
        deadline: Duration,
    ) -> anyhow::Result<Vec<TestTask>> {
        self.tasks_until(&format!("{count} running tasks of {service}"), service, deadline, |tasks| {
            let alive = tasks.iter().filter(|task| task.is_alive()).count();
            tasks.iter().filter(|task| task.runs()).count() == count && alive == count
        })
        .await
        .map(|tasks| tasks.into_iter().filter(TestTask::runs).collect())
    }

    /// Waits until `count` tasks of a service accept connections. A running task can need more time before that:
    /// PostgreSQL, for example, first creates its database files.
    pub async fn wait_for_ready(
        &self,
        service: &str,
        count: usize,
        deadline: Duration,
    ) -> anyhow::Result<()> {
        let is_ready = |task: &&TestTask| task.runs() && task.ready;
        self.tasks_until(&format!("{count} ready tasks of {service}"), service, deadline, |tasks| {
            tasks.iter().filter(is_ready).count() == count
        })
        .await
        .map(drop)
    }

    /// Waits until the tasks of a service meet a condition, and returns all of them.
    pub async fn tasks_until(
        &self,
        what: &str,
        service: &str,
        deadline: Duration,
        wanted: impl Fn(&[TestTask]) -> bool,
    ) -> anyhow::Result<Vec<TestTask>> {
        self.wait_until(what, deadline, async || {
            let client = self.client(self.any_manager()?);
            let tasks = client.tasks(service).await.map_err(|error| format!("{error:#}"))?;
            if wanted(&tasks) { Ok(tasks) } else { Err(summary(&tasks)) }
        })
        .await
    }

    /// Waits until the update of a service has one of these states, and returns its state.
    pub async fn wait_for_update_state(
        &self,
        service: &str,
        states: &[&str],
        deadline: Duration,
    ) -> anyhow::Result<String> {
        self.wait_until(&format!("the update of {service} has a state of {states:?}"), deadline, async || {
            let client = self.client(self.any_manager()?);
            let service = client.service(service).await.map_err(|error| format!("{error:#}"))?;
            let state = service["UpdateStatus"]["State"].as_str().unwrap_or("none").to_owned();
            if states.contains(&state.as_str()) {
                Ok(state)
            } else {
                Err(service["UpdateStatus"].to_string())
            }
        })
        .await
    }

    /// Returns the index of a manager whose process is running.
    fn any_manager(&self) -> Result<usize, String> {
        (0..self.nodes.len())
            .find(|index| self.nodes[*index].is_running() && self.is_manager(*index))
            .ok_or_else(|| "no manager is running".into())
    }
}

/// Encodes the filters of a list for the query of a URL.
pub fn filters(filters: Value) -> String {
    let encoded: String = filters.to_string().bytes().map(|byte| format!("%{byte:02X}")).collect();
    format!("filters={encoded}")
}

/// Summarizes tasks for error messages: the number of tasks in each state, and their errors.
pub fn summary(tasks: &[TestTask]) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for task in tasks {
        *counts.entry(format!("{}/{}", task.state, task.desired)).or_default() += 1;
    }
    let errors: BTreeSet<&str> = tasks.iter().map(|task| task.error.as_str()).collect();
    format!("{counts:?} {errors:?}")
}

/// Imports the test image into the Docker Engine on this socket, if it does not exist there.
pub fn import_image(socket: &Path) -> anyhow::Result<()> {
    // A second import would change the image of services that other tests have already created.
    let lock = std::fs::File::open(socket.parent().context("the socket has no folder")?)?;
    lock.lock()?;
    let host = format!("unix://{}", socket.display());
    let has = Command::new("docker")
        .args(["-H", &host, "image", "inspect", IMAGE])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .context("run the docker command")?;
    if has.success() {
        return Ok(());
    }
    let folder = run::folder();
    let script = r#"
set -e
mkdir -p "$1/bin" "$1/tmp" "$1/etc"
cp "$(command -v busybox)" "$1/bin/busybox"
for tool in $("$1/bin/busybox" --list); do [ -e "$1/bin/$tool" ] || ln -s busybox "$1/bin/$tool"; done
tar -C "$1" -c . | docker -H "$3" import - "$2" >/dev/null
"#;
    let output =
        Command::new("sh").args(["-c", script, "make-image"]).arg(&folder).args([IMAGE, &host]).output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
