//! Endpoints that decide which copy of the data is current: `release`, `recover` and `accept`. They delete nothing.
//!
//! Each request first asks the nodes what they have, because users can delete or replace volumes at any time. Not here:
//! machines that have joined again (`rejoin`).

use std::collections::{BTreeMap, BTreeSet};

use control::volumes;
use model::engine_api::volume::VolumeRequest;
use model::object::data_stamp::{DataFault, DataStamp, ExpectedData, FoundData};
use model::object::lease::leased_data;
use model::object::replica_data::writable_local_data;
use model::object::task_error::TaskCause;
use model::object::volume::{local_data_of_slot, names_in_slot};
use model::object::volume_job::VolumeJobKind;
use model::object::{LocalData, NodeId, Task, TaskState, VolumeCopy};
use model::random::{Random, SystemRandom};
use model::time::Timestamp;
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use store::{ObjectWrite, ProposedChange, Tables};
use volume_io::NodeOrder;

use super::inspect::{NodeFindings, inspect};
use super::{copies, find, list, new_copy, ready_node, users, write};
use crate::access::caller::ApiCaller;
use crate::context::{ApiCall, ApiContext, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Lets the tasks that use the data start without it.
pub(crate) async fn release(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    let tables = control.read().await?;
    let data = find(&tables, &request.name)?;
    let findings = NodeFindings::of(&*control, &tables, &data).await?;
    change(&*control, &call.caller, |tables| {
        let mut released = copies_to_release(tables, &data, &findings)?;
        released.iter().try_for_each(|copy| check_idle(tables, copy))?;
        // A task keeps its changed project files until the next deployment replaces the task.
        check_unused(tables, &data, |node| {
            !data.is_project() && released.iter().any(|copy| copy.node == node)
        })?;
        let is_confirmed = request.node_is_off || released.iter().all(|copy| findings.fault(copy).is_some());
        volumes::members::prepare_release(tables, &mut released, is_confirmed)
            .map_err(|refusal| ApiError::conflict(refusal.to_string()))?;
        Ok((released.into_iter().filter_map(|copy| give_up(tables, copy, &findings)).collect(), ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Returns the lost copies, or else those on drained nodes, so that the other replicas keep their data. Otherwise, returns all copies.
fn copies_to_release(
    tables: &Tables,
    data: &LocalData,
    findings: &NodeFindings,
) -> Result<Vec<VolumeCopy>, ApiError> {
    let mut current = copies(tables, data);
    current.retain(|copy| !copy.is_outdated);
    if current.iter().any(|copy| findings.is_lost(tables, copy)) {
        current.retain(|copy| findings.is_lost(tables, copy));
    } else if current.iter().any(|copy| tables.is_drained(copy.node)) {
        current.retain(|copy| tables.is_drained(copy.node));
    } else if let Some(service) = current.iter().find_map(|copy| volumes::members::service_of(tables, copy)) {
        return Err(ApiError::conflict(format!(
            "no member of {} has lost the {data}. To replace a member, drain its node or turn it off first",
            service.name()
        )));
    }
    Ok(current)
}

/// Makes a known copy the current one, by default the standby copy. Returns the copies as they were before.
pub(crate) async fn recover(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    let tables = control.read().await?;
    let data = find(&tables, &request.name)?;
    let node = match request.node.as_str() {
        "" => standby_node(&tables, &data, &NodeFindings::of(&*control, &tables, &data).await?)?,
        name => ready_node(&tables, name)?.id,
    };
    let mut selected = Vec::new();
    for copy in copied_together(&tables, &data, node) {
        if request.node.is_empty() {
            verify_unchanged(&*control, &copy).await?;
        }
        let found = inspect(&*control, &copy, false).await?;
        check_known(&tables, &copy, found)?;
        selected.push((copy.data, found));
    }
    select(&*control, &call.caller, &request, node, selected).await
}

/// Makes any content on a node the current data, such as files that a user has copied there.
pub(crate) async fn accept(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    let tables = control.read().await?;
    let data = find(&tables, &request.name)?;
    let current: Vec<_> = copies(&tables, &data).into_iter().filter(|copy| !copy.is_outdated).collect();
    let node = match (request.node.as_str(), &current[..]) {
        ("", [copy]) => copy.node,
        ("", _) => return Err(ApiError::conflict(format!("select the node with the {data} with --node"))),
        (name, _) => ready_node(&tables, name)?.id,
    };
    let copy = copy_or_new(&tables, &data, node);
    let found = inspect(&*control, &copy, true).await?;
    if found == FoundData::Missing {
        return Err(is_missing(&copy));
    }
    select(&*control, &call.caller, &request, node, vec![(data, found)]).await
}

async fn select(
    control: &dyn ClusterControl,
    caller: &ApiCaller,
    request: &VolumeRequest,
    node: NodeId,
    selected: Vec<(LocalData, FoundData)>,
) -> ApiResult {
    let tables = control.read().await?;
    let mut findings = Vec::new();
    for (data, _) in &selected {
        findings.push(NodeFindings::of(control, &tables, data).await?);
    }
    let before = change(control, caller, |tables| {
        let mut changes = Vec::new();
        let mut before = Vec::new();
        for ((data, found), findings) in selected.iter().zip(&findings) {
            let chosen = copy_or_new(tables, data, node);
            before.push(list::summary(tables, &chosen));
            let selection = Selection { chosen, found: *found, findings, is_node_off: request.node_is_off };
            changes.extend(selection.make_current(tables, control.now())?);
        }
        Ok((changes, before))
    })
    .await?;
    response::json(&before)
}

/// Returns the slots to which a copy without a record belongs. Without them, it would count as the data of a first replica.
fn users_by_stamp(tables: &Tables, data: &LocalData, found: FoundData) -> BTreeMap<String, BTreeSet<u64>> {
    let FoundData::Stamped(DataStamp { slot: slot @ 2.., .. }) = found else { return BTreeMap::new() };
    let services = tables.services.iter().filter(|service| !service.removed);
    let users =
        services.filter(|service| local_data_of_slot(service.spec(), service.id, slot).contains(data));
    users.map(|service| (service.name().into(), [slot].into())).collect()
}

struct Selection<'a> {
    chosen: VolumeCopy,
    /// The state of the data that was found on the node of the copy `chosen`.
    found: FoundData,
    findings: &'a NodeFindings,
    is_node_off: bool,
}

impl Selection<'_> {
    fn make_current(self, tables: &Tables, now: Timestamp) -> Result<Vec<ProposedChange>, ApiError> {
        let Selection { mut chosen, found, findings, is_node_off } = self;
        if chosen.users.is_empty() {
            chosen.users = users_by_stamp(tables, &chosen.data, found);
        }
        let others = replaced_copies(tables, &chosen, findings);
        volumes::members::check_selection(tables, &chosen, &others)
            .map_err(|refusal| ApiError::conflict(refusal.to_string()))?;
        check_unused(tables, &chosen.data, |node| others.iter().any(|copy| copy.node == node))?;
        others.iter().chain([&chosen]).try_for_each(|copy| check_idle(tables, copy))?;
        if !is_node_off {
            others.iter().try_for_each(|copy| check_fenced(tables, copy))?;
        }
        for (service, slots) in others.iter().flat_map(|copy| &copy.users) {
            chosen.users.entry(service.clone()).or_default().extend(slots);
        }
        if chosen.is_outdated || chosen.expected.check(found).is_err() {
            chosen.revive(SystemRandom.next_u64());
        }
        let mut expected = match found {
            FoundData::Stamped(stamp) => ExpectedData::from(stamp),
            FoundData::Missing | FoundData::Unstamped | FoundData::Unverifiable => ExpectedData::default(),
        };
        let known = others.iter().map(|copy| &copy.expected).chain([&chosen.expected, &expected]);
        expected.issued = known.map(|known| known.next_generation(now)).max().unwrap_or_default();
        chosen.expected = expected;
        let given_up = others
            .into_iter()
            .filter_map(|copy| give_up(tables, VolumeCopy { is_standby: false, ..copy }, findings));
        Ok(given_up.chain([write(tables, chosen)]).collect())
    }
}

/// A job that updates a standby copy is ignored, because it fails when its source becomes outdated.
fn check_idle(tables: &Tables, copy: &VolumeCopy) -> Result<(), ApiError> {
    if tables.active_job(copy).is_none_or(|job| job.kind == VolumeJobKind::Standby) {
        return Ok(());
    }
    Err(ApiError::conflict(format!(
        "the {} is being copied: wait, or use `swarm volume cancel {}`",
        copy.data,
        copy.data.name()
    )))
}

/// Returns the copies that `chosen` replaces. Other replicas keep their own data.
fn replaced_copies(tables: &Tables, chosen: &VolumeCopy, findings: &NodeFindings) -> Vec<VolumeCopy> {
    let mut others = copies(tables, &chosen.data);
    others.retain(|copy| copy.node != chosen.node);
    let shares_slot = |copy: &VolumeCopy| {
        chosen.users.iter().any(|(service, slots)| slots.iter().any(|slot| copy.is_used_by(service, *slot)))
    };
    let is_lost = |copy: &VolumeCopy| !copy.is_outdated && findings.is_lost(tables, copy);
    if !chosen.is_outdated && !chosen.users.is_empty()
        || volumes::members::service_of(tables, chosen).is_some()
        || others.iter().any(|copy| !copy.is_outdated && shares_slot(copy))
    {
        others.retain(shares_slot);
    } else if others.iter().any(is_lost) {
        others.retain(is_lost);
    }
    others
}

/// Returns the change that ends the use of a copy. A copy that no longer exists needs no record, and does not keep tasks
/// and standby copies away from its node.
fn give_up(tables: &Tables, copy: VolumeCopy, findings: &NodeFindings) -> Option<ProposedChange> {
    if findings.fault(&copy) != Some(DataFault::Missing) {
        return Some(write(tables, VolumeCopy { is_outdated: true, ..copy }));
    }
    let stored = tables.volume_copies.get(copy.id)?;
    Some(ProposedChange::VolumeCopy(ObjectWrite::Remove { id: stored.id, read_at: stored.meta.version }))
}

fn copy_or_new(tables: &Tables, data: &LocalData, node: NodeId) -> VolumeCopy {
    let copy = copies(tables, data).into_iter().find(|copy| copy.node == node);
    VolumeCopy { hostname: tables.hostname_or_id(node), ..copy.unwrap_or_else(|| new_copy(data, node)) }
}

/// Returns the copy on a node with the volumes that were copied at the same moment. They are only consistent with each other.
fn copied_together(tables: &Tables, data: &LocalData, node: NodeId) -> Vec<VolumeCopy> {
    let chosen = copy_or_new(tables, data, node);
    let copied_at = chosen.copied_at;
    let together = tables.volume_copies.iter().filter(|copy| {
        copy.node == node && copy.data != *data && copy.copied_at.is_some() && copy.copied_at == copied_at
    });
    // A volume that was restored on another node since then has newer data.
    let is_apart = |other: &VolumeCopy| {
        !other.is_outdated
            && !tables.is_lost(other.node)
            && tables.copy_on(data, other.node).is_none_or(|own| own.is_outdated)
    };
    let together = together.filter(|copy| !tables.copies_of(&copy.data).any(|other| is_apart(other)));
    [chosen].into_iter().chain(together.map(|copy| VolumeCopy::clone(copy))).collect()
}

/// Returns an error unless the node has some state of data that the cluster knows.
fn check_known(tables: &Tables, copy: &VolumeCopy, found: FoundData) -> Result<(), ApiError> {
    let identities: Vec<_> = copies(tables, &copy.data).iter().map(|known| known.expected.identity).collect();
    match found {
        FoundData::Missing => Err(is_missing(copy)),
        FoundData::Unverifiable => Ok(()),
        // A volume that a restore has kept has no recorded identity, because no task has used it under its new name.
        _ if tables.copy_on(&copy.data, copy.node).is_some_and(|known| known.expected.identity.is_none()) => {
            Ok(())
        }
        FoundData::Stamped(stamp) if identities.contains(&Some(stamp.identity)) => Ok(()),
        FoundData::Stamped(_) | FoundData::Unstamped => Err(ApiError::conflict(format!(
            "the {} on {} {}. To use it anyway, run `swarm volume accept {} --node {}`",
            copy.data,
            copy.hostname,
            DataFault::Different,
            copy.data.name(),
            copy.node
        ))),
    }
}

fn is_missing(copy: &VolumeCopy) -> ApiError {
    ApiError::conflict(format!(
        "the {} on {} is missing or empty. `swarm volume ls` shows the nodes with copies",
        copy.data, copy.hostname
    ))
}

/// Checks that a standby copy has not changed since its transfer.
async fn verify_unchanged(control: &dyn ClusterControl, copy: &VolumeCopy) -> Result<(), ApiError> {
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

/// Returns the node with the newest standby copy of data that is lost.
fn standby_node(tables: &Tables, data: &LocalData, findings: &NodeFindings) -> Result<NodeId, ApiError> {
    let is_lost = |history| {
        let mut copies = tables.copies_of(data);
        copies.any(|copy| !copy.is_outdated && copy.history() == history && findings.is_lost(tables, copy))
    };
    let usable = tables
        .copies_of(data)
        .filter(|copy| copy.is_standby && tables.is_ready(copy.node) && is_lost(copy.history()));
    usable.max_by_key(|copy| copy.copied_at).map(|copy| copy.node).ok_or_else(|| {
        ApiError::conflict(format!(
            "the {data} is not lost, or no ready node has a standby copy. Select one of the copies in `swarm volume ls` \
             with --node"
        ))
    })
}

/// Returns an error if a task can still write to the newest copy of a volume, on a node that does not respond. Tasks with
/// a lease cause no error, because they stop before their successor starts.
pub(super) fn check_fenced(tables: &Tables, copy: &VolumeCopy) -> Result<(), ApiError> {
    if copy.is_outdated || !tables.is_lost(copy.node) {
        return Ok(());
    }
    let has = |user: &volumes::CopyUser<'_>, data| {
        names_in_slot(data, user.spec, user.service.id, user.slot).contains(&copy.data)
    };
    let unfenced = volumes::users(tables, copy).into_iter().find(|user| {
        let container = &user.spec.task.container;
        has(user, writable_local_data(container)) && !has(user, leased_data(container, &user.spec.labels))
    });
    let Some(user) = unfenced else { return Ok(()) };
    Err(ApiError::conflict(format!(
        "{} does not respond. If it is only cut off from the managers, {} can still run and accept writes there, and these \
         writes would be lost. Turn the machine off, and then repeat the command with --node-is-off",
        copy.hostname,
        user.name()
    )))
}

/// Returns an error if a task is running with the data on a node whose copy becomes outdated. It would continue to write
/// to this copy.
fn check_unused(
    tables: &Tables,
    data: &LocalData,
    is_outdated: impl Fn(NodeId) -> bool,
) -> Result<(), ApiError> {
    let is_running = |(task, on): &(&Task, NodeId)| {
        is_outdated(*on)
            && !tables.is_lost(*on)
            && task.should_run()
            && task.status.state >= TaskState::Starting
            && task.status.error.cause() != Some(TaskCause::UnusableData)
    };
    let Some((task, on)) = users(tables, data).find(is_running) else { return Ok(()) };
    let service = tables.services.get(task.service).map(|service| service.name()).unwrap_or_default();
    Err(ApiError::conflict(format!(
        "{service}.{} is using the {data} on {}: stop it first, for example with `swarm service scale {service}=0`",
        task.slot,
        tables.hostname_or_id(on)
    )))
}
