//! Describes this node to the managers: the machine, and the Docker Engine if the node has one.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::describe::{ProvidedDescription, describe};
use model::identity::NodeIdentity;
use model::object::node::EngineDescription;
use model::object::resources::GenericStock;
use model::object::service::RuntimeKind;
use model::object::{FeatureLevel, NodeDescription};
use tokio::sync::watch;

use super::engine::{EngineState, EngineWatch};

/// Creates the description that this node sends to the managers. Cheap to clone.
#[derive(Clone)]
pub struct Describer {
    /// Name of this node in the cluster, if it differs from the machine's host name.
    pub name: Option<String>,
    pub engine: Option<Arc<EngineWatch>>,
    /// Runtimes that this node offers for tasks. The description omits the container runtime while the Docker Engine
    /// does not respond.
    pub runtimes: Vec<RuntimeKind>,
    /// Labels of this node, in addition to the labels of its Docker Engine.
    pub labels: BTreeMap<String, String>,
    /// Generic resources of this node that tasks can reserve, in addition to CPU and memory.
    pub generic: BTreeMap<String, GenericStock>,
}

impl Describer {
    /// Describes this node with the last known state of its engine.
    pub fn describe(&self, identity: &NodeIdentity, level: FeatureLevel) -> NodeDescription {
        let engine = self.engine_state().borrow().clone();
        let here = |kind: &&RuntimeKind| **kind != RuntimeKind::Container || engine.is_available();
        let runtimes = self.runtimes.iter().filter(here).map(|kind| kind.node_runtime().into()).collect();
        let mut engine = engine.description.unwrap_or_else(|| EngineDescription {
            version: env!("CARGO_PKG_VERSION").into(),
            ..EngineDescription::default()
        });
        engine.labels.extend(self.labels.clone());
        describe(ProvidedDescription {
            hostname: self.name.clone(),
            level,
            engine,
            tls: identity.tls_info(),
            runtimes,
            generic: self.generic.clone(),
        })
    }

    /// Waits for the description of the Docker Engine, for a limited time, if this node runs containers.
    pub async fn wait_for_engine(&self) {
        if let Some(engine) = self.engine.as_ref().filter(|_| self.runs_containers()) {
            engine.wait_until_known().await;
        }
    }

    /// Returns why this node cannot run containers although it offers the container runtime, or `None` if there is no
    /// problem.
    pub fn engine_problem(&self) -> Option<String> {
        self.engine_state().borrow().problem().filter(|_| self.runs_containers())
    }

    fn runs_containers(&self) -> bool {
        self.runtimes.contains(&RuntimeKind::Container)
    }

    /// Returns a receiver for the state of the Docker Engine. Without an engine, the receiver's channel is closed.
    pub fn engine_state(&self) -> watch::Receiver<EngineState> {
        self.engine.as_ref().map_or_else(|| watch::Sender::default().subscribe(), |engine| engine.state())
    }

    pub fn hostname(&self) -> String {
        self.name.clone().unwrap_or_else(agent::describe::hostname)
    }
}
