//! Describes the stored doubts as problems. A doubt is omitted if a rule of another topic has found its cause.

use std::collections::BTreeMap;

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::doubt::{Claim, Doubt, DoubtReason};
use model::object::node::{NodeProblemKind, is_safe_in_shell};
use model::object::{Node, NodeState, Service, ServiceId, Task, VolumeCopy};
use model::time::Timestamp;
use model::wire::evidence::{PathFault, PortRefusal, RefusalKind, TaskSymptom};
use store::Tables;

use super::tasks::{serving, wanted_tasks};
use crate::nodes::problems::{self as nodes, node_reference};
use crate::problems::known::KnownMarks;
use crate::services::problems::advice::{self, command};
use crate::services::problems::causes::{problem, with_task};
use crate::volumes::problems::backups;

/// `causes` are the problems that the rules of the other topics have found.
pub(crate) fn unexplained(tables: &Tables, causes: &[Problem]) -> Vec<Problem> {
    // A cause that a user has marked as known does not explain a doubt that began after the mark.
    let marks = KnownMarks::of(tables);
    let mut explained_until: BTreeMap<&str, Timestamp> = BTreeMap::new();
    for cause in causes.iter().filter(|cause| concerns_tasks(cause)) {
        let until = explained_until.entry(&cause.object.id).or_default();
        *until = marks.marked_at(cause).unwrap_or(Timestamp(u64::MAX)).max(*until);
    }
    let doubts: BTreeMap<Claim, &DoubtReason> =
        tables.doubts.iter().map(|doubt| (doubt.claim, &doubt.reason)).collect();
    let is_explained = |doubt: &Doubt, found: &Problem| match (doubt.claim, &doubt.reason) {
        (Claim::ClientsSucceed(service), _) => has_no_working_task(tables, service, &doubts),
        (Claim::TasksWork(service), _) if doubts.contains_key(&Claim::AnyTaskWorks(service)) => true,
        (
            _,
            DoubtReason::MissingTasks | DoubtReason::Symptom { symptom: TaskSymptom::PortUnopened(_), .. },
        ) => explained_until.get(&*found.object.id).is_some_and(|until| doubt.since <= *until),
        _ => false,
    };
    let stored = tables.doubts.iter();
    stored.filter_map(|doubt| describe(tables, doubt).filter(|found| !is_explained(doubt, found))).collect()
}

/// Returns `true` if a stored doubt reports this as an error.
fn has_no_working_task(tables: &Tables, service: ServiceId, doubts: &BTreeMap<Claim, &DoubtReason>) -> bool {
    match doubts.get(&Claim::TasksWork(service)) {
        Some(DoubtReason::Symptom { others_work, .. }) => !others_work,
        Some(DoubtReason::MissingTasks) => serving(tables, service).next().is_none(),
        _ => false,
    }
}

fn concerns_tasks(cause: &Problem) -> bool {
    cause.tasks > 0 || cause.severity == ProblemSeverity::Error
}

/// Returns `None` if the object is not in the tables, or if the tables show that the doubt is outdated.
pub(crate) fn describe(tables: &Tables, doubt: &Doubt) -> Option<Problem> {
    match doubt.claim {
        Claim::TasksWork(id)
        | Claim::AnyTaskWorks(id)
        | Claim::ClientsSucceed(id)
        | Claim::RoutesAreOpen(id) => {
            of_service(tables, tables.services.get(id).filter(|service| !service.removed)?, doubt)
        }
        Claim::NodeResponds(id) => of_node(tables, tables.nodes.get(id)?, doubt),
        Claim::BackupExists(id) | Claim::StandbyIsRecent(id) => {
            of_volume(tables, tables.volume_copies.get(id)?, doubt)
        }
    }
}

fn of_service(tables: &Tables, service: &Service, doubt: &Doubt) -> Option<Problem> {
    let error = |kind| Problem {
        command: advice::logs(service),
        ..problem(service, kind, ProblemSeverity::Error, doubt.since)
    };
    match &doubt.reason {
        DoubtReason::MissingTasks => {
            let wanted = wanted_tasks(tables, service);
            let running = serving(tables, service.id).count();
            (running < wanted).then(|| Problem {
                summary: format!("{running} of {wanted} requested tasks are running"),
                command: advice::start_missing_tasks(tables, service),
                tasks: (wanted - running) as u64,
                ..error("tasks-missing")
            })
        }
        DoubtReason::Symptom { task, symptom, others_work } => {
            let task = serving(tables, service.id).find(|serving| serving.id == *task)?;
            let mut found =
                of_symptom(tables, service, task, *symptom, with_task(tables, Some(task), error("")));
            let others = if *others_work { "Other tasks work." } else { "No task of the service works." };
            found.effect = format!("{others} {}", found.effect).trim_end().into();
            Some(found)
        }
        DoubtReason::FailedRequests { route } => Some(Problem {
            summary: format!("most requests for {route} fail"),
            effect: "Clients get a status of 500 or more, or no response.".into(),
            ..error("requests-failing")
        }),
        DoubtReason::SlowStart { port } => Some(Problem {
            severity: ProblemSeverity::Warning,
            summary: format!("no task listens on port {port} yet"),
            effect: "The program may still be starting, use another port, or listen only on 127.0.0.1."
                .into(),
            quiet: true,
            ..error("slow-start")
        }),
        DoubtReason::UnusableRoute { route } => Some(Problem {
            summary: format!("its route {route} is closed or has no certificate"),
            effect: "Clients cannot use the route. The command shows the reason.".into(),
            command: command("Inspect", "swarm http ls".into()),
            ..error("route-unusable")
        }),
        DoubtReason::RefusedConnections(refusal) => {
            Some(of_refusal(service, *refusal, error("connections-refused")))
        }
        _ => None,
    }
}

