//! `swarm service explain`: displays whether a service works, why its tasks fail or are pending, and what to do.

use model::engine_api::problem::Problem;
use model::engine_api::service::Explanation;
use model::object::id::SHORT_ID_LENGTH;
use model::time::{Clock, Timestamp};
use serde_json::Value;
use system::clock::SystemClock;

use crate::client::{ApiClient, ClientError, escape};
use crate::output::inspect::{self, InspectFormat};
use crate::output::{human, note, print, print_text, problem, table};

/// Explain why a service does not work
///
/// Shows the state of the service, each cause with the next command to run, what its tasks wait for, and which nodes can
/// run another task.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm service explain web")]
pub struct Args {
    /// Name, ID or ID prefix of the service
    pub service: String,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    match &args.format {
        Some(format) => {
            let explanation: Value = client.get(&path(&args.service)).await?;
            print(&inspect::show(format, &explanation)?)?;
        }
        None => {
            let mut explanation = request(client, &args.service, None).await?;
            let this_command =
                client.options.add_to_line(&format!("swarm service explain {}", explanation.name));
            let causes = explanation.verdict.causes.iter_mut();
            causes
                .filter(|cause| cause.command.line == this_command)
                .for_each(|cause| cause.command.line.clear());
            print_text(&text(&explanation, SystemClock.now()))?;
        }
    }
    Ok(())
}

/// Requests the explanation of a service, with causes that are ready to be printed. With `tasks_max`, it contains the
/// newest tasks of this number of slots instead of the nodes.
pub async fn request(
    client: &ApiClient,
    service: &str,
    tasks_max: Option<u64>,
) -> Result<Explanation, ClientError> {
    let query = tasks_max.map(|limit| format!("?limit={limit}&details=false")).unwrap_or_default();
    let mut explanation: Explanation = client.get(&format!("{}{query}", path(service))).await?;
    explanation.verdict.causes.iter_mut().for_each(|cause| problem::prepare(cause, &client.options));
    Ok(explanation)
}

/// Prints the verdicts about those of these services that have a problem to standard error.
pub async fn print_failures(client: &ApiClient, services: &[String]) {
    for service in services {
        // The service can have been removed in the meantime. The caller has already printed the errors of its tasks.
        let Ok(Explanation { name, verdict, .. }) = request(client, service, Some(0)).await else { continue };
        let causes: String = verdict.causes.iter().map(problem::describe).collect();
        if !causes.is_empty() {
            note(&format!("\n{name}: {}\n{}", verdict.state, causes.trim_end()));
        }
    }
}

fn path(service: &str) -> String {
    format!("/swarm/x/services/{}/explain", escape(service))
}

fn text(explanation: &Explanation, now: Timestamp) -> String {
    let mut sections = vec![summary(explanation, now)];
    sections.extend(explanation.verdict.causes.iter().map(|cause| describe(cause, now)));
    if !explanation.waiting.is_empty() {
        let rows = explanation
            .waiting
            .iter()
            .map(|task| format!("{}\t{}\t{}\t{}\n", short(&task.id), task.slot, task.state, task.reason));
        sections.push(table::show_wrapped(&format!(
            "TASK\tSLOT\tSTATE\tWAITS FOR\n{}",
            rows.collect::<String>()
        )));
    }
    if !explanation.nodes.is_empty() {
        let rows = explanation.nodes.iter().map(|node| {
            let verdict = if node.suitable { "yes" } else { "no" };
            format!("{}\t{}\t{verdict}\t{}\n", node.hostname, node.tasks, node.reasons.join("; "))
        });
        sections.push(table::show_wrapped(&format!(
            "NODE\tTASKS\tSUITABLE\tREASON\n{}",
            rows.collect::<String>()
        )));
    }
    sections.join("\n")
}

