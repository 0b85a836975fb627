//! Parses the arguments of commands in scenarios: settings of services, behaviours of tasks, and durations.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use model::object::container::{Mount, MountKind, VolumeOptions};
use model::object::lifecycle::{Ratio, RestartPolicy, UpdateConfig};
use model::object::ports::{EndpointSpec, PortConfig, PublishMode};
use model::object::service::NetworkAttachment;
use model::object::stack::STACK_LABEL;
use model::object::{ServiceMode, ServiceSpec};
use model::policy::data::{COPY_LABEL, LOST_LABEL, WRITERS_LABEL};
use model::policy::dependency::AFTER_LABEL;
use model::policy::fixed_address::FIXED_ADDRESS_LABEL;
use model::policy::slot_order::ORDER_LABEL;

use super::secrets;
use super::worker::TaskBehaviour;

/// Parses the behaviour of tasks, for example `start=1s stop=2s ready=3s fails=1s exits=2s rejected never-ready`.
pub fn behaviour(settings: &[&str]) -> Result<TaskBehaviour> {
    let mut behaviour = TaskBehaviour::default();
    for setting in settings {
        match setting.split_once('=') {
            None if *setting == "rejected" => behaviour.rejected = true,
            Some(("edits", folder)) => behaviour.edits = Some(folder.to_owned().leak()),
            None if *setting == "declares-volume" => behaviour.declares_volume = true,
            None if *setting == "omits-port" => behaviour.omits_port = true,
            None if *setting == "never-ready" => behaviour.ready = None,
            Some(("start", value)) => behaviour.start = duration(value)?,
            Some(("stop", value)) => behaviour.stop = duration(value)?,
            Some(("ready", value)) => behaviour.ready = Some(duration(value)?),
            Some(("listens", value)) => behaviour.listens = Some(duration(value)?),
            Some(("fails", value)) => behaviour.end = Some((duration(value)?, 1)),
            Some(("exits", value)) => behaviour.end = Some((duration(value)?, 0)),
            _ => bail!("unknown behaviour '{setting}'"),
        }
    }
    Ok(behaviour)
}

