//! Published ports of a service, with the labels that contain their listen addresses.

use model::engine_api::service::{Port, ServiceSpec};

use crate::parse::publish::{PublishedPortOption, host_ip_label};

/// Removes the ports for which `is_removed` returns `true`, and then adds the ports in `added`.
///
/// An added port does not replace other ports with the same target, because a target can have several published ports.
/// If the service already had ports, the result is sorted, so that it does not depend on the order of the changes.
pub fn update_ports(
    spec: &mut ServiceSpec,
    added: &[PublishedPortOption],
    is_removed: impl Fn(&Port) -> bool,
) {
    let ports = &mut spec.endpoint_spec.get_or_insert_default().ports;
    let is_edit = !ports.is_empty();
    let mut unused: Vec<u32> = ports.iter().map(|port| port.published_port).collect();
    ports.retain(|port| !is_removed(port));
    unused.retain(|number| ports.iter().all(|port| port.published_port != *number));
    for port in added.iter().map(PublishedPortOption::to_port) {
        if !ports.iter().any(|other| sort_key(other) == sort_key(&port)) {
            ports.push(port);
        }
    }
    if is_edit {
        ports.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
    }
    // The address on which the nodes listen for a published port is stored in a label of the service. Remove the labels
    // of the removed ports, and then set the labels of the added ports.
    for number in unused {
        spec.labels.remove(&host_ip_label(number.into()));
    }
    spec.labels.extend(added.iter().filter_map(PublishedPortOption::label));
}

/// Returns the published port, the target port, the protocol and the publish mode. Together, they identify a port of the
/// service.
fn sort_key(port: &Port) -> (u32, u32, &str, &str) {
    (port.published_port, port.target_port, protocol(port), publish_mode(port))
}

pub fn protocol(port: &Port) -> &str {
    if port.protocol.is_empty() { "tcp" } else { &port.protocol }
}

pub fn publish_mode(port: &Port) -> &str {
    if port.publish_mode.is_empty() { "ingress" } else { &port.publish_mode }
}
