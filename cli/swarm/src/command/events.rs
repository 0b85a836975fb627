//! `swarm events`: prints the events of the cluster, and resumes the stream after a lost connection.

use model::engine_api::event::Event;
use model::limits::EVENT_BYTES_MAX;
use model::time::{Clock, Timestamp};
use serde_json::Value;
use system::clock::SystemClock;

use crate::client::retry::Reconnection;
use crate::client::{ApiClient, ClientError};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::inspect::{self, InspectFormat};
use crate::output::{print_line, printable};
use crate::parse::filter::{FilterOption, with_filters};
use crate::parse::moment;

/// Get real-time events from the cluster
///
/// The command runs until it is interrupted or --until is reached. It continues after a lost connection or a new leader
/// election, without missing or repeated events.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Filters:
  type (node|service|task|job|…), event (create|update|remove|…), scope (swarm|local), service, node, …

Examples:
  swarm events --filter type=service
  swarm events --since 1h --until 0s
  swarm events --format '{{.Type}} {{.Action}} {{.Actor.ID}}'")]
pub struct Args {
    /// Filter the output (same key: OR, different keys or labels: AND)
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<FilterOption>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(long)]
    pub format: Option<InspectFormat>,

    /// Show all events created since timestamp (e.g. 2026-11-20T08:00:00Z) or relative (e.g. 42m)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,

    /// Stream events until this timestamp
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub until: Option<String>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let now = SystemClock.now();
    let read = |text: &Option<String>| match text {
        None => Ok(None),
        Some(text) => moment::parse(text, now).map(Some).map_err(CommandFailure::usage),
    };
    let mut following = EventPrinter {
        client,
        since: read(&args.since)?,
        until: read(&args.until)?,
        last_time: 0,
        events_at_last_time: Vec::new(),
        reconnection: Reconnection::default(),
        args,
    };
    tokio::select! {
        outcome = following.run() => outcome,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Prints events from the daemon's event stream, and opens a new stream if the connection is lost.
struct EventPrinter<'a> {
    args: Args,
    client: &'a ApiClient,
    since: Option<String>,
    until: Option<String>,
    /// Time of the newest printed event, in nanoseconds since 1970. A resumed stream starts at this time.
    last_time: i64,
    /// Printed events with exactly the time `last_time`, as JSON. A resumed stream repeats these events, so they are
    /// skipped.
    events_at_last_time: Vec<Vec<u8>>,
    reconnection: Reconnection,
}

impl EventPrinter<'_> {
    async fn run(&mut self) -> anyhow::Result<()> {
        // Set the start time even if the user gave none. If the connection is lost before the first event, the next
        // stream must start at the same time, so that no event is missed.
        if self.since.is_none() {
            self.since = Some(moment::seconds(SystemClock.now()));
        }
        loop {
            match self.stream().await {
                Ok(()) if self.is_over() => return Ok(()),
                Ok(()) => self.reconnection.pause().await,
                Err(error) => self.reconnection.wait_after(error.downcast::<ClientError>()?).await?,
            }
        }
    }

    fn is_over(&self) -> bool {
        let until = self.until.as_deref().and_then(|until| until.split('.').next()?.parse::<u64>().ok());
        until.is_some_and(|until| SystemClock.now() >= Timestamp(until.saturating_mul(1_000_000_000)))
    }

    async fn stream(&mut self) -> anyhow::Result<()> {
        let mut path = with_filters("/events", &self.args.filters);
        let mut put = |key: &str, value: &Option<String>| {
            if let Some(value) = value {
                let separator = if path.contains('?') { '&' } else { '?' };
                path.push_str(&format!("{separator}{key}={value}"));
            }
        };
        let resumed = u64::try_from(self.last_time).ok().filter(|last| *last > 0);
        put("since", &resumed.map(|last| moment::seconds(Timestamp(last))).or_else(|| self.since.clone()));
        put("until", &self.until);
        let mut stream = self.client.stream(&path).await?;
        self.reconnection.note_response();
        let known = self.events_at_last_time.clone();
        let mut waiting: Vec<u8> = Vec::new();
        while let Some(chunk) = stream.chunk().await? {
            waiting.extend_from_slice(&chunk);
            while let Some(end) = waiting.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = waiting.drain(..=end).collect();
                self.event(line.trim_ascii(), &known)?;
            }
            if waiting.len() > EVENT_BYTES_MAX {
                let text = format!("an event is longer than {EVENT_BYTES_MAX} bytes");
                return Err(CommandFailure::new(ExitReason::Failed, text).into());
            }
        }
        self.event(waiting.trim_ascii(), &known)
    }

    fn event(&mut self, line: &[u8], known: &[Vec<u8>]) -> anyhow::Result<()> {
        if line.is_empty() || known.iter().any(|known| known == line) {
            return Ok(());
        }
        let event: Event = serde_json::from_slice(line)?;
        if event.time_nano > self.last_time {
            self.events_at_last_time.clear();
            self.last_time = event.time_nano;
        }
        if event.time_nano == self.last_time {
            self.events_at_last_time.push(line.to_vec());
        }
        match &self.args.format {
            None => print_line(&event_line(&printable::parse(line)?))?,
            Some(InspectFormat::Json) => print_line(&String::from_utf8_lossy(line))?,
            Some(format) => {
                let value: Value = serde_json::from_slice(line)?;
                crate::output::print(&inspect::show(format, &value)?)?;
            }
        }
        Ok(())
    }
}

/// Formats an event as in `docker events`: `2026-11-20T08:00:00.000000000Z service update 4xab… (name=web,
/// updatestate.new=completed)`
fn event_line(event: &Event) -> String {
    let nanoseconds = match u64::try_from(event.time_nano) {
        Ok(time) if time > 0 => time,
        _ => u64::try_from(event.time).unwrap_or_default().saturating_mul(1_000_000_000),
    };
    let at = Timestamp(nanoseconds).to_rfc3339();
    // Pad the fraction of the second to nine digits, so that the columns of all lines are aligned.
    let (seconds, rest) = at.trim_end_matches('Z').split_once('.').unwrap_or((at.trim_end_matches('Z'), ""));
    let attributes: Vec<String> =
        event.actor.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let attributes =
        if attributes.is_empty() { String::new() } else { format!(" ({})", attributes.join(", ")) };
    format!("{seconds}.{rest:0<9}Z {} {} {}{attributes}", event.kind, event.action, event.actor.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_formatted_as_lines() {
        let event = |json: &str| serde_json::from_str::<Event>(json).expect("valid event");
        #[rustfmt::skip]
        let cases = [
            (r#"{"Type":"service","Action":"update","Actor":{"ID":"s1","Attributes":{"name":"web","replicas.new":"2"}},"scope":"swarm","time":1795161600,"timeNano":1795161600500000000}"#,
             "2026-11-20T08:00:00.500000000Z service update s1 (name=web, replicas.new=2)"),
            (r#"{"Type":"node","Action":"remove","Actor":{"ID":"n"},"time":1795161600}"#, "2026-11-20T08:00:00.000000000Z node remove n"),
            ("{}", "1970-01-01T00:00:00.000000000Z   "),
        ];
        for (json, expected) in cases {
            assert_eq!(event_line(&event(json)), expected);
        }
    }
}
