//! Runs the topic in virtual time. The expected problems come from the doubts alone, without any rule that explains a cause.

use std::sync::Arc;
use std::time::Duration;

use model::engine_api::problem::Problem;
use model::object::backup_name::BackupName;
use model::object::backup_target::{BackupLocation, BackupTarget};
use model::object::task_error::{TaskCause, TaskError};
use model::object::*;
use model::peer::Peer;
use model::random::SeededRandom;
use model::wire::evidence::{NodeEvidence, PathFault, PortRefusal, RefusalKind, RequestCount, TaskSymptom};
use model::wire::load::LoadReport;
use store::ClusterStore;

use super::requests::RouteRequests;
use super::topic::EvidenceControl;
use super::*;
use crate::load::LeaderLoad;
use crate::problems::testing::{NOW, TestView, ago};
use crate::problems::{find, known};
use crate::topic::{ControlEffect, ControlEvent, ControlView, EffectEvent, TermStart, Topic};

/// Two nodes, and the service `web`, whose tasks are on the first node.
struct Scene {
    view: TestView,
    evidence: NodeEvidence,
    examined: Vec<TaskId>,
    reporting: Vec<NodeId>,
    backups: Option<Vec<BackupName>>,
}

impl Scene {
    /// Each word of `tasks` describes the task of one slot.
    fn new(replicas: u64, tasks: &str) -> Self {
        let mut scene = Self {
            view: TestView::new(1, 1),
            evidence: NodeEvidence::default(),
            examined: Vec::new(),
            reporting: vec![NodeId(1), NodeId(2)],
            backups: None,
        };
        let spec = ServiceSpec {
            name: "web".into(),
            mode: ServiceMode::Replicated { replicas },
            ..ServiceSpec::default()
        };
        scene.view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, NOW))));
        for (slot, word) in (1_u64..).zip(tasks.split_whitespace()) {
            let mut task =
                Task::new(TaskId(slot.into()), ServiceId(1), TaskSlot::Number(slot), 1, TaskState::Running);
            task.node = Some(NodeId(1));
            task.meta.created_at = NOW;
            task.status.applied_at = NOW;
            task.status.state = word.parse().unwrap_or(TaskState::Running);
            let NodeEvidence { symptoms, refusals, .. } = &mut scene.evidence;
            let refusal = |kind| PortRefusal { kind, port: 80 };
            scene.examined.extend((word != "unreported").then_some(task.id));
            match word {
                "paused" => _ = symptoms.insert(task.id, TaskSymptom::Paused),
                "closed" => _ = symptoms.insert(task.id, TaskSymptom::PortClosed(80)),
                "unopened" => _ = symptoms.insert(task.id, TaskSymptom::PortUnopened(80)),
                "lost" => _ = refusals.insert(task.id, refusal(RefusalKind::LostPort)),
                "deaf" => _ = refusals.insert(task.id, refusal(RefusalKind::NoPorts)),
                "misdialed" => _ = refusals.insert(task.id, refusal(RefusalKind::WrongPort)),
                "awaited" => {
                    symptoms.insert(task.id, TaskSymptom::PortUnopened(80));
                    refusals.insert(task.id, refusal(RefusalKind::NoPorts));
                }
                "pending" => task.status.error = TaskError::new(TaskCause::Other, "an unknown cause"),
                "ready" => task.restarts = Some(Box::default()),
                "shutdown" | "complete" | "failed" => task.desired = TaskState::Shutdown,
                _ => {}
            }
            task.status.ready = task.status.state == TaskState::Running;
            scene.view.tables.set(task.id, Some(Arc::new(task)));
        }
        scene
    }

    /// Runs a new leader for some seconds. Returns the object and the kind of each problem.
    fn lead(&mut self, seconds: u64) -> String {
        self.lead_with(seconds, |_, _| {})
    }

    /// Like `lead`. In each second, `change` can modify what the first node reports.
    fn lead_with(&mut self, seconds: u64, change: impl Fn(u64, &mut NodeEvidence)) -> String {
        let me = Peer { node: NodeId(1), addr: ([10, 0, 0, 1], 2377).into() };
        let tables = &mut self.view.tables;
        let mut topic =
            EvidenceControl::start(&TermStart { me, tables, now: Monotonic::default(), tasks_max: 1 });
        let store = ClusterStore::new();
        let load = LeaderLoad::default();
        let mut random = SeededRandom::new(self.view.now.0, "IDs");
        for now in (0..=seconds).map(|second| Monotonic(Duration::from_secs(second))) {
            self.view.now = self.view.now.plus(Duration::from_secs(1));
            change(now.0.as_secs(), &mut self.evidence);
            for node in &self.reporting {
                let evidence = if *node == me.node { self.evidence.clone() } else { NodeEvidence::default() };
                let tasks = self.examined.iter().map(|task| (*task, Default::default())).collect();
                load.record(*node, LoadReport { tasks, evidence, ..LoadReport::default() }, tables, now);
            }
            let view = ControlView { load: load.clone(), ..ControlView::new(&store, now, self.view.now) };
            while topic.next_at(now, view.wall).is_some_and(|at| at <= now) {
                let decision = topic.decide(tables, &view, &mut random);
                decision.proposals.iter().flatten().for_each(|change| change.preview(tables));
                for effect in decision.effects {
                    let event = match effect {
                        ControlEffect::CompareEvidence(seen) => {
                            EffectEvent::EvidenceCompared(compare(tables, &seen))
                        }
                        ControlEffect::ListBackups { target, .. } => EffectEvent::BackupsListed {
                            target,
                            listing: TargetListing::new(view.wall, self.backups.clone()).into(),
                        },
                        other => panic!("unexpected effect {other:?}"),
                    };
                    topic.record_event(&ControlEvent::Effect(event), now);
                }
            }
        }
        let found = problems::unexplained(tables, &[]);
        assert!(found.iter().all(|problem| !problem.command.line.is_empty()));
        found
            .iter()
            .map(|problem| format!("{}/{}", problem.object.name, problem.kind))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

#[test]
fn service_without_confirmed_tasks_is_named_within_a_minute() {
    const MISSING: &str = "web/tasks-missing";
    #[rustfmt::skip]
    let cases = [ // replicas, tasks, seconds, problems
        (1, "running",            900, ""),
        (0, "shutdown",           900, ""),
        (1, "complete",           900, ""),
        (1, "preparing",          500, ""),
        (2, "running unopened",   500, ""),
        (2, "running starting",   500, ""),
        (1, "shutdown starting",  30,  ""),
        (1, "paused",             30,  ""),
        (2, "running misdialed",  900, ""),
        (2, "running deaf",       900, ""),
        (1, "preparing",          700, MISSING),
        (1, "",                   60,  MISSING),
        (1, "shutdown",           45,  MISSING),
        (1, "shutdown starting",  60,  MISSING),
        (1, "pending",            60,  MISSING),
        (2, "running ready",      60,  MISSING),
        (2, "running failed",     60,  MISSING),
        (2, "running paused",     60,  "web/task-paused"),
        (2, "closed starting",    60,  "web/task-not-listening"),
        (1, "shutdown unopened",  60,  "web/task-not-listening"),
        (1, "unopened",           60,  "web/slow-start"),
        (1, "unopened",           700, "web/task-not-listening"),
        (1, "awaited",            60,  "web/task-not-listening"),
        (2, "paused paused",      60,  "web/task-paused"),
        (2, "running unreported", 60,  "web/task-unconfirmed"),
        (2, "running lost",       60,  "web/connections-refused"),
        (2, "deaf deaf",          60,  "web/connections-refused"),
        (1, "misdialed",          60,  "web/wrong-port"),
    ];
    for (replicas, tasks, seconds, expected) in cases {
        assert_eq!(Scene::new(replicas, tasks).lead(seconds), expected, "{tasks} after {seconds} s");
    }
}

#[test]
fn waits_for_a_task_and_for_its_refusals_do_not_add_up() {
    let refusal = PortRefusal { kind: RefusalKind::WrongPort, port: 80 };
    for (first_task, expected) in [("paused", "web/wrong-port"), ("running", "")] {
        let problems = Scene::new(1, first_task).lead_with(60, |second, evidence| match second {
            30 => evidence.symptoms.clear(),
            50 => _ = evidence.refusals.insert(TaskId(1), refusal),
            _ => {}
        });
        assert_eq!(problems, expected);
    }
}

#[test]
fn closed_route_and_route_without_a_certificate_are_named() {
    for (labels, expected) in [
        ("tls=off", ""),
        ("tls=secret:missing", "web/route-unusable"),
        ("tls=off auth=secret:missing", "web/route-unusable"),
    ] {
        let mut scene = Scene::new(1, "running");
        let labels = labels.split(' ').chain(["host=app.test"]).filter_map(|label| label.split_once('='));
        let labels: BTreeMap<String, String> =
            labels.map(|(key, value)| (format!("swarm.http.{key}"), value.into())).collect();
        let spec = ServiceSpec {
            labels: labels.into(),
            ..ServiceSpec::clone(scene.view.tables.services.get(ServiceId(1)).unwrap().spec())
        };
        scene.view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, NOW))));
        assert_eq!(scene.lead(60), expected);
    }
}

