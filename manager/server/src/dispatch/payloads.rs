//! Determines which secrets and configs a node needs, so that their values are sent to no other node.
//!
//! Pure. A task uses its payloads from its assignment until it has ended or should end. A reference in the spec selects
//! a fixed version of the payload, or the newest version if the reference enables refreshing.
//!
//! The credentials for the registry of an image are sent in the same way, but only until the task has pulled the image.
//!
//! If a secret provider has the value, it is queried separately for each task, and each task gets a value of its own.
//!
//! Not here: the difference to what the node already has (`assignments`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use control::boundary::{ObjectReference, may_use};
use model::engine_api::convert::{SecretRequestContext, secret_request};
use model::engine_api::secret_provider::SecretRequest;
use model::object::container::FileReference;
use model::object::registry::registry_of;
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::object::service::RuntimeKind;
use model::object::stack_access::SharedKind;
use model::object::{NodeId, PayloadId, PayloadKind, ServiceId, ServiceSpec, Task, TaskId, TaskState};
use model::wire::assignment::{AssignedPayload, PayloadKey};
use store::Tables;

/// A secret from a secret provider, and the task that uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProvidedSecret {
    pub secret: PayloadKey,
    pub task: TaskId,
    /// `true` if the task still needs the value from the provider. A running task needs the value only if one of its
    /// secrets or configs can be refreshed.
    pub is_required: bool,
}

/// A query to a secret provider.
#[derive(Clone, Debug, PartialEq)]
pub struct ProviderQuery {
    pub driver: String,
    pub request: SecretRequest,
}

/// Returns `true` if a task in this state needs its secrets and configs on the node. Does not check whether the task
/// has any.
pub fn is_user(task: &Task) -> bool {
    let state = task.status.state;
    task.desired_on_node() < TaskState::Shutdown
        && state >= TaskState::Assigned
        && state <= TaskState::Running
}

/// Returns `true` if the task's spec refers to a secret or config, or `None` if the spec no longer exists.
pub fn has_references(tables: &Tables, task: &Task) -> Option<bool> {
    let spec = tables.services.get(task.service)?.spec_at(task.spec)?;
    Some(spec.task.container.references().next().is_some())
}

/// Returns `true` if the task may still have to pull its image. Does not check whether this requires credentials.
pub fn is_pulling(task: &Task) -> bool {
    is_user(task) && task.status.state < TaskState::Ready
}

/// Returns the registry credentials with which tasks of a spec pull their image: the cluster's login for the registry,
/// or else the credentials of the service.
pub fn registry_credentials(
    tables: &Tables,
    (service, number): (ServiceId, u64),
) -> Option<(PayloadKey, &Sensitive)> {
    let user = tables.services.get(service)?;
    let task = &user.spec_at(number)?.task;
    if task.runtime != RuntimeKind::Container {
        return None;
    }
    let id = PayloadId::for_image_pull(service, number);
    let logins = tables.cluster().map(|cluster| &cluster.registry_logins);
    let registry = registry_of(&task.container.image);
    let is_permitted = || {
        may_use(tables, user.owner.as_deref(), &ObjectReference::of_cluster(SharedKind::Registry, registry))
    };
    match logins.and_then(|logins| logins.get(registry)).filter(|_| is_permitted()) {
        Some(login) => Some(((id, login.updated_at.0), &login.auth)),
        None => Some(((id, 0), task.registry_auth.as_ref()?)),
    }
}

/// Returns the registry credentials for the images that the tasks of a node still have to pull.
pub fn pull_credentials(tables: &Tables, node: NodeId) -> BTreeMap<PayloadKey, &Sensitive> {
    let pulling = tables.tasks_on_node(node).filter(|task| is_pulling(task));
    let specs: BTreeSet<(ServiceId, u64)> = pulling.map(|task| (task.service, task.spec)).collect();
    specs.into_iter().filter_map(|key| registry_credentials(tables, key)).collect()
}

/// Returns registry credentials as a node receives them.
pub fn assigned_credentials((id, version): PayloadKey, auth: &Sensitive) -> AssignedPayload {
    let data = SensitiveBytes::new(auth.reveal().into());
    AssignedPayload { id, version, kind: PayloadKind::Secret, templated: false, data }
}

