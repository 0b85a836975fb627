//! Endpoints `/swarm/x/volumes`: which node has the data of tasks, and how to continue if this node is lost.
//!
//! `list` shows the copies, `jobs` moves and clones them, and `remove` deletes them.
//! `recover` selects the current copy, after `inspect` has queried the nodes. `rejoin` handles machines that have joined again.
//! `backups` lists and starts backups, and `restore` uses them. `targets` defines their places.
//!
//! Not here: orders to nodes and S3 (`volume_io`), the volumes of the Docker Engines (`cluster_view`), and where a
//! task runs because of its data (`control::placement`).

pub(crate) mod backups;
mod inspect;
mod jobs;
mod list;
mod recover;
mod rejoin;
mod remove;
pub(crate) mod restore;
pub(crate) mod targets;

use std::collections::BTreeSet;
use std::sync::Arc;

use control::placement;
use model::engine_api::volume::VolumeRequest;
use model::object::data_stamp::ExpectedData;
use model::object::project::ProjectFolderName;
use model::object::{LocalData, Node, NodeId, Task, VolumeCopy, VolumeCopyId, closest_word};
use model::random::SystemRandom;
use store::{ObjectWrite, ProposedChange, Tables};

pub(crate) use self::jobs::{cancel, inspect_job, start_clone, start_move};
pub(crate) use self::list::{list, summary};
pub(crate) use self::recover::{accept, recover, release};
pub(crate) use self::rejoin::recover_all;
pub(crate) use self::remove::remove;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::lookup;

/// Finds a node. A machine that has joined again has the same name as its lost node, so ready nodes take precedence.
fn ready_node(tables: &Tables, name: &str) -> Result<Arc<Node>, ApiError> {
    let ready = tables.nodes.iter().filter(|node| node.hostname() == name && !tables.is_lost(node.id));
    match ready.collect::<Vec<_>>()[..] {
        [node] => Ok(node.clone()),
        _ => lookup::node(tables, name),
    }
}

/// Returns the copy on the node of the request, or else the only suitable copy. `option` selects a node in the command.
fn select_copy(
    tables: &Tables,
    request: &VolumeRequest,
    option: &str,
    is_suitable: fn(&VolumeCopy) -> bool,
) -> Result<Arc<VolumeCopy>, ApiError> {
    let data = find(tables, &request.name)?;
    let node = ready_node(tables, &request.node).ok().map(|node| node.id);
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

/// Returns the copy for a backup or a restore. For a service with a primary task, users need not select a member.
fn select_backed_up_copy(tables: &Tables, request: &VolumeRequest) -> Result<Arc<VolumeCopy>, ApiError> {
    let data = find(tables, &request.name)?;
    let leading =
        tables.copies_of(&data).find_map(|copy| control::volumes::members::leading_copy(tables, copy));
    match leading.filter(|_| request.node.is_empty()) {
        Some(copy) => Ok(copy.clone()),
        None => select_copy(tables, request, "--node", |copy| !copy.is_outdated),
    }
}

/// Finds the volume or folder with this name. Returns an error that suggests a similar name if no task has used it.
fn find(tables: &Tables, name: &str) -> Result<LocalData, ApiError> {
    let anonymous = LocalData::Anonymous(name.into());
    let data = match name.starts_with('/') {
        true => LocalData::Folder(name.into()),
        false if ProjectFolderName::parse(name).is_some() => LocalData::Project(name.into()),
        false if tables.copies_of(&anonymous).next().is_some() => anonymous,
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
        LocalData::Anonymous(_) => "anonymous",
    }
}

/// Returns the copies of the data on all nodes. Includes the data of tasks that have not reported their start yet, because
/// they may have written something, and volumes that only their nodes know.
fn copies(tables: &Tables, data: &LocalData) -> Vec<VolumeCopy> {
    let mut copies: Vec<VolumeCopy> = tables.copies_of(data).map(|copy| VolumeCopy::clone(copy)).collect();
    if copies.is_empty() {
        let reported = tables.reported_stamps(data).map(|(node, stamp)| VolumeCopy {
            hostname: tables.hostname_or_id(node),
            expected: ExpectedData::from(*stamp),
            ..new_copy(data, node)
        });
        copies.extend(reported);
    }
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
    let services = tables.services.iter().filter(|service| placement::has_data(tables, service));
    let tasks = services.flat_map(|service| tables.tasks_of_service(service.id));
    let users =
        tasks.filter(|task| task.is_on_node() && placement::data_of_task(tables, task).contains(data));
    users.filter_map(|task| Some((&**task, task.node?)))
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
