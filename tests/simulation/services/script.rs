//! Commands of scenarios, one per line. `command` lists them all.

use anyhow::{Context, Result, anyhow, bail};
use model::object::container::ContainerSpec;
use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::{NodeAvailability, NodeState, ServiceMode, ServiceSpec, TaskSlot, TaskSpec};

use super::cluster::ServiceWorld;
use super::settings::{behaviour, duration, set};
use super::{networks, node_age, reboot, secrets, show, traffic, volumes};
use crate::world::fixtures::roll_back;

/// Runs a script and returns the output of its commands.
pub fn run(script: &str) -> Result<String> {
    let mut world = ServiceWorld::new(1);
    let mut shown = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let lines = command(&mut world, line).with_context(|| format!("in '{line}'"))?;
        if let Some(lines) = lines {
            shown.push(lines.join("\n"));
        }
    }
    Ok(shown.join("\n\n") + "\n")
}

fn command(world: &mut ServiceWorld, line: &str) -> Result<Option<Vec<String>>> {
    let mut words = line.split_whitespace();
    let verb = words.next().context("no command")?;
    let rest: Vec<&str> = words.collect();
    let name = || rest.first().copied().ok_or_else(|| anyhow!("no name given"));
    match verb {
        "workers" => rest.iter().for_each(|name| world.add_node(name, |_| {})),
        "worker" => worker(world, name()?, &rest[1..])?,
        // The image determines the behaviour of a task. If a secret of the task has a value with a defined behaviour,
        // this value determines it instead.
        "image" | "value" => drop(world.images.insert(name()?.into(), behaviour(&rest[1..])?)),
        "service" => {
            let mut spec = ServiceSpec { name: name()?.into(), ..ServiceSpec::default() };
            spec.task = TaskSpec {
                container: ContainerSpec { image: "v1".into(), ..ContainerSpec::default() },
                ..TaskSpec::default()
            };
            rest[1..].iter().try_for_each(|setting| set(&mut spec, setting))?;
            secrets::resolve(world, &mut spec)?;
            networks::resolve(world, &mut spec)?;
            world.create_service(spec);
        }
        "update" => {
            let mut spec = ServiceSpec::clone(world.service(name()?).spec());
            rest[1..].iter().try_for_each(|setting| set(&mut spec, setting))?;
            secrets::resolve(world, &mut spec)?;
            networks::resolve(world, &mut spec)?;
            world.update_service(name()?, |present| *present = spec);
        }
        "rollback" => rollback(world, name()?)?,
        "pause-update" | "resume-update" => {
            let now = world.wall();
            let mut found = false;
            world.edit_service(name()?, |service| {
                found = service.update.as_mut().is_some_and(|update| match verb {
                    "pause-update" => update.pause("alice", now),
                    _ => update.resume("alice", now),
                });
            });
            found.then_some(()).context("the update is not in this state")?;
        }
        "promote" => traffic::promote(world, name()?).then_some(()).context("the rollout is in no step")?,
        "rollout" => return Ok(Some(traffic::show(world, name()?))),
        "traffic" => {
            let time = duration(rest.get(1).context("no duration given")?)?;
            let (total, failed) = traffic::SimulatedTraffic::parse(&rest[2..])?.run(world, name()?, time);
            return Ok(Some(vec![format!("{failed} of {total} requests failed")]));
        }
        "secret" => secrets::create(world, name()?, rest.get(1).context("no value given")?),
        "rotate" => secrets::rotate(world, name()?, rest.get(1).context("no new value given")?)?,
        "network" => networks::create(world, name()?, rest.get(1).copied())?,
        "addresses" => return Ok(Some(networks::addresses(world, name()?)?)),
        "versions" => return Ok(Some(secrets::versions(world, name()?))),
        // Like automatic scaling, which creates no new version of the spec.
        "autoscale" => {
            let mode = ServiceMode::Replicated { replicas: rest.get(1).context("no number given")?.parse()? };
            world.edit_service(name()?, |service| {
                std::sync::Arc::make_mut(&mut service.current.spec).mode = mode
            });
        }
        "rebalance" => world.edit_service(name()?, |service| service.rebalance_requests += 1),
        "remove" => world.edit_service(name()?, |service| service.removed = true),
        "drain" => world.edit_node(name()?, |node| node.spec.availability = NodeAvailability::Drain),
        "pause" => world.edit_node(name()?, |node| node.spec.availability = NodeAvailability::Pause),
        "activate" => world.edit_node(name()?, |node| node.spec.availability = NodeAvailability::Active),
        "label" => {
            let (key, value) = rest.get(1).and_then(|label| label.split_once('=')).context("key=value")?;
            world.edit_node(name()?, |node| drop(node.spec.labels.insert(key.into(), value.into())));
        }
        "down" => {
            world.edit_node(name()?, |node| node.status.state = NodeState::Down);
            world.crash_node(name()?);
        }
        // The state of a node after the restore of a cluster backup.
        "unreported" => world.edit_node(name()?, |node| {
            node.status.state = NodeState::Down;
            node.status.has_unknown_volumes = true;
        }),
        "disk-fills" | "disk-empties" => world.edit_node(name()?, |node| {
            let problem = NodeProblem { kind: NodeProblemKind::Disk, text: String::new() };
            node.description.get_or_insert_default().problems =
                Vec::from_iter((verb == "disk-fills").then_some(problem));
        }),
        // The node counts as down, but its tasks keep running.
        "silent" => world.edit_node(name()?, |node| node.status.state = NodeState::Down),
        "compose-fills-data" => world.edit_node(name()?, |node| {
            node.description.get_or_insert_default().inventory.unstamped.insert("data".into());
        }),
        "engine-restarts" => world.restart_engine(name()?),
        "away" => world.edit_node(name()?, |node| node.status.state = NodeState::Disconnected),
        "up" => world.edit_node(name()?, |node| node.status.state = NodeState::Ready),
        "leave" => world.remove_node(name()?),
        "kill" => kill(world, name()?)?,
        "engine-dies" | "engine-returns" => world.set_engine_dead(name()?, verb == "engine-dies"),
        "max-age" => node_age::set_max(world, name()?),
        "program-exits" => node_age::end_program(world, name()?.parse()?),
        "replacements" => return Ok(Some(node_age::show(world))),
        "reboot" => reboot::start(world, &rest),
        "cancel-reboot" => reboot::cancel(world),
        "booted" => reboot::end_boot(world, name()?),
        "reboots" => return Ok(Some(reboot::show(world))),
        "leader" => world.new_leader(),
        "volumes" => return Ok(Some(show::volumes(world))),
        "move" | "clone" => return volumes::start(world, &rest),
        "standby" | "due-jobs" => volumes::start_due_jobs(world)?,
        "job" => volumes::steps(world, &rest)?,
        "stamp" => volumes::report_stamp(world, &rest)?,
        "release" => world.release_volume(name()?),
        "wait" => world.run(duration(name()?)?),
        "settle" => drop(world.settle().then_some(()).context("no convergence within an hour")?),
        "watch" => world.forget_served(),
        "tasks" => return Ok(Some(show::tasks(world, name()?, false))),
        "history" => return Ok(Some(show::tasks(world, name()?, true))),
        "show" => return Ok(Some(show::service(world, name()?))),
        "explain" => return Ok(Some(show::unsuitable_nodes(world, name()?))),
        "problems" => return Ok(Some(show::problems(world, name()?))),
        "ports" => return Ok(Some(show::ports(world, name()?))),
        "served" => {
            let (fewest, most) = world.served[&world.service(name()?).id];
            return Ok(Some(vec![format!("served by {fewest} to {most}")]));
        }
        "services" => return Ok(Some(vec![format!("{} services", world.store.snapshot().services.len())])),
        other => bail!("unknown command '{other}'"),
    }
    Ok(None)
}

