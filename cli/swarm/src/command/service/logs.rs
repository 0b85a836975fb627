//! `swarm service logs` and `swarm task logs`: print log lines, prefixed with the name of the task that has written
//! them.

use std::io;

use futures_util::future::join_all;
use model::engine_api::service::Service;
use model::engine_api::task::Task;
use model::limits::LOG_LINES_WAITING_MAX;
use model::time::Clock;
use system::clock::SystemClock;
use tokio::sync::mpsc;

use super::log_reader::{LogTarget, PrintableLine, ServiceLogReader};
use crate::client::{ApiClient, escape};
use crate::command::selection::SelectorFlag;
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::output::{is_closed_pipe, note};
use crate::parse::moment;

/// Fetch the logs of a service or task
///
/// Each line starts with the name of its task and node. With --follow, the output includes new tasks, and continues
/// after a lost connection or a new leader election.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm service logs -f --tail 10 web
  swarm service logs --since 10m --timestamps web
  swarm service logs --raw web | grep error")]
pub struct Args {
    /// Name, ID or ID prefix of the service or task
    #[arg(value_name = "SERVICE|TASK", required_unless_present = "selectors", conflicts_with = "selectors")]
    pub target: Option<String>,

    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub flags: LogFlags,
}

/// Options of `swarm service logs`, `swarm task logs` and `swarm stack logs`.
#[derive(Clone, Debug, clap::Args)]
pub struct LogFlags {
    /// Show extra details provided to logs
    #[arg(long)]
    pub details: bool,

    /// Follow log output
    #[arg(short, long)]
    pub follow: bool,

    /// Do not map IDs to names in output
    #[arg(long)]
    pub no_resolve: bool,

    /// Do not include task IDs in output
    #[arg(long)]
    pub no_task_ids: bool,

    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,

    /// Do not neatly format logs
    #[arg(long)]
    pub raw: bool,

    /// Show logs since timestamp (e.g. 2026-11-20T08:00:00Z) or relative (e.g. 42m for 42 minutes)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,

    /// Number of lines to show from the end of the logs of each task, without tasks that were replaced
    #[arg(short = 'n', long, value_name = "LINES", default_value = "all")]
    pub tail: String,

    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,

    /// Show logs before a timestamp or relative time. With this option, --tail includes tasks that were replaced
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    pub until: Option<String>,
}

impl LogFlags {
    /// Returns the options for following the unmodified output of tasks, beginning with the last `tail` lines.
    pub fn raw_output(tail: impl Into<String>) -> Self {
        Self {
            details: false,
            follow: true,
            no_resolve: true,
            no_task_ids: true,
            no_trunc: false,
            raw: true,
            since: None,
            tail: tail.into(),
            timestamps: false,
            until: None,
        }
    }
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let Some(reference) = &args.target else {
        return print_services(client, &args.flags, &args.selector.services(client).await?).await;
    };
    let target = target(client, reference).await?;
    if target.tty && !args.flags.raw {
        return Err(
            CommandFailure::new(ExitReason::Failed, "tty service logs only supported with --raw").into()
        );
    }
    print_logs(client, &args.flags, vec![target]).await
}

/// Prints the merged logs of these services.
pub async fn print_services(
    client: &ApiClient,
    flags: &LogFlags,
    services: &[Service],
) -> anyhow::Result<()> {
    let mut targets = Vec::new();
    for service in services {
        let target = LogTarget::of_service(service);
        // Skips services with a terminal: their output is not divided into lines, so it cannot be merged with other
        // logs.
        if target.tty {
            let name = &service.spec.name;
            note(&format!(
                "warning: {name} has a terminal. Show its logs with `swarm service logs --raw {name}`"
            ));
        } else {
            targets.push(target);
        }
    }
    print_logs(client, flags, targets).await
}

/// Finds a service by `reference`, or a task if no service matches.
async fn target(client: &ApiClient, reference: &str) -> anyhow::Result<LogTarget> {
    match client.get::<Service>(&format!("/services/{}", escape(reference))).await {
        Ok(service) => Ok(LogTarget::of_service(&service)),
        Err(error) if error.exit() == ExitReason::NotFound => {
            let task = client.get::<Task>(&format!("/tasks/{}", escape(reference))).await;
            let task = task.map_err(|error| match error.exit() {
                ExitReason::NotFound => {
                    CommandFailure::new(ExitReason::NotFound, format!("no such task or service: {reference}"))
                        .into()
                }
                _ => anyhow::Error::from(error),
            })?;
            Ok(LogTarget::of_task(&task))
        }
        Err(error) => Err(error.into()),
    }
}

