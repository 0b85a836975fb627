//! Creates services through the API, and tasks directly in the store.

use std::sync::Arc;

use model::object::task::ContainerStatus;
use model::object::{NodeId, Payload, PayloadKind, Service, ServiceId, Task, TaskId, TaskSlot, TaskState};
use serde_json::{Value, json};
use store::{ObjectWrite, ProposedChange};

use super::client::{TestApi, TestResponse};
use super::fake::{FakeCluster, NOW, id_of};

/// Returns a minimal service spec with a name and an image.
pub fn spec(name: &str, image: &str) -> Value {
    json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": image}}})
}

/// Creates a service through the API and returns its ID.
pub async fn create_service(api: &TestApi, spec: &Value) -> String {
    let answer = api.post("/v1.41/services/create", &spec.to_string()).await;
    assert_eq!(answer.status, 201, "{}", answer.text);
    answer.json()["ID"].as_str().expect("the response contains an ID").into()
}

/// Reads a service, applies `change` to its spec and sends the update with the version that was read.
pub async fn update_service(
    api: &TestApi,
    name: &str,
    query: &str,
    change: impl FnOnce(&mut Value),
) -> TestResponse {
    let service = api.get(&format!("/services/{name}")).await.json();
    let mut spec = service["Spec"].clone();
    change(&mut spec);
    let target = format!("/v1.41/services/{name}/update?version={}{query}", service["Version"]["Index"]);
    api.post(&target, &spec.to_string()).await
}

pub fn url_encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

impl FakeCluster {
    pub fn service(&self, name: &str) -> Arc<Service> {
        self.store.snapshot().service_by_name(name).expect("the service exists").clone()
    }

    /// Returns the secret with this name or, if there is none, the config.
    pub fn payload(&self, name: &str) -> Arc<Payload> {
        let tables = self.store.snapshot();
        let found = [PayloadKind::Secret, PayloadKind::Config]
            .into_iter()
            .find_map(|kind| tables.payload_by_name(kind, name));
        found.expect("the secret or config exists").clone()
    }

    pub fn service_by_id(&self, id: &str) -> Option<Arc<Service>> {
        self.store.snapshot().services.get(id.parse::<ServiceId>().expect("valid ID")).cloned()
    }

    /// Creates a task in the store as a leader and a worker would. `number` determines its ID.
    pub fn task(
        &self,
        service: &str,
        number: u8,
        slot: TaskSlot,
        node: Option<u8>,
        state: TaskState,
    ) -> Task {
        let service = self.service(service);
        let mut task = Task::new(
            TaskId(id_of(number)),
            service.id,
            slot,
            service.current.number,
            if service.job.is_some() { TaskState::Complete } else { TaskState::Running },
        );
        task.node = node.map(|node| NodeId(id_of(node)));
        task.status.state = state;
        task.status.at = NOW;
        task.status.ready = state == TaskState::Running;
        task.job_iteration = service.job.as_ref().map(|job| job.iteration);
        if state >= TaskState::Starting {
            let id = format!("container{number}");
            task.status.container = Some(Box::new(ContainerStatus { id, pid: 42, exit_code: None }));
        }
        self.apply(vec![ProposedChange::Task(ObjectWrite::create(task.clone()))])
            .expect("the task does not exist yet");
        task
    }

    pub fn change_task(&self, id: TaskId, change: impl FnOnce(&mut Task)) {
        let mut task = Task::clone(self.store.snapshot().tasks.get(id).expect("the task exists"));
        change(&mut task);
        self.apply(vec![ProposedChange::Task(ObjectWrite::update(task))]).expect("the task has not changed");
    }

    pub fn change_service(&self, name: &str, change: impl FnOnce(&mut Service)) {
        let mut service = Service::clone(&self.service(name));
        change(&mut service);
        self.apply(vec![ProposedChange::Service(ObjectWrite::update(service))])
            .expect("the service has not changed");
    }
}
