//! Cluster of real daemons for a test.

use std::time::Duration;

use anyhow::Context;
use futures_util::future::join_all;
use model::engine_api::optional_word;
use model::engine_api::swarm::{InitRequest, JoinRequest};
use model::object::NodeState;

use crate::client::NodeClient;
use crate::node::{NodeOptions, TestDaemon};
use crate::run;
use crate::wait::wait_until;

/// Deadline for steps that take a few seconds on an idle machine. Other programs can slow them down by a factor of 30.
pub const SOON: Duration = Duration::from_secs(180);

pub struct TestCluster {
    pub nodes: Vec<TestDaemon>,
    /// Node ID of each daemon, or `None` if the daemon has not joined the cluster.
    ids: Vec<Option<String>>,
    /// Indexes of the nodes that initialized the cluster or joined as managers.
    managers: std::collections::BTreeSet<usize>,
}

impl TestCluster {
    /// Starts a cluster with these numbers of managers and workers, and waits until all nodes are ready. Managers have
    /// the lowest indexes.
    pub async fn new(managers: usize, workers: usize) -> anyhow::Result<TestCluster> {
        Self::with_options(managers, options(managers, workers)).await
    }

    /// Starts a cluster with one daemon for each element of `options`. The first `managers` nodes are managers.
    pub async fn with_options(managers: usize, options: Vec<NodeOptions>) -> anyhow::Result<TestCluster> {
        Self::with_liveness("", managers, options).await
    }

    /// Starts a cluster that marks a silent node down after about five seconds instead of one. Use it in tests that
    /// expect no node to be down, or that restart a killed daemon before its tasks move. On a busy machine, a healthy
    /// node can be silent for longer than a second.
    pub async fn with_slow_failure_detection(
        managers: usize,
        options: Vec<NodeOptions>,
    ) -> anyhow::Result<TestCluster> {
        Self::with_liveness("wan", managers, options).await
    }

    async fn with_liveness(
        liveness: &str,
        managers: usize,
        options: Vec<NodeOptions>,
    ) -> anyhow::Result<TestCluster> {
        let mut cluster = TestCluster::of_new_daemons(options).await?;
        let (listen_addr, advertise_addr) = cluster.nodes[0].listen_and_advertise();
        let mut request = InitRequest { listen_addr, advertise_addr, ..InitRequest::default() };
        request.spec.liveness = liveness.into();
        cluster.init_with(0, &request).await.with_context(|| cluster.nodes[0].log_tail())?;
        for index in 1..cluster.nodes.len() {
            cluster.join(index, if index < managers { "manager" } else { "worker" }).await?;
        }
        cluster.all_ready(SOON).await?;
        Ok(cluster)
    }

    /// Starts daemons that are not in a cluster yet.
    pub async fn of_new_daemons(options: Vec<NodeOptions>) -> anyhow::Result<TestCluster> {
        let ids = vec![None; options.len()];
        let nodes = join_all(options.into_iter().map(TestDaemon::start))
            .await
            .into_iter()
            .collect::<Result<_, _>>()?;
        Ok(TestCluster { nodes, ids, managers: Default::default() })
    }

    /// Starts an additional daemon that is not in the cluster yet, and returns its index.
    pub async fn add(&mut self, options: NodeOptions) -> anyhow::Result<usize> {
        self.nodes.push(TestDaemon::start(options).await?);
        self.ids.push(None);
        Ok(self.nodes.len() - 1)
    }

    pub async fn init(&mut self, index: usize) -> anyhow::Result<()> {
        let (listen_addr, advertise_addr) = self.nodes[index].listen_and_advertise();
        let request = InitRequest { listen_addr, advertise_addr, ..InitRequest::default() };
        self.init_with(index, &request).await
    }

    pub async fn init_with(&mut self, index: usize, request: &InitRequest) -> anyhow::Result<()> {
        let id = self.client(index).init(request).await.context("init")?;
        self.set_id(index, id);
        self.managers.insert(index);
        Ok(())
    }

