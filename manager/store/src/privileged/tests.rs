//! Tests which services and containers may use the same network. Every write goes through `apply`.

use std::sync::Arc;

use model::object::attachment::AttachedNetwork;
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::service::NetworkAttachment;
use model::object::stack_access::StackShare;
use model::object::{
    Cluster, ClusterId, Network, NetworkId, NetworkSpec, Node, NodeAvailability, NodeId, NodeRole, ServiceId,
    ServiceSpec, Task, TaskId, TaskSlot, TaskState, Version,
};
use model::time::Timestamp;

use super::*;
use crate::apply::apply;
use crate::{ObjectWrite, Proposal, ProposedChange};

const NOW: Timestamp = Timestamp(1);

fn network(id: u128) -> Network {
    Network::new(
        NetworkId(id),
        NetworkSpec { name: format!("net{id}"), ..NetworkSpec::default() },
        Vec::new(),
    )
}

fn spec(id: u128, networks: &[u128]) -> Arc<ServiceSpec> {
    let mut spec = ServiceSpec { name: format!("s{id}"), ..ServiceSpec::default() };
    let attached =
        |id: &u128| NetworkAttachment { target: NetworkId(*id).to_string(), ..NetworkAttachment::default() };
    spec.task.networks = networks.iter().map(attached).collect();
    Arc::new(spec)
}

fn privileged(id: u128, networks: &[u128]) -> Service {
    let mut service = Service::new(ServiceId(id), ServiceSpec::clone(&spec(id, networks)), NOW);
    service.current.privileged = true;
    service
}

fn container(is_untrusted: bool) -> Attachment {
    let there = AttachedNetwork { network: NetworkId(1), address: [10, 0, 0, 9].into(), aliases: Vec::new() };
    let attachment = Attachment::new(TaskId(1), NodeId(1), vec![there]);
    Attachment { is_untrusted, ..attachment }
}

/// Applies one change, and returns the reason if it is rejected.
fn write(tables: &mut Tables, change: ProposedChange) -> Result<(), String> {
    let version = Version(tables.version.0 + 1);
    let proposal = Proposal { id: version.0, at: NOW, changes: vec![change] };
    match apply(tables, version, proposal).0 {
        Ok(_) => Ok(()),
        Err(Rejection::Forbidden { reason }) => Err(reason),
        Err(other) => panic!("{other}"),
    }
}

fn create<T: crate::Object>(value: T) -> ObjectWrite<T> {
    ObjectWrite::create(value)
}

/// Returns the tables of a cluster with one node and two networks. The first network can be shared.
fn tables(is_shared: bool) -> Tables {
    let none = || Sensitive::new(String::new());
    let mut cluster = Cluster::new(ClusterId(1), Authority::new(String::new(), none(), none(), none()));
    let share = StackShare {
        stack: "shop".parse().unwrap(),
        kind: SharedKind::Network,
        name: "net1".parse().unwrap(),
    };
    cluster.stack_access.shares.extend(is_shared.then_some(share));
    let mut tables = Tables::default();
    let node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
    write(&mut tables, ProposedChange::Cluster(create(cluster))).unwrap();
    write(&mut tables, ProposedChange::Node(create(node))).unwrap();
    write(&mut tables, ProposedChange::Network(create(network(1)))).unwrap();
    write(&mut tables, ProposedChange::Network(create(network(2)))).unwrap();
    tables
}

#[test]
fn containers_of_workers_share_no_network_with_privileged_services() {
    #[rustfmt::skip]
    let cases = [ // is the network shared, is the container's user not an admin, is it accepted next to a privileged service
        (false, true,  false),
        (false, false, true),
        (true,  true,  true),
    ];
    for (is_shared, is_untrusted, accepted) in cases {
        let (container, proxy) = (container(is_untrusted), privileged(1, &[1]));
        let (container, proxy) = (
            || ProposedChange::Attachment(create(container.clone())),
            || ProposedChange::Service(create(proxy.clone())),
        );
        for changes in [[container(), proxy()], [proxy(), container()]] {
            let mut tables = tables(is_shared);
            let [first, second] = changes;
            write(&mut tables, first).unwrap();
            let written = write(&mut tables, second);
            assert_eq!(written.is_ok(), accepted, "{is_shared} {is_untrusted}: {written:?}");
        }
    }
}

/// Replaces the spec of service 1, and returns the reason if the store rejects the new spec.
fn update(tables: &mut Tables, change: impl FnOnce(&mut Service)) -> Result<(), String> {
    let mut service = Service::clone(tables.services.get(ServiceId(1)).expect("created by the test"));
    change(&mut service);
    write(tables, ProposedChange::Service(ObjectWrite::update(service)))
}

#[test]
fn every_new_spec_and_every_rollback_is_checked() {
    let mut tables = tables(false);
    write(&mut tables, ProposedChange::Service(create(privileged(1, &[1])))).unwrap();
    update(&mut tables, |service| service.replace_spec(spec(1, &[1]), NOW)).unwrap();
    write(&mut tables, ProposedChange::Attachment(create(container(true)))).unwrap();
    update(&mut tables, |service| assert!(service.restore_spec(1, NOW))).expect_err("spec 1 is privileged");
    let current = tables.services.get(ServiceId(1)).unwrap();
    let check = |number| {
        let version = current.version_at(number).expect("still stored");
        check_spec(&tables, current, version).is_ok()
    };
    assert_eq!((check(1), check(2)), (false, true), "an automatic rollback skips spec 1");
}

#[test]
fn earlier_specs_count_until_their_last_task_has_ended() {
    let mut tables = tables(false);
    write(&mut tables, ProposedChange::Service(create(privileged(1, &[1])))).unwrap();
    let mut task = Task::new(TaskId(5), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
    task.status.state = TaskState::Running;
    task.node = Some(NodeId(1));
    tables.set(task.id, Some(Arc::new(task.clone())));
    update(&mut tables, |service| service.replace_spec(spec(1, &[1]), NOW)).unwrap();
    let joining = || ProposedChange::Attachment(create(container(true)));
    write(&mut tables, joining()).expect_err("a task still has privileged settings");
    update(&mut tables, |service| service.removed = true).unwrap();
    write(&mut tables, joining()).expect_err("the task is still stopping");
    task.status.state = TaskState::Shutdown;
    task.desired = TaskState::Shutdown;
    tables.set(task.id, Some(Arc::new(task)));
    write(&mut tables, joining()).unwrap();
}

#[test]
fn concurrent_requests_cannot_give_privileges_to_a_sandboxed_stack() {
    let mut cluster = Cluster::clone(tables(false).cluster().unwrap());
    cluster.stack_access.sandboxed.insert("shop".into());
    let sandbox = ProposedChange::Cluster(ObjectWrite::update(cluster));
    let agent = ProposedChange::Service(create(Service { owner: Some("shop".into()), ..privileged(1, &[]) }));
    for [first, second] in [[&sandbox, &agent], [&agent, &sandbox]] {
        let mut tables = tables(false);
        write(&mut tables, first.clone()).unwrap();
        write(&mut tables, second.clone()).unwrap_err();
    }
}