/// Prints the logs of several services, ordered by time. With `--follow`, the lines of different services are in the
/// order in which they arrive.
pub async fn print_logs(client: &ApiClient, flags: &LogFlags, targets: Vec<LogTarget>) -> anyhow::Result<()> {
    match print_all_logs(client, flags, targets, |_| ()).await {
        // The program that reads the output has closed the pipe, for example `head -1`. This is not an error.
        Err(error) if is_closed_pipe(&error) => Ok(()),
        result => result,
    }
}

/// Prints logs like `print_logs`, but returns an error if the program that reads the output closes the pipe. Calls
/// `inspect` with each line before printing it.
pub async fn print_all_logs(
    client: &ApiClient,
    flags: &LogFlags,
    targets: Vec<LogTarget>,
    inspect: impl FnMut(&PrintableLine),
) -> anyhow::Result<()> {
    let since = match &flags.since {
        None => None,
        Some(since) => Some(moment::parse(since, SystemClock.now()).map_err(CommandFailure::usage)?),
    };
    let mut readers = Vec::new();
    let mut streams = Vec::new();
    let (shared, lines) = mpsc::channel(LOG_LINES_WAITING_MAX);
    streams.push(lines);
    for target in targets {
        let sender = if flags.follow {
            shared.clone()
        } else {
            let (sender, lines) = mpsc::channel(LOG_LINES_WAITING_MAX);
            streams.push(lines);
            sender
        };
        readers.push(ServiceLogReader::new(client, flags, target, since.clone(), sender));
    }
    drop(shared);
    // Returns the errors of the readers inside `Ok`, so that `try_join!` does not stop `print_lines` at the first
    // error. All received lines are printed before the errors.
    let reading = async { io::Result::Ok(join_all(readers.into_iter().map(ServiceLogReader::run)).await) };
    let printing = print_lines(LinesByTime::new(streams), inspect);
    let outcome = tokio::select! {
        outcome = async { tokio::try_join!(reading, printing) } => outcome,
        _ = tokio::signal::ctrl_c() => return Ok(()),
    };
    let (results, ()) = outcome?;
    join_errors(results.into_iter().filter_map(Result::err).collect())
}

/// Merges the lines of several streams, each of which is ordered by time. With `--follow`, there is only one stream,
/// and its order stays unchanged. The second value of each pair is the next line of the stream, if it has already been
/// received.
struct LinesByTime(Vec<(mpsc::Receiver<PrintableLine>, Option<PrintableLine>)>);

impl LinesByTime {
    fn new(streams: Vec<mpsc::Receiver<PrintableLine>>) -> Self {
        Self(streams.into_iter().map(|stream| (stream, None)).collect())
    }

    async fn next(&mut self) -> Option<PrintableLine> {
        for (stream, line) in &mut self.0 {
            if line.is_none() {
                *line = stream.recv().await;
            }
        }
        self.0.retain(|(_, line)| line.is_some());
        let timestamp = |line: &Option<PrintableLine>| line.as_ref().map(|line| line.timestamp.clone());
        let (_, first) = self.0.iter_mut().min_by_key(|(_, line)| timestamp(line))?;
        first.take()
    }
}

async fn print_lines(mut lines: LinesByTime, mut inspect: impl FnMut(&PrintableLine)) -> io::Result<()> {
    while let Some(line) = lines.next().await {
        inspect(&line);
        line.print()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::service::frames::LogOutput;

    #[tokio::test]
    async fn lines_of_several_services_are_ordered_by_time() {
        let (mut senders, mut streams) = (Vec::new(), Vec::new());
        for _ in 0..3 {
            let (sender, lines) = mpsc::channel(4);
            senders.push(sender);
            streams.push(lines);
        }
        for (service, timestamp) in [(0, "10"), (0, "30"), (1, "20"), (1, "20"), (1, "40")] {
            let (task, output) = (String::new(), LogOutput::Stdout);
            let line = PrintableLine { timestamp: timestamp.into(), task, output, bytes: vec![] };
            senders[service].send(line).await.expect("the stream is open");
        }
        drop(senders);
        let mut merged = LinesByTime::new(streams);
        let mut times = Vec::new();
        while let Some(line) = merged.next().await {
            times.push(line.timestamp);
        }
        assert_eq!(times, ["10", "20", "20", "30", "40"]);
    }
}
