//! The table of pairs: runs all kinds of services at once on real machines, and applies each event to all of them.
//!
//! - `kinds`, `events`: the columns and the rows. `row`: the checks of one event.
//! - `cluster`: the machines. `clients`: their users.

mod clients;
pub mod cluster;
mod events;
mod kinds;
mod row;

use std::path::Path;
use std::process::ExitCode;

use clap::builder::PossibleValuesParser;
use harness::require;
use model::time::Clock;
use system::clock::SystemClock;

use self::cluster::ClusterShape;
use self::events::{EVENTS, EventTrait, TableEvent};
use self::kinds::KINDS;
use self::row::{DeployedKinds, FailedKinds};

/// Number of events that `--sample` selects.
const SAMPLE_EVENTS: usize = 2;

#[derive(clap::Args)]
pub struct TableOptions {
    /// Apply only these events
    #[arg(value_parser = PossibleValuesParser::new(EVENTS.iter().map(|event| event.name)))]
    events: Vec<String>,
    /// Use only these clusters
    #[arg(long, value_delimiter = ',', default_value = "single,workers,managers")]
    cluster: Vec<ClusterShape>,
    /// Apply only a few short events to one cluster, which this number selects
    #[arg(long, conflicts_with = "events")]
    sample: Option<usize>,
}

pub fn run(options: &TableOptions, out: &Path) -> anyhow::Result<ExitCode> {
    require::root();
    require::programs(&["dockerd", "containerd", "docker-init", "busybox", "pgrep"]);
    std::fs::create_dir_all(out)?;

    let rows = select_rows(options);
    let (mut failed_pairs, mut broken_rows) = (0, 0);
    let mut deployed = None;
    for (shape, event) in &rows {
        let name = format!("{shape:?}-{}", event.name).to_lowercase();
        let began_at = SystemClock.monotonic();
        let result = run_row(&mut deployed, *shape, event, &out.join(format!("{name}.log")));
        println!("{name} ({:.0?})", SystemClock.monotonic().since(began_at));
        if !result.as_ref().is_ok_and(FailedKinds::is_empty) {
            deployed.take().inspect(|deployed| deployed.cluster.log_state());
        }
        if let Err(error) = &result {
            println!("  FAILED: {error:#}");
            broken_rows += 1;
        }
        for (kind, violation) in result.unwrap_or_default() {
            println!("  FAILED {kind}: {violation}");
            failed_pairs += 1;
        }
        deployed.take_if(|_| event.has(EventTrait::Lasting));
    }

    println!(
        "{} kinds, {} rows: {failed_pairs} failed pairs, {broken_rows} incomplete rows. The logs are in {}.",
        KINDS.len(),
        rows.len(),
        out.display()
    );
    Ok(if failed_pairs + broken_rows == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn select_rows(options: &TableOptions) -> Vec<(ClusterShape, &'static TableEvent)> {
    let rows_of = |shape: ClusterShape| {
        EVENTS.iter().filter(move |event| event.clusters.contains(&shape)).map(move |event| (shape, event))
    };
    let Some(number) = options.sample else {
        let rows = options.cluster.iter().copied().flat_map(rows_of);
        return rows
            .filter(|(_, event)| options.events.is_empty() || options.events.contains(&event.name.into()))
            .collect();
    };
    let shapes = options.cluster.len();
    let short: Vec<_> =
        rows_of(options.cluster[number % shapes]).filter(|(_, event)| !event.has(EventTrait::Slow)).collect();
    short.chunks(short.len().div_ceil(SAMPLE_EVENTS)).map(|part| part[number / shapes % part.len()]).collect()
}

/// Uses the cluster of the previous row if its tasks are still in their places.
fn run_row(
    deployed: &mut Option<DeployedKinds>,
    shape: ClusterShape,
    event: &TableEvent,
    log: &Path,
) -> anyhow::Result<FailedKinds> {
    deployed.take_if(|deployed| deployed.cluster.shape != shape || !deployed.is_prepared());
    if let Some(deployed) = deployed {
        deployed.cluster.log_to(log)?;
        return deployed.apply(event);
    }
    let deployed = deployed.insert(DeployedKinds::start(shape, log)?);
    deployed.prepare()?;
    deployed.apply(event)
}
