//! Problems of a service with a primary task: it has no primary, it has two, or it cannot lose another member.

use std::collections::BTreeSet;
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::{Service, ServiceMode, Task, TaskState};
use model::time::Timestamp;
use store::Tables;

use super::advice::command;
use super::causes::{ServiceCause, problem};

/// Time in which the members elect a new primary, or a restarted member catches up.
const SETTLE_TIME: Duration = Duration::from_secs(30);

pub(super) const NO_PRIMARY: &str = "no-primary";

/// Returns the most important cause.
pub(super) fn cause(tables: &Tables, service: &Service, now: Timestamp) -> Option<ServiceCause> {
    let ServiceMode::Replicated { replicas } = service.spec().mode else { return None };
    if !service.spec().has_primary() {
        return None;
    }
    let tasks = tables.tasks_of_service(service.id).filter(|task| task.should_run());
    let running: Vec<&Task> =
        tasks.filter(|task| task.status.state == TaskState::Running).map(|task| &**task).collect();
    // If no task runs, other causes explain why.
    let since = running.iter().map(|task| changed_at(tables, task)).max()?;
    let is_lasting = now.since(since) >= SETTLE_TIME;
    let working: Vec<&Task> = running.into_iter().filter(|task| tables.is_working(task)).collect();
    let found = |kind, severity, summary, effect: &str| ServiceCause {
        problem: Problem {
            summary,
            effect: effect.into(),
            command: command("Read the logs", format!("swarm service logs --tail 50 {}", service.name())),
            ..problem(service, kind, severity, since)
        },
        is_lasting,
        needs_action: false,
        is_past: false,
    };
    let claims: Vec<String> =
        tables.primary_claims(service.id).map(|task| format!("{}.{}", service.name(), task.slot)).collect();
    match claims.len() {
        0 => {
            let summary = "No task passes the check for the primary task".into();
            let cause =
                found(NO_PRIMARY, ProblemSeverity::Error, summary, "The service accepts no connections.");
            Some(ServiceCause { needs_action: is_lasting && working.len() as u64 >= replicas, ..cause })
        }
        1 => {
            // Members on the same machine are lost together.
            let machines = working.iter().map(|task| task.node).collect::<BTreeSet<_>>().len() as u64;
            let keeps_majority = machines.saturating_sub(1) * 2 > replicas;
            (is_lasting && !keeps_majority && !is_planned(tables, service)).then(|| {
                let summary = format!("The service cannot lose another member: {machines} of {replicas} are ready on separate nodes");
                let effect = "After the loss of another machine, it has no majority, and may accept no writes.";
                ServiceCause { is_past: true, ..found("no-redundancy", ProblemSeverity::Warning, summary, effect) }
            })
        }
        _ => {
            let summary = format!("Several tasks pass the check for the primary task: {}", claims.join(", "));
            let effect =
                "Connections go to the task that has taken the role last. Writes to the others can be lost.";
            let cause = found("several-primaries", ProblemSeverity::Error, summary, effect);
            Some(ServiceCause { needs_action: is_lasting, ..cause })
        }
    }
}

fn changed_at(tables: &Tables, task: &Task) -> Timestamp {
    let lost = task.node.filter(|node| tables.is_lost(*node)).and_then(|node| tables.nodes.get(node));
    task.meta.updated_at.max(lost.map(|node| node.status.since).unwrap_or_default())
}

fn is_planned(tables: &Tables, service: &Service) -> bool {
    tables.reboot().is_some() || service.update.as_ref().is_some_and(|update| update.state.is_in_progress())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::testing::{NOW, TestView, ago};

    #[test]
    fn roles_of_the_members_determine_the_cause() {
        #[rustfmt::skip]
        let cases: [(&str, &[(u128, u64)], _); 8] = [ // members (see `TestView::add_members`), lost nodes with seconds, cause
            ("Pss", &[],        None),
            ("sss", &[],        Some(("no-primary", true, true))),
            ("ss-", &[],        Some(("no-primary", true, false))),
            ("Pss", &[(1, 5)],  Some(("no-primary", false, false))),
            ("PPs", &[],        Some(("several-primaries", true, true))),
            ("PPs", &[(1, 5)],  None),
            ("PPs", &[(1, 60)], Some(("no-redundancy", true, false))),
            ("Ps-", &[],        Some(("no-redundancy", true, false))),
        ];
        for (members, lost, expected) in cases {
            let mut view = TestView::new(3, 0);
            let service = view.add_members(members, &[("swarm.primary.cmd", "check")]);
            for (node, seconds) in lost {
                view.fail(*node, ago(*seconds));
            }
            let found = cause(&view.tables, &service, NOW);
            let found =
                found.as_ref().map(|cause| (&*cause.problem.kind, cause.is_lasting, cause.needs_action));
            assert_eq!(found, expected, "{members} {lost:?}");
        }
    }
}
