//! Tests of `cluster`: each rule with a healthy cluster and with the smallest cluster that breaks it.

use model::object::node::NodeProblemKind;
use model::object::{NodeAvailability, NodeState};

use super::super::find;
use super::super::testing::{TestView, ago};
use super::*;

const DAY_S: u64 = 24 * 3600;

#[test]
fn healthy_clusters_have_no_problem() {
    for (managers, workers) in [(1, 0), (1, 5), (3, 0), (4, 2), (5, 1)] {
        assert_eq!(TestView::new(managers, workers).problems(problems), [], "{managers} {workers}");
    }
}

#[test]
fn lost_quorum_is_reported_at_once_and_a_missing_leader_after_the_longest_election() {
    let mut view = TestView::new(3, 0);
    view.unreachable = vec![2, 3];
    view.raft.no_leader_since = ago(1).to_rfc3339();
    let lost = [("managers".to_owned(), "No leader: 1 of 3 managers can be reached".to_owned(), 1)];
    assert_eq!(view.summaries(problems), lost);

    // The leader has received no answer, but gossip has not detected the failure yet.
    view.unreachable = Vec::new();
    for silent in [1, 2] {
        view.raft.members[silent].heard_ms_ago = Some(1_000);
    }
    assert_eq!(view.summaries(problems), lost);
    view.raft.members[1].heard_ms_ago = Some(50);
    for (age_s, expected) in [(9, None), (11, Some("no-leader"))] {
        view.raft.no_leader_since = ago(age_s).to_rfc3339();
        view.raft.members[2].heard_ms_ago = Some(age_s * 1_000);
        let kinds: Vec<_> = view.problems(problems).into_iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, Vec::from_iter(expected));
    }
}

#[test]
fn recovery_from_a_lost_quorum_precedes_newer_problems() {
    let mut view = TestView::new(3, 0);
    view.unreachable = vec![2, 3];
    view.raft.no_leader_since = ago(10).to_rfc3339();
    view.fail(2, ago(5));
    let problems = view.problems(find);
    let kinds: Vec<&str> = problems.iter().map(|problem| &*problem.kind).collect();
    assert_eq!(kinds, ["quorum-lost", "node-down"]);
    assert!(problems[0].effect.ends_with("check the network: n2, n3."), "{}", problems[0].effect);
    assert!(!problems[1].effect.contains("swarm node demote"), "this command requires a quorum");
}

#[test]
fn failure_that_leaves_no_spare_manager_is_reported() {
    #[rustfmt::skip]
    let cases = [ // managers, ages of their failures, expected problem with its age
        (1, vec![],        None),
        (3, vec![40],      Some(("1 of 3 managers have failed", 40))),
        (4, vec![40],      Some(("1 of 4 managers have failed", 40))),
        (5, vec![40],      None),
        (5, vec![40, 90],  Some(("2 of 5 managers have failed", 40))), // one failure was tolerated
        (2, vec![],        Some(("2 managers are less reliable than 1: both must work", DAY_S))),
    ];
    for (managers, failures, expected) in cases {
        let mut view = TestView::new(managers, 1);
        for (id, age_s) in (1..).zip(&failures) {
            view.fail(id, ago(*age_s));
        }
        let expected = expected.map(|(text, age_s)| ("managers".to_owned(), text.to_owned(), age_s));
        assert_eq!(view.summaries(problems), Vec::from_iter(expected), "{managers} {failures:?}");
    }
}

#[test]
fn stopped_manager_on_a_ready_node_has_failed_but_a_restart_is_no_problem() {
    let mut view = TestView::new(3, 0);
    view.node(2, |node| (node.status.state, node.status.since) = (NodeState::Disconnected, ago(3)));
    assert_eq!(view.problems(problems), []);
    view.node(2, |node| {
        node.status.state = NodeState::Ready;
        node.status.problems_since.insert(NodeProblemKind::Manager, ago(7));
    });
    assert_eq!(view.summaries(problems), [("managers".into(), "1 of 3 managers have failed".into(), 7)]);
}

#[test]
fn second_manager_is_no_problem_while_more_may_follow() {
    let mut view = TestView::new(2, 1);
    view.cluster(|cluster| cluster.managers_changed_at = ago(599));
    assert_eq!(view.problems(problems), []);
    view.cluster(|cluster| cluster.managers_changed_at = ago(601));
    let line = |view: &TestView| view.problems(problems)[0].command.line.clone();
    assert_eq!(line(&view), "swarm node promote n3");
    view.fail(3, ago(5));
    assert_eq!(line(&view), "swarm join-token manager");
}

#[test]
fn versions_are_mixed_since_the_second_one_appeared() {
    let mut view = TestView::new(3, 2);
    let mut run = |id: u128, version: &str, age_s: u64| {
        view.node(id, |node| {
            node.description.as_mut().unwrap().swarm_version = version.into();
            node.status.version_since = ago(age_s);
        });
        view.summaries(problems)
    };
    let expected = |versions: &str, age_s| {
        [("nodes".to_owned(), format!("Nodes run different versions of Swarm: {versions}"), age_s)]
    };
    assert_eq!(run(2, "1.3.0", 500), expected("1.3.0 on n2, 1.2.0 on 4 nodes", 500));
    assert_eq!(run(3, "1.3.0", 400), expected("1.3.0 on 2 nodes, 1.2.0 on 3 nodes", 500));
    run(1, "1.3.0", 300);
    assert_eq!(run(4, "1.3.0", 200), expected("1.2.0 on n5, 1.3.0 on 4 nodes", 500));
    assert_eq!(run(5, "1.3.0", 100), []);
    assert_eq!(run(5, "1.2.0", 50).len(), 1);
    view.fail(5, ago(10)).node(5, |node| node.spec.availability = NodeAvailability::Drain);
    assert_eq!(view.problems(problems), [], "a node that is down has no version");
}

#[test]
fn root_ca_is_a_problem_in_its_last_ninety_days() {
    let mut view = TestView::new(1, 0);
    let until = valid_until(&view.tables.cluster().unwrap().authority.certificate_pem).unwrap();
    let day = std::time::Duration::from_secs(DAY_S);
    let before = |days: u64| Timestamp(until.0 - (day * days as u32).as_nanos() as u64);
    #[rustfmt::skip]
    let cases = [ // time, expected problem with its age in days
        (before(91),          None),
        (before(89),          Some(("The root CA expires in 89 days", 1))),
        (until.plus(2 * day), Some(("The root CA has expired", 92))),
    ];
    for (now, expected) in cases {
        view.now = now;
        let found = view.summaries(problems).into_iter().map(|(_, text, age_s)| (text, age_s / DAY_S));
        let expected = expected.map(|(text, days)| (text.to_owned(), days));
        assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(expected));
    }
}
