//! Cluster networks. They determine which tasks can connect to each other, and which IP addresses the tasks have.
//!
//! The driver is called `overlay`, because Docker's users request it by this name, although no overlay network exists.
//! The subnets are assigned when a network is created and never change, because an address must not refer to something
//! else later.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::cidr::Cidr;
use super::stack_access::stack_in_labels;
use super::{NetworkId, ObjectMeta};
use crate::policy::Labels;
use crate::wire::codec::is_default;

/// Name of the only driver for cluster networks.
pub const NETWORK_DRIVER: &str = "overlay";
/// Name of the network to which published ports belong.
pub const INGRESS_NETWORK: &str = "ingress";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    pub id: NetworkId,
    pub meta: ObjectMeta,
    pub spec: NetworkSpec,
    /// Subnets that are assigned to the network. They do not overlap with the subnets of any other cluster network.
    pub subnets: Vec<Subnet>,
    /// The stack that owns the network, or `None` for the cluster. The owner never changes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: Option<String>,
}

impl Network {
    pub fn new(id: NetworkId, spec: NetworkSpec, subnets: Vec<Subnet>) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            owner: stack_in_labels(&spec.labels).map(Into::into),
            spec,
            subnets,
        }
    }
}

/// Settings that users choose for a network. After the network has been created, only its labels can change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    pub name: String,
    pub labels: Labels,
    /// Options for the driver. They are stored and returned, but have no effect.
    pub driver_options: BTreeMap<String, String>,
    /// `true` if containers that are not tasks can also attach to the network.
    pub attachable: bool,
    /// `true` for an internal network. Tasks that are only on internal networks cannot connect to hosts outside of the
    /// cluster.
    pub internal: bool,
    /// `true` for the network of published ports. At most one network has this flag.
    pub ingress: bool,
    pub ipv4: bool,
    pub ipv6: bool,
    /// Subnets that the user has requested. An address family that is enabled but missing here gets a subnet from the
    /// cluster's address pools.
    pub subnets: Vec<SubnetRequest>,
}

impl Default for NetworkSpec {
    fn default() -> Self {
        Self {
            name: String::new(),
            labels: Labels::default(),
            driver_options: BTreeMap::new(),
            attachable: false,
            internal: false,
            ingress: false,
            ipv4: true,
            ipv6: false,
            subnets: Vec::new(),
        }
    }
}

impl NetworkSpec {
    /// Returns the spec of the ingress network, which each new cluster contains.
    pub fn ingress() -> Self {
        Self { name: INGRESS_NETWORK.into(), ingress: true, ..Self::default() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubnetRequest {
    pub subnet: Cidr,
    /// Part of the subnet from which tasks and services get their addresses. `None` means the whole subnet.
    pub range: Option<Cidr>,
    pub gateway: Option<IpAddr>,
    /// Addresses that are never assigned to tasks and services. The keys are names that the user has chosen, such as
    /// `router`.
    pub reserved: BTreeMap<String, IpAddr>,
}

/// A subnet that is assigned to a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    pub subnet: Cidr,
    pub range: Option<Cidr>,
    pub gateway: IpAddr,
    pub reserved: BTreeMap<String, IpAddr>,
}
