//! Tests of the messages that problems and deployments cause.

use std::sync::Arc;
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemCommand, ProblemObject, ProblemSeverity};
use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::notification::{NotificationFormat, NotificationTarget};
use model::object::ports::PortProtocol;
use model::object::sensitive::Sensitive;
use model::object::service::{UpdateState, UpdateStatus};
use model::object::{ClusterId, NodeId, NotificationTargetId, Service, ServiceId, ServiceSpec};
use model::time::Monotonic;

use super::queue::{NotificationView, enqueue};
use super::quorum::{QuorumAlarm, QuorumView};
use super::watch::ProblemWatch;
use super::*;
use crate::problems::testing::{NOW, TestView, ago};

fn problem(kind: &str, object: &str, id: u128) -> Problem {
    Problem {
        kind: kind.into(),
        severity: ProblemSeverity::Error,
        object: ProblemObject { kind: object.into(), id: NodeId(id).to_string(), name: format!("x{id}") },
        summary: "It does not work".into(),
        command: ProblemCommand { label: "Inspect".into(), line: "swarm doctor".into() },
        output: "password".into(),
        ..Problem::default()
    }
}

fn target() -> NotificationTarget {
    let url = Sensitive::new("http://receiver".into());
    NotificationTarget::new(NotificationTargetId(9_999), "team".into(), url, NotificationFormat::Json)
}

/// Observes the problems every 5 s for five minutes, and returns the time and title of each message. A new leader begins at
/// each of the times in `new_leaders`.
fn titles(view: &TestView, new_leaders: &[u64], problems: impl Fn(u64) -> Vec<Problem>) -> Vec<String> {
    let (mut watch, mut target, mut titles) = (ProblemWatch::default(), target(), Vec::new());
    for second in (0..300).step_by(5) {
        if new_leaders.contains(&second) {
            watch = ProblemWatch::default();
        }
        let now = Monotonic(Duration::from_secs(second));
        let problems = watch.observe(problems(second), now).then_some(&watch);
        let view = NotificationView { tables: &view.tables, problems, notices: &[], now, wall: NOW };
        enqueue(&mut target, &view, String::new());
        titles.extend(target.queue.drain(..).map(|message| format!("{second}: {}", message.title)));
    }
    titles
}

#[test]
fn problem_is_sent_once_when_it_begins_and_once_when_it_ends() {
    type Exists = fn(u64) -> bool;
    #[rustfmt::skip]
    let cases: [(Exists, &[u64], &[&str]); 7] = [ // when the problem exists, new leaders, messages
        (|at| (20..100).contains(&at),                  &[],            &["35: Error: service x7", "115: Resolved: service x7"]),
        (|at| (20..100).contains(&at),                  &[30, 60, 105], &["45: Error: service x7", "120: Resolved: service x7"]),
        (|at| (20..30).contains(&at),                   &[],            &[]),
        (|at| at >= 20 && at != 100,                    &[],            &["35: Error: service x7"]),
        (|at| at >= 20 && at != 100,                    &[100],         &["35: Error: service x7"]),
        (|at| (20..200).contains(&at) && at % 10 == 0,  &[],            &["80: Error: service x7", "210: Resolved: service x7"]),
        (|at| (20..200).contains(&at) && at % 10 == 0 && at != 80, &[], &["80: Error: service x7", "210: Resolved: service x7"]),
    ];
    for (number, (exists, new_leaders, expected)) in cases.into_iter().enumerate() {
        let problems = |at| exists(at).then(|| problem("crash-loop", "service", 7)).into_iter().collect();
        assert_eq!(titles(&TestView::new(1, 0), new_leaders, problems), expected, "case {number}");
    }
}

#[test]
fn lost_node_with_many_services_causes_one_message() {
    let problems = |at| {
        let pending =
            (100..150).filter(|_| (35..105).contains(&at)).map(|id| problem("task-pending", "service", id));
        pending.chain((20..100).contains(&at).then(|| problem("node-down", "node", 2))).collect()
    };
    let expected = ["50: Error: node x2, and 50 more", "120: Resolved: node x2, and 50 more"];
    assert_eq!(titles(&TestView::new(1, 1), &[], problems), expected);
}