    fn set_id(&mut self, index: usize, id: String) {
        run::record_node(&id);
        self.ids[index] = Some(id);
    }

    /// Returns `true` if the node initialized the cluster or joined as a manager.
    pub fn is_manager(&self, index: usize) -> bool {
        self.managers.contains(&index)
    }

    /// Joins a node as `manager` or `worker`, through the first running node of the cluster.
    pub async fn join(&mut self, index: usize, role: &str) -> anyhow::Result<()> {
        let via = self.first_member()?;
        let tokens =
            self.client(via).swarm().await?.join_tokens.context("the response contains no join tokens")?;
        let token = if role == "manager" { tokens.manager } else { tokens.worker };
        self.join_with(index, via, &token).await.with_context(|| format!("join as {role}"))?;
        if role == "manager" {
            self.managers.insert(index);
        }
        Ok(())
    }

    /// Joins a node through the node `via`, with this join token.
    pub async fn join_with(&mut self, index: usize, via: usize, token: &str) -> anyhow::Result<()> {
        let (listen_addr, advertise_addr) = self.nodes[index].listen_and_advertise();
        let request = JoinRequest {
            listen_addr,
            advertise_addr,
            remote_addrs: vec![self.nodes[via].addr().to_string()],
            join_token: token.into(),
            ..JoinRequest::default()
        };
        self.client(index).join(&request).await?;
        let id = self.client(index).info().await?.node_id;
        self.set_id(index, id);
        Ok(())
    }

    fn first_member(&self) -> anyhow::Result<usize> {
        let members =
            self.ids.iter().zip(&self.nodes).position(|(id, node)| id.is_some() && node.is_running());
        members.context("no node of the cluster is running")
    }

    pub fn client(&self, index: usize) -> NodeClient {
        self.nodes[index].client()
    }

    pub fn id(&self, index: usize) -> &str {
        self.ids[index].as_deref().unwrap_or("(not joined)")
    }

    /// Clears the ID of a node that has left the cluster, so that the node can join again with a new ID.
    pub fn clear_id(&mut self, index: usize) {
        self.ids[index] = None;
    }

    pub fn index_of(&self, id: &str) -> Option<usize> {
        self.ids.iter().position(|own| own.as_deref() == Some(id))
    }

    /// Waits until all running nodes of the cluster are ready and a running manager is the leader.
    pub async fn all_ready(&self, deadline: Duration) -> anyhow::Result<()> {
        let expected = self.running_members();
        self.wait_until(&format!("{} ready nodes", expected.len()), deadline, async || {
            let leader = self.current_leader().await?;
            let nodes = self.client(leader).nodes().await.map_err(|error| format!("{error:#}"))?;
            let waiting: Vec<&str> = expected
                .iter()
                .map(|index| self.id(*index))
                .filter(|id| {
                    !nodes.iter().any(|node| node.id == *id && node.status.state == NodeState::Ready)
                })
                .collect();
            if !waiting.is_empty() {
                return Err(format!("not ready: {waiting:?}"));
            }
            // After a restart, a manager can be a ready member before it can handle requests.
            let managers = nodes.iter().filter(|node| node.manager_status.is_some());
            for index in
                managers.filter_map(|node| self.index_of(&node.id)).filter(|index| expected.contains(index))
            {
                let nodes = self.client(index).within(Duration::from_secs(3)).nodes().await;
                nodes.map_err(|error| format!("{}: {error:#}", self.nodes[index].name()))?;
            }
            Ok(())
        })
        .await
    }

