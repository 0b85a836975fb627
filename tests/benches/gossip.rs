//! Measures the cost and the speed of gossip as a cluster grows. Real gossip code runs in virtual time on a simulated
//! network.
//!
//! The durations are virtual and therefore the same on any machine. Every node keeps a list of all nodes, so the memory
//! use of this process grows with the square of the number of nodes, and the processor time with the cube. This limits
//! the size.

use std::time::Duration;

use anyhow::Context;
use gossip::GossipEvent;
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};

use crate::machine::{ProcessUsage, milliseconds};
use crate::options::BenchmarkOptions;
use crate::silent;

use simulator::GossipWorld;

#[allow(dead_code, reason = "simulations use the rest")]
#[path = "../simulation/gossip/cluster/mod.rs"]
mod simulator;

const SIZES: [usize; 2] = [100, 1_000];
const SIZES_SHORT: [usize; 1] = [50];
const SEED: u64 = 1;
/// Index of the manager for which the detection time is measured.
const LEADER: usize = 0;
/// Percentage of lost datagrams while false alarms are counted.
const LOSS_PERCENT: f64 = 1.0;
const STALL_PERIOD: Duration = Duration::from_secs(2);
const STALL_MAX: Duration = Duration::from_millis(400);
const LONGEST: Duration = Duration::from_secs(120);

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let sizes = if options.is_short() { &SIZES_SHORT[..] } else { &SIZES };
    let mut rows = Vec::new();
    for nodes in sizes {
        rows.extend(measure_size(*nodes, options).with_context(|| format!("{nodes} nodes"))?);
    }
    Ok(MeasurementTable(rows))
}

fn measure_size(nodes: usize, options: &BenchmarkOptions) -> anyhow::Result<Vec<MeasurementRow>> {
    let mut rows = Vec::new();
    let mut say = |what: &str, unit: &'static str, figures: Measurements, limits: Vec<MeasurementLimit>| {
        eprintln!("{nodes} nodes: {what}: {:.1} {unit}", figures.median());
        rows.push(MeasurementRow { what: format!("{nodes} nodes: {what}"), unit, figures, limits });
    };
    let memory = || ProcessUsage::of(std::process::id()).map(|usage| usage.anonymous);
    let before = memory()?;
    let mut world = GossipWorld::with_nodes(SEED, nodes);
    let met = world.settle(LONGEST).context("some nodes did not find all others")?;
    let bytes = world.network.sent_bytes as f64 / nodes as f64;
    say("all started → all nodes known to all", "ms", Measurements::single(milliseconds(met)), vec![]);
    say("data sent until then, per node", "KiB", Measurements::single(bytes / 1024.0), vec![]);
    say("memory per node", "KiB", Measurements::single((memory()? - before) * 1024.0 / nodes as f64), vec![]);

    world.run(Duration::from_secs(10));
    let (sent, bytes, time) = (world.network.sent, world.network.sent_bytes, options.seconds(10.0));
    world.run(time);
    let each = |count: u64| Measurements::single(count as f64 / time.as_secs_f64() / nodes as f64);
    say("idle: datagrams sent per node", "/s", each(world.network.sent - sent), vec![]);
    say("idle: bytes sent per node", "B/s", each(world.network.sent_bytes - bytes), vec![]);

    let (mut leader_knew, mut all_knew) = (Vec::new(), Vec::new());
    for _ in 0..options.times(10) {
        world.log.clear();
        let wait = world.random_below(1_000) as u64;
        world.run(Duration::from_millis(wait));
        let silent = 1 + world.random_below(nodes - 1);
        world.crash(silent);
        let since = world.now;
        world.settle(LONGEST).context("some nodes did not detect the failed node")?;
        let node = world.nodes[silent].id;
        let is_it =
            |event: &GossipEvent| matches!(event, GossipEvent::Down(member) if member.id.node == node);
        let leader =
            world.first_reported(LEADER, is_it).context("the leader did not detect the failed node")?;
        // The log is in chronological order, so this is the last node that noticed the failure.
        let last = world.log.iter().rfind(|noticed| is_it(&noticed.event)).map_or(leader, |last| last.at);
        leader_knew.push(milliseconds(leader.since(since)));
        all_knew.push(milliseconds(last.since(since)));
        world.restart(silent);
        world.settle(LONGEST).context("some nodes did not detect the restarted node")?;
    }
    say(
        "node fails → detected by the leader",
        "ms",
        Measurements::from_values(leader_knew).context("no measured values")?,
        silent::limits(),
    );
    say(
        "node fails → detected by all nodes",
        "ms",
        Measurements::from_values(all_knew).context("no measured values")?,
        vec![],
    );

    world.network.loss_percent = LOSS_PERCENT;
    world.stall_at_random(STALL_PERIOD, STALL_MAX);
    world.log.clear();
    // Cause the same number of stalls for each cluster size. Each stall results in messages between all nodes, so
    // larger clusters run for a shorter time.
    world.run(options.minutes(1.0).mul_f64(SIZES[0] as f64 / nodes as f64));
    let alarms = Measurements::single(world.false_alarms().len() as f64);
    say(
        "false alarms with stalling nodes and lost datagrams",
        "",
        alarms,
        vec![MeasurementLimit::at_most(Statistic::Median, 0.0)],
    );
    Ok(rows)
}
