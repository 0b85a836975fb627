//! Tests of the table: it matches the updates that it received, and distributes connections evenly among ready tasks.

use model::object::NetworkId;
use model::object::rollout::TrafficSplit;
use model::policy::Labels;
use model::random::{Random, SeededRandom};
use model::wire::mesh::{EndpointState, RoutedServiceNetwork};
use proptest::prelude::*;

use super::*;
use crate::testing::{endpoint, service, table};

/// Returns the service with other labels.
fn labelled(labels: &[(&str, &str)], service: RoutedService) -> RoutedService {
    let labels: Labels = labels.iter().map(|(label, value)| (label.to_string(), value.to_string())).collect();
    RoutedService { policy: labels.policy().into(), ..service }
}

fn client(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

fn published(service: u128) -> MeshRoute {
    let service = ServiceId(service);
    MeshRoute { service, task: None, through: MeshAccess::Published, target: 80, protocol: PortProtocol::Tcp }
}

fn all_good(_: NodeId) -> Reachability {
    Reachability::Available
}

#[test]
fn rollout_divides_connections_regardless_of_the_number_of_tasks() {
    let mut endpoints: Vec<_> = (1..=4).map(|task| endpoint(task, 1, task, false)).collect();
    endpoints[3].version = 2;
    let mut random = SeededRandom::new(1, "split");
    #[rustfmt::skip]
    let cases = [ // share, affinity, refusing task, connections of the new task among 1000
        (0,   "none",   0, 0..=0),
        (10,  "none",   0, 70..=130),
        (90,  "none",   0, 870..=930),
        (100, "none",   0, 1000..=1000),
        (100, "none",   4, 0..=0),
        (50,  "client", 0, 400..=600),
    ];
    for (percent, affinity, refusing, expected) in cases {
        let mut service = labelled(&[("swarm.affinity", affinity)], service(1, 8080));
        service.policy.split = Some(TrafficSplit { new_version: 2, percent });
        let (table, tried) = (table(&[service], &endpoints), BTreeSet::from([TaskId(refusing)]));
        let mut pick = |last: u8| {
            let call = (published(1), client(last));
            table.pick(call, &tried, all_good, |_| false, |_| 0, || random.next_u64()).unwrap().version
        };
        let versions: Vec<u64> = (0..250).cycle().take(1000).map(&mut pick).collect();
        let new = versions.iter().filter(|version| **version == 2).count();
        assert!(expected.contains(&new), "{percent}% with affinity {affinity}: {new}");
        assert!(affinity == "none" || versions[..250] == versions[250..500], "clients keep their version");
    }
}

#[test]
fn ports_lead_to_their_service() {
    let table = table(&[service(1, 8080), service(2, 9090)], &[]);
    let opening = |port| PublishedPort { protocol: PortProtocol::Tcp, port, address: None };
    assert!(table.services().flat_map(KnownService::published).eq([opening(8080), opening(9090)]));
    let way = published(2);
    assert_eq!(table.route(PortProtocol::Tcp, 9090), Some(way));
    assert_eq!(table.route(PortProtocol::Udp, 9090), None);
    assert_eq!(table.route(PortProtocol::Tcp, 80), None);
    assert!(table.publishes(ServiceId(2), PortProtocol::Tcp, 80));
    assert!(!table.publishes(ServiceId(2), PortProtocol::Tcp, 22));
    assert!(!table.publishes(ServiceId(2), PortProtocol::Udp, 80));
    assert!(!table.publishes(ServiceId(3), PortProtocol::Tcp, 80));
}

#[test]
fn a_network_is_for_nodes_with_a_task_on_it() {
    let on = |id: u128, networks: &[u128]| {
        let there = |id: &u128| RoutedServiceNetwork {
            network: NetworkId(*id),
            network_name: format!("n{id}"),
            vip: None,
            aliases: Vec::new(),
        };
        RoutedService { networks: networks.iter().map(there).collect(), ..service(id, 0) }
    };
    let endpoints = [endpoint(11, 1, 1, false), endpoint(12, 2, 2, true), endpoint(13, 3, 3, false)];
    let table = table(&[on(1, &[7]), on(2, &[7, 8]), on(3, &[8])], &endpoints);
    #[rustfmt::skip]
    let cases = [ // node of the caller, network, service and task of the caller, called service, allowed
        (1, 7, 1, 11, 2, true),
        (2, 7, 2, 12, 1, true),  // a leaving task can still open connections
        (3, 7, 3, 13, 1, false), // the caller is not on the network
        (1, 7, 1, 11, 3, false), // the called service is not on the network
        (1, 8, 1, 11, 3, false),
        (2, 7, 1, 11, 2, false), // the caller runs on another node
        (1, 7, 1, 99, 2, false), // the caller does not exist
        (1, 9, 1, 11, 2, false),
    ];
    for (node, network, callers, caller, called, allowed) in cases {
        let through = MeshAccess::Network {
            network: NetworkId(network),
            service: ServiceId(callers),
            caller: TaskId(caller),
            accepts_unready: false,
        };
        let found = table.allows(NodeId(node), ServiceId(called), through);
        assert_eq!(found, allowed, "{node} {through:?} {called}");
    }
}

#[test]
fn only_ready_tasks_are_picked_and_those_on_dead_nodes_last() {
    let endpoints = [endpoint(1, 1, 1, false), endpoint(2, 1, 2, false), endpoint(3, 1, 3, true)];
    let table = table(&[service(1, 8080)], &endpoints);
    let dead =
        |node: NodeId| if node == NodeId(2) { Reachability::Doubtful } else { Reachability::Available };
    let mut tried = BTreeSet::new();
    let mut order = Vec::new();
    while let Some(found) = table.pick((published(1), client(1)), &tried, dead, |_| false, |_| 0, || 1) {
        tried.insert(found.task);
        order.push(found.task.0);
    }
    assert_eq!(order, [1, 2]);
    let one = |task| MeshRoute { task: Some(TaskId(task)), ..published(1) };
    let found = table.pick((one(2), client(1)), &BTreeSet::new(), dead, |_| false, |_| 0, || 1);
    assert_eq!(found.map(|found| found.task), Some(TaskId(2)), "only the requested task is selected");
    let found = table.pick((one(3), client(1)), &BTreeSet::new(), dead, |_| false, |_| 0, || 1);
    assert_eq!(found.map(|found| found.task), Some(TaskId(3)), "its own address leads to a leaving task");
    assert!(table.pick((one(3), client(1)), &[TaskId(3)].into(), dead, |_| false, |_| 0, || 1).is_none());
    assert!(table.has_target(one(3)) && table.has_target(published(1)));
    assert!(!table.has_target(one(4)) && !table.has_target(published(9)));
    assert!(table.pick((published(9), client(1)), &BTreeSet::new(), dead, |_| false, |_| 0, || 1).is_none());
}

#[test]
fn the_less_busy_of_two_is_picked_and_load_evens_out() {
    let endpoints: Vec<RoutedEndpoint> = (0..10).map(|id| endpoint(id, 1, id, false)).collect();
    let table = table(&[service(1, 8080)], &endpoints);
    let mut random = SeededRandom::new(1, "pick");
    let mut open = [0usize; 10];
    for _ in 0..1000 {
        let busy = |task: TaskId| open[task.0 as usize];
        let call = (published(1), client(1));
        let found = table.pick(call, &BTreeSet::new(), all_good, |_| false, busy, || random.next_u64());
        let task = found.unwrap().task.0 as usize;
        open[task] += 1;
    }
    let (least, most) = (open.iter().min().unwrap(), open.iter().max().unwrap());
    assert!(most - least <= 6, "{open:?}");
}

#[test]
fn indexes_follow_a_port_to_another_service_and_forget_removed_services() {
    let before =
        table(&[service(1, 9090), service(2, 8080)], &[endpoint(1, 1, 1, false), endpoint(2, 2, 1, false)]);
    let mut change = MeshChange::default();
    let services = vec![service(1, 8080)];
    change.add(MeshUpdate { services, services_removed: vec![ServiceId(2)], ..MeshUpdate::default() });
    assert_eq!(before.with(&change, false), table(&[service(1, 8080)], &[endpoint(1, 1, 1, false)]));
}

#[test]
fn a_port_may_be_listened_on_at_one_address() {
    let one = labelled(&[("swarm.host-ip.8080", "127.0.0.1")], service(1, 8080));
    let all = labelled(&[("swarm.host-ip.8080", "127.0.0.1")], service(2, 9090));
    let table = table(&[one, all], &[]);
    let openings: Vec<_> = table
        .services()
        .flat_map(KnownService::published)
        .map(|opening| (opening.port, opening.address))
        .collect();
    assert_eq!(openings, [(8080, Some([127, 0, 0, 1].into())), (9090, None)]);
}

#[test]
fn a_task_of_this_node_comes_first_where_the_service_wants_that() {
    let endpoints = [endpoint(1, 1, 1, false), endpoint(2, 1, 2, false), endpoint(3, 1, 3, false)];
    // Node 2 is the local node, and node 3 is considered dead.
    let chance = |node: NodeId| match node.0 {
        2 => Reachability::Local,
        3 => Reachability::Doubtful,
        _ => Reachability::Available,
    };
    for (balance, expected) in [("local", vec![2, 1, 3]), ("any", vec![1, 2, 3])] {
        let table = table(&[labelled(&[("swarm.balance", balance)], service(1, 8080))], &endpoints);
        let (mut tried, mut order) = (BTreeSet::new(), Vec::new());
        while let Some(found) = table.pick((published(1), client(1)), &tried, chance, |_| false, |_| 0, || 0)
        {
            tried.insert(found.task);
            order.push(found.task.0);
        }
        assert_eq!(order, expected, "{balance}");
    }
}

fn updates() -> impl Strategy<Value = Vec<(MeshUpdate, bool)>> {
    let services = prop::collection::vec((1..4u128, 1..9u16), 0..3);
    let endpoints = prop::collection::vec((1..9u128, 1..4u128, any::<bool>()), 0..5);
    let removed = prop::collection::vec(1..4u128, 0..2);
    let gone = prop::collection::vec(1..9u128, 0..3);
    let update = (services, removed, endpoints, gone, prop::bool::weighted(0.1)).prop_map(
        |(services, removed, endpoints, gone, is_whole)| {
            let update = MeshUpdate {
                services: services.into_iter().map(|(id, port)| service(id, port)).collect(),
                services_removed: removed.into_iter().map(ServiceId).collect(),
                // A task never changes its service, so the service follows from the task ID.
                endpoints: endpoints
                    .into_iter()
                    .map(|(task, _, leaving)| endpoint(task, task % 3 + 1, task, leaving))
                    .collect(),
                endpoints_removed: gone.into_iter().map(TaskId).collect(),
            };
            (update, is_whole)
        },
    );
    prop::collection::vec(update, 0..12)
}

proptest! {
    /// With client affinity, a client always gets the same task on every node, regardless of load and random numbers.
    /// If a task is removed, only its own clients get another one.
    #[test]
    fn a_client_keeps_its_task_as_long_as_that_serves(
        tasks in prop::collection::btree_set(any::<u128>(), 2..20), clients in prop::collection::btree_set(any::<u32>(), 1..40),
        seed in any::<u64>(), gone in any::<prop::sample::Index>(),
    ) {
        let mut random = SeededRandom::new(seed, "affinity");
        let gone = *gone.get(&tasks.iter().copied().collect::<Vec<_>>());
        let table_of = |tasks: &BTreeSet<u128>| {
            let endpoints: Vec<_> = tasks.iter().map(|task| endpoint(*task, 1, *task, false)).collect();
            table(&[labelled(&[("swarm.affinity.80", "client")], service(1, 8080))], &endpoints)
        };
        let rest: BTreeSet<u128> = tasks.iter().copied().filter(|task| *task != gone).collect();
        let (before, after) = (table_of(&tasks), table_of(&rest));
        for address in clients {
            let call = (published(1), IpAddr::from(address.to_be_bytes()));
            let mut pick = |table: &MeshTable| {
                let load = random.next_u64();
                let busy = |task: TaskId| (task.0 as u64 ^ load) as usize;
                table.pick(call, &BTreeSet::new(), all_good, |_| false, busy, || random.next_u64()).unwrap().task
            };
            let own = pick(&before);
            prop_assert_eq!(pick(&before), own);
            if own != TaskId(gone) {
                prop_assert_eq!(pick(&after), own);
            }
        }
    }

    /// Compares the table with a simple model after each update.
    #[test]
    fn it_is_what_it_was_told(updates in updates()) {
        let mut table = MeshTable::default();
        let mut services: BTreeMap<ServiceId, RoutedService> = BTreeMap::new();
        let mut endpoints: BTreeMap<TaskId, RoutedEndpoint> = BTreeMap::new();
        for (update, is_whole) in updates {
            let before = table.clone();
            let mut change = MeshChange::default();
            change.add(update.clone());
            table = table.with(&change, is_whole);
            if is_whole {
                services.clear();
                endpoints.clear();
            }
            let renewed: BTreeSet<ServiceId> = update.services.iter().map(|service| service.id).collect();
            for id in update.services_removed.iter().filter(|id| !renewed.contains(id)) {
                services.remove(id);
                endpoints.retain(|_, endpoint| endpoint.service != *id);
            }
            services.extend(update.services.into_iter().map(|service| (service.id, service)));
            let renewed: BTreeSet<TaskId> = update.endpoints.iter().map(|endpoint| endpoint.task).collect();
            for task in update.endpoints_removed.iter().filter(|task| !renewed.contains(task)) {
                endpoints.remove(task);
            }
            let known = update.endpoints.into_iter().filter(|one| services.contains_key(&one.service));
            let known: Vec<RoutedEndpoint> = known.collect();
            endpoints.extend(known.into_iter().map(|endpoint| (endpoint.task, endpoint)));

            let actual: Vec<RoutedService> = table.services().map(|known| known.service.clone()).collect();
            prop_assert_eq!(actual, services.values().cloned().collect::<Vec<_>>());
            let mut actual: Vec<RoutedEndpoint> =
                table.services().flat_map(|known| known.endpoints.clone()).collect();
            actual.sort_by_key(|endpoint| endpoint.task);
            prop_assert_eq!(actual, endpoints.values().cloned().collect::<Vec<_>>());
            let shares = services.values().map(service_digest).chain(endpoints.values().map(endpoint_digest));
            prop_assert_eq!(table.digest(), shares.fold(0, u64::wrapping_add));
            prop_assert_eq!(table.items(), services.len() + endpoints.len());
            drop(before);
        }
    }
}

#[test]
fn tasks_that_may_not_work_only_get_connections_that_no_other_task_accepts() {
    use EndpointState::{Impaired, Leaving, Serving, Starting};
    #[rustfmt::skip]
    let cases = [ // states of the tasks 1 and 2, the caller is a starting task of the stack, selected task
        ([Starting, Serving],  true,  Some(2)),
        ([Starting, Leaving],  true,  Some(1)),
        ([Starting, Leaving],  false, None),
        ([Impaired, Serving],  false, Some(2)),
        ([Impaired, Starting], false, Some(1)),
    ];
    for (states, accepts_unready, expected) in cases {
        let endpoints = [1, 2]
            .map(|task| RoutedEndpoint { state: states[task as usize - 1], ..endpoint(task, 1, 1, false) });
        let through = MeshAccess::Network {
            network: NetworkId(1),
            service: ServiceId(2),
            caller: TaskId(3),
            accepts_unready,
        };
        let (table, call) =
            (table(&[service(1, 8080)], &endpoints), (MeshRoute { through, ..published(1) }, client(1)));
        let picked = table.pick(call, &BTreeSet::new(), all_good, |_| false, |_| 0, || 0);
        assert_eq!(picked.map(|endpoint| endpoint.task.0), expected, "{states:?}");
    }
}

#[test]
fn excluded_task_is_tried_last_even_if_it_is_local() {
    let endpoints = [endpoint(1, 1, 1, false), endpoint(2, 1, 2, false)];
    let table = table(&[labelled(&[("swarm.balance", "local")], service(1, 8080))], &endpoints);
    let chance = |node| if node == NodeId(1) { Reachability::Local } else { Reachability::Available };
    let pick = |tried: BTreeSet<TaskId>| {
        table
            .pick((published(1), client(1)), &tried, chance, |task| task == TaskId(1), |_| 0, || 0)
            .unwrap()
            .task
    };
    assert_eq!(pick(BTreeSet::new()), TaskId(2));
    assert_eq!(pick([TaskId(2)].into()), TaskId(1));
}

#[test]
fn connections_wait_for_the_stop_of_the_last_task() {
    let mut slow = service(1, 80);
    slow.policy.stop_grace = Some(Duration::from_secs(40));
    #[rustfmt::skip]
    let cases = [ // endpoints, their nodes respond, seconds
        (vec![endpoint(1, 1, 1, true)],                           true,  Some(120)),
        (vec![endpoint(1, 1, 1, true)],                           false, None),
        (vec![endpoint(1, 1, 1, true), endpoint(2, 1, 1, false)], true,  None),
        (vec![],                                                  true,  None),
    ];
    for (endpoints, responds, seconds) in cases {
        let known = KnownService { service: slow.clone(), endpoints };
        assert_eq!(known.stop_time_max(|_| responds), seconds.map(Duration::from_secs), "{known:?}");
    }
}
