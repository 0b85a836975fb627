//! Tests the resolution of service names inside containers, with the programs that images contain.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, RwLock};

use agent::runtime::TaskSetup;
use model::object::container::{ContainerSpec, DnsConfig};
use model::object::ports::EndpointMode;
use model::object::{NetworkId, NodeId, ServiceId, TaskId, TaskSlot};
use model::random::SystemRandom;
use model::wire::mesh::{EndpointState, RoutedEndpoint, RoutedService, RoutedServiceNetwork};
use system::clock::SystemClock;
use traffic::dns::{Dns, DnsClients, DnsSettings, QueryRate, RESOLV_CONF, RESOLVER_PORT};
use traffic::names::{DnsClient, Zone};
use traffic::table::KnownService;

use crate::support::{DockerTestNode, shell};

const NETWORK: NetworkId = NetworkId(1);
const OTHER: NetworkId = NetworkId(2);

fn zone() -> Zone {
    let service = |id, name: &str, network, vip: [u8; 4]| RoutedService {
        id: ServiceId(id),
        name: name.into(),
        mode: EndpointMode::Vip,
        ports: Vec::new(),
        networks: vec![RoutedServiceNetwork {
            network,
            network_name: format!("net{}", network.0),
            vip: Some(vip.into()),
            aliases: vec!["www".into()],
        }],
        policy: Default::default(),
        force_update: 0,
    };
    let endpoint = RoutedEndpoint {
        task: TaskId(1),
        service: ServiceId(1),
        slot: TaskSlot::Number(1),
        node: NodeId(1),
        addresses: vec![(NETWORK, [10, 0, 1, 11].into())],
        state: EndpointState::Serving,
        hostname: String::new(),
        version: 0,
        primary_since: None,
    };
    let all = [
        KnownService { service: service(1, "web", NETWORK, [10, 0, 1, 2]), endpoints: vec![endpoint] },
        KnownService { service: service(2, "hidden", OTHER, [10, 0, 2, 2]), endpoints: Vec::new() },
    ];
    let mut zone = Zone::default();
    zone.add_services(all.map(Arc::new).iter());
    zone
}

/// Starts a DNS server on the node's bridge when the bridge exists. Each task can resolve the services of the network
/// that `on` contains for it.
fn serve(node: &DockerTestNode, on: HashMap<TaskId, NetworkId>) {
    let (names, mut bridge, tasks) = (node.names.clone(), node.bridge.clone(), node.tasks.clone());
    let (known, changed) = (names.clone(), names.changed());
    let find = move |from| {
        let networks = on.get(&known.task_at(from)?).copied().into_iter().collect();
        Some(DnsClient { networks, ..DnsClient::default() })
    };
    node.tasks.spawn_until_stopped(async move {
        let Ok(at) = bridge.wait_for(Option::is_some).await.map(|bridge| bridge.clone().unwrap().address)
        else {
            return;
        };
        let settings = DnsSettings {
            address: SocketAddr::new(at, RESOLVER_PORT),
            askers: DnsClients { find: Arc::new(find), changed },
            zone: Arc::new(RwLock::new(zone())),
            resolv_conf: RESOLV_CONF.into(),
            mesh: None,
            resolver_port: RESOLVER_PORT,
            drops: Default::default(),
            rate: QueryRate::default(),
            random: Box::new(SystemRandom),
            clock: Arc::new(SystemClock),
        };
        Dns::start(settings, &tasks).await.unwrap();
        names.set_served([(at, true)]);
    });
}

#[tokio::test]
async fn containers_resolve_services_of_their_networks() {
    let node = DockerTestNode::new();
    // The container sends DNS queries immediately after its start, before the engine has reported its address.
    let look = "cat /etc/resolv.conf; for name in web tasks.web www.net1 hidden; do nslookup $name; done 2>&1; exit 0";
    let own = DnsConfig {
        search: vec!["corp.example".into()],
        options: vec!["ndots:3".into()],
        ..DnsConfig::default()
    };
    let one = node.task_on(NETWORK, ContainerSpec { dns: Some(own), ..shell(look) });
    let other = node.task_on(OTHER, shell(look));
    let alone = node.task(shell("cat /etc/resolv.conf"));
    serve(&node, [(one.task, NETWORK), (other.task, OTHER)].into());
    let output = async |task: &TaskSetup| {
        node.run(task).await;
        node.ended(task).await;
        node.docker(&["logs", &task.name])
    };
    let text = output(&one).await;
    for wanted in ["corp.example", "10.0.1.2", "10.0.1.11"] {
        assert!(text.contains(wanted), "{wanted} in: {text}");
    }
    assert!(!text.contains("10.0.2.2"), "must not resolve services of another network: {text}");
    let text = output(&other).await;
    assert!(
        text.contains("10.0.2.2") && !text.contains("10.0.1."),
        "must only resolve services of its own network: {text}"
    );
    let text = output(&alone).await;
    let address = node.bridge.borrow().clone().unwrap().address.to_string();
    assert!(
        !text.contains(&address),
        "a container without a cluster network must not use the DNS server: {text}"
    );
}
