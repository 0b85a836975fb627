//! Converts attachments to what nodes receive. For nodes, an attached container is the only task of a service of its
//! own. It can therefore resolve names, open connections and accept them like any other task on its networks.
//!
//! Pure. Not here: creating attachments (`attach`), and their later life cycle (`control::services::planner::attachment`).

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::container::DnsConfig;
use model::object::container_networks::CONNECTED_CONTAINER_LABEL;
use model::object::ports::EndpointMode;
use model::object::service::{NetworkAttachment, RuntimeKind};
use model::object::{Attachment, NetworkId, ServiceId, TaskId, TaskSlot, TaskSpec, TaskState};
use model::wire::assignment::{AssignedSpec, AssignedTask};
use model::wire::mesh::{EndpointState, MeshPolicy, RoutedEndpoint, RoutedService, ServiceTrust};
use store::Tables;

use super::mesh::{assigned_networks, routed_network};

const SLOT: TaskSlot = TaskSlot::Number(1);
const SPEC: u64 = 1;

/// Returns the ID of the service that represents an attached container on nodes. The container is the only task of this
/// service.
pub fn service_id(attachment: &Attachment) -> ServiceId {
    ServiceId(attachment.id.0)
}

/// Returns the attachment that nodes see as the service `id`.
pub fn find(tables: &Tables, id: ServiceId) -> Option<&Arc<Attachment>> {
    tables.attachments.get(TaskId(id.0))
}

pub fn assigned_task(attachment: &Attachment) -> AssignedTask {
    AssignedTask {
        id: attachment.id,
        service: service_id(attachment),
        slot: SLOT,
        spec: SPEC,
        desired: TaskState::Running,
        granted: None,
        job_iteration: None,
        group: None,
        sandbox: None,
        data: Vec::new(),
    }
}

pub fn assigned_spec(tables: &Tables, attachment: &Attachment) -> AssignedSpec {
    let network =
        |id: NetworkId| NetworkAttachment { target: id.to_string(), ..NetworkAttachment::default() };
    let mut task = TaskSpec { runtime: RuntimeKind::Attachment, ..TaskSpec::default() };
    task.networks = attachment.networks.iter().map(|there| network(there.network)).collect();
    task.container.dns = (!attachment.nameservers.is_empty())
        .then(|| DnsConfig { nameservers: attachment.nameservers.clone(), ..DnsConfig::default() });
    if let Some(container) = &attachment.connected_container {
        task.container.labels.insert(CONNECTED_CONTAINER_LABEL.into(), container.clone());
    }
    AssignedSpec {
        service: service_id(attachment),
        number: SPEC,
        service_name: service_name(attachment),
        service_labels: Default::default(),
        networks: assigned_networks(tables, &task),
        task: Arc::new(task),
        ports: Vec::new(),
    }
}

/// Returns the service that represents an attached container in the mesh, for a node with tasks on `networks`. Returns
/// `None` if the container is on none of these networks.
pub fn routed_service(
    tables: &Tables,
    attachment: &Attachment,
    networks: &BTreeSet<NetworkId>,
) -> Option<RoutedService> {
    let shared = attachment.networks.iter().filter(|there| networks.contains(&there.network));
    let shared: Vec<_> =
        shared.filter_map(|there| routed_network(tables, there.network, None, &there.aliases)).collect();
    let trust = if attachment.is_untrusted { ServiceTrust::OfWorker } else { ServiceTrust::OfAdmins };
    (!shared.is_empty()).then(|| RoutedService {
        id: service_id(attachment),
        name: service_name(attachment),
        mode: EndpointMode::Dnsrr,
        ports: Vec::new(),
        networks: shared,
        policy: MeshPolicy { trust, ..MeshPolicy::default() },
        force_update: 0,
    })
}

pub fn endpoint(attachment: &Attachment) -> RoutedEndpoint {
    let is_serving = attachment.status.state == TaskState::Running && attachment.status.ready;
    RoutedEndpoint {
        task: attachment.id,
        service: service_id(attachment),
        slot: SLOT,
        node: attachment.node,
        addresses: attachment.addresses(),
        state: if is_serving { EndpointState::Serving } else { EndpointState::Starting },
        primary_since: None,
        hostname: super::mesh::default_hostname(&attachment.status).unwrap_or_default(),
        version: 0,
    }
}

/// Returns the name of the service that represents an attached container. It contains the ID, because containers on two
/// nodes can have the same name. Other tasks find the container by its aliases, which include the name of the
/// container.
fn service_name(attachment: &Attachment) -> String {
    format!("container-{}", attachment.id)
}