/// Returns the stored payload versions that the tasks of a node use. Missing payloads are left out, and the tasks that
/// need them wait and report this.
pub fn used(tables: &Tables, node: NodeId) -> BTreeSet<PayloadKey> {
    let users = tables.tasks_on_node(node).filter(|task| is_user(task));
    // Tasks with the same spec use the same payloads, so each spec is checked only once.
    let specs: BTreeSet<(ServiceId, u64)> = users.map(|task| (task.service, task.spec)).collect();
    let specs = specs.into_iter().filter_map(|key| spec(tables, key));
    specs.flat_map(|spec| keys(tables, &spec, false)).collect()
}

/// Returns the secrets from secret providers that the tasks of a node use. Each key contains the ID under which the
/// node stores the value.
pub fn provided_secrets(tables: &Tables, node: NodeId) -> BTreeMap<PayloadKey, ProvidedSecret> {
    let mut specs = BTreeMap::new();
    let mut found = BTreeMap::new();
    for task in tables.tasks_on_node(node).filter(|task| is_user(task)) {
        let (keys, refreshes) = specs.entry((task.service, task.spec)).or_insert_with_key(|key| {
            let Some(spec) = spec(tables, *key) else { return (Vec::new(), false) };
            let mut references = spec.task.container.references();
            (keys(tables, &spec, true), references.any(|(_, one)| one.refresh.is_some()))
        });
        // A running task already has its files. It only needs the values from the provider again if one of its secrets
        // or configs can be refreshed, because all files are then written again.
        let is_due = task.status.state < TaskState::Running || *refreshes;
        found.extend(keys.iter().map(|secret| {
            let (id, version) = *secret;
            (
                (id.for_task(task.id), version),
                ProvidedSecret { secret: *secret, task: task.id, is_required: is_due },
            )
        }));
    }
    found
}

/// Returns the query that requests this secret from its provider.
pub fn provider_query(tables: &Tables, driven: &ProvidedSecret) -> Option<ProviderQuery> {
    let secret = tables.payloads.get(driven.secret.0)?;
    let task = tables.tasks.get(driven.task)?;
    let service = tables.services.get(task.service)?;
    let node = task.node.and_then(|node| tables.nodes.get(node)).map(|node| &**node);
    let spec = service.spec_at(task.spec)?;
    let request = secret_request(SecretRequestContext { secret, service, spec, task, node });
    Some(ProviderQuery { driver: secret.spec.driver.as_ref()?.name.clone(), request })
}

/// Returns the nodes that may need a payload: those with active tasks of a service whose current or earlier spec refers
/// to it. Does not check which spec each task uses, so the result can contain too many nodes.
pub fn users(tables: &Tables, payload: PayloadId) -> BTreeSet<NodeId> {
    let uses = |spec: &ServiceSpec| {
        spec.task
            .container
            .references()
            .any(|(_, one)| one.required_payload().is_some_and(|(id, _)| id == payload))
    };
    let services = tables.services.iter().filter(|service| {
        uses(service.spec()) || service.earlier.values().any(|version| uses(&version.spec))
    });
    let tasks = services.flat_map(|service| tables.tasks_of_service(service.id));
    tasks.filter(|task| is_user(task)).filter_map(|task| task.node).collect()
}

/// Returns a payload version as a node receives it.
pub fn assigned(tables: &Tables, (id, version): PayloadKey) -> Option<AssignedPayload> {
    let payload = tables.payloads.get(id)?;
    Some(AssignedPayload {
        id,
        version,
        kind: payload.kind,
        templated: payload.spec.templating.is_some(),
        data: payload.version(version)?.data.clone(),
    })
}

/// Returns a value from a secret provider as the node receives it.
pub fn assigned_provided_secret(
    tables: &Tables,
    (id, version): PayloadKey,
    driven: &ProvidedSecret,
    data: SensitiveBytes,
) -> Option<AssignedPayload> {
    Some(AssignedPayload { id, version, data, ..assigned(tables, driven.secret)? })
}

fn spec(tables: &Tables, (service, number): (ServiceId, u64)) -> Option<Arc<ServiceSpec>> {
    tables.services.get(service)?.spec_at(number).cloned()
}

/// Returns the payload versions that a spec uses: only those from secret providers if `driven` is `true`, otherwise
/// only those with values in the store.
fn keys(tables: &Tables, spec: &ServiceSpec, driven: bool) -> Vec<PayloadKey> {
    let key = |(_, reference): (_, &FileReference)| {
        let (id, version) = reference.required_payload()?;
        let payload = tables.payloads.get(id).filter(|payload| payload.spec.driver.is_some() == driven)?;
        match version {
            Some(number) => payload.version(number).map(|version| (id, version.number)),
            None => Some((id, payload.newest().number)),
        }
    };
    spec.task.container.references().filter_map(key).collect()
}