/// Returns a text with the state of the service, the number of running tasks, and the state of the last update.
fn summary(explanation: &Explanation, now: Timestamp) -> String {
    let status = &explanation.service_status;
    let verdict = &explanation.verdict;
    let since =
        Timestamp::from_rfc3339(&verdict.since).map(|since| human::duration(now.since(since)).to_lowercase());
    let since = since.map_or_else(String::new, |since| format!(" for {since}"));
    let mut text = format!(
        "{}: {}{since}, {} of {} tasks are running",
        explanation.name, verdict.state, status.running_tasks, status.desired_tasks
    );
    if status.completed_tasks > 0 {
        text.push_str(&format!(", {} are complete", status.completed_tasks));
    }
    if !verdict.next_run.is_empty() {
        text.push_str(&format!(", next run at {}", verdict.next_run));
    }
    text.push('\n');
    if let Some(update) = &explanation.update_status {
        text.push_str(&format!("{}\n", problem::printable(&update.message)));
    }
    let gates = explanation.rollout.iter().flat_map(|rollout| &rollout.gates);
    text.extend(gates.map(|gate| format!("gate {}\n", problem::printable(gate))));
    let sentences = explanation.scaling.iter().chain(&explanation.exclusions);
    text.extend(sentences.map(|sentence| format!("{}\n", problem::printable(sentence))));
    text
}

/// Describes a cause, and the task and node where it occurred last.
fn describe(cause: &Problem, now: Timestamp) -> String {
    let mut text = problem::describe(cause);
    if !cause.task_id.is_empty() {
        let node =
            if cause.hostname.is_empty() { String::new() } else { format!(" on node {}", cause.hostname) };
        let ago = human::ago(&cause.since, now).to_lowercase();
        text.push_str(&format!("  Last: task {}{node}, first seen {ago}\n", short(&cause.task_id)));
    }
    text
}

fn short(id: &str) -> String {
    id.chars().take(SHORT_ID_LENGTH).collect()
}

#[cfg(test)]
mod tests {
    use model::engine_api::problem::{ProblemCommand, ServiceState, ServiceVerdict};
    use model::engine_api::service::{NodeVerdict, ServiceStatus, UpdateStatus, WaitingTask};
    use model::object::TaskState;
    use model::object::service::UpdateState;

    use super::*;

    #[test]
    fn an_explanation_shows_the_cause_and_the_next_command() {
        let update_status = UpdateStatus {
            state: Some(UpdateState::Paused),
            message: "update paused due to failure or early termination of task t".into(),
            ..UpdateStatus::default()
        };
        let mut cause = Problem {
            summary: "2 of 3 tasks cannot get their image: No such image: nginx:nope".into(),
            effect: "1 of 3 tasks is running.".into(),
            command: ProblemCommand {
                label: "Fix".into(),
                line: "swarm service update --image IMAGE web".into(),
            },
            task_id: "t".repeat(25),
            hostname: "node1".into(),
            output: "not\n\x1bfound".into(),
            since: Timestamp(60_000_000_000).to_rfc3339(),
            ..Problem::default()
        };
        problem::prepare(&mut cause, &Default::default());
        let explanation = Explanation {
            name: "web".into(),
            service_status: ServiceStatus { running_tasks: 1, desired_tasks: 3, completed_tasks: 0 },
            update_status: Some(update_status),
            verdict: ServiceVerdict {
                state: ServiceState::Paused,
                since: Timestamp(60_000_000_000).to_rfc3339(),
                causes: vec![cause],
                ..ServiceVerdict::default()
            },
            waiting: vec![WaitingTask {
                id: "u".repeat(25),
                slot: 2,
                state: TaskState::Pending,
                reason: "no suitable node".into(),
            }],
            nodes: vec![
                NodeVerdict { hostname: "node1".into(), suitable: true, tasks: 1, ..NodeVerdict::default() },
                NodeVerdict {
                    hostname: "node2".into(),
                    reasons: vec!["drained".into(), "too small".into()],
                    failed_check: "resources".into(),
                    ..NodeVerdict::default()
                },
            ],
            ..Explanation::default()
        };
        let expected = "\
web: paused for 5 seconds, 1 of 3 tasks are running
update paused due to failure or early termination of task t

  2 of 3 tasks cannot get their image: No such image: nginx:nope
  1 of 3 tasks is running.
  Output of the health check: not found
  Fix: swarm service update --image IMAGE web
  Last: task tttttttttttt on node node1, first seen 5 seconds ago

TASK           SLOT      STATE     WAITS FOR
uuuuuuuuuuuu   2         pending   no suitable node

NODE      TASKS     SUITABLE   REASON
node1     1         yes        \nnode2     0         no         drained; too small
";
        assert_eq!(text(&explanation, Timestamp(65_000_000_000)), expected);
    }
}
