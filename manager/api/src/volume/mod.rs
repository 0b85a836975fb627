//! Endpoints `/swarm/x/volumes`: which node has the data of tasks, and how to continue if this node is lost.
//!
//! `list` shows the copies, `jobs` moves and clones them, and `remove` deletes them. `order` sends orders to nodes.
//! `backups` lists, starts and restores backups. `targets` defines their places, which `storage` and `s3` access.
//!
//! Not here: the volumes of the Docker Engines (`cluster_view`), and where a task runs because of its data
//! (`cluster_state::decide`).

pub(crate) mod backups;
mod jobs;
mod list;
mod order;
mod remove;
mod s3;
mod s3_request;
#[cfg(test)]
mod s3_test;
mod storage;
pub(crate) mod targets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use common::engine_api::volume::VolumeRequest;
use common::object::project::ProjectFolderName;
use common::object::volume::local_data_of_slot;
use common::object::{
    LocalData, NodeId, NodeState, Task, TaskSlot, TaskState, VolumeCopy, VolumeCopyId, closest_word,
};
use common::random::{Random, SystemRandom};
use common::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport};

pub(crate) use self::jobs::{cancel, inspect_job, start_clone, start_move};
pub(crate) use self::list::list;
pub use self::order::NodeOrder;
pub(crate) use self::remove::remove;
pub use self::storage::{BACKUP_PART_BYTES, BackupStorage};
use crate::context::{ApiCall, ApiContext, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// Lets the tasks that use the data start on another node without it. The node with the data keeps it, but no task uses it
/// any more.
pub(crate) async fn release(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    change(&*control, |tables| {
        let data = find(tables, &request.name)?;
        // A task keeps its changed project files until the next deployment replaces the task.
        check_unused(tables, &data, |_| !data.is_project())?;
        let copies = copies(tables, &data).into_iter().filter(|copy| !copy.is_outdated);
        let copies = copies.map(|copy| write(tables, VolumeCopy { is_outdated: true, ..copy }));
        Ok((copies.collect(), ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Makes the copy on one node the current one, by default the standby copy. This also works if the cluster does not know
/// this copy yet, for example because the machine has joined the cluster again. Returns the copies as they were before.
pub(crate) async fn recover(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    if request.node.is_empty() {
        let standby =
            change(&*control, |tables| Ok((Vec::new(), copies_to_recover(tables, &request)?))).await?;
        for copy in standby {
            verify(&*control, &copy).await?;
        }
    }
    let recovered = change(&*control, |tables| {
        let all = copies_to_recover(tables, &request)?;
        let mut changes = Vec::new();
        for copy in &all {
            changes.extend(make_current(tables, copy)?);
        }
        Ok((changes, all.iter().map(|copy| list::summary(tables, copy)).collect::<Vec<_>>()))
    })
    .await?;
    response::json(&recovered)
}

fn copies_to_recover(tables: &Tables, request: &VolumeRequest) -> Result<Vec<VolumeCopy>, ApiError> {
    let data = find(tables, &request.name)?;
    let node = match request.node.as_str() {
        "" => standby_node(tables, &data)?,
        name => lookup::node(tables, name)?.id,
    };
    let chosen = copies(tables, &data).into_iter().find(|copy| copy.node == node);
    let chosen = chosen.unwrap_or_else(|| new_copy(&data, node));
    // Volumes that were copied together are only consistent with each other.
    let copied_at = chosen.copied_at;
    let together = tables.volume_copies.iter().filter(|copy| {
        copy.node == node && copy.data != data && copy.copied_at.is_some() && copy.copied_at == copied_at
    });
    Ok([chosen].into_iter().chain(together.map(|copy| VolumeCopy::clone(copy))).collect())
}

/// Checks that the node still has a standby copy. Docker regards the copy as unused, so a user may have pruned it.
async fn verify(control: &dyn ClusterControl, copy: &VolumeCopy) -> Result<(), ApiError> {
    let order = VolumeOrder::Verify { name: copy.data.name().into(), history: copy.history() };
    let check = async {
        NodeOrder::send(control, copy.node, &order).await?.expect(VolumeReport::Done, VOLUME_STALL_MAX).await
    };
    check.await.map_err(|reason| {
        let node = copy.node;
        ApiError::conflict(format!(
            "cannot use the standby copy: {reason}. To use it anyway, add --node {node}"
        ))
    })
}

fn make_current(tables: &Tables, chosen: &VolumeCopy) -> Result<Vec<ProposedChange>, ApiError> {
    let mut others = copies(tables, &chosen.data);
    others.retain(|copy| copy.node != chosen.node);
    // Other replicas keep their own data if the chosen copy is an earlier state of one current copy.
    let has_original = others.iter().any(|copy| !copy.is_outdated && copy.history() == chosen.history());
    others.retain(|copy| !has_original || copy.history() == chosen.history());
    check_unused(tables, &chosen.data, |node| others.iter().any(|copy| copy.node == node))?;
    let mut users: BTreeMap<String, BTreeSet<u64>> = chosen.users.clone();
    for (service, slots) in others.iter().flat_map(|copy| &copy.users) {
        users.entry(service.clone()).or_default().extend(slots);
    }
    let mut current = VolumeCopy { users, hostname: tables.hostname_or_id(chosen.node), ..chosen.clone() };
    if current.is_outdated {
        current.revive(SystemRandom.next_u64());
    }
    let outdated = others.into_iter().map(|copy| VolumeCopy { is_outdated: true, is_standby: false, ..copy });
    Ok(outdated.chain([current]).map(|copy| write(tables, copy)).collect())
}

/// Returns the node with the newest standby copy of data whose own node is not ready.
fn standby_node(tables: &Tables, data: &LocalData) -> Result<NodeId, ApiError> {
    let is_ready = |node| tables.nodes.get(node).is_some_and(|node| node.status.state == NodeState::Ready);
    let is_lost = |history| {
        tables
            .copies_of(data)
            .any(|copy| !copy.is_outdated && copy.history() == history && !is_ready(copy.node))
    };
    let usable = tables
        .copies_of(data)
        .filter(|copy| copy.is_standby && is_ready(copy.node) && is_lost(copy.history()));
    usable.max_by_key(|copy| copy.copied_at).map(|copy| copy.node).ok_or_else(|| {
        ApiError::conflict(format!(
            "the {data} is not lost, or no ready node has a standby copy. Select one of the copies in `swarm volume ls` \
             with --node"
        ))
    })
}

/// Returns the copy on the node of the request, or else the only suitable copy. `option` selects a node in the command.
fn select_copy(
    tables: &Tables,
    request: &VolumeRequest,
    option: &str,
    is_suitable: fn(&VolumeCopy) -> bool,
) -> Result<Arc<VolumeCopy>, ApiError> {
    let data = find(tables, &request.name)?;
    let node = lookup::node(tables, &request.node).ok().map(|node| node.id);
    let is_selected = |copy: &VolumeCopy| match tables.nodes.get(copy.node) {
        _ if request.node.is_empty() => true,
        Some(_) => node == Some(copy.node),
        None => copy.node.to_string() == request.node || (node.is_none() && copy.hostname == request.node),
    };
    let copies: Vec<_> =
        tables.copies_of(&data).filter(|copy| is_suitable(copy) && is_selected(copy)).collect();
    match copies[..] {
        [copy] => Ok(copy.clone()),
        [] => {
            Err(ApiError::not_found(format!("no suitable copy of the {data} exists: see `swarm volume ls`")))
        }
        _ => {
            let nodes = copies.iter().map(|copy| copy.hostname.as_str()).collect::<Vec<_>>().join(", ");
            Err(ApiError::conflict(format!("the {data} has copies on {nodes}: select one with {option}")))
        }
    }
}

/// Finds the volume or folder with this name. Returns an error that suggests a similar name if no task has used it.
fn find(tables: &Tables, name: &str) -> Result<LocalData, ApiError> {
    let data = match name.starts_with('/') {
        true => LocalData::Folder(name.into()),
        false if ProjectFolderName::parse(name).is_some() => LocalData::Project(name.into()),
        false => LocalData::Volume(name.into()),
    };
    if !copies(tables, &data).is_empty() {
        return Ok(data);
    }
    let known: BTreeSet<&str> = tables.volume_copies.iter().map(|copy| copy.data.name()).collect();
    let similar = closest_word(name, known).filter(|(distance, _)| *distance <= 2);
    let hint = similar.map(|(_, known)| format!(": did you mean {known}?")).unwrap_or_default();
    Err(ApiError::not_found(format!("no service has used a {} named {}{hint}", kind(&data), shortened(name))))
}

fn kind(data: &LocalData) -> &'static str {
    match data {
        LocalData::Volume(_) => "volume",
        LocalData::Folder(_) => "folder",
        LocalData::Project(_) => "project",
    }
}

/// Returns the copies of the data on all nodes. Includes the data of tasks that have not reported their start yet, because
/// they may have written something.
fn copies(tables: &Tables, data: &LocalData) -> Vec<VolumeCopy> {
    let mut copies: Vec<VolumeCopy> = tables.copies_of(data).map(|copy| VolumeCopy::clone(copy)).collect();
    for (task, node) in users(tables, data).filter(|_| !data.is_project()) {
        if !copies.iter().any(|copy| copy.node == node) {
            let mut copy = new_copy(data, node);
            copy.hostname = tables.hostname_or_id(node);
            let name = tables.services.get(task.service).map(|service| service.name().to_owned());
            copy.users.entry(name.unwrap_or_default()).or_default().insert(task.slot.number());
            copies.push(copy);
        }
    }
    copies
}

/// Returns the tasks that are assigned to a node, have not ended and use the data, with their nodes.
fn users<'a>(tables: &'a Tables, data: &'a LocalData) -> impl Iterator<Item = (&'a Task, NodeId)> {
    let services = tables.services.iter().filter(|service| !service.spec().task.container.mounts.is_empty());
    let tasks =
        services.flat_map(|service| tables.tasks_of_service(service.id).map(move |task| (service, task)));
    tasks.filter_map(move |(service, task)| {
        let (Some(node), TaskSlot::Number(slot)) = (task.node.filter(|_| task.is_on_node()), task.slot)
        else {
            return None;
        };
        let spec = service.spec_at(task.spec)?;
        local_data_of_slot(spec, service.id, slot).contains(data).then_some((&**task, node))
    })
}

/// Returns an error if a task is running with the data on a node whose copy becomes outdated. It would continue to write
/// to this copy.
fn check_unused(
    tables: &Tables,
    data: &LocalData,
    is_outdated: impl Fn(NodeId) -> bool,
) -> Result<(), ApiError> {
    let is_running = |(task, on): &(&Task, NodeId)| {
        let is_up = tables.nodes.get(*on).is_some_and(|node| node.status.state != NodeState::Down);
        is_outdated(*on) && is_up && task.should_run() && task.status.state >= TaskState::Starting
    };
    let Some((task, on)) = users(tables, data).find(is_running) else { return Ok(()) };
    let service = tables.services.get(task.service).map(|service| service.name()).unwrap_or_default();
    Err(ApiError::conflict(format!(
        "{service}.{} is using the {data} on {}: stop it first, for example with `swarm service scale {service}=0`",
        task.slot,
        tables.hostname_or_id(on)
    )))
}

fn new_copy(data: &LocalData, node: NodeId) -> VolumeCopy {
    VolumeCopy::new(VolumeCopyId::generate(&mut SystemRandom), data.clone(), node)
}

fn write(tables: &Tables, copy: VolumeCopy) -> ProposedChange {
    ProposedChange::VolumeCopy(match tables.volume_copies.get(copy.id) {
        Some(_) => ObjectWrite::update(copy),
        None => ObjectWrite::create(copy),
    })
}
