//! Required rules of affinity and anti-affinity that running tasks no longer meet, or that name no service.
//!
//! This happens when the labels of a node change, or when the other service moves. Running tasks stay where they are.

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::{Service, Task};
use model::policy::placement::{AffinityKind, AffinityRule};
use store::Tables;

use super::{NodeLocation, service_of_rule};
use crate::problems::ProblemView;
use crate::services::problems::advice::command;
use crate::services::problems::causes::problem;
use crate::services::spec::phase::ServicePhase;

/// Time after the creation of a task in which the related tasks may still be following it.
const MOVE_TIME: Duration = Duration::from_secs(30);

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let of_service = |service: &Service| {
        let mut rules = service.spec().policy().placement.required_rules();
        rules.find_map(|rule| of_rule(view, service, rule))
    };
    let steady =
        view.tables.services.iter().filter(|service| ServicePhase::of(service) == ServicePhase::Steady);
    steady.filter_map(|service| of_service(service)).collect()
}

fn of_rule(view: &ProblemView<'_>, service: &Service, rule: &AffinityRule) -> Option<Problem> {
    let tables = view.tables;
    let name = service.name();
    let other = service_of_rule(tables, service, rule);
    let (summary, next) = match other {
        None => (
            format!("the rule {} names a service that does not exist", rule.text),
            command("Services", "swarm service ls".to_owned()),
        ),
        Some(other) => (
            format!(
                "{name}.{} no longer meets the rule {}",
                misplaced_task(tables, service, rule, other)?.slot,
                rule.text
            ),
            command("Place again", format!("swarm service update --force {name}")),
        ),
    };
    let tasks = other.into_iter().chain([service]).flat_map(|service| tables.tasks_of_service(service.id));
    let since = tasks.map(|task| task.meta.created_at).fold(service.current.at, Ord::max);
    (view.now.since(since) >= MOVE_TIME).then(|| Problem {
        summary,
        effect: "The tasks do not run where the label requests.".into(),
        command: next,
        ..problem(service, "affinity-unmet", ProblemSeverity::Warning, since)
    })
}

fn misplaced_task<'a>(
    tables: &'a Tables,
    service: &Service,
    rule: &AffinityRule,
    other: &Service,
) -> Option<&'a Task> {
    let located = |id| {
        let tasks = tables.tasks_of_service(id).filter(|task| task.should_run() && task.is_on_node());
        tasks.filter_map(|task| {
            Some((NodeLocation::of(tables.nodes.get(task.node?)?, rule.topology.as_ref()), &**task))
        })
    };
    let others: BTreeMap<_, _> = located(other.id).collect();
    let is_misplaced = |(location, task): &(_, &Task)| match rule.kind {
        AffinityKind::Near => !others.is_empty() && !others.contains_key(location),
        AffinityKind::Apart => {
            others.get(location).is_some_and(|near| (near.service, near.slot) != (task.service, task.slot))
        }
    };
    located(service.id).find(is_misplaced).map(|(_, task)| task)
}
