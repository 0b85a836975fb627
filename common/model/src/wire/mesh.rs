//! Messages of the routing mesh: the services that a node can connect to with their endpoints, and requests for
//! connections to tasks.
//!
//! Services and endpoints are sent with the assignments of a node, as differences. Published services are sent to every
//! node, other services only to nodes with a task on one of their networks. A node keeps this data when no manager is
//! available.
//!
//! The digests must never include a new field. An older node ignores the field, so its digest would never match.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::assignment::hash_words;
use super::codec::{encode, is_default};
use crate::object::ports::{EndpointMode, PortConfig, PortProtocol};
use crate::object::rollout::TrafficSplit;
use crate::object::words::words;
use crate::object::{NetworkId, NodeId, ServiceId, TaskId, TaskSlot};
use crate::policy::Policy;
use crate::policy::connections::ConnectionLabels;
use crate::time::Timestamp;

/// A change to the services and endpoints in the routing mesh of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshUpdate {
    /// New and changed services. They replace the node's earlier data about these services, except for the endpoints.
    pub services: Vec<RoutedService>,
    /// Services that the node must remove, together with all of their endpoints.
    pub services_removed: Vec<ServiceId>,
    /// New and changed endpoints.
    pub endpoints: Vec<RoutedEndpoint>,
    /// Tasks whose endpoints the node must remove.
    pub endpoints_removed: Vec<TaskId>,
}

/// A service in the routing mesh, with the properties that its clients need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedService {
    pub id: ServiceId,
    pub name: String,
    pub mode: EndpointMode,
    /// Ports that the service publishes in ingress mode, including those with automatically assigned numbers.
    pub ports: Vec<PortConfig>,
    /// Networks of the service on which the receiving node also has a task or an attached container.
    pub networks: Vec<RoutedServiceNetwork>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub policy: MeshPolicy,
    /// Number of updates with `--force`. After each one, nodes try again to open a port that another program had.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force_update: u64,
}

/// How nodes handle the connections and the names of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshPolicy {
    #[serde(default, skip_serializing_if = "is_default")]
    pub connections: ConnectionLabels,
    #[serde(default, skip_serializing_if = "is_default")]
    pub fixed_addresses: Vec<IpAddr>,
    /// How long a connection waits for the first task. `None` if connections do not start the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wake_time: Option<Duration>,
    /// Set during the steps of a rollout.
    #[serde(default, skip_serializing_if = "is_default")]
    pub split: Option<TrafficSplit>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub trust: ServiceTrust,
    /// `true` until an update has ended. At other times, all tasks run the same program, even if their versions differ
    /// because the service was scaled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_updating: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub moved_ports: Vec<MovedPort>,
    /// The grace period of the tasks, if the service sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stop_grace: Option<Duration>,
    /// `true` if all tasks have the same hostname. For other services, this hostname is a further name of the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_fixed_hostname: bool,
    /// `true` if only the primary task accepts the connections to the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_primary: bool,
}

/// A route or a published port that leads to another port of the tasks than in an earlier version of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedPort {
    pub version: u64,
    pub current: u16,
    /// The port on which the tasks of `version` listen.
    pub earlier: u16,
}

/// Who controls a service. The names of one stack must not replace the names that another stack uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceTrust {
    Privileged,
    #[default]
    OfAdmins,
    /// A container on a worker whose users are not admins.
    OfWorker,
    Sandboxed {
        stack: String,
    },
}

impl From<&Policy> for MeshPolicy {
    /// Returns the part that comes from the labels of a service.
    fn from(policy: &Policy) -> Self {
        Self {
            connections: policy.connections.clone(),
            fixed_addresses: policy.fixed_addresses.clone(),
            wake_time: policy.scaling.wake_time(),
            has_primary: policy.has_primary(),
            ..Self::default()
        }
    }
}

/// Properties of a service on one of its networks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedServiceNetwork {
    pub network: NetworkId,
    pub network_name: String,
    /// Virtual IP of the service on the network, if it has one.
    pub vip: Option<IpAddr>,
    /// Additional DNS names of the service on the network.
    pub aliases: Vec<String>,
}

/// An endpoint: a task that opens or accepts connections through the routing mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedEndpoint {
    pub task: TaskId,
    pub service: ServiceId,
    pub slot: TaskSlot,
    pub node: NodeId,
    /// IP address of the task on each network of its service, except the ingress network.
    pub addresses: Vec<(NetworkId, IpAddr)>,
    pub state: EndpointState,
    /// Hostname of the task, in lower case. Without one in the spec, it is empty until the container exists.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname: String,
    /// Number of the version of the service that the task runs, for statistics.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: u64,
    /// See `TaskStatus::primary_since`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_since: Option<Timestamp>,
}

/// Determines whether a task can open and accept connections through the routing mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndpointState {
    /// The task can open connections to other tasks on its networks, but only accepts connections to its own address.
    /// Only used for tasks on networks.
    #[default]
    Starting,
    /// The task accepts new connections.
    Serving,
    /// The task is about to stop. It finishes its open connections and accepts no new ones.
    Leaving,
    /// The task may not work, because the engine of its node is dead. It only gets connections that no other task accepts.
    Impaired,
    /// The task has a new version that has not proven itself. It only gets connections that no other task accepts.
    Unproven,
}

words!(
    EndpointState,
    "endpoint state",
    "starting, serving, leaving, impaired or unproven",
    Starting = "starting",
    Serving = "serving",
    Leaving = "leaving",
    Impaired = "impaired",
    Unproven = "unproven"
);

