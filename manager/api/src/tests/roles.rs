//! Calls handlers with any role. This skips the role of the endpoint, so that only the check of the proposal remains.

use std::sync::Arc;

use hyper::Request;
use model::object::stack::STACK_LABEL;
use model::object::stack_access::StackScope;
use model::object::{
    AccessRole, ClientRecord, ClientSerial, Cluster, LocalData, Node, NodeId, NodeRole, NodeState,
    VolumeCopy, VolumeCopyId,
};
use model::time::Timestamp;
use serde_json::{Value, json};
use store::{ObjectWrite, ProposedChange, Tables};
use system::shutdown::BackgroundTasks;

use super::fake::{FakeCluster, FakeHost, NOW, id_of};
use crate::access::caller::{ApiCaller, CallerIdentity};
use crate::audit::Audit;
use crate::context::{ApiCall, ApiContext};
use crate::http::body::full_body;
use crate::http::connection::ApiClientConnection;
use crate::http::request::RequestTarget;
use crate::router::Router;
use crate::{ApiError, EngineSettings, routes};

/// A cluster with the manager host-1, and the workers host-2 and host-3.
pub struct RoleFixture {
    pub cluster: Arc<FakeCluster>,
    pub router: Router,
}

impl RoleFixture {
    pub fn new() -> Self {
        let cluster = FakeCluster::new();
        for number in [2, 3] {
            let id = cluster.add(number, NodeRole::Worker, &format!("host-{number}"), NodeState::Ready);
            let mut node = Node::clone(&cluster.node(id).expect("the node exists"));
            node.description.get_or_insert_default().runtimes = vec!["docker".into()];
            cluster.apply(vec![ProposedChange::Node(ObjectWrite::update(node))]).expect("no conflict");
        }
        let host = FakeHost::manager(&cluster);
        let context =
            ApiContext::new(host, EngineSettings::default(), Audit::default(), BackgroundTasks::new());
        let fixture = Self { cluster, router: Router::new(context) };
        fixture.limit(AccessRole::Viewer, StackScope::Cluster);
        fixture.limit(AccessRole::Operator, stacks("*"));
        fixture
    }

    /// Sets the stacks in the certificate of the client with this role.
    pub fn limit(&self, role: AccessRole, stacks: StackScope) {
        let mut next = Cluster::clone(&self.cluster.settings());
        let record = ClientRecord {
            name: role.to_string(),
            role,
            stacks,
            issued: NOW,
            expires: Timestamp(u64::MAX),
            revoked: None,
            was_used: false,
            hosts: Vec::new(),
        };
        next.clients.insert(ClientSerial(role as u128), record);
        self.cluster.apply(vec![ProposedChange::Cluster(ObjectWrite::update(next))]).expect("no conflict");
    }

    pub async fn share(&self, stack: &str, object: &str) {
        self.admin(&format!("POST swarm/x/stacks/{stack}/share"), json!({"Objects": [object]})).await;
    }

    pub fn tables(&self) -> Tables {
        self.cluster.store.snapshot()
    }

    /// Sends a request such as `POST services/create`. An update gets the current version of its object.
    pub async fn send(&self, role: AccessRole, request: &str, body: &Value) -> Result<(), ApiError> {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let separator = if path.contains('?') { '&' } else { '?' };
        let uri = format!("/{path}{separator}version={}", self.version_of(path));
        let request =
            Request::builder().method(method).uri(uri).body(full_body(body.to_string())).expect("a request");
        let target = RequestTarget::parse(request.uri())?;
        let (route, name) = routes::find(method, &target.segments).expect("the endpoint exists");
        let caller = caller(role);
        let context = self.router.context.for_caller(&caller);
        let call =
            ApiCall { target, name, request, caller, connection: ApiClientConnection::new(Arc::new(())) };
        (route.handler)(&context, call).await.map(drop)
    }

    pub async fn admin(&self, request: &str, body: Value) {
        self.send(AccessRole::Admin, request, &body)
            .await
            .unwrap_or_else(|error| panic!("{request}: {error}"));
    }

    /// Records that the first task of a service has a volume on a node, as the leader does.
    pub fn record_copy(&self, service: &str, volume: &str, node: u8, is_outdated: bool) {
        let id = VolumeCopyId(self.tables().version.0.into());
        let mut copy = VolumeCopy::new(id, LocalData::Volume(volume.into()), NodeId(id_of(node)));
        copy.users.insert(service.into(), [1].into());
        copy.is_outdated = is_outdated;
        self.cluster.apply(vec![ProposedChange::VolumeCopy(ObjectWrite::create(copy))]).expect("a new copy");
    }

    /// Returns the reference of a spec to the secret with this name, if it exists.
    pub fn secret(&self, name: &str) -> Option<Value> {
        let tables = self.tables();
        let secret = tables.payload_by_name(model::object::PayloadKind::Secret, name)?;
        let file = json!({"Name": name, "UID": "0", "GID": "0", "Mode": 0o444});
        Some(json!({"SecretID": secret.id.to_string(), "SecretName": name, "File": file}))
    }

    pub fn version_of(&self, path: &str) -> u64 {
        let (tables, name) = (self.tables(), path.split('/').nth(1).unwrap_or_default());
        let service = tables.service_by_name(name).map(|service| service.meta.version);
        let payload =
            tables.payloads.iter().find(|payload| payload.spec.name == name).map(|found| found.meta.version);
        let node = tables.nodes.iter().find(|node| node.hostname() == name).map(|node| node.meta.version);
        service.or(payload).or(node).unwrap_or(self.cluster.settings().meta.version).0
    }
}

/// Returns the spec of a service with further members of its container.
pub fn service(name: &str, container: Value) -> Value {
    let mut spec = json!({"Name": name, "TaskTemplate": {"ContainerSpec": container}});
    if spec["TaskTemplate"]["ContainerSpec"]["Image"].is_null() {
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "nginx".into();
    }
    in_stack(spec)
}

pub fn volume(name: &str) -> Value {
    json!([{"Type": "volume", "Source": name, "Target": "/data"}])
}

pub fn caller(role: AccessRole) -> Arc<ApiCaller> {
    let who = CallerIdentity::Client { serial: ClientSerial(role as u128), name: role.to_string(), role };
    Arc::new(ApiCaller { from: String::new(), who })
}

pub fn stacks(pattern: &str) -> StackScope {
    StackScope::Stacks(vec![pattern.parse().expect("a valid pattern")])
}

/// Adds the label of the stack with which the name of the object begins, if any.
pub fn in_stack(mut object: Value) -> Value {
    if let Some((stack, _)) = object["Name"].as_str().and_then(|name| name.split_once('_')) {
        object["Labels"][STACK_LABEL] = stack.into();
    }
    object
}
