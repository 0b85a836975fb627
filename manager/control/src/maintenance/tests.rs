//! Tests of the rules about managers, data and phases. The scenarios `node-age-*` cover the rules about tasks.

use std::sync::Arc;
use std::time::Duration;

use model::object::data_stamp::DataStamp;
use model::object::maintenance::{Maintenance, MaintenanceAction, MaintenancePhase, NodeReplacement};
use model::object::volume_job::{VolumeJob, VolumeJobKind, VolumeJobPhase};
use model::object::{
    LocalData, MaintenanceId, Node, NodeAvailability, NodeId, NodeRole, VolumeCopy, VolumeCopyId, VolumeJobId,
};
use model::policy::backup::BackupMode;
use model::policy::node_age::{MAX_AGE_LABEL, REPLACE_PROGRAM_LABEL};
use model::random::SeededRandom;

use super::overdue::check_each;
use super::procedure::NodeTurn;
use super::replacement::{check_call_of, select};
use super::safety::{MaintenanceView, NodeObstacle};
use crate::problems::testing::{NOW, TestView, ago};

/// Returns a cluster of four overdue nodes. Each of the `facts` is a word with the number of a node.
fn cluster(managers: u128, facts: &str) -> TestView {
    let mut view = TestView::new(managers, 4 - managers);
    let labels = [(MAX_AGE_LABEL.into(), "1h".into()), (REPLACE_PROGRAM_LABEL.into(), "/replace".into())];
    view.cluster(|cluster| cluster.spec.labels = labels.into());
    for (word, id) in facts.split_whitespace().map(|fact| fact.split_once(':').unwrap()) {
        let id = id.parse().unwrap();
        match word {
            "unreachable" => view.unreachable.push(id),
            "down" => _ = view.fail(id, NOW),
            "removed" => _ = view.tables.set::<Node>(NodeId(id), None),
            "entry" => {
                _ = view.cluster(|cluster| {
                    cluster.entry.program = Some("/entry".into());
                    cluster.entry.holder = Some(NodeId(id));
                })
            }
            "backup" => {
                let kind =
                    VolumeJobKind::Backup { target: "s3".into(), mode: BackupMode::Stop, is_scheduled: true };
                let copy = VolumeCopy::new(VolumeCopyId(id), LocalData::Volume("db".into()), NodeId(id));
                let job = VolumeJob {
                    id: VolumeJobId(1),
                    meta: Default::default(),
                    copies: vec![copy.id],
                    kind,
                    target: copy.node,
                    phase: VolumeJobPhase::Copying,
                    since: NOW,
                    attempts: 1,
                    sent_bytes: 0,
                    total_bytes: 0,
                    generation: 0,
                    output: String::new(),
                    undoes: None,
                };
                view.tables.set(copy.id, Some(Arc::new(VolumeCopy { job: Some(job.id), ..copy })));
                view.tables.set(job.id, Some(Arc::new(job)));
            }
            "data" | "standby" => {
                let copy = VolumeCopy::new(VolumeCopyId(id), LocalData::Volume("db".into()), NodeId(id));
                view.tables
                    .set(copy.id, Some(Arc::new(VolumeCopy { is_outdated: word == "standby", ..copy })));
            }
            _ => _ = view.node(id, |node| change_node(node, word)),
        }
    }
    view
}

fn change_node(node: &mut Node, word: &str) {
    let description = node.description.as_mut().unwrap();
    match word {
        "lags" => node.status.log_behind_since = Some(NOW),
        "demoted" => node.spec.role = NodeRole::Worker,
        "target" => node.spec.labels = [("swarm.entry.target".into(), "a".into())].into(),
        "restored" => node.status.has_unknown_volumes = true,
        "new" => node.meta.created_at = NOW,
        "named-n1" => description.hostname = "n1".into(),
        "stamp" => _ = description.inventory.volumes.insert("db".into(), DataStamp::new(1, 1)),
        availability => node.spec.availability = availability.parse().unwrap(),
    }
}

