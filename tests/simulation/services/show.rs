//! Output of scenarios: tasks, services and ports, with one short line for each.

use std::sync::Arc;

use control::placement;
use control::problems::{self, ProblemView};
use model::object::volume_job::VolumeJobPhase;
use model::object::{NodeId, Task, TaskSlot, VolumeCopy};
use store::Tables;

use super::cluster::ServiceWorld;

/// Lists the tasks of a service. Each slot starts with its newest task. Earlier tasks are only included with `history`.
pub fn tasks(world: &ServiceWorld, name: &str, history: bool) -> Vec<String> {
    let tables = world.store.snapshot();
    let service = world.service(name);
    let mut tasks: Vec<&Arc<Task>> = tables.tasks_of_service(service.id).collect();
    tasks.sort_by_key(|task| {
        (task.slot, std::cmp::Reverse((task.should_run(), task.meta.created_at, task.id)))
    });
    let mut lines = Vec::new();
    let mut last = None;
    for task in tasks {
        let below = last == Some(task.slot);
        last = Some(task.slot);
        if below && !history {
            continue;
        }
        let slot = match task.slot {
            TaskSlot::Number(number) => format!("{name}.{number}"),
            TaskSlot::Node(node) => format!("{name}.{}", node_name(world, node)),
        };
        let mut line = format!("{}{slot}  {}", if below { " \\_ " } else { "" }, task.status.state);
        if task.desired != task.status.state {
            line += &format!("/{}", task.desired);
        }
        line += &format!("  {}", task.node.map_or("-".into(), |node| node_name(world, node)));
        line += &format!("  {}", image(&tables, task));
        if let Some(at) = task.start_at.filter(|at| *at > world.wall()) {
            line += &format!("  starts in {}s", at.since(world.wall()).as_secs_f64());
        }
        if !task.status.error.is_empty() {
            line += &format!("  \"{}\"", task.status.error);
        }
        if !task.stop_reason.is_empty() {
            line += &format!("  ({})", task.stop_reason);
        }
        lines.push(line);
    }
    if lines.is_empty() {
        lines.push("(no tasks)".into());
    }
    lines
}

/// Shows the number of serving tasks and the update status of a service.
pub fn service(world: &ServiceWorld, name: &str) -> Vec<String> {
    let service = world.service(name);
    let tables = world.store.snapshot();
    let serving =
        tables.tasks_of_service(service.id).filter(|task| super::cluster::serves(&tables, task)).count();
    let image = &service.spec().task.container.image;
    let mut lines = vec![format!("{name}  {serving} serving  {image}")];
    if let Some(update) = &service.update {
        lines.push(format!("update {}: {}", update.state, without_ids(&update.message)));
    }
    lines
}

/// Lists the copies of all volumes, with the slots that have used them.
pub fn volumes(world: &ServiceWorld) -> Vec<String> {
    let tables = world.store.snapshot();
    let line = |copy: &Arc<VolumeCopy>| {
        let users = copy
            .users
            .iter()
            .flat_map(|(name, slots)| slots.iter().map(move |slot| format!("{name}.{slot}")));
        let state = match (copy.is_standby, copy.is_outdated, tables.job_of(copy)) {
            (true, ..) => "  standby".into(),
            (_, true, _) => "  outdated".into(),
            (_, _, Some(job)) if job.phase != VolumeJobPhase::Done => {
                format!("  {:?} {:?}", job.kind, job.phase)
            }
            _ => String::new(),
        };
        format!("{}  {}  {}{state}", copy.data.name(), copy.hostname, users.collect::<Vec<_>>().join(" "))
    };
    let mut lines: Vec<String> = tables.volume_copies.iter().map(line).collect();
    lines.sort();
    lines
}

pub fn unsuitable_nodes(world: &ServiceWorld, name: &str) -> Vec<String> {
    let service = world.service(name);
    let nodes =
        placement::explain(&world.store.snapshot(), None, &service, service.current.number).into_iter();
    nodes.filter_map(|found| Some(format!("{}  {}", node_name(world, found.node), found.failure?))).collect()
}

/// Lists what `swarm doctor` reports about one object.
pub fn problems(world: &ServiceWorld, name: &str) -> Vec<String> {
    let view = ProblemView {
        tables: &world.store.snapshot(),
        now: world.wall(),
        raft: &Default::default(),
        is_reachable: &|_| true,
    };
    let found = problems::find(&view).into_iter().filter(|problem| problem.object.name == name);
    let lines: Vec<_> = found.map(|problem| problem.summary).collect();
    if lines.is_empty() { vec!["(no problems)".into()] } else { lines }
}

pub fn ports(world: &ServiceWorld, name: &str) -> Vec<String> {
    let service = world.service(name);
    let line = |port: &model::object::ports::PortConfig| {
        format!("{}:{}/{} {}", port.published, port.target, port.protocol, port.mode)
    };
    service.ports.iter().map(line).collect()
}

fn image(tables: &Tables, task: &Task) -> String {
    let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
    spec.map_or("?".into(), |spec| {
        let secrets = spec.task.container.secrets.iter();
        let versions: Vec<String> =
            secrets.map(|secret| format!("{}:{}", secret.name, secret.version)).collect();
        [vec![spec.task.container.image.clone()], versions].concat().join(" ")
    })
}

pub fn node_name(world: &ServiceWorld, node: NodeId) -> String {
    let name = world.nodes.iter().find(|(_, id)| **id == node).map(|(name, _)| name.clone());
    name.unwrap_or_else(|| "(gone)".into())
}

/// Replaces IDs, because they differ between runs of different program versions.
pub fn without_ids(text: &str) -> String {
    let show = |word: &str| match word.split_at(word.trim_end_matches(':').len()) {
        (id, colon) if id.len() == model::object::id::ID_LENGTH => format!("<id>{colon}"),
        _ => word.to_owned(),
    };
    text.split(' ').map(show).collect::<Vec<_>>().join(" ")
}
