//! Tests of upgrades: the leader's decision, the displayed status, and the rules of the store.

use std::sync::Arc;

use model::object::cluster::Authority;
use model::object::node::ManagerRecord;
use model::object::{
    ClusterId, Node, NodeAvailability, NodeDescription, NodeRole, NodeState, Service, ServiceId, ServiceSpec,
    Version,
};
use store::apply::apply;
use store::format::{FormatError, encode_proposal, read_tables, write_tables};
use store::levels::check_features;
use store::{ClusterStore, Proposal, Rejection};

use super::*;
use NodeRole::{Manager, Worker};
use NodeState::{Down, Ready};

const UPGRADED_AT: Timestamp = Timestamp(1_000);

/// Returns a cluster with this level, and with nodes that have a role, a highest level and a state.
fn cluster_of(level: u32, nodes: &[(NodeRole, u32, NodeState)]) -> Tables {
    let mut tables = Tables::default();
    let secret = || model::object::sensitive::Sensitive::new(String::new());
    let cluster = Cluster::new(ClusterId(1), Authority::new(String::new(), secret(), secret(), secret()));
    tables.set(cluster.id, Some(Arc::new(Cluster { level: FeatureLevel(level), ..cluster })));
    for (number, (role, level_max, state)) in (1..).zip(nodes) {
        let mut node = Node::new(NodeId(number.into()), *role, NodeAvailability::Active);
        let (hostname, level_max) = (format!("n{number}"), FeatureLevel(*level_max));
        node.description = Some(NodeDescription { hostname, level_max, ..NodeDescription::default() });
        node.manager = (*role == Manager).then(|| ManagerRecord { raft_id: number, addr: String::new() });
        (node.status.state, node.status.version_since) = (*state, UPGRADED_AT);
        tables.set(node.id, Some(Arc::new(node)));
    }
    tables
}

fn proposal(change: ProposedChange) -> Proposal {
    Proposal { id: 1, at: UPGRADED_AT, changes: vec![change] }
}

fn service_with_the_trial_field() -> ProposedChange {
    let mut spec = ServiceSpec::default();
    spec.task.trial = true;
    ProposedChange::Service(ObjectWrite::create(Service::new(ServiceId(1), spec, UPGRADED_AT)))
}

#[test]
fn level_rises_only_if_every_manager_supports_it() {
    #[rustfmt::skip]
    let cases: [(&[_], bool, &str); 5] = [ // nodes, whether level 2 is possible, end of the summary
        (&[(Manager, 1, Ready), (Worker, 1, Ready)],  false, ""),
        (&[(Manager, 1, Ready), (Worker, 2, Ready)],  false, "Level 2 needs all managers, but n1 only supports level 1."),
        (&[(Manager, 2, Ready), (Manager, 1, Ready)], false, "Level 2 needs all managers, but n2 only supports level 1."),
        (&[(Manager, 2, Ready), (Manager, 2, Down)],  false, "Level 2 needs all managers, but n2 is down."),
        (&[(Manager, 3, Ready), (Manager, 2, Ready), (Worker, 1, Down)], true, "old version. 1 worker still has an older version, and receives no tasks that need new features."),
    ];
    for (nodes, is_possible, summary) in cases {
        let mut tables = cluster_of(1, nodes);
        let shown = upgrade_status(&tables).summary().unwrap_or_default();
        assert!(shown.ends_with(summary) && shown.is_empty() == summary.is_empty(), "{nodes:?}: {shown}");
        let change = raise(tables.cluster().unwrap(), FeatureLevel(2));
        let decided = decide_upgrade(&tables, UPGRADED_AT.plus(FINISH_DELAY), &|_| Some(FeatureLevel(3)));
        assert_eq!(decided.as_ref(), is_possible.then_some(&change), "{nodes:?}");
        assert_eq!(apply(&mut tables, Version(1), proposal(change)).0.is_ok(), is_possible, "{nodes:?}");
    }
}

#[test]
fn leader_waits_for_a_day_and_for_the_current_report_of_each_manager() {
    let tables = cluster_of(1, &[(Manager, 2, Ready)]);
    let due = UPGRADED_AT.plus(FINISH_DELAY);
    assert_eq!(upgrade_status(&tables).finish_at, due.to_rfc3339());
    let early = Timestamp(due.0 - 1);
    for (now, reported, rises) in
        [(due, Some(2), true), (early, Some(2), false), (due, Some(1), false), (due, None, false)]
    {
        let decided = decide_upgrade(&tables, now, &|_| reported.map(FeatureLevel));
        assert_eq!(decided.is_some(), rises, "{now:?} {reported:?}");
    }
}

#[test]
fn level_never_falls_and_outdated_workers_are_counted() {
    let mut tables = cluster_of(2, &[(Manager, 2, Ready), (Worker, 1, Ready)]);
    let summary = "The cluster has feature level 2. 1 worker still has an older version, and receives no tasks that need new features.";
    assert_eq!(upgrade_status(&tables).summary().as_deref(), Some(summary));
    let lower = proposal(raise(tables.cluster().unwrap(), FeatureLevel(1)));
    assert!(matches!(apply(&mut tables, Version(1), lower).0, Err(Rejection::Level { .. })));
}

#[test]
fn new_fields_and_kinds_need_their_level() {
    let upgraded = cluster_of(FeatureLevel::TRIAL.0, &[]);
    let record = decide_upgrade(&upgraded, UPGRADED_AT, &|_| None).unwrap();
    for change in [service_with_the_trial_field(), record] {
        let changes = std::slice::from_ref(&change);
        assert!(matches!(check_features(&cluster_of(1, &[]), changes), Err(Rejection::Level { .. })));
        assert_eq!(check_features(&upgraded, changes), Ok(()));
    }
}

#[test]
fn older_program_rejects_entries_and_snapshots_of_a_higher_level() {
    let upgraded = cluster_of(FeatureLevel::TRIAL.0, &[]);
    let apply_as_old_program = |manager_level, change: fn(&Cluster) -> ProposedChange| {
        let store = ClusterStore::new();
        store.restore(cluster_of(FeatureLevel::NEWEST.0, &[(Manager, manager_level, Ready)]));
        let entry = encode_proposal(&proposal(change(store.snapshot().cluster().unwrap())));
        store.apply_entry(1, &entry, FeatureLevel::NEWEST)
    };
    let (old, next) = (FeatureLevel::NEWEST.0, FeatureLevel::TRIAL.0);
    let finish = |cluster: &Cluster| raise(cluster, FeatureLevel::TRIAL);
    assert!(matches!(
        apply_as_old_program(old, |_| service_with_the_trial_field()),
        Err(FormatError::Level(_))
    ));
    assert!(matches!(apply_as_old_program(next, finish), Err(FormatError::Level(_))));
    assert!(
        matches!(apply_as_old_program(old, finish), Ok(Err(Rejection::Level { .. }))),
        "a rejected entry is harmless"
    );
    let mut snapshot = Vec::new();
    write_tables(&upgraded, &mut snapshot).unwrap();
    assert!(matches!(read_tables(&mut &snapshot[..], FeatureLevel::NEWEST), Err(FormatError::Level(_))));
    assert_eq!(read_tables(&mut &snapshot[..], FeatureLevel::TRIAL).unwrap(), upgraded);
}
