//! Tests which services and containers may use the same network. Every write goes through `apply`.

use std::sync::Arc;

use model::object::attachment::AttachedNetwork;
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::service::NetworkAttachment;
use model::object::{
    Cluster, ClusterId, NetworkSpec, Node, NodeAvailability, NodeId, NodeRole, ServiceSpec, Task, TaskId,
    TaskSlot, TaskState, Version,
};
use model::time::Timestamp;

use super::*;
use crate::store::apply::apply;
use crate::store::{ObjectWrite, Proposal, ProposedChange};

const NOW: Timestamp = Timestamp(1);

/// Who controls a service, and whether its spec has privileged settings.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Plain,
    Privileged,
    OfOperators,
}
use Kind::{OfOperators, Plain, Privileged};

fn network(id: u128, label: &str) -> Network {
    let labels = [(OPERATORS_LABEL.to_owned(), label.to_owned())].into_iter().filter(|_| !label.is_empty());
    let spec = NetworkSpec { name: format!("net{id}"), labels: labels.collect(), ..NetworkSpec::default() };
    Network::new(NetworkId(id), spec, Vec::new())
}

fn spec(id: u128, networks: &[u128]) -> Arc<ServiceSpec> {
    let mut spec = ServiceSpec { name: format!("s{id}"), ..ServiceSpec::default() };
    let attached =
        |id: &u128| NetworkAttachment { target: NetworkId(*id).to_string(), ..NetworkAttachment::default() };
    spec.task.networks = networks.iter().map(attached).collect();
    Arc::new(spec)
}

fn service(id: u128, kind: Kind, networks: &[u128]) -> Service {
    let mut service = Service::new(ServiceId(id), ServiceSpec::clone(&spec(id, networks)), NOW);
    service.current.privileged = kind == Privileged;
    service.controlled_by_operators = kind == OfOperators;
    service
}

