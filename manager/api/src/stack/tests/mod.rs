//! Tests of stacks. They send requests in the API's format, and write each plan to a store that checks it.

mod addresses;
mod automatic_rollback;
mod deploy;
mod manual_changes;
mod project;
mod random;
mod results;
mod rollback;
mod shared_data;
mod shared_folders;
mod unit;
mod writers;

use std::sync::Arc;

use control::services::open_revisions;
use model::engine_api::stack::{StackDeployRequest, StackResult, StackRollbackRequest};
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::stack::{DeploymentResult, StackRevision};
use model::object::{AccessRole, Cluster, ClusterId, ObjectKind, Service, Task, TaskId, TaskSlot, TaskState};
use model::random::SeededRandom;
use model::time::Timestamp;
use serde_json::{Value, json};
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange, Rejection, Tables};

use super::content::StackContent;
use super::draft::PlanContext;
use super::plan::{self, DeployOptions};
use super::{history, remove};
use crate::access::proposal::{Proposer, admit};
use crate::http::error::ApiError;

const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);
const STACK: &str = "shop";

/// A cluster to which stacks are deployed.
struct StackFixture {
    store: ClusterStore,
    random: SeededRandom,
    role: AccessRole,
    now: Timestamp,
}

impl StackFixture {
    fn new() -> Self {
        let none = || Sensitive::new(String::new());
        let cluster = Cluster::new(ClusterId(1), Authority::new(String::new(), none(), none(), none()));
        let fixture = Self {
            store: ClusterStore::new(),
            random: SeededRandom::new(1, "stacks"),
            role: AccessRole::Admin,
            now: NOW,
        };
        fixture.write(vec![ProposedChange::Cluster(ObjectWrite::create(cluster))]);
        fixture
    }

    fn write(&self, changes: Vec<ProposedChange>) {
        let index = self.store.snapshot().version.0 + 1;
        self.store
            .apply(index, Proposal { id: index, at: self.now, changes })
            .expect("the store accepts the changes");
    }

    /// Plans a request and writes its changes.
    fn run<T>(
        &mut self,
        plan: impl FnOnce(&Tables, PlanContext) -> Result<(Vec<ProposedChange>, T), ApiError>,
    ) -> Result<T, ApiError> {
        let context =
            PlanContext { role: self.role, author: "alice", now: self.now, random: &mut self.random };
        let tables = self.store.snapshot();
        let (mut changes, result) = plan(&tables, context)?;
        admit(
            &Proposer { stacks: Default::default(), role: self.role, author: "alice".into() },
            &tables,
            &mut changes,
        )?;
        if !changes.is_empty() {
            self.write(changes);
        }
        // Tests without a node only concern the plans, so their deployments succeed at once.
        for revision in open_revisions(&self.store.snapshot()).filter(|_| tables.nodes.is_empty()) {
            let revision = StackRevision {
                result: DeploymentResult::Succeeded,
                awaited: Vec::new(),
                ..StackRevision::clone(revision)
            };
            self.write(vec![ProposedChange::StackRevision(ObjectWrite::update(revision))]);
        }
        Ok(result)
    }

    fn deploy(&mut self, request: Value) -> Result<StackResult, ApiError> {
        let request: StackDeployRequest = serde_json::from_value(request).expect("valid JSON");
        let options = DeployOptions::from(&request);
        let content = StackContent::from_request(STACK, request)?;
        self.run(|tables, context| plan::deploy(tables, STACK, &content, options, context))
    }

    fn roll_back(&mut self, number: Option<u64>) -> Result<StackResult, ApiError> {
        let request = StackRollbackRequest { revision: number, ..StackRollbackRequest::default() };
        self.run(|tables, context| plan::roll_back(tables, STACK, &request, context))
    }

    fn remove(&mut self) -> Result<StackResult, ApiError> {
        self.remove_step().map(|(result, _)| result)
    }

    /// Returns `true` if the removal is complete.
    fn remove_step(&mut self) -> Result<(StackResult, bool), ApiError> {
        self.run(|tables, context| remove::remove(tables, STACK, context))
    }

    fn history(&self, role: AccessRole) -> Vec<model::engine_api::stack::StackRevision> {
        history::rows(&self.store.snapshot(), STACK, role).expect("the stack exists")
    }

    fn service(&self, name: &str) -> Service {
        let tables = self.store.snapshot();
        Service::clone(tables.service_by_name(name).expect("the service exists"))
    }

    /// Creates a running task with the current spec of each service.
    fn start_tasks(&self) {
        let tables = self.store.snapshot();
        let start = |service: &Arc<Service>| {
            let id = TaskId(tables.tasks.len() as u128 + service.id.0);
            let number = service.current.number;
            let task = Task::new(id, service.id, TaskSlot::Number(1), number, TaskState::Running);
            self.write(vec![ProposedChange::Task(ObjectWrite::create(task))]);
        };
        tables.services.iter().for_each(start);
    }

    /// Changes a service as another client would.
    fn edit_service(&self, name: &str, edit: impl FnOnce(&mut Service)) {
        let mut service = self.service(name);
        edit(&mut service);
        self.write(vec![ProposedChange::Service(ObjectWrite::update(service))]);
    }
}

/// Returns a service with the network `shop_net`, the secret `shop_key` and the config `shop_conf`.
fn service(name: &str, image: &str) -> Value {
    let file = |name: &str| json!({"Name": name, "UID": "0", "GID": "0", "Mode": 0o444});
    json!({"Spec": {
        "Name": name,
        "Labels": {"com.docker.stack.image": image},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": image,
                "Secrets": [{"File": file("key"), "SecretName": "shop_key"}],
                "Configs": [{"File": file("/conf"), "ConfigName": "shop_conf"}],
            },
            "Networks": [{"Target": "shop_net", "Aliases": ["web"]}],
        },
    }})
}

/// Returns a request with these services, and the objects that they use. `data` is the value of the secret, as base64.
fn request(data: &str, services: &[Value]) -> Value {
    json!({
        "Networks": [{"Name": "shop_net", "Driver": "overlay"}],
        "Secrets": [{"Name": "shop_key", "Data": data}],
        "Configs": [{"Name": "shop_conf", "Data": "YQ=="}],
        "Services": services,
    })
}

/// Describes the changes in a response, such as `update service shop_web: Image nginx:1 -> nginx:2`.
fn changes(result: &StackResult) -> Vec<String> {
    let text = |change: &model::engine_api::stack::StackChange| {
        let fields =
            if change.fields.is_empty() { String::new() } else { format!(": {}", change.fields.join("; ")) };
        let replaces = if change.replaces_tasks { " (replaces tasks)" } else { "" };
        format!("{} {} {}{fields}{replaces}", change.action, change.kind, change.name)
    };
    result.changes.iter().map(text).collect()
}