#[test]
fn each_blocked_port_of_a_node_causes_a_message() {
    let problems = |at| {
        let mut view = TestView::new(1, 1);
        let ports = [8085, 80].into_iter().take(if at < 100 { 1 } else { 2 });
        let closed = ports.map(|port| NodeProblem {
            kind: NodeProblemKind::ClosedPort(PortProtocol::Tcp, port),
            text: "blocked".into(),
        });
        view.node(2, |node| node.description.as_mut().unwrap().problems = closed.collect());
        view.problems(crate::nodes::problems::problems)
    };
    assert_eq!(
        titles(&TestView::new(1, 1), &[], problems),
        ["15: Warning: node n2", "115: Warning: node n2"]
    );
}

#[test]
fn problem_of_a_node_does_not_end_with_the_failure_of_the_node() {
    let problems = |at| (at < 100).then(|| problem("disk-nearly-full", "node", 2)).into_iter().collect();
    assert_eq!(titles(TestView::new(1, 1).fail(2, NOW), &[], problems), ["15: Error: node x2"]);
}

#[test]
fn update_is_announced_once_and_only_to_targets_that_existed() {
    let mut view = TestView::new(1, 0);
    let mut service =
        Service::new(ServiceId(1), ServiceSpec { name: "web".into(), ..Default::default() }, ago(90));
    service.update = Some(UpdateStatus::new(UpdateState::Completed, "", ago(60)));
    view.tables.set(service.id, Some(Arc::new(service)));
    for (with_deployments, age, expected) in [(true, 80, 1), (true, 30, 0), (false, 80, 0)] {
        let mut target = NotificationTarget { with_deployments, ..target() };
        target.meta.created_at = ago(age);
        view.tables.set(target.id, Some(Arc::new(target.clone())));
        let notices = notices::find(&view.tables);
        let now = Monotonic::default();
        let view =
            NotificationView { tables: &view.tables, problems: None, notices: &notices, now, wall: NOW };
        enqueue(&mut target, &view, "1".into());
        enqueue(&mut target, &view, "2".into());
        assert_eq!(target.queue.len(), expected, "{with_deployments} {age}");
    }
}

#[test]
fn one_manager_reports_a_lost_quorum_and_its_end() {
    let (cluster, target) = (TestView::new(5, 0), target());
    let lost =
        |seconds| [Problem { since: ago(seconds).to_rfc3339(), ..problem("quorum-lost", "cluster", 1) }];
    let is_reachable = |node: NodeId| node.0 >= 4;
    let view = |me, has_leader| QuorumView {
        tables: &cluster.tables,
        me: NodeId(me),
        has_leader,
        is_reachable: &is_reachable,
        now: NOW,
    };
    assert_eq!(QuorumAlarm::raise(&view(4, false), &lost(5)), None);
    assert_eq!(QuorumAlarm::raise(&view(5, false), &lost(20)), None);
    let mut alarm = QuorumAlarm::raise(&view(4, false), &lost(20)).unwrap();
    let due = |alarm: &QuorumAlarm| {
        [false, true].map(|has_leader| alarm.due(&view(4, has_leader), &target).map(|message| message.title))
    };
    assert_eq!(due(&alarm), [Some("Error: cluster x1".into()), None]);
    alarm.delivered(target.id);
    assert_eq!(due(&alarm), [None, Some("Resolved: cluster x1".into())]);
    alarm.delivered(target.id);
    assert!(alarm.is_over(&view(4, true)));
}

#[test]
fn texts_are_short_and_contain_no_output_or_mentions() {
    let mut hostile = problem("crash-loop", "service", 1);
    hostile.summary = format!("<!channel> @everyone [a](http://b) {}", "ä".repeat(1_000));
    hostile.object.name = "ä".repeat(1_000);
    let message = message("1".into(), NOW, vec![begun(&hostile); 50]).unwrap();
    for format in NotificationFormat::ALL {
        let content = text::content(format, ClusterId(1), &message);
        assert!(!content.body.contains("password"), "{format}");
        assert!(content.headers.iter().all(|(_, value)| value.is_ascii()), "{format}");
        assert!(format == NotificationFormat::Json || content.body.len() < 2_000, "{format}");
    }
    let chat = text::content(NotificationFormat::Slack, ClusterId(1), &message).body;
    assert!(["<!", "@everyone", "]("].iter().all(|text| !chat.contains(text)), "{chat}");
    assert!(chat.contains("Next: `swarm doctor`") && chat.contains("49 more. "), "{chat}");
}