fn of_refusal(service: &Service, PortRefusal { kind, port }: PortRefusal, base: Problem) -> Problem {
    match kind {
        RefusalKind::LostPort => Problem {
            summary: format!("a task no longer accepts connections on port {port}"),
            effect: "Its server may have ended. With a health check, Swarm restarts such a task.".into(),
            command: advice::update(service, "--force"),
            ..base
        },
        RefusalKind::NoPorts => Problem {
            summary: format!("its tasks refuse all connections to port {port}"),
            effect: "The program may still be starting, or listen only on 127.0.0.1.".into(),
            ..base
        },
        RefusalKind::WrongPort | RefusalKind::StrayClient => Problem {
            kind: "wrong-port".into(),
            severity: ProblemSeverity::Warning,
            summary: format!("clients connect to port {port}, but its tasks listen on other ports"),
            effect: "These connections fail. Correct the port of the clients or of the program.".into(),
            quiet: kind == RefusalKind::StrayClient,
            ..base
        },
    }
}

fn of_symptom(
    tables: &Tables,
    service: &Service,
    task: &Task,
    symptom: TaskSymptom,
    base: Problem,
) -> Problem {
    let restart = advice::update(service, "--force");
    let unpause = || {
        // The node has reported the ID of the container, and users copy the command.
        let id = task.status.container.as_ref()?.id.get(..12).filter(|id| is_safe_in_shell(id))?;
        let node = node_reference(tables, tables.nodes.get(task.node?)?);
        Some(command(&format!("Fix on {node}"), format!("docker unpause {id}")))
    };
    let (kind, state, effect, command) = match symptom {
        TaskSymptom::Paused => ("task-paused", "is paused".into(), "", unpause().unwrap_or(restart)),
        TaskSymptom::NoProcess => ("task-without-process", "has no running program".into(), "", restart),
        TaskSymptom::Unconfirmed => {
            ("task-unconfirmed", "is missing from the reports of its node".into(), "", restart)
        }
        TaskSymptom::PortClosed(port) => (
            "task-not-listening",
            format!("no longer listens on port {port}"),
            "Its server may have ended. With a health check, Swarm restarts such a task.",
            restart,
        ),
        TaskSymptom::PortUnopened(port) => (
            "task-not-listening",
            format!("does not listen on port {port}"),
            "The program may use another port, or listen only on 127.0.0.1.",
            advice::logs(service),
        ),
    };
    Problem {
        kind: kind.into(),
        summary: format!("a task on {} {state}", base.hostname),
        effect: effect.into(),
        command,
        ..base
    }
}

fn of_node(tables: &Tables, node: &Node, doubt: &Doubt) -> Option<Problem> {
    let base = |kind| nodes::problem(tables, node, kind, doubt.since);
    match doubt.reason {
        _ if node.status.state == NodeState::Down => None,
        DoubtReason::NoReports => Some(Problem {
            summary: "It sends no reports".into(),
            effect: "Nothing confirms that its tasks work. On the machine, `systemctl status swarm` shows its daemon.".into(),
            ..base("node-silent")
        }),
        DoubtReason::BrokenPath { from, fault } => {
            let from = tables.nodes.get(from)?;
            let is_minor = fault == PathFault::NoTcp;
            let explains = |node: &Node| node.problem(NodeProblemKind::MeshFallback).or(node.problem(NodeProblemKind::Traffic)).is_some();
            if is_minor && (explains(from) || explains(node)) {
                return None;
            }
            Some(Problem {
                severity: if is_minor { ProblemSeverity::Warning } else { ProblemSeverity::Error },
                summary: format!("Connections from {} to its address {} fail", from.hostname_or_id(), node.status.addr),
                effect: fault.advice(node.status.port),
                ..base(if is_minor { "tcp-blocked" } else { "node-unreachable" })
            })
        }
        _ => None,
    }
}

/// Omits volumes whose last job has failed, because `volumes::problems` reports the reason of this failure.
fn of_volume(tables: &Tables, copy: &VolumeCopy, doubt: &Doubt) -> Option<Problem> {
    let base = |kind, summary| backups::problem(copy, kind, summary, doubt.since);
    let name = Some(copy.data.name()).filter(|name| is_safe_in_shell(name)).unwrap_or("VOLUME");
    match &doubt.reason {
        DoubtReason::MissingBackup { target } => Some(Problem {
            effect: "It was deleted, or the disk of the target is not mounted. Check the disk before you create a new backup.".into(),
            command: command("Fix", format!("swarm volume backup {name}")),
            ..base("backup-missing", format!("the target {target} does not contain the last backup"))
        }),
        DoubtReason::UnreadableTarget { target } if copy.backups.failure.is_none() => Some(Problem {
            effect: "The volume cannot be restored at the moment.".into(),
            command: command("Inspect", "swarm volume target ls".into()),
            ..base("backup-unreadable", format!("the backups in the target {target} cannot be listed"))
        }),
        DoubtReason::OldStandby if copy.standby_failure.is_none() && tables.is_ready(copy.node) => {
            Some(Problem {
                severity: ProblemSeverity::Warning,
                effect: format!(
                    "If {} is lost, more changes are lost than the label swarm.copy permits.",
                    copy.hostname
                ),
                ..base("standby-late", "the standby copy is missing or too old".into())
            })
        }
        _ => None,
    }
}