#[test]
fn silent_and_unreachable_nodes_are_named() {
    let mut scene = Scene::new(1, "running");
    scene.evidence.broken_paths.insert(NodeId(2), PathFault::Unreachable);
    assert_eq!(scene.lead(40), "n2/node-unreachable");
    scene.reporting.remove(0);
    assert_eq!(scene.lead(60), "n1/node-silent");
}

#[test]
fn node_cannot_report_symptoms_of_foreign_tasks() {
    let mut scene = Scene::new(1, "paused");
    let task = Task { node: Some(NodeId(2)), ..Task::clone(scene.view.tables.tasks.get(TaskId(1)).unwrap()) };
    scene.view.tables.set(task.id, Some(Arc::new(task)));
    assert_eq!(scene.lead(60), "");
}

#[test]
fn known_problem_survives_a_new_leader_but_not_its_own_end() {
    let mut scene = Scene::new(1, "paused");
    let paused =
        |scene: &Scene| scene.view.problems(find).into_iter().find(|problem| problem.kind == "task-paused");
    scene.lead(60);
    let mark = known::mark(&paused(&scene).unwrap(), scene.view.now);
    scene.view.cluster(|cluster| cluster.known_problems.push(mark));
    scene.lead(20);
    assert!(paused(&scene).unwrap().known);

    let evidence = std::mem::take(&mut scene.evidence);
    assert_eq!(scene.lead(20), "");
    scene.evidence = evidence;
    scene.lead(60);
    assert!(!paused(&scene).unwrap().known);
}

