//! Rules of mesh updates: after applying every update, a node has exactly the services and endpoints in the tables.
//! This holds for complete checks and for checks of single objects.

use std::sync::Arc;

use model::object::attachment::AttachedNetwork;
use model::object::network::NetworkSpec;
use model::object::service::NetworkAttachment;
use model::object::{Attachment, Network, Node, NodeRole, ServiceSpec, TaskSlot};
use model::policy::connections::Balance;
use proptest::prelude::*;

use super::*;

const NODE: NodeId = NodeId(1);

/// A simulated node that applies every update.
#[derive(Default, Debug, PartialEq)]
struct SimulatedMeshNode {
    services: BTreeMap<ServiceId, RoutedService>,
    endpoints: BTreeMap<TaskId, RoutedEndpoint>,
}

impl SimulatedMeshNode {
    fn apply(&mut self, update: MeshUpdate) {
        for part in in_parts(update) {
            assert!(!part.is_empty() && items(&part) <= ASSIGNMENT_MESH_MAX);
            for id in part.services_removed {
                assert!(self.services.remove(&id).is_some());
                self.endpoints.retain(|_, endpoint| endpoint.service != id);
            }
            self.services.extend(part.services.into_iter().map(|service| (service.id, service)));
            for task in part.endpoints_removed {
                assert!(self.endpoints.remove(&task).is_some());
            }
            for endpoint in part.endpoints {
                assert!(
                    self.services.contains_key(&endpoint.service),
                    "the service is sent before its endpoints"
                );
                self.endpoints.insert(endpoint.task, endpoint);
            }
        }
    }

    fn digest(&self) -> u64 {
        let services = self.services.values().map(service_digest);
        let endpoints = self.endpoints.values().map(endpoint_digest);
        services.chain(endpoints).fold(0, u64::wrapping_add)
    }

    fn new(tables: &Tables) -> Self {
        let mut fresh = SimulatedMeshNode::default();
        fresh.apply(SentMesh::default().update(tables, Some(NODE), &DirtyMesh::all()));
        fresh
    }
}

fn put_service(tables: &mut Tables, id: u128, published: u16, mode: PublishMode, removed: bool) {
    let mut spec = ServiceSpec { name: format!("s{id}"), ..ServiceSpec::default() };
    spec.task.networks = networks_of_service(id).map(attachment).collect();
    let mut service = Service::new(ServiceId(id), spec, Default::default());
    service.virtual_ips = networks_of_service(id).map(|network| (network, address(network, id))).collect();
    service.ports = vec![PortConfig { target: 80, published, mode, ..PortConfig::default() }];
    service.removed = removed;
    tables.set(service.id, Some(Arc::new(service)));
}

/// Returns the networks of a service: none for service 1, network 1 for service 2, and networks 1 and 2 for service 3.
fn networks_of_service(id: u128) -> impl Iterator<Item = NetworkId> {
    (1..id).map(NetworkId)
}

fn attachment(network: NetworkId) -> NetworkAttachment {
    NetworkAttachment { target: network.to_string(), ..NetworkAttachment::default() }
}

fn address(network: NetworkId, host: u128) -> IpAddr {
    IpAddr::from([10, 0, network.0 as u8, host as u8])
}

fn tables() -> Tables {
    let mut tables = Tables::default();
    for id in 1..3 {
        let spec = NetworkSpec { name: format!("n{id}"), ..NetworkSpec::default() };
        tables.set(NetworkId(id), Some(Arc::new(Network::new(NetworkId(id), spec, Vec::new()))));
    }
    tables
}

fn task(id: u128, service: u128, state: TaskState, desired: TaskState, ready: bool) -> Task {
    let mut task = Task::new(TaskId(id), ServiceId(service), TaskSlot::Number(1), 1, desired);
    task.node = Some(NodeId(id % 3));
    task.status.state = state;
    task.status.ready = ready;
    let addresses: Vec<_> =
        networks_of_service(service).map(|network| (network, address(network, 100 + id))).collect();
    task.addresses = (!addresses.is_empty()).then(|| addresses.into());
    task
}

