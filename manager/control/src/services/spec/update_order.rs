//! Selects whether the new task of a slot starts before or after the old task stops, and why.
//!
//! Pure. Not here: carrying out this order (`handover`).

use std::fmt;

use model::object::Service;
use model::object::lifecycle::{UpdateConfig, UpdateOrder};
use model::object::ports::PublishMode;
use model::object::project::has_writable_files;
use model::object::replica_data::exclusive_data;
use model::object::service::{RuntimeKind, UpdateState};
use model::object::volume::has_single_writer;
use model::policy::slot_order::SlotOrder;
use store::Tables;

use crate::domains::is_routed;
use crate::placement;

/// Why a service has its order. The first reason that applies decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OrderReason {
    HostPort,
    WritableFiles,
    Data,
    OrderedSlots,
    Configured(UpdateOrder),
    FixedAddress,
    NetworkOfNode,
    Route,
    IngressPort,
    ReadinessCheck,
    NoClients,
}

impl OrderReason {
    pub fn of(tables: &Tables, service: &Service) -> Self {
        let main = tables.main_service(service.spec()).map_or(service, |main| main);
        Self::of_group(tables, service, configured(main).and_then(|config| config.order))
    }

    /// Returns the reason that applies if the user has chosen no order.
    pub fn without_setting(tables: &Tables, service: &Service) -> Self {
        Self::of_group(tables, service, None)
    }

    /// A group is replaced as a whole, so the reasons of all its services apply.
    fn of_group(tables: &Tables, service: &Service, setting: Option<UpdateOrder>) -> Self {
        let others = tables.others_in_group(service).map(|other| Self::with_setting(tables, other, setting));
        others.fold(Self::with_setting(tables, service, setting), Self::min)
    }

    fn with_setting(tables: &Tables, service: &Service, setting: Option<UpdateOrder>) -> Self {
        let spec = service.spec();
        let host_ports = || {
            let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
            ports.filter(|port| port.mode == PublishMode::Host)
        };
        let uses_node_network = || {
            spec.task.runtime == RuntimeKind::Process
                || spec.task.networks.iter().any(|network| network.target == "host")
        };
        match setting {
            // Two tasks cannot use the same port of a node, write to the same files, or be the same member of a cluster.
            _ if host_ports().any(|port| port.published != 0) => Self::HostPort,
            _ if has_writable_files(&spec.task.container) => Self::WritableFiles,
            _ if has_single_writer(spec) || placement::has_anonymous_volumes(tables, service) => Self::Data,
            _ if !exclusive_data(service, spec, 1).is_empty() => Self::Data,
            _ if SlotOrder::of(spec).is_some() => Self::OrderedSlots,
            Some(order) => Self::Configured(order),
            None if host_ports().next().is_some() => Self::HostPort,
            None if placement::has_data(tables, service) => Self::Data,
            None if !spec.policy().fixed_addresses.is_empty() => Self::FixedAddress,
            None if uses_node_network() => Self::NetworkOfNode,
            None if is_routed(tables, service) => Self::Route,
            None if spec.publishes_in_ingress() => Self::IngressPort,
            None if spec.task.ready_check(&spec.labels).is_some() => Self::ReadinessCheck,
            None => Self::NoClients,
        }
    }

    pub fn order(self) -> UpdateOrder {
        match self {
            Self::Configured(order) => order,
            Self::Route | Self::IngressPort | Self::ReadinessCheck => UpdateOrder::StartFirst,
            Self::HostPort
            | Self::WritableFiles
            | Self::Data
            | Self::OrderedSlots
            | Self::FixedAddress
            | Self::NetworkOfNode
            | Self::NoClients => UpdateOrder::StopFirst,
        }
    }
}

impl fmt::Display for OrderReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = match self.order() {
            UpdateOrder::StartFirst => "new tasks start first",
            UpdateOrder::StopFirst => "old tasks stop first",
        };
        let reason = match self {
            Self::HostPort => "the service publishes a port in host mode",
            Self::WritableFiles => "they can change project files (mount them with :ro to avoid this)",
            Self::Data => "they store data",
            Self::OrderedSlots => "the service has the label swarm.order or a primary task",
            Self::Configured(_) => "the service has this setting",
            Self::FixedAddress => "the service has a fixed address",
            Self::NetworkOfNode => "they use the network of their node",
            Self::Route => "the service has a route",
            Self::IngressPort => "the service publishes a port",
            Self::ReadinessCheck => "the service has a readiness check",
            Self::NoClients => "the service has no route, published port or readiness check",
        };
        write!(formatter, "{order}, because {reason}")
    }
}

/// Returns the rollback configuration during a rollback, even a paused one, and otherwise the update configuration.
pub(crate) fn configured(service: &Service) -> Option<&UpdateConfig> {
    if is_rolling_back(service) { service.spec().rollback.as_ref() } else { service.spec().update.as_ref() }
}

pub(crate) fn is_rolling_back(service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    matches!(state, Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused))
}

#[cfg(test)]
mod tests {
    use model::engine_api::convert::service_spec_from_api;
    use model::object::ServiceId;
    use model::time::Timestamp;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_first_reason_decides() {
        use OrderReason::*;
        use UpdateOrder::{StartFirst, StopFirst};
        let port = |mode: &str, number: u16| {
            (
                "EndpointSpec",
                json!({"Ports": [{"TargetPort": 80, "PublishedPort": number, "PublishMode": mode}]}),
            )
        };
        let order = |order: &str| ("UpdateConfig", json!({"Order": order}));
        let task = |task: Value| ("TaskTemplate", task);
        let volume =
            task(json!({"ContainerSpec": {"Mounts": [{"Type": "volume", "Source": "a", "Target": "/a"}]}}));
        let host = task(json!({"ContainerSpec": {}, "Networks": [{"Target": "host"}]}));
        let (route, three) =
            (("Labels", json!({"swarm.http.host": "a"})), ("Mode", json!({"Replicated": {"Replicas": 3}})));
        let many = ("Labels", json!({"swarm.volume.writers": "many"}));
        #[rustfmt::skip]
        let cases = [
            (vec![],                                                        NoClients),
            (vec![route.clone()],                                           Route),
            (vec![port("ingress", 80)],                                     IngressPort),
            (vec![port("ingress", 80), ("UpdateConfig", json!({}))],        IngressPort),
            (vec![route.clone(), order("stop-first")],                      Configured(StopFirst)),
            (vec![route.clone(), host],                                     NetworkOfNode),
            (vec![route.clone(), port("host", 0)],                          HostPort),
            (vec![port("host", 0), order("start-first")],                   Configured(StartFirst)),
            (vec![port("host", 80), order("start-first")],                  HostPort),
            (vec![route, volume.clone(), three.clone()],                    Data),
            (vec![volume.clone(), three.clone(), order("start-first")],     Data),
            (vec![volume.clone(), three, many, order("start-first")],       Configured(StartFirst)),
            (vec![volume, order("start-first")],                            Data),
        ];
        for (members, expected) in cases {
            let mut spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {}}});
            members.into_iter().for_each(|(key, value)| spec[key] = value);
            let converted = service_spec_from_api(serde_json::from_value(spec.clone()).unwrap()).unwrap();
            let service = Service::new(ServiceId(1), converted, Timestamp::default());
            assert_eq!(OrderReason::of(&Tables::default(), &service), expected, "{spec}");
        }
    }
}
