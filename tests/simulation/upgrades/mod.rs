//! Upgrades and downgrades in random orders, with crashes, changes of the leader and snapshots.
//!
//! Each manager has its own store, and decodes the encoded log entries and snapshots with the level of its version. The
//! leader runs the real control loop. Raft is a shared log that accepts entries while a majority of managers runs.
//!
//! Not here: the files and messages of real daemons (`cluster::upgrades`).

mod cluster;

use std::time::Duration;

use control::upgrades::level::{FINISH_DELAY, raise};
use harness::sample;
use model::object::{FeatureLevel, NodeId};

use self::cluster::{MANAGERS, NODES, VersionedCluster};
use crate::world::{RandomChoices, seeds};

const OLD: FeatureLevel = FeatureLevel::NEWEST;
const NEXT: FeatureLevel = FeatureLevel::TRIAL;
/// Time after which an upgrade is certainly due.
const LONG_TIME: Duration = FINISH_DELAY.saturating_mul(2);

#[test]
fn upgrades_and_downgrades_lose_no_write() {
    seeds(sample::rounds(12, 200), |seed| run_upgrade(VersionedCluster::new(seed)).unwrap());
}

#[test]
fn old_manager_stops_if_a_new_field_is_written_too_early() {
    let mut cluster = VersionedCluster::new(1);
    cluster.checks_features = false;
    let error = run_upgrade(cluster).unwrap_err();
    assert!(error.contains("has stopped: the cluster uses feature level 2"), "{error}");
}

fn run_upgrade(mut cluster: VersionedCluster) -> Result<(), String> {
    let order = cluster.shuffled_nodes();
    let last_manager = order.iter().rposition(|node| node.0 <= MANAGERS).expect("there are managers");
    install(&mut cluster, &order[..last_manager], NEXT)?;
    cluster.skip_time(LONG_TIME);
    run_with_faults(&mut cluster, 30)?;
    cluster.repair()?;
    finish(&mut cluster);
    expect_level(&mut cluster, OLD, "one manager has the old version")?;
    install(&mut cluster, &order[last_manager..], NEXT)?;
    expect_level(&mut cluster, OLD, "no user has finished the upgrade")?;

    let order = cluster.shuffled_nodes();
    if cluster.world.random.one_in(2) {
        // The whole cluster is off for a long time and starts with the old version. The store still has the next one.
        order.iter().for_each(|node| cluster.stop(*node));
        cluster.skip_time(LONG_TIME);
        order.iter().try_for_each(|node| cluster.start(*node, OLD))?;
    }
    install(&mut cluster, &order, OLD)?;
    expect_level(&mut cluster, OLD, "all nodes have returned to the old version")?;

    let old_worker = NodeId(NODES);
    let order: Vec<NodeId> =
        cluster.shuffled_nodes().into_iter().filter(|node| *node != old_worker).collect();
    install(&mut cluster, &order, NEXT)?;
    cluster.repair()?;
    if cluster.world.random.one_in(2) {
        finish(&mut cluster);
    } else {
        cluster.skip_time(LONG_TIME);
    }
    expect_level(&mut cluster, NEXT, "the upgrade is finished")?;
    if !cluster.create_service(true) {
        return Err("the new field was rejected after the upgrade".into());
    }
    run_with_faults(&mut cluster, 30)?;
    expect_level(&mut cluster, NEXT, "the level never falls")?;

    let tables = cluster.tables();
    let uses_field = |task: &&std::sync::Arc<model::object::Task>| {
        tables.services.get(task.service).is_some_and(|service| service.spec().task.trial)
    };
    let nodes: Vec<NodeId> = tables.tasks.iter().filter(uses_field).filter_map(|task| task.node).collect();
    if tables.trial_records.is_empty() || nodes.is_empty() || nodes.contains(&old_worker) {
        return Err(format!(
            "{} new objects, and tasks with the new field on {nodes:?}",
            tables.trial_records.len()
        ));
    }
    cluster.stop(NodeId(1));
    cluster
        .start(NodeId(1), OLD)
        .err()
        .map(drop)
        .ok_or("the old version has accepted the upgraded state".into())
}

/// Restarts these nodes with another version, one after the other, with faults in between.
fn install(cluster: &mut VersionedCluster, nodes: &[NodeId], version: FeatureLevel) -> Result<(), String> {
    for node in nodes {
        cluster.stop(*node);
        run_with_faults(cluster, 1)?;
        cluster.start(*node, version)?;
        run_with_faults(cluster, 3)?;
    }
    Ok(())
}

fn run_with_faults(cluster: &mut VersionedCluster, steps: usize) -> Result<(), String> {
    for _ in 0..steps {
        let node = cluster.shuffled_nodes()[0];
        match cluster.world.random.below(8) {
            0 => cluster.stop(node),
            1 | 2 => cluster.start(node, cluster.version(node))?,
            3 => cluster.lose_leader(),
            4 => cluster.compact(),
            kind => drop(cluster.create_service(kind == 5)),
        }
        let ticks = 1 + cluster.world.random.below(8);
        cluster.run(ticks)?;
    }
    Ok(())
}

/// Requests the next level without the checks of the API, so that only the store can reject it.
fn finish(cluster: &mut VersionedCluster) {
    let change = raise(cluster.tables().cluster().expect("the cluster exists"), NEXT);
    cluster.propose(vec![change]);
}

fn expect_level(cluster: &mut VersionedCluster, level: FeatureLevel, why: &str) -> Result<(), String> {
    cluster.repair()?;
    cluster.check_states()?;
    let found = cluster.tables().level();
    if found == level { Ok(()) } else { Err(format!("the cluster has level {found}, although {why}")) }
}