#[test]
fn endpoint_state_follows_task_state() {
    use EndpointState::{Leaving, Serving};
    use TaskState::*;
    #[rustfmt::skip]
    let cases = [ // observed state, desired state, ready, endpoint of a published service, endpoint on a network
        (Running,  Running,  true,  Some(Serving),  Some(Serving)),
        (Running,  Complete, true,  Some(Serving),  Some(Serving)), // task of a job
        (Running,  Running,  false, None,           Some(EndpointState::Starting)),
        (Running,  Shutdown, true,  Some(Leaving),  Some(Leaving)),
        (Running,  Shutdown, false, Some(Leaving),  Some(Leaving)),
        (Running,  Remove,   true,  Some(Leaving),  Some(Leaving)),
        (Starting, Running,  true,  None,           Some(EndpointState::Starting)),
        (Starting, Shutdown, false, None,           Some(Leaving)),
        (Shutdown, Shutdown, true,  None,           None),
        (Failed,   Running,  true,  None,           None),
        (Orphaned, Running,  true,  None,           None),
    ];
    let tables = tables();
    for (state, desired, ready, published, networked) in cases {
        for (service, expected) in [(1, published), (2, networked)] {
            let sent = endpoint(&tables, &task(1, service, state, desired, ready));
            let sent = sent.map(|endpoint| endpoint.state);
            assert_eq!(sent, expected, "{service} {state} {desired} {ready}");
        }
    }
    let unplaced = Task { node: None, ..task(1, 1, Running, Running, true) };
    assert_eq!(endpoint(&tables, &unplaced), None);
}

#[test]
fn endpoint_has_the_expanded_hostname_of_its_task() {
    let mut tables = tables();
    let mut node = Node::new(NODE, NodeRole::Worker, Default::default());
    node.description.get_or_insert_default().hostname = "alpha.test".into();
    node.description.get_or_insert_default().platform.os = "bank.test".into();
    tables.set(NODE, Some(Arc::new(node)));
    let too_long = "a".repeat(HOSTNAME_BYTES_MAX + 1);
    for (template, expected) in [
        ("", ""),
        ("Kafka-{{.Task.Slot}}", "kafka-1"),
        ("db.{{.Node.Hostname}}", "db.alpha.test"),
        ("{{.Node.Hostname}}", ""),
        ("{{.Node.Platform.OS}}", ""),
        (&too_long, ""),
    ] {
        let mut spec = ServiceSpec::default();
        spec.task.container.hostname = template.into();
        let mut service = Service::new(ServiceId(2), spec, Default::default());
        // The task keeps the hostname of its own spec.
        service.replace_spec(Arc::default(), Default::default());
        tables.set(service.id, Some(Arc::new(service)));
        let sent = endpoint(&tables, &task(1, 2, TaskState::Starting, TaskState::Running, false));
        assert_eq!(sent.unwrap().hostname, expected);
    }
}

#[test]
fn addresses_on_the_ingress_network_are_not_sent() {
    let ingress = NetworkId(9);
    let mut tables = tables();
    tables.set(ingress, Some(Arc::new(Network::new(ingress, NetworkSpec::ingress(), Vec::new()))));
    let published = |state| Task {
        addresses: Some([(ingress, address(ingress, 2))].into()),
        ..task(1, 1, state, TaskState::Running, true)
    };
    assert_eq!(endpoint(&tables, &published(TaskState::Starting)), None);
    let serving = endpoint(&tables, &published(TaskState::Running)).unwrap();
    assert_eq!((serving.state, serving.addresses), (EndpointState::Serving, Vec::new()));
    assert!(!is_attached(&tables, &published(TaskState::Running)));
}

#[test]
fn only_services_with_ingress_ports_are_sent_to_all_nodes() {
    #[rustfmt::skip]
    let cases = [ // published port, mode, removed, is sent
        (8080, PublishMode::Ingress, false, true),
        (8080, PublishMode::Ingress, true,  false),
        (8080, PublishMode::Host,    false, false),
        (0,    PublishMode::Ingress, false, false), // no port number is assigned yet
    ];
    for (published, mode, removed, sent) in cases {
        let mut tables = Tables::default();
        put_service(&mut tables, 1, published, mode, removed);
        tables.set(TaskId(1), Some(Arc::new(task(1, 1, TaskState::Running, TaskState::Running, true))));
        let update = SentMesh::default().update(&tables, Some(NODE), &DirtyMesh::all());
        assert_eq!(
            (update.services.len(), update.endpoints.len()),
            (sent.into(), sent.into()),
            "{published}"
        );
        assert_eq!(is_in_mesh(&tables, ServiceId(1)), sent);
    }
}