pub fn set(spec: &mut ServiceSpec, setting: &str) -> Result<()> {
    let (key, value) = setting.split_once('=').context("key=value")?;
    let restart = spec.task.restart.get_or_insert_with(RestartPolicy::default);
    let (owner, key) = key.split_once('.').unwrap_or(("update", key));
    match key {
        _ if owner == "swarm" => drop(spec.labels.insert(format!("swarm.{key}"), value.into())),
        _ if owner == "rollout" => drop(spec.labels.insert(format!("swarm.rollout.{key}"), value.into())),
        "replicas" => spec.mode = ServiceMode::Replicated { replicas: value.parse()? },
        "mode" => spec.mode = mode(value)?,
        "image" => spec.task.container.image = value.into(),
        "force" => spec.task.force_update = value.parse()?,
        "grace" => spec.task.container.stop_grace_period = Some(duration(value)?),
        "restart-delay" => restart.delay = Some(duration(value)?),
        "restart-delay-max" => restart.delay_max = Some(duration(value)?),
        "condition" => restart.condition = Some(value.parse()?),
        "attempts" => restart.attempts_max = Some(value.parse()?),
        "window" => restart.window = Some(duration(value)?),
        "parallelism" | "delay" | "order" | "action" | "monitor" | "healthy" | "deadline" | "ratio" => {
            let config = if owner == "rollback" { &mut spec.rollback } else { &mut spec.update };
            set_config(config.get_or_insert_with(UpdateConfig::when_absent), key, value)?;
        }
        "constraint" => spec.task.placement.constraints.push(value.into()),
        "spread" => spec.task.placement.spread_over.push(value.into()),
        "cpus" => spec.task.resources.reservations.nano_cpus = value.parse::<i64>()? * 1_000_000_000,
        "per-node" => spec.task.placement.replicas_max_per_node = value.parse()?,
        "network" => {
            let target = value.into();
            spec.task.networks.push(NetworkAttachment { target, ..NetworkAttachment::default() });
        }
        "without-networks" => spec.task.networks.clear(),
        "endpoint" => spec.endpoint.get_or_insert_default().mode = value.parse()?,
        "secret" => spec.task.container.secrets.push(secrets::reference(value)),
        "label" => drop(spec.labels.insert(value.into(), String::new())),
        "stack" => drop(spec.labels.insert(STACK_LABEL.into(), value.into())),
        "tasks-order" => drop(spec.labels.insert(ORDER_LABEL.into(), value.into())),
        "copy" => drop(spec.labels.insert(COPY_LABEL.into(), value.into())),
        "lost" => drop(spec.labels.insert(LOST_LABEL.into(), value.into())),
        "writers" => drop(spec.labels.insert(WRITERS_LABEL.into(), value.into())),
        "folder" => {
            let kind = MountKind::Bind;
            let source = value.into();
            let target = "/folder".into();
            spec.task.container.mounts.push(Mount { kind, source, target, ..Mount::default() });
        }
        "files" => {
            let kind = MountKind::Project;
            let source = format!("{}.{value}", spec.name);
            let target = "/files".into();
            spec.task.container.mounts.push(Mount { kind, source, target, ..Mount::default() });
        }
        "address" => drop(spec.labels.insert(FIXED_ADDRESS_LABEL.into(), value.into())),
        "without-address" => drop(spec.labels.remove(FIXED_ADDRESS_LABEL)),
        "after" => drop(spec.labels.insert(AFTER_LABEL.into(), value.into())),
        // `volume=data` or `volume=data:empty`, with the value of the label `swarm.volume.lost`.
        "volume" => {
            let (name, lost) = value.split_once(':').unwrap_or((value, ""));
            let labels = (!lost.is_empty()).then(|| (LOST_LABEL.to_owned(), lost.to_owned()));
            let options = VolumeOptions { labels: labels.into_iter().collect(), ..VolumeOptions::default() };
            let source = name.into();
            let target = "/data".into();
            let mount = Mount { source, target, volume: Some(options), ..Mount::default() };
            spec.task.container.mounts.push(mount);
        }
        "publish" => {
            let (published, target) = value.split_once(':').unwrap_or(("0", value));
            let (target, mode) = target.split_once('/').unwrap_or((target, "ingress"));
            let (mode, protocol) = mode.split_once('/').unwrap_or((mode, "tcp"));
            let mode: PublishMode = mode.parse()?;
            let port = PortConfig {
                published: published.parse()?,
                target: target.parse()?,
                protocol: protocol.parse()?,
                mode,
                ..PortConfig::default()
            };
            spec.endpoint.get_or_insert_with(EndpointSpec::default).ports.push(port);
        }
        other => bail!("unknown service setting '{other}'"),
    }
    Ok(())
}

fn set_config(config: &mut UpdateConfig, key: &str, value: &str) -> Result<()> {
    match key {
        "parallelism" => config.parallelism = value.parse()?,
        "delay" => config.delay = duration(value)?,
        "order" => config.order = Some(value.parse()?),
        "action" => config.failure_action = Some(value.parse()?),
        "monitor" => config.monitor = Some(duration(value)?),
        "healthy" => config.healthy_min = Some(duration(value)?),
        "deadline" => config.progress_deadline = Some(duration(value)?),
        "ratio" => config.failure_ratio_max = Ratio::new(value.parse()?).context("expected 0 to 1")?,
        other => bail!("unknown update setting '{other}'"),
    }
    Ok(())
}

/// Parses a service mode: `global`, `global-job`, or `job:<completions>:<maximum concurrent>`.
fn mode(value: &str) -> Result<ServiceMode> {
    Ok(match value {
        "global" => ServiceMode::Global,
        "global-job" => ServiceMode::GlobalJob,
        job => {
            let numbers = job.strip_prefix("job:").and_then(|numbers| numbers.split_once(':'));
            let (completions, concurrent_max) = numbers.with_context(|| format!("unknown mode '{job}'"))?;
            ServiceMode::ReplicatedJob {
                concurrent_max: concurrent_max.parse()?,
                completions: completions.parse()?,
            }
        }
    })
}

pub fn duration(text: &str) -> Result<Duration> {
    let parts = text.strip_suffix("ms").map(|number| (number, 1));
    let parts = parts.or_else(|| text.strip_suffix('s').map(|number| (number, 1_000)));
    let parts = parts.or_else(|| text.strip_suffix('m').map(|number| (number, 60_000)));
    let parts = parts.or_else(|| text.strip_suffix('h').map(|number| (number, 3_600_000)));
    let (number, unit) = parts.with_context(|| format!("invalid duration '{text}'"))?;
    Ok(Duration::from_millis(number.parse::<u64>()? * unit))
}
