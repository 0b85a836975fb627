//! Warns about updates that lose requests in every order. Pure.
//!
//! A service has one set of ports and networks for all of its tasks. Old tasks that differ from it get no requests,
//! unless only the target of a route or a published port has changed.

use std::collections::BTreeSet;

use control::domains::{moved_ports, routed_ports};
use model::object::Service;
use model::wire::mesh::MovedPort;
use store::{ProposedChange, Tables};

/// Returns a warning if a change replaces a port of the tasks or a network by another one.
pub fn interruption_warning(tables: &Tables, change: &ProposedChange) -> Option<String> {
    let ProposedChange::Service(write) = change else { return None };
    warning(tables.services.get(write.id())?, write.value()?)
}

fn warning(before: &Service, after: &Service) -> Option<String> {
    let name = after.name();
    if let Some((old, new)) = replaced(target_ports(before), target_ports(after))
        && !moved_ports(after).contains(&MovedPort {
            version: before.current.number,
            current: new,
            earlier: old,
        })
    {
        return Some(format!(
            "service {name}: requests now go to port {new} of the tasks instead of {old}, and can fail until the new tasks run"
        ));
    }
    let networks = |service: &Service| service.spec().task.cluster_networks().collect();
    replaced(networks(before), networks(after)).map(|_| {
        format!(
            "service {name} moves to another network, so old tasks of other services lose it at once. To avoid this, add the new network first, and remove the old one later"
        )
    })
}

fn target_ports(service: &Service) -> BTreeSet<u16> {
    let published = service.spec().endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    published
        .filter(|port| port.is_ingress_tcp())
        .map(|port| port.target)
        .chain(routed_ports(service))
        .collect()
}

/// Returns a removed and an added item, if there are both.
fn replaced<T: Copy + Ord>(before: BTreeSet<T>, after: BTreeSet<T>) -> Option<(T, T)> {
    Some((*before.difference(&after).next()?, *after.difference(&before).next()?))
}

#[cfg(test)]
mod tests {
    use model::engine_api::convert::service_spec_from_api;
    use model::object::{NetworkId, ServiceId};
    use model::time::Timestamp;
    use serde_json::{Value, json};

    use super::*;

    fn service((key, value): (&str, Value)) -> Service {
        let mut spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {}}});
        spec[key] = value;
        let spec = service_spec_from_api(serde_json::from_value(spec).unwrap()).unwrap();
        Service::new(ServiceId(1), spec, Timestamp::default())
    }

    #[test]
    fn only_a_replaced_port_or_network_causes_a_warning() {
        let ports = |targets: &[u16]| {
            let ports: Vec<_> = targets.iter().map(|target| json!({"TargetPort": target})).collect();
            ("EndpointSpec", json!({ "Ports": ports }))
        };
        let route = |port: &str| ("Labels", json!({"swarm.http.host": "a", "swarm.http.port": port}));
        let network = |id| {
            (
                "TaskTemplate",
                json!({"ContainerSpec": {}, "Networks": [{"Target": NetworkId(id).to_string()}]}),
            )
        };
        #[rustfmt::skip]
        let cases = [
            (ports(&[80]),     ports(&[3000]),   None),
            (route("80"),      route("3000"),    None),
            (ports(&[80]),     route("3000"),    Some("port 3000 of the tasks instead of 80")),
            (network(1),       network(2),       Some("another network")),
            (ports(&[80]),     ports(&[80, 90]), None),
            (ports(&[80, 90]), ports(&[80]),     None),
            (ports(&[80]),     route("80"),      None),
        ];
        for (before, after, expected) in cases {
            let (before, mut updated) = (service(before.clone()), service(before));
            updated.replace_spec(service(after).current.spec, Timestamp::default());
            let found = warning(&before, &updated);
            assert_eq!(found.is_some(), expected.is_some(), "{found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }
}