fn with_view<T>(test: &TestView, read: impl FnOnce(&MaintenanceView<'_>) -> T) -> T {
    read(&MaintenanceView {
        tables: &test.tables,
        now: NOW,
        is_voting: &|node| !test.unreachable.contains(&node.0),
    })
}

#[test]
fn node_stays_if_the_quorum_or_data_depends_on_it() {
    use NodeObstacle::*;
    let data = || Err(Data(LocalData::Volume("db".into())));
    #[rustfmt::skip]
    let cases = [ // managers, facts, node, expected result
        (3, "",                           1, Ok(())),
        (2, "",                           1, Err(Quorum)),
        (1, "",                           1, Err(Quorum)),
        (1, "",                           4, Ok(())),
        (3, "unreachable:2",              1, Err(ManagerNotReady("n2".into()))),
        (3, "lags:2",                     1, Err(ManagerNotReady("n2".into()))),
        (3, "demoted:2",                  1, Err(ManagerNotReady("n2".into()))),
        (3, "down:4",                     1, Err(NodeNotReady("n4".into()))),
        (3, "down:4 drain:4",             1, Ok(())),
        (1, "pause:4",                    4, Err(Availability(NodeAvailability::Pause))),
        (1, "data:4 standby:3",           4, data()),
        (1, "data:4 standby:3",           3, Ok(())),
        (1, "data:4 standby:3 removed:4", 3, data()),
        (1, "backup:4",                   3, Ok(())),
        (1, "stamp:4",                    4, data()),
        (1, "entry:4 target:4",           4, Err(LastEntry)),
        (1, "entry:4 target:4 target:3",  4, Err(Entry)), // the program has not published the targets
        (1, "entry:4",                    4, Ok(())),
        (1, "restored:4",                 4, Err(UnknownData)),
    ];
    for (managers, facts, node, expected) in cases {
        let result = with_view(&cluster(managers, facts), |view| {
            check_each(view, vec![view.tables.nodes.get(NodeId(node)).unwrap()]).next().unwrap().1
        });
        assert_eq!(result, expected, "{managers} managers, {facts}, n{node}");
    }
}

fn replacement_of_n1(phase: MaintenancePhase, age: u64) -> Maintenance {
    let node = NodeReplacement {
        name: "n1".into(),
        address: "10.0.0.1".into(),
        role: NodeRole::Manager,
        started_at: ago(age),
    };
    Maintenance {
        phase,
        ..Maintenance::new(MaintenanceId(1), MaintenanceAction::Replace(node), vec![NodeId(1)])
    }
}

#[test]
fn next_phase_of_a_replacement_follows_from_the_stored_phase() {
    use MaintenancePhase::*;
    const CALL: &str = "the program has not ended";
    let undone = Failed { at: NOW };
    let failed = |age| ActionFailed { at: ago(age) };
    #[rustfmt::skip]
    let cases = [ // phase of n1, seconds since its drain began, facts, next phase, start of the obstacle
        (Checking,    0,    "",                         Draining,   ""),
        (Draining,    10,   "drain:1",                  Stopping,   ""),
        (Draining,    10,   "drain:1 down:4",           Draining,   "node n4 is not ready"),
        (Draining,    3600, "drain:1 down:4",           undone,     "node n4 is not ready"),
        (Draining,    10,   "drain:1 data:1",           undone,     "it has the data of the volume db"),
        (Draining,    10,   "removed:1",                Cancelled,  ""),
        (Draining,    100,  "drain:1 entry:1",          Draining,   "no other node can take over the entry"),
        (Draining,    100,  "drain:1 entry:4 drain:4",  Draining,   "the entry is moving"),
        (Draining,    10,   "drain:1 entry:2",          Draining,   "load balancers and DNS caches"),
        (Draining,    100,  "drain:1 entry:2",          Stopping,   ""),
        (Checking,    0,    "pause:1",                  Cancelled,  ""),
        (Stopping,    10,   "drain:1 removed:2",        Stopping,   "the managers would lose their quorum"),
        (Stopping,    10,   "drain:1",                  Acting,     ""),
        (Acting,      10,   "drain:1",                  Acting,     CALL),
        (Acting,      10,   "drain:1 down:1",           Acting,     CALL),
        (Acting,      10,   "removed:1",                Acting,     CALL),
        (Acting,      10,   "drain:1 unreachable:2",    Acting,     "manager n2"),
        (Acting,      10,   "drain:1 removed:2",        Acting,     "the managers would lose their quorum"),
        (Acting,      10,   "active:1",                 Cancelled,  ""),
        (Acting,      10,   "drain:1 new:4 named-n1:4", Recovering, ""),
        (failed(10),  4000, "drain:1",                  failed(10), ""),
        (failed(600), 4000, "drain:1",                  Acting,     ""),
        (Recovering,  10,   "drain:1 new:3",            Recovering, "the program has not removed"),
        (Recovering,  10,   "removed:1 new:4",          Recovering, "no new manager"),
        (Recovering,  10,   "removed:1 new:3",          Finished,   ""),
    ];
    for (phase, age, facts, expected, obstacle) in cases {
        let maintenance = &replacement_of_n1(phase, age);
        with_view(&cluster(3, facts), |view| {
            let waited = Duration::from_secs(age);
            let turn = NodeTurn { view, maintenance, id: NodeId(1), waited, entry_settled_for: waited };
            let next = turn.advance(maintenance.replacement().unwrap());
            assert!(
                next.phase == expected && next.obstacle.starts_with(obstacle),
                "{phase:?}, {facts}: {next:?}"
            );
            if [phase, expected] == [Acting; 2] {
                assert_eq!(check_call_of(&turn).is_ok(), obstacle == CALL, "{facts}");
            }
        });
    }
}

#[test]
fn another_node_is_replaced_an_hour_after_a_failed_drain() {
    for (age, expected) in [(10, None), (3600, Some(NodeId(2)))] {
        let mut test = cluster(3, "");
        let last = replacement_of_n1(MaintenancePhase::Failed { at: ago(age) }, 4000);
        test.tables.set(last.id, Some(Arc::new(last)));
        assert_eq!(
            with_view(&test, |view| select(view, &mut SeededRandom::new(1, "IDs"))?.current()),
            expected
        );
    }
}

#[test]
fn daemon_may_restart_unless_a_manager_is_missing_or_a_replacement_progresses() {
    use MaintenancePhase::*;
    #[rustfmt::skip]
    let cases = [ // phase of the replacement of n1, facts, whether n3 may restart
        (Finished, "lags:2",         true),
        (Finished, "unreachable:2",  false),
        (Acting,   "drain:1",        false),
        (Acting,   "drain:1 down:4", true),
    ];
    for (phase, facts, expected) in cases {
        let mut test = cluster(3, facts);
        test.tables.set(MaintenanceId(1), Some(Arc::new(replacement_of_n1(phase, 10))));
        let result =
            with_view(&test, |view| view.check_daemon_restart(view.tables.nodes.get(NodeId(3)).unwrap()));
        assert_eq!(result.is_ok(), expected, "{phase:?} {facts}");
    }
}