#[test]
fn known_problem_hides_no_new_one() {
    for is_last_task_paused in [false, true] {
        let mut scene = Scene::new(2, "paused running");
        let unknown = |scene: &Scene| {
            let problems = scene.view.problems(find).into_iter();
            Vec::from_iter(problems.filter(|problem| problem.object.name == "web" && !problem.known))
        };
        scene.lead(60);
        let mark = known::mark(&unknown(&scene)[0], scene.view.now);
        scene.view.cluster(|cluster| cluster.known_problems.push(mark));
        scene.lead(60);
        assert_eq!(unknown(&scene), []);

        if is_last_task_paused {
            scene.evidence.symptoms.insert(TaskId(2), TaskSymptom::Paused);
        } else {
            scene.evidence.refusals.insert(TaskId(2), PortRefusal { kind: RefusalKind::LostPort, port: 81 });
        }
        scene.lead(60);
        assert_eq!(unknown(&scene).len(), 1, "{:?}", unknown(&scene));
    }
}

#[test]
fn known_cause_only_explains_doubts_that_began_before_its_mark() {
    for (is_marked_first, expected) in [(true, 1), (false, 0)] {
        let mut scene = Scene::new(1, "shutdown");
        let before = scene.view.now;
        scene.lead(60);
        let missing = problems::unexplained(&scene.view.tables, &[]).remove(0);
        let cause = Problem { kind: "other".into(), since: ago(100).to_rfc3339(), ..missing };
        let mark = known::mark(&cause, if is_marked_first { before } else { scene.view.now });
        scene.view.cluster(|cluster| cluster.known_problems.push(mark));
        assert_eq!(problems::unexplained(&scene.view.tables, &[cause]).len(), expected);
    }
}

