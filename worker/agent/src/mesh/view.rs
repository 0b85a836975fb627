//! Presents the known services and endpoints with their connection statistics, for the API.
//!
//! Pure. `metrics` presents the same numbers for Prometheus.

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::convert::port_to_api;
use model::engine_api::mesh::{MeshConnections, MeshEndpoint, MeshLatency, MeshNetwork, MeshService};
use model::object::TaskId;
use model::wire::load::TaskExclusion;
use model::wire::mesh as wire;
use model::wire::mesh::RoutedServiceNetwork;
use traffic::stats::{StatsByService, TaskStats};
use traffic::table::{KnownService, MeshTable};

pub fn services(
    table: &MeshTable,
    taken: &StatsByService,
    served: &StatsByService,
    exclusions: &[TaskExclusion],
) -> Vec<MeshService> {
    table.services().map(|known| service(known, taken, served, exclusions)).collect()
}

fn service(
    known: &KnownService,
    taken: &StatsByService,
    served: &StatsByService,
    exclusions: &[TaskExclusion],
) -> MeshService {
    let wire::RoutedService { id, name, mode: _, ports, networks, policy: _, force_update: _ } =
        &known.service;
    let taken = taken.get(id);
    let served = served.get(id);
    let of_task = |task: TaskId| {
        let counts = |of: Option<&traffic::stats::ServiceStats>| of?.tasks.get(&task).map(connections);
        (counts(taken).unwrap_or_default(), counts(served).unwrap_or_default())
    };
    let mut endpoints: Vec<&wire::RoutedEndpoint> = known.endpoints.iter().collect();
    endpoints.sort_by_key(|endpoint| (endpoint.slot, endpoint.task));
    let endpoints = endpoints.into_iter().map(|endpoint| {
        let (connections, served) = of_task(endpoint.task);
        let exclusions = exclusions.iter().filter(|exclusion| exclusion.task == endpoint.task);
        MeshEndpoint {
            task_id: endpoint.task.to_string(),
            name: task_name(name, endpoint),
            node_id: endpoint.node.to_string(),
            state: endpoint.state,
            exclusions: exclusions.map(ToString::to_string).collect(),
            addresses: addresses(networks, endpoint),
            connections,
            served,
        }
    });
    MeshService {
        id: id.to_string(),
        name: name.clone(),
        ports: ports.iter().map(port_to_api).collect(),
        networks: networks.iter().map(network).collect(),
        failures: taken.map_or(0, |taken| taken.failures),
        connections: taken.map(|taken| connections(&taken.sum)).unwrap_or_default(),
        served: served.map(|served| connections(&served.sum)).unwrap_or_default(),
        endpoints: endpoints.collect(),
    }
}

/// Returns the short name of a task, such as `web.1`. While a new task replaces an old one, both can have the same
/// name.
pub fn task_name(service: &str, endpoint: &wire::RoutedEndpoint) -> String {
    format!("{service}.{}", endpoint.slot)
}

fn network(network: &RoutedServiceNetwork) -> MeshNetwork {
    MeshNetwork {
        network_id: network.network.to_string(),
        name: network.network_name.clone(),
        virtual_ip: network.vip.map(|address| address.to_string()).unwrap_or_default(),
        aliases: network.aliases.clone(),
    }
}

fn addresses(networks: &[RoutedServiceNetwork], endpoint: &wire::RoutedEndpoint) -> BTreeMap<String, String> {
    let name = |id| {
        let known = networks.iter().find(|network| network.network == id);
        known.map_or_else(|| id.to_string(), |network| network.network_name.clone())
    };
    endpoint.addresses.iter().map(|(network, address)| (name(*network), address.to_string())).collect()
}

fn connections(counted: &TaskStats) -> MeshConnections {
    MeshConnections {
        open: counted.open,
        total: counted.connections(),
        bytes_to_task: counted.bytes_to_task,
        bytes_from_task: counted.bytes_from_task,
        retries: counted.refused,
        last_retry: counted.last_reason.clone(),
        latency: MeshLatency {
            sum_ms: milliseconds(counted.connect_times.sum),
            last_ms: milliseconds(counted.connect_times.last),
            mean_ms: milliseconds(counted.connect_times.mean()),
            p99_ms: milliseconds(counted.connect_times.quantile(0.99)),
        },
    }
}

/// Converts a duration to milliseconds, with microseconds as decimals.
fn milliseconds(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{NetworkId, ServiceId};
    use model::wire::mesh::EndpointState;
    use traffic::stats::ConnectionStats;
    use traffic::testing::{endpoint, service, table};

    #[test]
    fn what_is_known_is_shown_with_what_was_counted() {
        let front = RoutedServiceNetwork {
            network: NetworkId(7),
            network_name: "front".into(),
            vip: Some([10, 0, 1, 2].into()),
            aliases: vec!["www".into()],
        };
        let web = wire::RoutedService { networks: vec![front], ..service(1, 8080) };
        let mut there = endpoint(11, 1, 1, false);
        there.addresses = vec![(NetworkId(7), [10, 0, 1, 3].into()), (NetworkId(8), [10, 0, 2, 3].into())];
        let known = table(&[web, service(2, 9090)], &[there, endpoint(12, 1, 2, true)]);
        let (taken, served) = (ConnectionStats::default(), ConnectionStats::default());
        let tally = taken.opened(ServiceId(1), TaskId(11), Duration::from_micros(1_500));
        tally.add(true, 7);
        // This task no longer exists. Its connections only count in the totals of the service.
        drop(taken.opened(ServiceId(1), TaskId(9), Duration::from_micros(500)));
        taken.failed(ServiceId(1));
        served.refused(ServiceId(1), TaskId(12), "the task is about to stop");
        taken.failed(ServiceId(99));

        let shown = services(&known, &taken.read(), &served.read(), &[]);
        assert_eq!(shown.len(), 2, "unknown services are not shown");
        assert_eq!(shown[1], MeshService { endpoints: Vec::new(), ..shown[1].clone() });
        let web = &shown[0];
        assert_eq!((web.name.as_str(), web.failures, web.ports[0].published_port), ("s1", 1, 8080));
        assert_eq!(
            (web.networks[0].name.as_str(), web.networks[0].virtual_ip.as_str()),
            ("front", "10.0.1.2")
        );
        assert_eq!((web.connections.total, web.connections.open, web.connections.bytes_from_task), (2, 1, 7));
        assert_eq!(web.served.retries, 1);
        let [first, second] = &web.endpoints[..] else { panic!("{web:?}") };
        assert_eq!(
            (first.name.as_str(), first.state, first.connections.total),
            ("s1.1", EndpointState::Serving, 1)
        );
        assert_eq!(first.connections.latency.mean_ms, 1.5);
        let other = NetworkId(8).to_string();
        assert_eq!(
            first.addresses,
            [("front".to_owned(), "10.0.1.3".to_owned()), (other, "10.0.2.3".into())].into()
        );
        assert_eq!(
            (second.state, &second.connections),
            (EndpointState::Leaving, &MeshConnections::default())
        );
        assert_eq!(second.served.last_retry, "the task is about to stop");
    }
}
