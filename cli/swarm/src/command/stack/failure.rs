//! Reports a failed deployment: the cause, what runs now, and one next command.

use model::engine_api::problem::ProblemCommand;
use model::engine_api::stack::{StackFailure, StackRevision};

use crate::client::ApiClient;
use crate::command::service::convergence_check::print_last_lines;
use crate::command::service::observe;
use crate::exit::{CommandFailure, ExitReason};
use crate::output::problem;

/// Prints the output of the failed task, and returns the error. `has_returned` is `false` if the rollback has failed, too.
pub async fn report(
    client: &ApiClient,
    stack: &str,
    revision: &StackRevision,
    failure: &StackFailure,
    has_returned: bool,
    advice: Option<&str>,
) -> CommandFailure {
    let mut lines = vec![problem::printable(&failure.reason).to_string()];
    if let Ok(observed) = observe(client, &failure.service_id).await {
        if !failure.task_id.is_empty() {
            print_last_lines(client, &observed.service, &failure.task_id).await;
        }
        let mut cause = observed.seen.verdict.causes.into_iter().next();
        // If the stack can be rolled back, omit the command that the cause suggests, which only fixes one service.
        if let Some(cause) = cause.as_mut().filter(|_| failure.working_revision.is_some()) {
            cause.command = ProblemCommand::default();
        }
        lines.extend(cause.map(|cause| problem::details(&cause).trim_end().to_owned()));
    }
    lines.extend(consequences(revision.number, failure, has_returned));
    lines.push(advice.map_or_else(|| next_step(stack, revision, failure), Into::into));
    lines.retain(|line| !line.is_empty());
    let is_rolled_back = failure.rollback_obstacle.is_empty() && has_returned;
    CommandFailure::new(
        if is_rolled_back { ExitReason::RolledBack } else { ExitReason::Failed },
        lines.join("\n"),
    )
}

fn consequences(number: u64, failure: &StackFailure, has_returned: bool) -> Vec<String> {
    let outcome = match failure.rollback_obstacle.as_str() {
        "" if !has_returned => "The previous version does not work either.".into(),
        "" if failure.versions.is_empty() => "The changed services were rolled back.".into(),
        "" => "The changed services were rolled back, and the new services remain:".into(),
        obstacle => format!("The stack was not rolled back, because {obstacle}:"),
    };
    let versions = failure.versions.iter().map(|version| format!("    {version}"));
    [format!("Revision {number} has failed. {outcome}")].into_iter().chain(versions).collect()
}

fn next_step(stack: &str, revision: &StackRevision, failure: &StackFailure) -> String {
    match failure.working_revision {
        _ if revision.restored.is_some() => {
            format!("List the other revisions with `swarm stack history {stack}`.")
        }
        _ if failure.rollback_obstacle.is_empty() => "Correct the cause, and deploy the stack again.".into(),
        Some(number) => {
            format!("Deploy a correction, or restore revision {number} with `swarm stack rollback {stack}`.")
        }
        None => format!(
            "Correct the Compose file and deploy it again, or remove the stack with `swarm stack rm {stack}`."
        ),
    }
}
