//! Compares Docker Swarm mode with this project on one machine: two clusters with three hosts each are measured
//! alternately.
//!
//! `measure` runs this section only on request, because it starts six Docker Engines and takes about a quarter of an
//! hour.

mod side;
mod turns;

use std::collections::BTreeMap;

use anyhow::Context;
use futures_util::future::try_join_all;
use harness::figures::{
    LimitKind as Better, MeasurementLimit, MeasurementRow, MeasurementTable, Measurements,
};

use self::side::{ComparedCluster, ComparedSystem};
use crate::options::BenchmarkOptions;

const ROUNDS: usize = 5;
/// Numbers of managers to compare. All hosts are promoted for the second part, and none is demoted again.
const MANAGERS: [usize; 2] = [1, side::MACHINES];

/// Measurements of one cluster in one round, in the order of the table: name, unit, kind of limit and value.
type RoundResults = Vec<(String, &'static str, Better, f64)>;

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let is_wanted = |managers: &usize| options.managers.is_none_or(|only| only == *managers);
    anyhow::ensure!(
        MANAGERS.iter().any(is_wanted),
        "only clusters with {MANAGERS:?} managers can be compared"
    );
    let mut sides = [
        ComparedCluster::start(ComparedSystem::Docker).await?,
        ComparedCluster::start(ComparedSystem::Ours).await?,
    ];
    let mut order: Vec<(String, &'static str, Better)> = Vec::new();
    let mut rounds: BTreeMap<String, [Vec<f64>; 2]> = BTreeMap::new();
    'sizes: for managers in MANAGERS.into_iter().filter(is_wanted) {
        for side in &mut sides {
            turns::prepare(side, managers).await?;
        }
        for round in 0..options.times(ROUNDS) {
            let turns = match measure_round(&mut sides, managers, round, options).await {
                Ok(turns) => turns,
                // A round only counts if both clusters complete it. The following rounds are still useful if both
                // clusters recover.
                Err(error) => {
                    eprintln!("NOT MEASURED: {managers} managers, round {}: {error:#}", round + 1);
                    let again = sides.iter_mut().map(|side| turns::clean_up(side, managers));
                    if let Err(error) = try_join_all(again).await {
                        eprintln!("NOT MEASURED: all following rounds with {managers} managers: {error:#}");
                        break 'sizes;
                    }
                    continue;
                }
            };
            for (index, turn) in turns {
                for (what, unit, better, value) in turn {
                    rounds.entry(what.clone()).or_default()[index].push(value);
                    if !order.iter().any(|(known, ..)| *known == what) {
                        order.push((what, unit, better));
                    }
                }
            }
        }
    }
    anyhow::ensure!(!order.is_empty(), "no round was completed by both clusters");
    let mut row = |(what, unit, better): (String, &'static str, Better)| {
        let [theirs, ours] = rounds.remove(&what).context("no measured values")?;
        let limits = vec![MeasurementLimit::compared_to(better, "Docker Swarm mode", &theirs, &ours)];
        Ok(MeasurementRow {
            what,
            unit,
            figures: Measurements::from_values(ours).context("no completed round")?,
            limits,
        })
    };
    Ok(MeasurementTable(order.into_iter().map(&mut row).collect::<anyhow::Result<_>>()?))
}

/// Measures both clusters once. Each result contains the index of its cluster.
async fn measure_round(
    sides: &mut [ComparedCluster; 2],
    managers: usize,
    round: usize,
    options: &BenchmarkOptions,
) -> anyhow::Result<Vec<(usize, RoundResults)>> {
    let mut turns = Vec::new();
    // Alternate which cluster starts, so that neither always runs directly after the other.
    for index in [round % 2, (round + 1) % 2] {
        let side = &mut sides[index];
        let name = side.services.name;
        eprintln!("{managers} managers, round {}: {name}", round + 1);
        let turn = turns::measure_cluster(side, managers, options).await.context(name)?;
        for (what, unit, _, value) in &turn {
            eprintln!("  {what}: {value:.1} {unit}");
        }
        turns.push((index, turn));
    }
    Ok(turns)
}
