//! `swarm mesh top`: displays the current connection rates of a node. The rates are calculated from the difference
//! between two readings of the node's counters.

use std::time::Duration;

use model::engine_api::mesh::{MeshConnections, MeshService, MeshView};
use model::object::id::SHORT_ID_LENGTH;
use model::time::Clock;
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::{endpoints, pick, request_view};
use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::live::{self, LiveOutput};
use crate::output::natural;
use crate::parse::duration::Nanoseconds;
use crate::parse::size;

/// Minimum refresh interval of `swarm mesh top`.
const MESH_TOP_PERIOD_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names, IDs or ID prefixes of the services to show [default: all services]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,

    /// Disable streaming stats and only pull the first result
    #[arg(long)]
    pub no_stream: bool,

    /// Time between two updates
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = period)]
    pub period: Duration,

    #[command(flatten)]
    pub list: ListFlags,
}

/// Columns of the list. The most important columns come first, because a narrow terminal cuts off the others.
const LISTING: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Endpoints", "ENDPOINTS"),
        ("Open", "OPEN"),
        ("Connections", "CONN/S"),
        ("Latency", "LATENCY"),
        ("ToTasks", "TO TASKS/S"),
        ("FromTasks", "FROM TASKS/S"),
        ("Retries", "RETRIES/S"),
        ("Failures", "FAILURES/S"),
    ],
    table: "{{.Name}}\t{{.Endpoints}}\t{{.Open}}\t{{.Connections}}\t{{.Failures}}\t{{.Latency}}\t{{.ToTasks}}\t{{.FromTasks}}\t{{.Retries}}",
};

fn period(text: &str) -> anyhow::Result<Duration> {
    let Nanoseconds(period) = text.parse::<Nanoseconds>()?;
    let period = Duration::from_nanos(u64::try_from(period).unwrap_or_default());
    if period < MESH_TOP_PERIOD_MIN {
        anyhow::bail!("the minimum is {MESH_TOP_PERIOD_MIN:?}");
    }
    Ok(period)
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    live::until_interrupted(show(&args, client)).await
}

async fn show(args: &Args, client: &ApiClient) -> anyhow::Result<()> {
    let output = LiveOutput::new(args.no_stream);
    let mut before = request_view(client).await?;
    let mut looked = SystemClock.monotonic();
    loop {
        tokio::time::sleep(args.period).await;
        let now = request_view(client).await?;
        let looks = SystemClock.monotonic();
        let rows = rows(&selected_services(&now, &args.services)?, &before, looks.since(looked));
        let text = LISTING.show(&args.list, false, &rows)?;
        if !output.show(&text)? || args.no_stream {
            return Ok(());
        }
        before = now;
        looked = looks;
    }
}

fn selected_services<'a>(view: &'a MeshView, references: &[String]) -> anyhow::Result<Vec<&'a MeshService>> {
    if references.is_empty() {
        return Ok(view.services.iter().collect());
    }
    Ok(references.iter().map(|reference| pick::service(view, reference)).collect::<Result<_, _>>()?)
}

/// Returns one row for each service, in descending order of the sum of open and new connections. `before` contains the
/// counters of the previous update, and `passed` is the time since then.
fn rows(services: &[&MeshService], before: &MeshView, passed: Duration) -> Vec<Value> {
    let none = MeshService::default();
    let mut all: Vec<(u64, &str, Value)> = services
        .iter()
        .map(|now| {
            let earlier = before.services.iter().find(|service| service.id == now.id).unwrap_or(&none);
            // If a counter has decreased, the daemon was restarted since the previous update. Its counters then started
            // at zero.
            let is_new = now.connections.total < earlier.connections.total || now.failures < earlier.failures;
            let earlier = if is_new { &none } else { earlier };
            let fresh = now.connections.total - earlier.connections.total;
            (now.connections.open + fresh, now.name.as_str(), row(now, earlier, passed))
        })
        .collect();
    all.sort_by(|left, right| right.0.cmp(&left.0).then_with(|| natural::compare(left.1, right.1)));
    all.into_iter().map(|(_, _, row)| row).collect()
}

fn row(now: &MeshService, before: &MeshService, passed: Duration) -> Value {
    let seconds = passed.as_secs_f64().max(MESH_TOP_PERIOD_MIN.as_secs_f64());
    let rate = |read: fn(&MeshConnections) -> u64| {
        read(&now.connections).saturating_sub(read(&before.connections)) as f64 / seconds
    };
    let bytes = |rate: f64| size::show(rate as i64);
    let fresh = now.connections.total.saturating_sub(before.connections.total);
    let waited = now.connections.latency.sum_ms - before.connections.latency.sum_ms;
    json!({
        "ID": now.id.chars().take(SHORT_ID_LENGTH).collect::<String>(),
        "Name": now.name,
        "Endpoints": endpoints(now),
        "Open": now.connections.open,
        "Connections": format!("{:.1}", rate(|counted| counted.total)),
        "Latency": if fresh == 0 { "-".into() } else { format!("{:.1} ms", waited / fresh as f64) },
        "ToTasks": bytes(rate(|counted| counted.bytes_to_task)),
        "FromTasks": bytes(rate(|counted| counted.bytes_from_task)),
        "Retries": format!("{:.1}", rate(|counted| counted.retries)),
        "Failures": format!("{:.1}", now.failures.saturating_sub(before.failures) as f64 / seconds),
    })
}

#[cfg(test)]
mod tests {
    use model::engine_api::mesh::MeshLatency;

    use super::*;

    fn service(name: &str, total: u64, open: u64, bytes: u64) -> MeshService {
        let latency = MeshLatency { sum_ms: total as f64 * 2.0, ..MeshLatency::default() };
        let connections = MeshConnections {
            total,
            open,
            bytes_to_task: bytes,
            bytes_from_task: bytes * 2,
            latency,
            ..MeshConnections::default()
        };
        MeshService { id: name.into(), name: name.into(), connections, ..MeshService::default() }
    }

    #[test]
    fn rates_are_calculated_from_two_readings() {
        let before = MeshView {
            services: vec![
                service("a", 100, 0, 1_000),
                service("b", 10, 3, 0),
                service("reset", 900, 9, 1 << 30),
            ],
            ..MeshView::default()
        };
        let now = [
            service("idle", 0, 0, 0),
            service("b", 10, 3, 4_096),
            service("a", 120, 1, 3_048),
            service("reset", 4, 0, 2_048),
        ];
        let rows = rows(&now.iter().collect::<Vec<_>>(), &before, Duration::from_secs(2));
        let shown: Vec<String> = rows
            .iter()
            .map(|row| {
                let text = |key: &str| row[key].to_string().replace('"', "");
                ["Name", "Open", "Connections", "Latency", "ToTasks", "FromTasks"].map(text).join(" ")
            })
            .collect();
        #[rustfmt::skip]
        assert_eq!(shown, [
            "a 1 10.0 2.0 ms 1KiB 2KiB",
            "reset 0 2.0 2.0 ms 1KiB 2KiB",
            "b 3 0.0 - 2KiB 4KiB",
            "idle 0 0.0 - 0B 0B",
        ]);
    }

    #[test]
    fn short_periods_are_rejected() {
        assert_eq!(period("2s").unwrap(), Duration::from_secs(2));
        for wrong in ["0", "-1s", "1ms", "1", "x"] {
            assert!(period(wrong).is_err(), "{wrong}");
        }
    }
}