#[test]
fn a_service_of_a_network_is_told_to_nodes_with_a_task_there() {
    let mut tables = tables();
    for id in 2..4 {
        put_service(&mut tables, id, 0, PublishMode::Ingress, false);
        let serving = task(id, id, TaskState::Running, TaskState::Running, true);
        tables.set(TaskId(id), Some(Arc::new(serving)));
    }
    // Task 2 is on node 2, and task 3 is on node 0.
    let sent = |node: u128| {
        let mut listener = SimulatedMeshNode::default();
        listener.apply(SentMesh::default().update(&tables, Some(NodeId(node)), &DirtyMesh::all()));
        let networks = |service: &RoutedService| {
            let names = service.networks.iter().map(|there| there.network_name.clone());
            (service.id.0, names.collect::<Vec<_>>())
        };
        listener.services.values().map(networks).collect::<Vec<_>>()
    };
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    assert_eq!(sent(0), [(2, names(&["n1"])), (3, names(&["n1", "n2"]))]);
    assert_eq!(
        sent(2),
        [(2, names(&["n1"])), (3, names(&["n1"]))],
        "networks without a task on the node are not sent"
    );
    assert_eq!(sent(1), []);
}

#[test]
fn tasks_of_a_removed_service_keep_their_own_addresses_until_they_have_ended() {
    let mut tables = tables();
    put_service(&mut tables, 2, 8080, PublishMode::Ingress, true);
    for (state, endpoints) in [(TaskState::Running, 1), (TaskState::Shutdown, 0)] {
        tables.set(TaskId(2), Some(Arc::new(task(2, 2, state, TaskState::Remove, true))));
        // Another task on the network, so that the node still receives the services on it.
        tables.set(TaskId(5), Some(Arc::new(task(5, 3, TaskState::Running, TaskState::Running, true))));
        let mut node = SimulatedMeshNode::default();
        node.apply(SentMesh::default().update(&tables, Some(NodeId(2)), &DirtyMesh::all()));
        let service = &node.services[&ServiceId(2)];
        assert_eq!((service.ports.len(), service.networks.len(), service.networks[0].vip), (0, 1, None));
        assert_eq!(node.endpoints.len(), endpoints, "{state}");
    }
    let removed = tables.services.get(ServiceId(2)).unwrap();
    let before = Service { removed: false, ..Service::clone(removed) };
    assert!(affects_mesh(Some(&before), Some(removed)), "its virtual IP is no longer valid");
}

#[test]
fn only_connection_labels_are_sent_to_nodes() {
    let with = |labels: &[(&str, &str)]| {
        let mut tables = Tables::default();
        put_service(&mut tables, 1, 8080, PublishMode::Ingress, false);
        let before = tables.services.get(ServiceId(1)).unwrap().clone();
        let mut spec = ServiceSpec::clone(before.spec());
        spec.labels = labels.iter().map(|(label, value)| (label.to_string(), value.to_string())).collect();
        let mut service = Service::new(ServiceId(1), spec, Default::default());
        service.ports = before.ports.clone();
        tables.set(service.id, Some(Arc::new(service.clone())));
        (tables, service)
    };
    let (tables, plain) = with(&[("owner", "me")]);
    assert_eq!(SimulatedMeshNode::new(&tables).services[&ServiceId(1)].policy, MeshPolicy::default());
    let (tables, labelled) = with(&[("owner", "you"), ("swarm.balance.80", "local")]);
    let sent = SimulatedMeshNode::new(&tables).services[&ServiceId(1)].policy.connections.clone();
    assert_eq!([80, 81].map(|port| sent.for_port(port).balance), [Balance::Local, Balance::Any]);
    assert!(affects_mesh(Some(&plain), Some(&labelled)));
    assert!(!affects_mesh(Some(&plain), Some(&with(&[]).1)), "other labels do not affect the mesh");
    let mut forced = plain.clone();
    Arc::make_mut(&mut forced.current.spec).task.force_update += 1;
    assert!(affects_mesh(Some(&plain), Some(&forced)), "nodes try again to open the ports");
}

#[test]
fn too_many_dirty_objects_lead_to_a_complete_check() {
    let mut look = DirtyMesh::default();
    assert!(look.is_empty());
    (0..SESSION_MESH_CHANGES_MAX as u128).for_each(|id| look.mark_task(ServiceId(1), TaskId(id)));
    assert!(!look.everything && !look.is_empty());
    look.mark_service(ServiceId(2));
    assert_eq!(look, DirtyMesh::all());
}

#[test]
fn large_mesh_update_is_split() {
    let mut tables = Tables::default();
    put_service(&mut tables, 1, 8080, PublishMode::Ingress, false);
    for id in 0..2500 {
        let serving = task(id, 1, TaskState::Running, TaskState::Running, true);
        tables.set(TaskId(id), Some(Arc::new(serving)));
    }
    let update = SentMesh::default().update(&tables, Some(NODE), &DirtyMesh::all());
    assert_eq!(
        in_parts(update.clone()).len(),
        4,
        "one part for the service, and three parts for its 2500 tasks"
    );
    let mut listener = SimulatedMeshNode::default();
    listener.apply(update);
    assert_eq!((listener.services.len(), listener.endpoints.len()), (1, 2500));
    assert!(in_parts(MeshUpdate::default()).is_empty());
}