/// Restores the previous spec of a service, like `service rollback`.
fn rollback(world: &mut ServiceWorld, name: &str) -> Result<()> {
    let now = world.wall();
    world.service(name).previous.context("the service has no previous spec")?;
    world.edit_service(name, |service| roll_back(service, now));
    Ok(())
}

fn kill(world: &mut ServiceWorld, task: &str) -> Result<()> {
    let (name, slot) = task.rsplit_once('.').context("expected SERVICE.SLOT")?;
    let slot = match world.nodes.get(slot) {
        Some(node) => TaskSlot::Node(*node),
        None => TaskSlot::Number(slot.parse()?),
    };
    let tables = world.store.snapshot();
    let service = world.service(name).id;
    let task =
        tables.tasks_of_slot(service, slot).find(|task| task.should_run()).context("no running task")?;
    world.kill(task);
    Ok(())
}

fn worker(world: &mut ServiceWorld, name: &str, settings: &[&str]) -> Result<()> {
    let mut edits = Vec::new();
    for setting in settings {
        edits.push(setting.split_once('=').context("key=value")?);
    }
    world.add_node(name, |node| {
        let description = node.description.get_or_insert_default();
        for (key, value) in edits {
            match key {
                "cpus" => description.resources.nano_cpus = value.parse::<i64>().unwrap_or(1) * 1_000_000_000,
                key => drop(node.spec.labels.insert(key.into(), value.into())),
            }
        }
    });
    Ok(())
}