#[test]
fn last_backup_and_standby_copy_must_exist() {
    let backup = |time| BackupName {
        time,
        volumes: vec!["data".into()],
        user: "web.1".into(),
        history: 1,
        content: model::object::backup_name::BackupContent::Files,
        is_manual: false,
    };
    #[rustfmt::skip]
    let cases = [ // label, backups in the target, problems
        (("swarm.backup", "0 3 * * *"), Some(vec![backup(ago(100))]), ""),
        (("swarm.backup", "0 3 * * *"), Some(vec![backup(ago(900))]), "data/backup-missing"),
        (("swarm.backup", "0 3 * * *"), None,                         "data/backup-unreadable"),
        (("swarm.copy",   "1m"),        None,                         "data/standby-late"),
    ];
    for ((label, value), backups, expected) in cases {
        let mut scene = Scene { backups, ..Scene::new(1, "running") };
        let mut spec = ServiceSpec::clone(scene.view.tables.services.get(ServiceId(1)).unwrap().spec());
        spec.labels = [(label.into(), value.into())].into();
        spec.task.container.mounts.push(container::Mount {
            kind: container::MountKind::Volume,
            source: "data".into(),
            target: "/data".into(),
            ..Default::default()
        });
        scene.view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(900)))));
        let mut copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Volume("data".into()), NodeId(1));
        copy.users.insert("web".into(), [1].into());
        copy.backups.last_at = Some(ago(100));
        copy.backups.last_target = Some("default".into());
        scene.view.tables.set(copy.id, Some(Arc::new(copy)));
        let location = BackupLocation::Folder { node: NodeId(2), path: "/backups".into() };
        let target = BackupTarget { public_key: String::new(), location, keep_days: 0, cluster: None };
        scene.view.cluster(|cluster| _ = cluster.backup_targets.insert("default".into(), target));
        assert_eq!(scene.lead(60), expected, "{label}");
    }
}

#[test]
fn route_fails_if_most_requests_fail_for_some_time() {
    #[rustfmt::skip]
    let cases = [ // good and failed requests of each client in a report, seconds between reports, reports, fails
        (vec![(0, 10)],                  5,  7,  true),
        (vec![(4, 6), (4, 6)],           5,  7,  true),
        (vec![(0, 9), (0, 9), (1, 0)],   5,  7,  true),
        (vec![(0, 1)],                   60, 12, true),
        (vec![(0, 1)],                   10, 6,  false),
        (vec![(0, 5_000)],               5,  3,  false),
        (vec![(6, 4)],                   5,  60, false),
        (vec![(0, 5_000), (1, 0)],       5,  60, false),
    ];
    for (clients, pause, reports, expected) in cases {
        let counts = (0..).zip(clients.iter().map(|&(good, failed)| RequestCount { good, failed })).collect();
        let at = |report: u64| Monotonic(Duration::from_secs(report * pause));
        let mut requests = RouteRequests::default();
        (0..reports).for_each(|report| requests.add(&counts, at(report)));
        assert_eq!(requests.is_failing(Duration::MAX, at(reports)), expected, "{clients:?} {reports}");
        assert!(!requests.is_failing(Duration::ZERO, at(reports)), "the errors precede the tasks");
    }
}

#[test]
fn rare_successes_excuse_one_failing_client() {
    let mut requests = RouteRequests::default();
    for report in 0..100_u64 {
        let now = Monotonic(Duration::from_secs(report * 5));
        let visitor = report.is_multiple_of(12).then_some((1, RequestCount { good: 1, failed: 0 }));
        requests.add(&[(0, RequestCount { good: 0, failed: 5 })].into_iter().chain(visitor).collect(), now);
        assert!(!requests.is_failing(Duration::MAX, now));
    }
}