fn container(of_operators: bool) -> Attachment {
    let there = AttachedNetwork { network: NetworkId(1), address: [10, 0, 0, 9].into(), aliases: Vec::new() };
    let attachment = Attachment::new(TaskId(1), NodeId(1), vec![there]);
    Attachment { controlled_by_operators: of_operators, ..attachment }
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

fn create<T: crate::store::Object>(value: T) -> ObjectWrite<T> {
    ObjectWrite::create(value)
}

/// Returns the tables of a cluster with one node and two networks. The first network has the label `swarm.operators`.
fn tables(label: &str, privileged_operators: bool) -> Tables {
    let none = || Sensitive::new(String::new());
    let mut cluster = Cluster::new(ClusterId(1), Authority::new(String::new(), none(), none(), none()));
    cluster.spec.privileged_operators = privileged_operators;
    let mut tables = Tables::default();
    let node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
    write(&mut tables, ProposedChange::Cluster(create(cluster))).unwrap();
    write(&mut tables, ProposedChange::Node(create(node))).unwrap();
    write(&mut tables, ProposedChange::Network(create(network(1, label)))).unwrap();
    write(&mut tables, ProposedChange::Network(create(network(2, "")))).unwrap();
    tables
}

#[test]
fn privileged_services_and_programs_of_operators_share_no_network_unless_an_admin_permits_it() {
    #[rustfmt::skip]
    let cases = [ // label, `--privileged-operators`, networks and kinds of two services, is the second one accepted
        ("",      false, (Privileged,  [1]), (OfOperators, [1]), false),
        ("",      false, (OfOperators, [1]), (Privileged,  [1]), false),
        ("",      false, (Privileged,  [1]), (OfOperators, [2]), true),
        ("",      false, (Privileged,  [1]), (Plain,       [1]), true),
        ("",      false, (Privileged,  [1]), (Privileged,  [1]), true),
        ("",      false, (OfOperators, [1]), (OfOperators, [1]), true),
        ("allow", false, (Privileged,  [1]), (OfOperators, [1]), true),
        ("allow", false, (OfOperators, [1]), (Privileged,  [1]), true),
        ("",      true,  (Privileged,  [1]), (OfOperators, [1]), true),
        ("deny",  false, (Plain,       [1]), (OfOperators, [1]), false),
        ("deny",  false, (Plain,       [1]), (Privileged,  [1]), true),
    ];
    for (label, privileged_operators, first, second, accepted) in cases {
        let case = format!("{label} {privileged_operators} {first:?} {second:?}");
        let mut tables = tables(label, privileged_operators);
        write(&mut tables, ProposedChange::Service(create(service(1, first.0, &first.1)))).expect(&case);
        let written = write(&mut tables, ProposedChange::Service(create(service(2, second.0, &second.1))));
        assert_eq!(written.is_ok(), accepted, "{case}: {written:?}");
    }
}

#[test]
fn containers_follow_the_same_rule() {
    #[rustfmt::skip]
    let cases = [ // label, is the container's user not an admin, is it accepted next to a privileged service
        ("",      true,  false),
        ("",      false, true),
        ("allow", true,  true),
    ];
    for (label, of_operators, accepted) in cases {
        let (container, proxy) = (container(of_operators), service(1, Privileged, &[1]));
        let (container, proxy) = (
            || ProposedChange::Attachment(create(container.clone())),
            || ProposedChange::Service(create(proxy.clone())),
        );
        for changes in [[container(), proxy()], [proxy(), container()]] {
            let mut tables = tables(label, false);
            let [first, second] = changes;
            write(&mut tables, first).unwrap();
            let written = write(&mut tables, second);
            assert_eq!(written.is_ok(), accepted, "{label} {of_operators}: {written:?}");
        }
    }
}

#[test]
fn error_contains_both_users_of_the_network_and_the_next_command() {
    let mut tables = tables("", false);
    write(&mut tables, ProposedChange::Service(create(service(1, Privileged, &[1])))).unwrap();
    let refused = write(&mut tables, ProposedChange::Service(create(service(2, OfOperators, &[1]))));
    assert_eq!(
        refused.unwrap_err(),
        "network net1 cannot connect service s2, which an operator has created or changed, to service s1, whose privileged settings can give root access to a node. Use another network, or let an admin permit it with `swarm network update --label-add swarm.operators=allow net1`"
    );
}

/// Replaces the spec of service 1, and returns the reason if the store rejects the new spec.
fn update(tables: &mut Tables, change: impl FnOnce(&mut Service)) -> Result<(), String> {
    let mut service = Service::clone(tables.services.get(ServiceId(1)).expect("created by the test"));
    change(&mut service);
    write(tables, ProposedChange::Service(ObjectWrite::update(service)))
}

#[test]
fn every_new_spec_and_every_rollback_is_checked() {
    let mut tables = tables("", false);
    write(&mut tables, ProposedChange::Service(create(service(1, Privileged, &[1])))).unwrap();
    update(&mut tables, |service| service.replace_spec(spec(1, &[1]), NOW)).unwrap();
    write(&mut tables, ProposedChange::Service(create(service(2, OfOperators, &[1])))).unwrap();
    update(&mut tables, |service| assert!(service.restore_spec(1, NOW))).expect_err("spec 1 is privileged");
    let current = tables.services.get(ServiceId(1)).unwrap();
    let check = |number| {
        let version = current.version_at(number).expect("still stored");
        check_spec(&tables, Some(current), current, version).is_ok()
    };
    assert_eq!((check(1), check(2)), (false, true), "an automatic rollback skips spec 1");
    // An operator changes the service on another network. Then, an admin connects it to a privileged service.
    update(&mut tables, |service| {
        service.replace_spec(spec(1, &[2]), NOW);
        service.controlled_by_operators = true;
    })
    .unwrap();
    write(&mut tables, ProposedChange::Service(create(service(3, Privileged, &[2])))).unwrap_err();
    write(&mut tables, ProposedChange::Service(create(service(3, Privileged, &[])))).unwrap();
}

#[test]
fn earlier_specs_count_until_their_last_task_has_ended() {
    let mut tables = tables("", false);
    write(&mut tables, ProposedChange::Service(create(service(1, Privileged, &[1])))).unwrap();
    let mut task = Task::new(TaskId(5), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
    task.status.state = TaskState::Running;
    tables.set(task.id, Some(Arc::new(task.clone())));
    update(&mut tables, |service| service.replace_spec(spec(1, &[1]), NOW)).unwrap();
    let joining = || ProposedChange::Service(create(service(2, OfOperators, &[1])));
    write(&mut tables, joining()).expect_err("a task still has privileged settings");
    update(&mut tables, |service| service.removed = true).unwrap();
    write(&mut tables, joining()).expect_err("the task is still stopping");
    task.status.state = TaskState::Shutdown;
    tables.set(task.id, Some(Arc::new(task)));
    write(&mut tables, joining()).unwrap();
}

#[test]
fn existing_conflicts_do_not_prevent_other_updates() {
    let mut tables = tables("", true);
    write(&mut tables, ProposedChange::Service(create(service(1, Privileged, &[1])))).unwrap();
    write(&mut tables, ProposedChange::Service(create(service(2, OfOperators, &[1])))).unwrap();
    let mut cluster = Cluster::clone(tables.cluster().unwrap());
    cluster.spec.privileged_operators = false;
    write(&mut tables, ProposedChange::Cluster(ObjectWrite::update(cluster))).unwrap();
    let privileged = |networks: &[u128]| {
        let next = spec(1, networks);
        move |service: &mut Service| {
            service.replace_spec(next, NOW);
            service.current.privileged = true;
        }
    };
    update(&mut tables, privileged(&[1])).unwrap();
    update(&mut tables, privileged(&[1, 2])).unwrap();
}

#[test]
fn label_cannot_forbid_what_already_uses_the_network() {
    let relabel = |tables: &mut Tables, label: &str| {
        let mut next = Network::clone(tables.networks.get(NetworkId(1)).unwrap());
        next.spec = network(1, label).spec;
        write(tables, ProposedChange::Network(ObjectWrite::update(next)))
    };
    let mut tables = tables("allow", false);
    write(&mut tables, ProposedChange::Service(create(service(2, OfOperators, &[1])))).unwrap();
    relabel(&mut tables, "").unwrap();
    relabel(&mut tables, "deny").unwrap_err();
    relabel(&mut tables, "allow").unwrap();
    write(&mut tables, ProposedChange::Service(create(service(1, Privileged, &[1])))).unwrap();
    relabel(&mut tables, "").unwrap_err();
}

#[test]
fn operators_cannot_take_over_a_service_whose_old_task_is_on_a_network_of_admins() {
    let mut tables = tables("deny", false);
    write(&mut tables, ProposedChange::Service(create(service(1, Plain, &[1])))).unwrap();
    let task = Task::new(TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
    write(&mut tables, ProposedChange::Task(create(task))).unwrap();
    let mut next = Service::clone(tables.services.get(ServiceId(1)).unwrap());
    next.replace_spec(spec(1, &[2]), NOW);
    next.controlled_by_operators = true;
    assert!(write(&mut tables, ProposedChange::Service(ObjectWrite::update(next))).is_err());
}
