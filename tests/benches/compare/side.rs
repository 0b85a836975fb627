//! One of the two compared clusters: three hosts with a Docker Engine each, either in Docker Swarm mode or managed by
//! this project's daemon.
//!
//! Both clusters have the same API, so the benchmark sends them the same requests over the same kind of connection.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bollard::query_parameters::{KillContainerOptionsBuilder, ListContainersOptionsBuilder};
use harness::docker::sdk;
use harness::engine::{TestEngine, TestMachines};
use harness::netns::NetworkHosts;
use harness::node::TestDaemon;
use harness::run;
use harness::services::TEST_LABEL;
use hyper::Method;
use model::time::Monotonic;
use serde_json::{Value, json};

use crate::api::ApiConnection;
use crate::machine::{ProcessUsage, now};
use crate::services::api::ServiceClient;

pub const MACHINES: usize = 3;
const POLL_PERIOD: Duration = Duration::from_millis(10);
/// Time limit for each step. Some steps take Docker Swarm mode half a minute.
const DEADLINE: Duration = Duration::from_secs(180);

/// Cluster in a comparison. Rust drops the fields from top to bottom: first the daemons, then their engines, then the
/// network.
pub struct ComparedCluster {
    pub services: ServiceClient,
    daemons: Vec<TestDaemon>,
    engines: Vec<TestEngine>,
    clients: Vec<bollard::Docker>,
    hosts: NetworkHosts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparedSystem {
    Docker,
    Ours,
}

impl ComparedCluster {
    /// Starts a cluster with one manager and waits until all nodes are ready.
    pub async fn start(whose: ComparedSystem) -> anyhow::Result<Self> {
        let TestMachines { nodes, engines, hosts } = TestMachines::start(MACHINES).await;
        let (mut clients, mut daemons) = (Vec::new(), Vec::new());
        for (options, engine) in nodes.into_iter().zip(&engines) {
            clients.push(sdk(&engine.socket()).await?);
            if whose == ComparedSystem::Ours {
                daemons.push(TestDaemon::start(options).await?);
            }
        }
        let name = match whose {
            ComparedSystem::Docker => "Docker Swarm mode",
            ComparedSystem::Ours => "ours",
        };
        let services = ServiceClient { name, api: ApiConnection::new(PathBuf::new()) };
        let mut side = Self { services, daemons, engines, clients, hosts };
        side.connect_to(0);
        let addr = side.addr(0);
        let request = json!({ "ListenAddr": addr, "AdvertiseAddr": addr });
        side.services.api.request_json(Method::POST, "/swarm/init", &request).await?;
        for index in 1..MACHINES {
            side.join(index).await?;
        }
        Ok(side)
    }

    pub fn socket(&self, index: usize) -> PathBuf {
        self.daemons.get(index).map_or_else(|| self.engines[index].socket(), TestDaemon::socket)
    }

    /// Sends all further requests to this host.
    pub fn connect_to(&mut self, index: usize) {
        self.services.api = ApiConnection::new(self.socket(index));
    }

    fn addr(&self, index: usize) -> String {
        self.hosts.addr(index).to_string()
    }

    /// Joins a host as a worker and returns the time until the node is ready.
    pub async fn join(&mut self, index: usize) -> anyhow::Result<Duration> {
        let swarm = self.services.api.request_json(Method::GET, "/swarm", &Value::Null).await?;
        let known = self.services.api.request_json(Method::GET, "/nodes", &Value::Null).await?;
        let known = known.as_array().context("the response is not a list of nodes")?.len();
        let request = json!({
            "ListenAddr": self.addr(index), "AdvertiseAddr": self.addr(index), "RemoteAddrs": [self.addr(0)],
            "JoinToken": swarm["JoinTokens"]["Worker"],
        });
        let start = now();
        ApiConnection::new(self.socket(index)).request_json(Method::POST, "/swarm/join", &request).await?;
        let ready = self.services.until("/nodes", async |nodes: &Value| {
            let ready = |node: &&Value| node["Status"]["State"] == "ready";
            let ready = nodes.as_array().into_iter().flatten().filter(ready).count();
            if ready > known { Ok(()) } else { Err(format!("{ready} nodes are ready")) }
        });
        Ok(ready.await?.since(start))
    }