impl RoutedEndpoint {
    /// Returns `true` if the task accepts new connections.
    pub fn is_serving(&self) -> bool {
        matches!(self.state, EndpointState::Serving | EndpointState::Impaired)
    }
}

/// First message on a mesh stream. It selects the task and the port for a connection, and names the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshRequest {
    pub service: ServiceId,
    pub task: TaskId,
    /// Port on which the task listens.
    pub target: u16,
    pub protocol: PortProtocol,
    /// Address of the client that has opened the connection.
    pub client: SocketAddr,
    /// Reason why the client can connect to the task.
    pub access: MeshAccess,
}

/// Reason why a client can connect to a task. The node that runs the task verifies the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MeshAccess {
    /// The service publishes the port, so every client can connect.
    Published,
    /// The client is the task `caller` of the service `service`. It runs on the node that sends the request, and is on
    /// the same network as the requested task.
    Network {
        network: NetworkId,
        service: ServiceId,
        caller: TaskId,
        /// Set if the client has connected to the requested task's own address, instead of the address of its service.
        /// No other task can accept such a connection, so this task accepts it until it has ended. Also set if the caller is
        /// a starting task of the same stack, because both can need each other to become ready.
        accepts_unready: bool,
    },
    /// An API client uses `swarm port-forward`. The sender is a manager, which has checked the role of the client. Every
    /// port of the task can be used.
    Manager,
    /// Like `Published`, for the requests of an HTTP route. The sender closes the connection to a stopping task as soon as
    /// the response is complete.
    Route,
}

/// Response to a `MeshRequest`, sent before any data of the connection. After `Open`, both nodes send the data of the
/// connection on the stream: TCP data without framing, or one frame for each UDP datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MeshResponse {
    Open,
    /// The connection was rejected before any data was sent to the task, so the client's node can try another task.
    Refused {
        reason: String,
    },
}

impl MeshUpdate {
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
            && self.services_removed.is_empty()
            && self.endpoints.is_empty()
            && self.endpoints_removed.is_empty()
    }
}

/// Returns the hash that one service contributes to the digest of a node's assignments.
pub fn service_digest(service: &RoutedService) -> u64 {
    let ports =
        service.ports.iter().map(|port| (&port.name, port.protocol, port.target, port.published, port.mode));
    let networks = service.networks.iter().map(|on| (on.network, &on.network_name, on.vip, &on.aliases));
    let (ports, networks): (Vec<_>, Vec<_>) = (ports.collect(), networks.collect());
    digest_of(2, &encode(&(service.id, &service.name, service.mode, ports, networks, &service.policy)))
        .wrapping_add(service.force_update)
}

/// Returns the hash that one endpoint contributes to the digest of a node's assignments.
pub fn endpoint_digest(endpoint: &RoutedEndpoint) -> u64 {
    let RoutedEndpoint {
        task,
        service,
        slot,
        node,
        addresses,
        state,
        hostname: _,
        version: _,
        primary_since,
    } = endpoint;
    digest_of(3, &encode(&(task, service, slot, node, addresses, state)))
        .wrapping_add(primary_since.unwrap_or_default().0)
}

fn digest_of(kind: u64, bytes: &[u8]) -> u64 {
    let word =
        |chunk: &[u8]| chunk.iter().fold(chunk.len() as u64, |word, byte| word << 8 | u64::from(*byte));
    // Each word contains up to seven bytes and their number, so that different contents never result in the same words.
    hash_words(kind, bytes.chunks(7).map(word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::TaskSlot;

    #[test]
    fn mesh_digests_depend_on_every_field() {
        let service = RoutedService {
            id: ServiceId(1),
            name: "web".into(),
            mode: EndpointMode::Vip,
            ports: vec![PortConfig { target: 80, published: 8080, ..PortConfig::default() }],
            networks: Vec::new(),
            policy: MeshPolicy::default(),
            force_update: 0,
        };
        let endpoint = RoutedEndpoint {
            task: TaskId(1),
            service: ServiceId(1),
            slot: TaskSlot::Number(1),
            node: NodeId(1),
            addresses: Vec::new(),
            state: EndpointState::Serving,
            hostname: String::new(),
            version: 1,
            primary_since: None,
        };
        let other_port = vec![PortConfig { target: 81, published: 8080, ..PortConfig::default() }];
        let digests = [
            service_digest(&service),
            service_digest(&RoutedService { name: "wen".into(), ..service.clone() }),
            service_digest(&RoutedService { ports: other_port, ..service.clone() }),
            service_digest(&RoutedService {
                policy: crate::policy::Labels::from([("swarm.balance".into(), "local".into())])
                    .policy()
                    .into(),
                ..service.clone()
            }),
            endpoint_digest(&endpoint),
            endpoint_digest(&RoutedEndpoint { state: EndpointState::Leaving, ..endpoint.clone() }),
            endpoint_digest(&RoutedEndpoint { node: NodeId(2), ..endpoint.clone() }),
            endpoint_digest(&RoutedEndpoint {
                addresses: vec![(NetworkId(1), [10, 0, 0, 1].into())],
                ..endpoint.clone()
            }),
            endpoint_digest(&RoutedEndpoint { primary_since: Some(Timestamp(1)), ..endpoint.clone() }),
            service_digest(&RoutedService { force_update: 1, ..service.clone() }),
        ];
        let different: std::collections::BTreeSet<u64> = digests.into_iter().collect();
        assert_eq!(different.len(), digests.len());
        assert_eq!(
            (digests[0], digests[4]),
            (18_426_416_428_803_486_513, 6_495_019_865_147_102_452),
            "nodes of all versions compare these digests"
        );
    }
}
