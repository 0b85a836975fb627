//! Tests of the rules about managers, data and phases. The scenarios `node-age-*` cover the rules about tasks.

use std::sync::Arc;

use model::object::data_stamp::DataStamp;
use model::object::node_replacement::{NodeReplacement, ReplacementPhase};
use model::object::{LocalData, Node, NodeAvailability, NodeId, NodeRole, VolumeCopy, VolumeCopyId};
use model::policy::node_age::{MAX_AGE_LABEL, REPLACE_PROGRAM_LABEL};

use super::overdue::check_each;
use super::replacement::{ReplacementStep, next_step};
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
        (1, "stamp:4",                    4, data()),
        (1, "restored:4",                 4, Err(UnknownData)),
    ];
    for (managers, facts, node, expected) in cases {
        let result = with_view(&cluster(managers, facts), |view| {
            check_each(view, vec![view.tables.nodes.get(NodeId(node)).unwrap()]).next().unwrap().1
        });
        assert_eq!(result, expected, "{managers} managers, {facts}, n{node}");
    }
}

#[test]
fn next_step_follows_from_the_stored_phase() {
    use ReplacementPhase::*;
    use ReplacementStep::*;
    let of = |id, address: &str, started_at, phase| NodeReplacement {
        node: NodeId(id),
        name: format!("n{id}"),
        address: address.into(),
        role: NodeRole::Manager,
        started_at,
        phase,
    };
    let undone = |age, reason: &str| DrainFailed { at: ago(age), reason: reason.into() };
    let failed = |age| CallFailed { at: ago(age), reason: String::new() };
    #[rustfmt::skip]
    let cases = [ // phase of n1, seconds since its drain began, facts, expected step
        (Draining,         10,   "drain:1",                  Some(Enter(Calling))),
        (Draining,         10,   "drain:1 down:4",           None),
        (Draining,         3600, "drain:1 down:4",           Some(Enter(undone(0, "node n4 is not ready")))),
        (Draining,         10,   "drain:1 data:1",           Some(Enter(undone(0, "it has the data of the volume db")))),
        (Draining,         10,   "removed:1",                Some(Cancel)),
        (undone(10, ""),   4000, "",                         None),
        (undone(3600, ""), 4000, "",                         Some(Begin(of(2, "", NOW, Draining)))),
        (Calling,          10,   "drain:1",                  Some(Call)),
        (Calling,          10,   "drain:1 down:1",           Some(Call)),
        (Calling,          10,   "removed:1",                Some(Call)),
        (Calling,          10,   "drain:1 unreachable:2",    None),
        (Calling,          10,   "drain:1 removed:2",        None),
        (Calling,          10,   "active:1",                 Some(Cancel)),
        (Calling,          10,   "drain:1 new:4 named-n1:4", Some(Enter(Called))),
        (failed(10),       4000, "drain:1",                  None),
        (failed(600),      4000, "drain:1",                  Some(Enter(Calling))),
        (Called,           10,   "drain:1 new:3",            None),
        (Called,           10,   "removed:1 new:4",          None), // a worker does not replace a manager
        (Called,           10,   "removed:1 new:3",          Some(Finish)),
    ];
    for (phase, age, facts, expected) in cases {
        let mut view = cluster(3, facts);
        view.cluster(|cluster| cluster.node_replacement = Some(of(1, "10.0.0.1", ago(age), phase.clone())));
        assert_eq!(with_view(&view, next_step), expected, "{phase:?}, {facts}");
    }
}
