//! Targets that do not accept their notifications.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemObject};

use crate::problems::ProblemView;
use crate::services::problems::advice::command;

/// How long the requests to a target can fail before this is a problem.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(45);

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let failing = view.tables.notification_targets.iter().filter_map(|target| {
        let failure =
            target.failure.as_ref().filter(|failure| view.now.since(failure.since) >= FAILURE_TIME_MAX)?;
        Some(Problem {
            kind: "notification-failing".into(),
            object: ProblemObject {
                kind: "target".into(),
                id: target.id.to_string(),
                name: target.name.clone(),
            },
            summary: format!("Notifications cannot be delivered: {}", failure.reason),
            effect: "The leader keeps trying, but drops messages whose content the target refuses.".into(),
            since: failure.since.to_rfc3339(),
            command: command("Test", format!("swarm notify test {}", target.name)),
            ..Problem::default()
        })
    });
    failing.collect()
}
