//! `swarm doctor`: lists the problems of the cluster, each with the command that helps.

use model::engine_api::problem::{KnownProblemRequest, Problem, ProblemSeverity};
use model::engine_api::system::{GossipMember, LocalNodeState, RemoteManager, SwarmInfo};
use model::engine_api::upgrade::UpgradeStatus;
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use crate::client::{ApiClient, ClientError};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::listing::{ListFlags, ListFormat, Listing};
use crate::output::problem::{self, printable};
use crate::output::{human, note, print};

/// Find problems of the cluster
///
/// Checks the managers, the nodes and the services. Each problem is shown with its effect, and with a command that
/// inspects or solves it. The exit code is 1 if there is any problem. The command also works while the managers have no
/// leader.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm doctor
  swarm doctor --production
  swarm doctor --known shop_legacy
  swarm doctor --format '{{.Name}}: {{.Problem}}'

Columns for --format:
  .Severity .Kind .Object .ID .Name .Problem .Effect .Since .Command")]
pub struct Args {
    /// Also check the list for production: three managers, backups, notifications and an entry address
    #[arg(long)]
    pub production: bool,
    /// Also show the problems that are marked as known
    #[arg(short, long)]
    pub all: bool,
    /// Mark problems as known until they end: the name of an object, a kind of problem, or NAME/KIND
    #[arg(long, value_name = "PROBLEM", conflicts_with = "forget")]
    pub known: Option<String>,
    /// Remove the mark that --known has set
    #[arg(long, value_name = "PROBLEM")]
    pub forget: Option<String>,

    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Severity", "SEVERITY"),
        ("Kind", "KIND"),
        ("Object", "OBJECT"),
        ("Name", "NAME"),
        ("Problem", "PROBLEM"),
        ("Effect", "EFFECT"),
        ("Since", "SINCE"),
        ("Command", "COMMAND"),
    ],
    table: "{{.Severity}}\t{{.Object}}\t{{.Name}}\t{{.Problem}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if let Some(selector) = args.known.clone().or(args.forget) {
        return mark(client, KnownProblemRequest { selector, known: args.known.is_some() }).await;
    }
    let path = if args.production { "/swarm/x/problems?production=true" } else { "/swarm/x/problems" };
    let mut problems: Vec<Problem> = match client.get(path).await {
        Ok(problems) => problems,
        Err(error) => return Err(explain(error, client).await),
    };
    problems.iter_mut().for_each(|problem| problem::prepare(problem, &client.options));
    let known = problems.iter().filter(|problem| problem.known).count();
    let new = problems.len() - known;
    problems.retain(|problem| args.all || !problem.known);
    let now = SystemClock.now();
    match args.list.format {
        ListFormat::Table if problems.is_empty() && known > 0 => print("No new problems found.\n")?,
        ListFormat::Table if problems.is_empty() => {
            print("No problems found.\n")?;
            // An unfinished upgrade is not a problem if all nodes have the same version.
            let upgrade: UpgradeStatus =
                client.get("/swarm/x/upgrade?consistency=local").await.unwrap_or_default();
            upgrade.summary().inspect(|summary| note(&client.options.add_to_text(summary)));
        }
        // Print a paragraph for each problem, because the texts are too long for the columns of a table.
        ListFormat::Table => {
            let texts: Vec<String> = problems.iter().map(|problem| describe(problem, now)).collect();
            print(&texts.join("\n"))?;
        }
        ListFormat::TableOf(_) | ListFormat::Json | ListFormat::Rows(_) => {
            let rows: Vec<Value> = problems.iter().map(row).collect();
            print(&LISTING.show(&args.list, false, &rows)?)?;
        }
    }
    if known > 0 && !args.all {
        note(
            &client
                .options
                .add_to_text(&format!("Known problems: {known}. `swarm doctor --all` shows them.")),
        );
    }
    match new {
        0 => Ok(()),
        1 => Err(CommandFailure::new(ExitReason::Failed, "\n1 problem found").into()),
        count => Err(CommandFailure::new(ExitReason::Failed, format!("\n{count} problems found")).into()),
    }
}

