//! `swarm task inspect`: displays tasks as JSON, with a template, or as text with a timeline.

use model::engine_api::task::Task;
use model::time::Timestamp;

use crate::client::{ApiClient, escape};
use crate::command::inspected::InspectedObjects;
use crate::output::inspect::InspectFormat;
use crate::output::{print, printable, table};

/// Display detailed information on one or more tasks
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm task inspect --pretty 4xab
  swarm task inspect --format '{{.Status.State}} {{.Status.Message}}' 4xab")]
pub struct Args {
    /// Names, IDs or ID prefixes of the tasks
    #[arg(required = true, value_name = "TASK")]
    pub tasks: Vec<String>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,

    /// Print the state of the tasks and the times of their start, readiness, failures and restart delays
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let request =
        async |reference: &str| Ok(client.get_bytes(&format!("/tasks/{}", escape(reference))).await?);
    let found = InspectedObjects::request(&args.tasks, request).await;
    if !args.pretty {
        return found.show(args.format.as_ref(), |_| Ok(()));
    }
    let texts: Result<Vec<String>, serde_json::Error> =
        found.bodies.iter().map(|body| printable::parse(body).map(|task| pretty(&task))).collect();
    print(&texts?.join("\n"))?;
    found.into_result()
}

fn pretty(task: &Task) -> String {
    let status = &task.status;
    let fields = [
        ("ID", &task.id),
        ("Name", &task.name),
        ("Desired state", &task.desired_state.to_string()),
        ("State", &status.state.to_string()),
        ("Error", &status.err),
        ("Health check", &status.output),
    ];
    let fields = fields.iter().filter(|(_, value)| !value.is_empty());
    let mut text: String = fields.map(|(name, value)| format!("{name}:\t{value}\n")).collect();
    text.push_str("\nTIME (UTC)\tAFTER\tEVENT\n");
    let mut previous = None;
    for event in &task.timeline {
        let time = Timestamp::from_rfc3339(&event.time).unwrap_or_default();
        let after =
            previous.replace(time).map(|previous| format!("{:.1}s", time.since(previous).as_secs_f64()));
        let seconds = event.time.split(['.', 'Z']).next().unwrap_or_default().replace('T', " ");
        text.push_str(&format!("{seconds}\t{}\t{}\n", after.unwrap_or_default(), event.text));
    }
    table::align(&text)
}