/// A random change of a service, task or attached container.
#[derive(Clone, Debug)]
enum MeshTestEvent {
    Service { id: u128, published: u16, mode: PublishMode, removed: bool },
    ServiceGone(u128),
    Task { id: u128, state: TaskState, desired: TaskState, ready: bool },
    TaskGone(u128),
    Attachment { id: u128, ready: bool },
    AttachmentGone(u128),
}

fn events() -> impl Strategy<Value = Vec<MeshTestEvent>> {
    use TaskState::*;
    let mode = prop::sample::select(vec![PublishMode::Ingress, PublishMode::Ingress, PublishMode::Host]);
    let service = (1..4u128, 1..3u16, mode, prop::bool::weighted(0.2))
        .prop_map(|(id, published, mode, removed)| MeshTestEvent::Service { id, published, mode, removed });
    let states = prop::sample::select(vec![Starting, Running, Running, Running, Shutdown, Failed]);
    let desired = prop::sample::select(vec![Running, Running, Shutdown]);
    let task = (1..9u128, states, desired, any::<bool>())
        .prop_map(|(id, state, desired, ready)| MeshTestEvent::Task { id, state, desired, ready });
    let event = prop_oneof![
        2 => service,
        1 => (1..4u128).prop_map(MeshTestEvent::ServiceGone),
        6 => task,
        1 => (1..9u128).prop_map(MeshTestEvent::TaskGone),
        1 => (11..15u128, any::<bool>()).prop_map(|(id, ready)| MeshTestEvent::Attachment { id, ready }),
        1 => (11..15u128).prop_map(MeshTestEvent::AttachmentGone),
    ];
    prop::collection::vec(event, 0..40)
}

/// Applies a change to the tables, and records the affected objects in `look`, as `follow` does.
fn happen(tables: &mut Tables, look: &mut DirtyMesh, event: MeshTestEvent) {
    match event {
        MeshTestEvent::Service { id, published, mode, removed } => {
            put_service(tables, id, published, mode, removed);
            look.mark_service(ServiceId(id));
        }
        MeshTestEvent::ServiceGone(id) => {
            tables.set::<Service>(ServiceId(id), None);
            look.mark_service(ServiceId(id));
        }
        MeshTestEvent::Task { id, state, desired, ready } => {
            // Each task belongs to the same service in all events.
            let task = task(id, id % 3 + 1, state, desired, ready);
            look.mark_task(task.service, task.id);
            tables.set(task.id, Some(Arc::new(task)));
        }
        MeshTestEvent::TaskGone(id) => {
            tables.set::<Task>(TaskId(id), None);
            look.mark_task(ServiceId(id % 3 + 1), TaskId(id));
        }
        MeshTestEvent::Attachment { id, ready } => {
            let network = NetworkId(id % 2 + 1);
            let there = AttachedNetwork { network, address: address(network, id), aliases: Vec::new() };
            let mut attachment = Attachment::new(TaskId(id), NodeId(id % 3), vec![there]);
            (attachment.status.state, attachment.status.ready) = (TaskState::Running, ready);
            look.mark_service(attached::service_id(&attachment));
            tables.set(attachment.id, Some(Arc::new(attachment)));
        }
        MeshTestEvent::AttachmentGone(id) => {
            tables.set::<Attachment>(TaskId(id), None);
            look.mark_service(ServiceId(id));
        }
    }
}

proptest! {
    #[test]
    fn node_always_has_the_mesh_in_the_tables(steps in prop::collection::vec((events(), prop::bool::weighted(0.1)), 1..8)) {
        let mut tables = tables();
        let (mut sent, mut listener) = (SentMesh::default(), SimulatedMeshNode::default());
        for (events, whole) in steps {
            let mut look = if whole { DirtyMesh::all() } else { DirtyMesh::default() };
            events.into_iter().for_each(|event| happen(&mut tables, &mut look, event));
            listener.apply(sent.update(&tables, Some(NODE), &look));
            prop_assert_eq!(&listener, &SimulatedMeshNode::new(&tables));
            prop_assert_eq!(listener.digest(), sent.digest());
            let again = sent.update(&tables, Some(NODE), &DirtyMesh::all());
            prop_assert!(again.is_empty(), "sent again: {:?}", again);
        }
    }
}