async fn mark(client: &ApiClient, request: KnownProblemRequest) -> anyhow::Result<()> {
    let problems: Vec<Problem> = client.post_for("/swarm/x/problems/known", &request).await?;
    let state = if request.known { "is marked as known" } else { "is no longer marked as known" };
    for Problem { object, kind, .. } in problems {
        print(&format!("{} {state}.\n", printable(&format!("{}/{kind}", object.name))))?;
    }
    Ok(())
}

/// Explains why this node cannot report the problems of the cluster, and what users can do next. `error` is the error
/// of the request for the problems.
async fn explain(error: ClientError, client: &ApiClient) -> anyhow::Error {
    if !matches!(error, ClientError::ErrorResponse { .. }) {
        return error.into();
    }
    let info: Value = client.get("/info").await.unwrap_or_default();
    let swarm: SwarmInfo = serde_json::from_value(info["Swarm"].clone()).unwrap_or_default();
    let text = match swarm.local_node_state {
        Some(LocalNodeState::Inactive) => {
            "This node is not in a cluster. Create one with `swarm init`, or join one with `swarm join`."
                .into()
        }
        Some(LocalNodeState::Locked) => "This manager is locked. Unlock it with `swarm unlock`.".into(),
        Some(LocalNodeState::Error) => format!(
            "This node cannot take part in the cluster: {}. `swarm info` shows its state.",
            swarm.error
        ),
        Some(LocalNodeState::Active) if !swarm.control_available => {
            let members: Vec<GossipMember> = client.get("/swarm/x/gossip").await.unwrap_or_default();
            explain_worker(&swarm.remote_managers, &members)
        }
        _ => return error.into(),
    };
    CommandFailure::new(ExitReason::NoManager, client.options.add_to_text(&printable(&text))).into()
}

/// Returns the next step for a user on a worker. `members` contains the nodes with their state in gossip, or nothing if
/// the state is unknown.
fn explain_worker(managers: &[RemoteManager], members: &[GossipMember]) -> String {
    let is_down = |manager: &&RemoteManager| {
        let member = members.iter().find(|member| member.node_id == manager.node_id);
        member.is_some_and(|member| !member.state.is_active())
    };
    let (down, reachable): (Vec<_>, Vec<_>) = managers.iter().partition(is_down);
    let addresses = |managers: Vec<&RemoteManager>| {
        let addresses: Vec<&str> = managers.iter().map(|manager| &*manager.addr).collect();
        if addresses.is_empty() { String::new() } else { format!(": {}", addresses.join(", ")) }
    };
    if reachable.is_empty() && !down.is_empty() {
        return format!(
            "No manager responds{}. Running tasks continue. Start the daemons of these managers, or check the network. If \
             their disks are lost, `swarm help operating` describes the recovery.",
            addresses(down)
        );
    }
    format!(
        "This node is a worker, and only managers can find problems of the cluster. Run the command on a manager{}",
        addresses(reachable)
    )
}

fn severity(problem: &Problem) -> &'static str {
    match problem.severity {
        ProblemSeverity::Warning => "warning",
        ProblemSeverity::Error => "error",
    }
}

fn row(problem: &Problem) -> Value {
    json!({
        "ID": problem.object.id, "Object": problem.object.kind, "Name": problem.object.name,
        "Severity": severity(problem), "Kind": problem.kind, "Problem": problem.summary, "Effect": problem.effect,
        "Since": problem.since, "Command": problem.command.line,
    })
}

/// Returns a paragraph about a problem: its object and duration, what is wrong, the effect, and the command. The text
/// contains no line breaks within the command, so that users can copy it.
fn describe(problem: &Problem, now: Timestamp) -> String {
    let duration = Timestamp::from_rfc3339(&problem.since).map(|since| human::duration(now.since(since)));
    let duration = duration.map_or_else(String::new, |duration| format!(", for {}", duration.to_lowercase()));
    let object = match (problem.object.kind.as_str(), problem.object.name.as_str()) {
        (kind, "") => kind.to_owned(),
        (kind, name) if kind == name => kind.to_owned(),
        (kind, name) => format!("{kind} {name}"),
    };
    let level = if problem.known { "known" } else { severity(problem) };
    let head = format!("{}: {object}{duration}", level.to_uppercase());
    format!("{head}\n{}", problem::describe(problem))
}