    /// Removes a worker from the cluster.
    pub async fn remove_worker(&mut self, index: usize) -> anyhow::Result<()> {
        let id = self.id(index).await?;
        ApiConnection::new(self.socket(index))
            .request_json(Method::POST, "/swarm/leave", &Value::Null)
            .await?;
        self.services.until_node(&id, "down").await?;
        self.services.api.request_json(Method::DELETE, &format!("/nodes/{id}"), &Value::Null).await.map(drop)
    }

    pub async fn id(&self, index: usize) -> anyhow::Result<String> {
        let info =
            ApiConnection::new(self.socket(index)).request_json(Method::GET, "/info", &Value::Null).await?;
        Ok(info["Swarm"]["NodeID"].as_str().context("the response contains no node ID")?.to_owned())
    }

    pub async fn promote(&mut self, index: usize) -> anyhow::Result<()> {
        let path = format!("/nodes/{}", self.id(index).await?);
        loop {
            let node = self.services.api.request_json(Method::GET, &path, &Value::Null).await?;
            let mut spec = node["Spec"].clone();
            spec["Role"] = json!("manager");
            let update = format!("{path}/update?version={}", node["Version"]["Index"]);
            match self.services.api.request_json(Method::POST, &update, &spec).await {
                Ok(_) => return Ok(()),
                Err(error) if format!("{error:#}").contains("out of sequence") => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until all nodes are ready and this number of managers is reachable. Returns the index of the leader.
    pub async fn wait_until_healthy(&mut self, managers: usize) -> anyhow::Result<usize> {
        let mut leader = String::new();
        let well = async |nodes: &Value| {
            let nodes =
                nodes.as_array().context("the response is not a list").map_err(|error| error.to_string())?;
            let ready = nodes.iter().filter(|node| node["Status"]["State"] == "ready").count();
            let manages = |node: &&Value| node["ManagerStatus"]["Reachability"] == "reachable";
            let reachable: Vec<&Value> = nodes.iter().filter(manages).collect();
            let leads = reachable.iter().find(|node| node["ManagerStatus"]["Leader"] == true);
            leader = leads.and_then(|node| node["ManagerStatus"]["Addr"].as_str()).unwrap_or_default().into();
            let is_well = ready == MACHINES && reachable.len() == managers && !leader.is_empty();
            if is_well {
                Ok(())
            } else {
                Err(format!("{ready} ready, {} managers, leader {leader}", reachable.len()))
            }
        };
        self.services.until("/nodes", well).await?;
        (0..MACHINES)
            .find(|index| self.addr(*index) == leader)
            .context("the leader is not a host of this cluster")
    }

    /// Disconnects a host from all others.
    pub fn disconnect(&mut self, index: usize) -> anyhow::Result<()> {
        let others: Vec<usize> = (0..MACHINES).filter(|other| *other != index).collect();
        self.hosts.partition(&[&others])
    }

    pub fn heal(&self) -> anyhow::Result<()> {
        self.hosts.heal()
    }

    pub async fn kill_container(&self, id: &str) -> anyhow::Result<()> {
        for client in &self.clients {
            let options = KillContainerOptionsBuilder::default().signal("KILL").build();
            if client.kill_container(id, Some(options)).await.is_ok() {
                return Ok(());
            }
        }
        anyhow::bail!("no engine runs container {id}")
    }

    /// Waits until no host has containers of this test run, and returns the time.
    pub async fn until_empty(&self) -> anyhow::Result<Monotonic> {
        let start = now();
        loop {
            let mut left = 0;
            for client in &self.clients {
                let ours =
                    HashMap::from([("label".to_owned(), vec![format!("{TEST_LABEL}={}", run::label())])]);
                let options = ListContainersOptionsBuilder::default().all(true).filters(&ours).build();
                left += client.list_containers(Some(options)).await?.len();
            }
            let at = now();
            if left == 0 {
                return Ok(at);
            }
            anyhow::ensure!(at.since(start) < DEADLINE, "{}: {left} containers remain", self.services.name);
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    /// Returns the total resource usage of all daemons on all hosts. It includes the Docker Engines, because both
    /// systems need them for containers.
    pub fn usage(&self) -> anyhow::Result<ProcessUsage> {
        let mut processes: Vec<u32> = self.daemons.iter().filter_map(TestDaemon::id).collect();
        processes.extend(self.daemons.iter().flat_map(TestDaemon::traffic_processes).map(i32::unsigned_abs));
        for engine in &self.engines {
            processes.extend(engine.daemons()?);
        }
        ProcessUsage::of_all(processes)
    }
}
