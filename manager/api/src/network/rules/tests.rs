//! Tests which networks can be created, and which ones are in use and cannot be removed.

use std::net::IpAddr;

use model::object::attachment::AttachedNetwork;
use model::object::ports::{EndpointSpec, PortConfig};
use model::object::service::NetworkAttachment;
use model::object::{
    Attachment, Node, NodeAvailability, NodeId, NodeRole, ServiceId, ServiceSpec, Task, TaskId, TaskSlot,
    TaskState,
};
use model::time::Timestamp;
use store::{ClusterStore, Proposal};

use super::*;

/// A store with networks and services.
struct NetworkRulesFixture {
    store: ClusterStore,
    /// Version of the last write.
    at: u64,
}

impl NetworkRulesFixture {
    fn new() -> Self {
        Self { store: ClusterStore::new(), at: 0 }
    }

    fn write(&mut self, change: ProposedChange) {
        self.at += 1;
        let proposal = Proposal { id: self.at, at: Timestamp(self.at), changes: vec![change] };
        self.store.apply(self.at, proposal).expect("no conflict");
    }

    fn make(&mut self, id: u128, spec: NetworkSpec) -> Result<(), (u16, String)> {
        let change = create(&self.store.snapshot(), NetworkId(id), spec)
            .map_err(|error| (error.status.as_u16(), error.message))?;
        self.write(change);
        Ok(())
    }

    fn remove(&self, id: u128) -> Result<(), String> {
        let tables = self.store.snapshot();
        let network = tables.networks.get(NetworkId(id)).expect("an existing network");
        remove(&tables, network).map(drop).map_err(|error| error.message)
    }
}

fn named(name: &str) -> NetworkSpec {
    NetworkSpec { name: name.into(), ..NetworkSpec::default() }
}

fn attached(name: &str, networks: &[u128]) -> ServiceSpec {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    let attachment =
        |id: &u128| NetworkAttachment { target: NetworkId(*id).to_string(), ..NetworkAttachment::default() };
    spec.task.networks = networks.iter().map(attachment).collect();
    spec
}

#[test]
fn invalid_networks_are_rejected() {
    let mut world = NetworkRulesFixture::new();
    world.make(1, named("front")).expect("valid network");
    world.make(2, NetworkSpec::ingress()).expect("no other ingress network");
    let labelled = NetworkSpec { labels: [(PREDEFINED_LABEL.into(), "true".into())].into(), ..named("mine") };
    let ingress = |attachable| NetworkSpec { name: "other".into(), attachable, ..NetworkSpec::ingress() };
    let large =
        NetworkSpec { labels: [("a".into(), "x".repeat(NETWORK_SPEC_BYTES_MAX))].into(), ..named("mine") };
    let present = format!("ingress network ({}) is already present", NetworkId(2));
    let label = "label com.docker.swarm.predefined is for internally created predefined networks and cannot be applied by users";
    #[rustfmt::skip]
    let cases = [
        (named(""),       400, "meta: name must be provided"),
        (named("a b"),    400, "name must be valid as a DNS name component"),
        (named("bridge"), 403, "operation is not permitted on predefined bridge network"),
        (named("FRONT"),  409, "network with name FRONT already exists"),
        (labelled,        403, label),
        (ingress(true),   400, "ingress network cannot be attachable"),
        (ingress(false),  409, present.as_str()),
    ];
    for (spec, status, sentence) in cases {
        assert_eq!(world.make(9, spec.clone()), Err((status, sentence.to_owned())), "{spec:?}");
    }
    let (status, sentence) = world.make(9, large).expect_err("too large");
    assert!(status == 400 && sentence.ends_with("bytes, at most 65536 are allowed"), "{sentence}");
}

#[test]
fn network_in_use_cannot_be_removed() {
    let mut world = NetworkRulesFixture::new();
    world.make(1, named("front")).expect("valid network");
    world.make(2, named("back")).expect("valid network");
    world.make(3, NetworkSpec::ingress()).expect("valid network");
    assert_eq!(world.remove(1), Ok(()));

    let mut web = Service::new(ServiceId(1), attached("web", &[1]), Timestamp(1));
    world.write(ProposedChange::Service(ObjectWrite::create(web.clone())));
    assert_eq!(world.remove(1), Err("network front is in use by service web".into()));
    assert_eq!(world.remove(2), Ok(()));

    // The service no longer uses the network, but its running task still has an address there.
    let mut task = Task::new(TaskId(7), web.id, TaskSlot::Number(1), 1, TaskState::Running);
    task.status.state = TaskState::Running;
    task.addresses = Some([(NetworkId(1), IpAddr::from([10, 0, 0, 2]))].into());
    world.write(ProposedChange::Task(ObjectWrite::create(task)));
    web = Service::clone(world.store.snapshot().services.get(web.id).expect("the service exists"));
    web.replace_spec(attached("web", &[2]).into(), Timestamp(2));
    world.write(ProposedChange::Service(ObjectWrite::update(web.clone())));
    let task = format!("network front is in use by task web.1.{}", TaskId(7));
    assert_eq!(world.remove(1), Err(task));
    assert_eq!(world.remove(2), Err("network back is in use by service web".into()));

    // A removed service does not prevent the removal of networks, although its tasks are still stopping.
    let mut gone = Service::clone(world.store.snapshot().services.get(web.id).expect("the service exists"));
    gone.removed = true;
    world.write(ProposedChange::Service(ObjectWrite::update(gone)));
    assert_eq!((world.remove(1), world.remove(2)), (Ok(()), Ok(())));

    let node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
    world.write(ProposedChange::Node(ObjectWrite::create(node)));
    let there = AttachedNetwork { network: NetworkId(2), address: [10, 0, 1, 9].into(), aliases: Vec::new() };
    let attachment =
        Attachment { container: "tool".into(), ..Attachment::new(TaskId(8), NodeId(1), vec![there]) };
    world.write(ProposedChange::Attachment(ObjectWrite::create(attachment)));
    assert_eq!(world.remove(2), Err("network back is in use by container tool".into()));

    assert_eq!(world.remove(3), Ok(()));
    let mut published = attached("shop", &[]);
    published.endpoint = Some(EndpointSpec {
        ports: vec![PortConfig { target: 80, ..PortConfig::default() }],
        ..EndpointSpec::default()
    });
    world.write(ProposedChange::Service(ObjectWrite::create(Service::new(
        ServiceId(2),
        published,
        Timestamp(1),
    ))));
    let depends = "ingress network cannot be removed because service shop depends on it";
    assert_eq!(world.remove(3), Err(depends.into()));
}

#[test]
fn settings_without_an_effect_cause_warnings() {
    #[rustfmt::skip]
    let cases = [ // driver option, IPv6, number of warnings
        ("encrypted",                     false, 0),
        ("com.docker.network.driver.mtu", false, 1),
        ("encrypted",                     true,  1),
    ];
    for (option, ipv6, count) in cases {
        let driver_options = [(option.to_owned(), String::new())].into();
        let spec = NetworkSpec { driver_options, ipv6, ..NetworkSpec::default() };
        assert_eq!(warnings(&spec).len(), count, "{option}, {ipv6}");
    }
}
