//! Checks published ports for conflicts, within one service and with other services.
//!
//! A port that is published in ingress mode is in use on every node. Two services can publish the same port in host
//! mode, because the planner never assigns their tasks to the same node.

use std::collections::{BTreeMap, BTreeSet};

use model::object::ports::{EndpointMode, EndpointSpec, PortConfig, PortProtocol, PublishMode};
use model::object::{Service, ServiceId, ServiceSpec};
use store::Tables;

use crate::http::error::{ApiError, ApiErrorKind};

pub fn check(endpoint: Option<&EndpointSpec>) -> Result<(), ApiError> {
    let Some(EndpointSpec { mode, ports }) = endpoint else { return Ok(()) };
    let mut published = BTreeSet::new();
    for port in ports {
        if *mode == EndpointMode::Dnsrr && port.mode == PublishMode::Ingress {
            return Err(ApiError::invalid(
                "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
            ));
        }
        if port.published != 0 && !published.insert((port.protocol, port.published)) {
            return Err(ApiError::invalid("EndpointSpec: duplicate published ports provided"));
        }
    }
    Ok(())
}

/// Returns an error if a port that `spec` publishes conflicts with a port of another service. `except` is the service
/// that the spec belongs to, or `None` for a new service.
pub fn check_free(tables: &Tables, spec: &ServiceSpec, except: Option<ServiceId>) -> Result<(), ApiError> {
    let wanted: BTreeMap<(PortProtocol, u16), PublishMode> = spec
        .endpoint
        .iter()
        .flat_map(|endpoint| &endpoint.ports)
        .filter(|port| port.published != 0)
        .map(|port| ((port.protocol, port.published), port.mode))
        .collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let mut tcp = wanted.keys().filter(|(protocol, _)| *protocol == PortProtocol::Tcp);
    if let Some((_, port)) = tcp.find(|(_, port)| control::domains::uses_port(tables, *port, except)) {
        let message = format!("port '{port}' is already in use by the routes that `swarm http ls` shows");
        return Err(ApiError::invalid(message).with_kind(ApiErrorKind::PortInUse));
    }
    let users = wanted.keys().flat_map(|(protocol, port)| tables.services_publishing(*protocol, *port));
    for other in users.filter(|other| Some(other.id) != except) {
        for port in published_ports(other) {
            match (wanted.get(&(port.protocol, port.published)), port.mode) {
                (None, _) | (Some(PublishMode::Host), PublishMode::Host) => {}
                (Some(_), mode) => return Err(port_in_use_error(port.published, other, mode)),
            }
        }
    }
    Ok(())
}

/// Returns the published ports of a service. If the spec contains no number for a port, returns the number that the
/// cluster has assigned.
fn published_ports(service: &Service) -> impl Iterator<Item = &PortConfig> {
    let requested = service.spec().endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    requested.chain(&service.ports).filter(|port| port.published != 0)
}

fn port_in_use_error(published: u16, service: &Service, mode: PublishMode) -> ApiError {
    let mode = match mode {
        PublishMode::Ingress => "an ingress port",
        PublishMode::Host => "a host-published port",
    };
    ApiError::invalid(format!(
        "port '{published}' is already in use by service '{}' ({}) as {mode}",
        service.name(),
        service.id
    ))
    .with_kind(ApiErrorKind::PortInUse)
}
