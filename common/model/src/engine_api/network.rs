//! Types of `/networks`, and the networks of services and tasks.

use std::collections::BTreeMap;

use super::ObjectVersion;
use super::document::document;

document! {
    pub struct Network {
        always:
        pub name: String,
        pub id: String,
        pub created: String,
        /// `swarm` for networks of the cluster, `local` for networks of a node.
        pub scope: String,
        pub driver: String,
        #[serde(rename = "EnableIPv4")]
        pub enable_ipv4: bool,
        #[serde(rename = "EnableIPv6")]
        pub enable_ipv6: bool,
        #[serde(rename = "IPAM")]
        pub ipam: Ipam,
        pub internal: bool,
        pub attachable: bool,
        pub ingress: bool,
        pub config_from: ConfigFrom,
        pub config_only: bool,
        /// Containers on the network that run on the node that responds, by container ID.
        pub containers: BTreeMap<String, NetworkContainer>,
        pub options: BTreeMap<String, String>,
        pub labels: BTreeMap<String, String>,

        when_set:
        /// Services and attached containers on the network, by name. Only set if the request contains `verbose=true`.
        pub services: BTreeMap<String, NetworkService>,
        /// Extension to Docker's API: number of total and used IP addresses of the network, and why tasks wait for an
        /// address.
        pub addresses: Option<NetworkAddresses>,
    }

    /// IP address management: the driver that assigns addresses, and the subnets that it uses.
    pub struct Ipam {
        always:
        pub driver: String,
        pub options: BTreeMap<String, String>,
        pub config: Vec<IpamConfig>,
    }

    pub struct IpamConfig {
        when_set:
        pub subnet: String,
        #[serde(rename = "IPRange")]
        pub ip_range: String,
        pub gateway: String,
        pub auxiliary_addresses: BTreeMap<String, String>,
    }

    pub struct ConfigFrom {
        always:
        pub network: String,
    }

    pub struct NetworkContainer {
        always:
        pub name: String,
        #[serde(rename = "EndpointID")]
        pub endpoint_id: String,
        pub mac_address: String,
        #[serde(rename = "IPv4Address")]
        pub ipv4_address: String,
        #[serde(rename = "IPv6Address")]
        pub ipv6_address: String,
    }

    /// Body of `POST /networks/create`.
    pub struct CreateRequest {
        always:
        pub name: String,
        pub driver: String,
        pub scope: String,
        pub internal: bool,
        pub attachable: bool,
        pub ingress: bool,
        pub config_only: bool,
        pub options: BTreeMap<String, String>,
        pub labels: BTreeMap<String, String>,

        when_set:
        #[serde(rename = "EnableIPv4")]
        pub enable_ipv4: Option<bool>,
        #[serde(rename = "EnableIPv6")]
        pub enable_ipv6: Option<bool>,
        #[serde(rename = "IPAM")]
        pub ipam: Option<Ipam>,
        pub config_from: Option<ConfigFrom>,
    }

    /// Body of `POST /swarm/x/networks/{name}/update`, an extension to Docker's API.
    pub struct UpdateRequest {
        always:
        /// Labels to add or replace.
        pub label_add: BTreeMap<String, String>,
        /// Names of the labels to remove.
        pub label_rm: Vec<String>,
    }

    pub struct NetworkCreated {
        always:
        pub id: String,
        pub warning: String,
    }

    /// A service that is attached to a network, or a container that a user has attached to it.
    pub struct NetworkService {
        always:
        #[serde(rename = "VIP")]
        pub vip: String,
        pub ports: Vec<String>,
        #[serde(rename = "LocalLBIndex")]
        pub local_lb_index: i64,
        pub tasks: Vec<NetworkTask>,
    }

    pub struct NetworkTask {
        always:
        pub name: String,
        #[serde(rename = "EndpointID")]
        pub endpoint_id: String,
        #[serde(rename = "EndpointIP")]
        pub endpoint_ip: String,
        pub info: BTreeMap<String, String>,
    }

    /// Extension to Docker's API: usage of a network's IP addresses.
    pub struct NetworkAddresses {
        always:
        pub total: u64,
        pub used: u64,

        when_set:
        /// Why tasks are waiting for an IP address. Contains each reason once, and at most `NETWORK_REASONS_MAX`.
        pub waiting: Vec<String>,
    }

    /// A network that a task is attached to, with the task's addresses.
    pub struct TaskNetwork {
        always:
        pub network: TaskNetworkObject,
        pub addresses: Vec<String>,
    }

    /// The network of a task. Docker uses another format here than in `/networks`.
    pub struct TaskNetworkObject {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub version: ObjectVersion,
        pub created_at: String,
        pub updated_at: String,
        pub spec: TaskNetworkSpec,
        pub driver_state: TaskNetworkDriver,

        when_set:
        #[serde(rename = "IPAMOptions")]
        pub ipam_options: TaskNetworkIpam,
    }

    pub struct TaskNetworkSpec {
        always:
        pub name: String,
        pub labels: BTreeMap<String, String>,
        pub driver_configuration: TaskNetworkDriver,
        pub scope: String,

        when_set:
        #[serde(rename = "IPv6Enabled")]
        pub ipv6_enabled: bool,
        pub internal: bool,
        pub attachable: bool,
        pub ingress: bool,
    }

    pub struct TaskNetworkDriver {
        when_set:
        pub name: String,
        pub options: BTreeMap<String, String>,
    }

    pub struct TaskNetworkIpam {
        when_set:
        pub driver: TaskNetworkDriver,
        pub configs: Vec<IpamConfig>,
    }
}