    /// Waits until a node has this state according to the leader.
    pub async fn wait_for_node_state(
        &self,
        index: usize,
        state: NodeState,
        deadline: Duration,
    ) -> anyhow::Result<()> {
        let what = format!("{} is {state}", self.nodes[index].name());
        self.wait_until(&what, deadline, async || {
            let leader = self.current_leader().await?;
            let node =
                self.client(leader).node(self.id(index)).await.map_err(|error| format!("{error:#}"))?;
            if node.status.state == state { Ok(()) } else { Err(node.status.state.to_string()) }
        })
        .await
    }

    /// Waits until a running manager is the leader, and returns its index.
    pub async fn leader(&self, deadline: Duration) -> anyhow::Result<usize> {
        self.wait_until("the cluster has a leader", deadline, async || self.current_leader().await).await
    }

    /// Returns the index of the current leader. Uses the response of the first manager that reports a leader whose
    /// daemon is running.
    async fn current_leader(&self) -> Result<usize, String> {
        let mut seen = Vec::new();
        for index in self.running_members() {
            let client = self.client(index).within(Duration::from_secs(3));
            match client.nodes().await {
                Ok(nodes) => {
                    let leader =
                        nodes.iter().find(|node| node.manager_status.as_ref().is_some_and(|m| m.leader));
                    let found = leader.and_then(|node| self.index_of(&node.id));
                    match found.filter(|index| self.nodes[*index].is_running()) {
                        Some(index) => return Ok(index),
                        None => {
                            seen.push(format!("{}: {:?}", self.nodes[index].name(), leader.map(|n| &n.id)))
                        }
                    }
                }
                Err(error) => seen.push(format!("{}: {error:#}", self.nodes[index].name())),
            }
        }
        Err(format!("no running leader: {seen:?}"))
    }

    fn running_members(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|index| self.ids[*index].is_some() && self.nodes[*index].is_running())
            .collect()
    }

    /// Waits for a condition like `wait::wait_until`. If the deadline passes, the error contains the state of every
    /// node.
    pub async fn wait_until<T>(
        &self,
        what: &str,
        deadline: Duration,
        probe: impl AsyncFnMut() -> Result<T, String>,
    ) -> anyhow::Result<T> {
        match wait_until(what, deadline, probe).await {
            Ok(value) => Ok(value),
            Err(error) => Err(error.context(self.describe().await)),
        }
    }

    /// Describes the state of each node and its view of the cluster, for the error message of a test.
    pub async fn describe(&self) -> String {
        let mut lines = vec![String::from("the nodes' views of the cluster:")];
        for (index, node) in self.nodes.iter().enumerate() {
            let client = node.client().within(Duration::from_secs(3));
            let process = node.id().map_or("not running".into(), |id| format!("process {id}"));
            lines.push(format!("{} {} {} {process}", node.name(), self.id(index), node.addr()));
            if !node.is_running() {
                continue;
            }
            match client.info().await {
                Ok(info) => lines.push(format!(
                    "  own state: {}, manager: {}, {}",
                    optional_word::text(info.local_node_state),
                    info.control_available,
                    info.error
                )),
                Err(error) => lines.push(format!("  own state: {error:#}")),
            }
            match client.nodes_local().await {
                Ok(nodes) => lines.extend(nodes.iter().map(|other| {
                    let manager = other.manager_status.as_ref();
                    let leads = if manager.is_some_and(|manager| manager.leader) { " leader" } else { "" };
                    let reachability =
                        manager.map_or("worker".into(), |manager| manager.reachability.to_string());
                    format!("  {} {} {reachability}{leads}", other.id, other.status.state)
                })),
                Err(error) => lines.push(format!("  nodes: {error:#}")),
            }
        }
        lines.join("\n")
    }
}

/// Returns options for nodes called `m1`, `m2`, …, `w1`, `w2`, … Each node has its own address.
pub fn options(managers: usize, workers: usize) -> Vec<NodeOptions> {
    let managers = (1..=managers).map(|number| NodeOptions::named(&format!("m{number}")));
    let workers = (1..=workers).map(|number| NodeOptions::named(&format!("w{number}")));
    managers.chain(workers).collect()
}
