//! Docker Engine without any cluster manager, as a reference: the time that it needs for the same containers.

use std::collections::HashMap;
use std::future::Future;
use std::path::Path;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{
    KillContainerOptionsBuilder, ListContainersOptionsBuilder, RemoveContainerOptionsBuilder,
};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use harness::docker::sdk;
use harness::run;
use harness::services::{IMAGE, TEST_LABEL, TestRuntime};
use model::time::Monotonic;

use crate::machine::now;

/// Number of concurrent requests to the engine. A node uses the same number.
pub const PARALLEL: usize = 8;
const SOCKET: &str = "/var/run/docker.sock";
const LOOK: Duration = Duration::from_millis(10);
/// Time limit for the engine to remove all containers.
const DEADLINE: Duration = Duration::from_secs(300);

pub struct BareEngine {
    docker: bollard::Docker,
}

impl BareEngine {
    /// Connects to this machine's Docker Engine.
    pub async fn connect() -> anyhow::Result<Self> {
        TestRuntime::Docker.prepare();
        Ok(Self { docker: sdk(Path::new(SOCKET)).await? })
    }

    /// Creates and starts `count` containers, at most `parallel` at a time. Returns their IDs and the duration.
    pub async fn run(&self, count: usize, parallel: usize) -> anyhow::Result<(Vec<String>, Duration)> {
        let start = now();
        let ids = for_each_parallel(0..count, parallel, async |_| self.run_one().await).await?;
        Ok((ids, now().since(start)))
    }

    /// Stops each container and starts a new one in its place, at most `parallel` at a time. Returns the IDs of all old
    /// and new containers, and the duration.
    pub async fn replace(
        &self,
        ids: Vec<String>,
        parallel: usize,
    ) -> anyhow::Result<(Vec<String>, Duration)> {
        let start = now();
        let new = for_each_parallel(ids.iter(), parallel, async |id: &String| {
            self.docker.stop_container(id, None).await?;
            self.run_one().await
        })
        .await?;
        let took = now().since(start);
        Ok((ids.into_iter().chain(new).collect(), took))
    }

    /// Stops and removes containers, and returns the duration.
    pub async fn remove(&self, ids: &[String]) -> anyhow::Result<Duration> {
        let start = now();
        for_each_parallel(ids.iter(), PARALLEL, async |id: &String| {
            self.docker.stop_container(id, None).await?;
            let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
            Ok(self.docker.remove_container(id, Some(options)).await?)
        })
        .await?;
        Ok(now().since(start))
    }

    pub async fn kill(&self, id: &str) -> anyhow::Result<()> {
        let options = KillContainerOptionsBuilder::default().signal("KILL").build();
        Ok(self.docker.kill_container(id, Some(options)).await?)
    }

    /// Waits until no container of this test run exists, and returns the time.
    pub async fn until_empty(&self) -> anyhow::Result<Monotonic> {
        let start = now();
        loop {
            let ours = HashMap::from([("label".to_owned(), vec![format!("{TEST_LABEL}={}", run::label())])]);
            let options = ListContainersOptionsBuilder::default().all(true).filters(&ours).build();
            let left = self.docker.list_containers(Some(options)).await?.len();
            let at = now();
            if left == 0 {
                return Ok(at);
            }
            anyhow::ensure!(at.since(start) < DEADLINE, "{left} containers remain");
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Creates and starts a container with the same settings as a task of the benchmarks.
    async fn run_one(&self) -> anyhow::Result<String> {
        let body = ContainerCreateBody {
            image: Some(IMAGE.into()),
            entrypoint: Some(vec!["sleep".into(), "100000".into()]),
            stop_signal: Some("KILL".into()),
            labels: Some(HashMap::from([(TEST_LABEL.into(), run::label())])),
            host_config: Some(HostConfig { init: Some(false), ..HostConfig::default() }),
            ..ContainerCreateBody::default()
        };
        let id = self.docker.create_container(None, body).await?.id;
        self.docker.start_container(&id, None).await?;
        Ok(id)
    }
}

async fn for_each_parallel<T, R, F: Future<Output = anyhow::Result<R>>>(
    items: impl Iterator<Item = T>,
    parallel: usize,
    call: impl FnMut(T) -> F,
) -> anyhow::Result<Vec<R>> {
    stream::iter(items.map(call)).buffer_unordered(parallel).try_collect().await
}
