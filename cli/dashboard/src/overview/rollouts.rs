//! Updates and rollbacks in progress, as rows below the problems. A paused update is a problem, and has its own row.

use model::engine_api::overview::{ClusterOverview, ServiceOverview};
use model::engine_api::problem::ServiceState;
use model::object::service::UpdateState;
use model::time::Timestamp;

use super::problems::{IssueRow, service_place};
use crate::component::{CommandLine, PastTime};
use crate::name::{self, Name};
use crate::{link, text, verdict};

/// Returns a row for each service with an update or rollback in progress.
pub fn rows(data: &ClusterOverview, now: Timestamp) -> Vec<IssueRow> {
    data.services.iter().filter_map(|service| row(service, now)).collect()
}

fn row(service: &ServiceOverview, now: Timestamp) -> Option<IssueRow> {
    let state = service.update_state.filter(|state| state.is_in_progress())?;
    let versions = name::version_change(&service.previous_image, &service.image);
    let (mark, title) =
        verdict::state(ServiceState::Updating, Some(state), versions.as_ref().map(|(_, new)| &**new));
    let left = service.desired_tasks.saturating_sub(service.updated_tasks);
    let command = if state == UpdateState::Updating {
        CommandLine::new("Abort", format!("swarm service rollback {}", service.name))
    } else {
        CommandLine::new("Inspect", format!("swarm service ps {}", service.name))
    };
    Some(IssueRow {
        id: format!("rollout-{}", service.id),
        mark: mark.labelled("In progress"),
        name: Name::new(name::without_stack(&service.name, &service.stack)),
        link: link::service(&service.name),
        place: service_place(&service.stack),
        summary: format!(
            "{title}: {} of {}",
            service.updated_tasks,
            text::count(service.desired_tasks, "task")
        ),
        effect: match versions {
            _ if left == 0 => "The last tasks must stay healthy until the update completes.".into(),
            Some((old, _)) => format!("{} still to replace, with {old}.", text::count(left, "task")),
            None => format!("{} still to replace.", text::count(left, "task")),
        },
        age: text::age(&service.update_started_at, now),
        since: PastTime::parse(&service.update_started_at),
        command,
    })
}
