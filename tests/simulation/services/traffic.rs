//! Simulated requests for a service. A node reports them as load, and the leader checks the gates of the rollout.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use model::limits::LOAD_PERIOD;
use model::object::rollout::TrafficSplit;
use model::object::{NodeId, Task};
use model::wire::load::{LoadReport, RequestSample};

use super::cluster::{ServiceWorld, serves};

/// Time from the arrival of a report until the end of its period. No check of the gates happens at the same instant.
const REPORT_AGE: Duration = Duration::from_millis(1);

/// How the tasks of an image respond.
#[derive(Clone, Copy, Default)]
pub struct ImageResponses {
    pub errors_percent: u64,
    pub time_ms: u64,
}

#[derive(Default)]
pub struct SimulatedTraffic {
    pub per_second: u64,
    pub images: BTreeMap<String, ImageResponses>,
}

/// Numbers of all requests and of the failed requests.
type RequestCounts = (u64, u64);

impl SimulatedTraffic {
    /// Parses settings such as `rate=100 v2.errors=5 v2.ms=800`.
    pub fn parse(settings: &[&str]) -> Result<Self> {
        let mut traffic = Self::default();
        for setting in settings {
            let (key, value) = setting.split_once('=').context("key=value")?;
            let number = match key.split_once('.') {
                None if key == "rate" => &mut traffic.per_second,
                Some((image, "errors")) => {
                    &mut traffic.images.entry(image.into()).or_default().errors_percent
                }
                Some((image, "ms")) => &mut traffic.images.entry(image.into()).or_default().time_ms,
                _ => bail!("unknown traffic setting '{key}'"),
            };
            *number = value.parse()?;
        }
        Ok(traffic)
    }

    /// Runs the cluster with this traffic.
    pub fn run(&self, world: &mut ServiceWorld, name: &str, duration: Duration) -> RequestCounts {
        let mut total = 0;
        let mut failed = 0;
        for _ in 0..duration.as_secs() / LOAD_PERIOD.as_secs() {
            let requests = self.samples(world, name);
            total += requests.iter().map(|sample| sample.requests).sum::<u64>();
            failed += requests.iter().map(|sample| sample.errors).sum::<u64>();
            world.run(LOAD_PERIOD - REPORT_AGE);
            let report = LoadReport { requests, ..LoadReport::default() };
            world.load.record(NodeId(1), report, &world.store.snapshot(), world.now());
            world.run(REPORT_AGE);
        }
        (total, failed)
    }

    /// Divides the requests of one period between the versions, like the mesh.
    fn samples(&self, world: &ServiceWorld, name: &str) -> Vec<RequestSample> {
        let tables = world.store.snapshot();
        let service = world.service(name);
        let is_ready = |task: &Task| task.should_run() && serves(&tables, task);
        let ready: Vec<u64> =
            tables.tasks_of_service(service.id).filter(|task| is_ready(task)).map(|task| task.spec).collect();
        let split: Option<TrafficSplit> = service.rollout.as_ref().and_then(|status| status.active_split());
        let mut counts: BTreeMap<u64, u64> = BTreeMap::new();
        for number in 0..self.per_second * LOAD_PERIOD.as_secs() {
            // This factor visits all percentiles evenly.
            let is_selected = |version: &u64| split.is_none_or(|split| split.selects(number * 37, *version));
            let selected: Vec<u64> = ready.iter().copied().filter(is_selected).collect();
            let versions = if selected.is_empty() { &ready } else { &selected };
            if let Some(version) = versions.get(number as usize % versions.len().max(1)) {
                *counts.entry(*version).or_default() += 1;
            }
        }
        let sample = |(version, requests): (u64, u64)| {
            let image = service.spec_at(version).and_then(|spec| self.images.get(&spec.task.container.image));
            let image = image.copied().unwrap_or_default();
            let errors = requests * image.errors_percent / 100;
            let time_us = requests * image.time_ms * 1000;
            RequestSample {
                service: service.id,
                version: Some(version),
                requests,
                redirects: 0,
                client_errors: 0,
                errors,
                time_us,
            }
        };
        counts.into_iter().map(sample).collect()
    }
}

/// Promotes the rollout like a user. Returns `false` if it is not in a phase that can be promoted.
pub fn promote(world: &mut ServiceWorld, name: &str) -> bool {
    let now = world.wall();
    let mut is_promoted = false;
    world.edit_service(name, |service| {
        if let Some(update) = &mut service.update {
            update.resume("alice", now);
        }
        is_promoted = control::rollouts::promote(service, "promoted by alice", now);
    });
    is_promoted
}

/// Shows the number of serving tasks of each image, the share of the new tasks, and the state of the update.
pub fn show(world: &ServiceWorld, name: &str) -> Vec<String> {
    let tables = world.store.snapshot();
    let service = world.service(name);
    let mut images: BTreeMap<&str, usize> = BTreeMap::new();
    for task in tables.tasks_of_service(service.id).filter(|task| task.should_run() && serves(&tables, task))
    {
        let image = service.spec_at(task.spec).map_or("?", |spec| spec.task.container.image.as_str());
        *images.entry(image).or_default() += 1;
    }
    let mut parts: Vec<String> = images.iter().map(|(image, count)| format!("{count} x {image}")).collect();
    let split = service.rollout.as_ref().and_then(|status| status.active_split());
    parts.extend(split.map(|split| format!("new tasks get {}%", split.percent)));
    let mut lines = super::show::service(world, name);
    lines[0] = parts.join(", ");
    let update = service.update.as_ref().filter(|update| update.state.is_rollback());
    let cause = update.and_then(|update| update.cause.as_ref());
    lines.extend(cause.map(|cause| format!("due to {}", super::show::without_ids(&cause.to_string()))));
    lines
}
