//! The step `budget`: counts the cost of an action, and compares it with the numbers in the scenario.
//!
//! Times are too noisy for CI, but counts in virtual time are not. Wake-ups and snapshots are those of the first manager.
//! The other counts cover all simulated machines.

use std::alloc::System;
use std::fs;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::machines::{MOMENT, MachineFault, read_response, send_json};
use crate::run::ScenarioRun;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Permitted deviation from a budget. A lower count also fails, because a loose budget would hide the next regression.
const TOLERANCE: f64 = 0.1;
const MINUTE: Duration = Duration::from_secs(60);
/// Time in which three managers complete a write, with a large margin.
const WRITE_TIME: Duration = MOMENT.saturating_mul(4);
const TASKS_TIME: Duration = Duration::from_secs(10);
/// A proposal of this size is far larger than all other allocations of its write.
const LARGE_BYTES: usize = 100_000;

const COUNTS: [&str; 6] =
    ["wake-ups", "traffic-wake-ups", "allocations", "allocated-bytes", "log-bytes", "snapshot-bytes"];
/// One value for each name in `COUNTS`.
type Counts = [f64; COUNTS.len()];

impl ScenarioRun {
    /// `budgets` have the form `allocations=1200`. They are averages of `times` repetitions.
    pub(super) fn check_budget(&mut self, action: &str, times: u32, budgets: &[&str]) -> anyhow::Result<()> {
        let counts = match action {
            "idle-minute" => self.idle_counts(times * MINUTE)?.map(|count| count / f64::from(times)),
            "service" => self.cost_of_service(times)?,
            "task" => self.cost_of_task(times)?,
            "proposed-byte" => self.cost_of_proposed_byte(times)?,
            _ => bail!("unknown action"),
        };
        let (mut found, mut is_met) = (Vec::new(), true);
        for budget in budgets {
            let (name, expected) = budget.split_once('=').context("a budget needs a value")?;
            let count = counts[COUNTS.iter().position(|known| *known == name).context("unknown count")?];
            is_met &= (count / expected.parse::<f64>()? - 1.0).abs() <= TOLERANCE;
            found.push(format!("{name}={count:.0$}", usize::from(count < 100.0)));
        }
        let found = found.join(" ");
        self.log(format_args!("  counted {found}"));
        ensure!(is_met, "counted {found}. Find the cause, or change the budget and explain why");
        Ok(())
    }

    /// Switches off the machines that are not in the cluster, so that they add nothing to the counts.
    pub(super) fn switch_off_absent(&mut self) -> anyhow::Result<()> {
        let absent = self.checks.facts.absent.clone();
        absent.into_iter().try_for_each(|node| self.machines.begin(node, MachineFault::Crash))
    }

    fn cost_of_service(&mut self, services: u32) -> anyhow::Result<Counts> {
        self.cost_of(services.into(), |run| {
            (0..services)
                .try_for_each(|number| run.write("/services/create", &service(&format!("s{number}"), 0)))
        })
    }

    /// The tasks are created, placed and started, without containers.
    fn cost_of_task(&mut self, tasks: u32) -> anyhow::Result<Counts> {
        let mut spec = service("tasks", tasks);
        spec["TaskTemplate"] = json!({ "Runtime": "fake", "ContainerSpec": { "Command": ["fake"] } });
        let cost = self.cost_of(tasks.into(), |run| {
            run.write("/services/create", &spec)?;
            run.pass_quietly(TASKS_TIME)
        })?;
        let listed = self.insist(0, "service ls")?;
        ensure!(listed.contains(&format!("{tasks}/{tasks}")), "not all tasks are running");
        Ok(cost)
    }

    /// The allocated bytes for each proposed byte are the number of copies of a proposal. The request itself is small:
    /// a rebalance writes the whole service twice, when it begins and when it ends.
    fn cost_of_proposed_byte(&mut self, requests: u32) -> anyhow::Result<Counts> {
        let mut spec = service("large", 0);
        spec["TaskTemplate"]["ContainerSpec"]["Args"] = json!(["x".repeat(LARGE_BYTES)]);
        self.write("/services/create", &spec)?;
        self.cost_of(f64::from(2 * requests) * LARGE_BYTES as f64, |run| {
            (0..requests).try_for_each(|_| {
                run.write("/swarm/x/services/large/rebalance", &Value::Null)?;
                run.pass_quietly(WRITE_TIME)
            })
        })
    }

    /// Returns the cost of `action` for each of its `units`, without the cost of an idle cluster in the same time.
    fn cost_of(
        &mut self,
        units: f64,
        action: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<Counts> {
        let snapshot_before = self.snapshot_bytes()?;
        let (before, began_at) = (self.counts()?, self.machines.now());
        action(self)?;
        let (after, time) = (self.counts()?, self.machines.now() - began_at);
        let idle = self.idle_counts(time)?;
        let mut cost: Counts = std::array::from_fn(|index| after[index] - before[index] - idle[index]);
        cost[COUNTS.len() - 1] = self.snapshot_bytes()? - snapshot_before;
        Ok(cost.map(|count| count / units))
    }

    fn idle_counts(&mut self, time: Duration) -> anyhow::Result<Counts> {
        let before = self.counts()?;
        self.pass_quietly(time)?;
        let after = self.counts()?;
        Ok(std::array::from_fn(|index| after[index] - before[index]))
    }

    fn counts(&self) -> anyhow::Result<Counts> {
        let memory = ALLOCATOR.stats();
        let log_bytes = raft::metrics::LOG_WRITTEN_BYTES.get();
        let allocations = (memory.allocations + memory.reallocations) as u64;
        let wake_ups = self.machines.wake_ups(0).context("budgets need simulated machines")?;
        let counts =
            [wake_ups.daemon, wake_ups.traffic, allocations, memory.bytes_allocated as u64, log_bytes, 0];
        Ok(counts.map(|count| count as f64))
    }

    /// Creates a snapshot on the first manager, and returns its size.
    fn snapshot_bytes(&mut self) -> anyhow::Result<f64> {
        // A manager writes a snapshot whenever this setting changes.
        let interval = 10_000 + self.count("snapshots");
        self.insist(0, &format!("update --snapshot-interval {interval}"))?;
        self.pass_quietly(2 * WRITE_TIME)?;
        let files = fs::read_dir(self.machines.layout(0).state.join("raft"))?.flatten();
        let snapshots = files.filter(|file| file.file_name().to_string_lossy().starts_with("snapshot-"));
        Ok(snapshots.max_by_key(fs::DirEntry::file_name).context("no snapshot")?.metadata()?.len() as f64)
    }

    fn write(&mut self, path: &str, body: &Value) -> anyhow::Result<()> {
        let request = send_json(&self.machines.layout(0).socket, &format!("POST {path}"), &body.to_string())?;
        self.pass_quietly(WRITE_TIME)?;
        Ok(read_response(request).map(drop)?)
    }

    /// Like `wait`, but without the clients and the checks, which would add to the counts.
    fn pass_quietly(&mut self, time: Duration) -> anyhow::Result<()> {
        (0..time.as_millis() / MOMENT.as_millis()).try_for_each(|_| self.machines.pass_moment())
    }
}

fn service(name: &str, replicas: u32) -> Value {
    json!({
        "Name": name,
        "Labels": { "team": "shop" },
        "TaskTemplate": {
            "Runtime": "process",
            "ContainerSpec": { "Command": ["/usr/bin/server", "--port=8080"], "Env": ["MODE=production"] },
        },
        "Mode": { "Replicated": { "Replicas": replicas } },
    })
}
