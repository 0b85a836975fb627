//! Starts restores. The leader carries them out (`manager/effects/src/volume_jobs`).
//!
//! Only admins restore, because the backup can come from any volume, and can replace the data of any service.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use control::volumes::{StoredJob, members, restore};
use model::engine_api::volume::{StoredBackup, VolumeRequest};
use model::object::backup_name::BackupName;
use model::object::volume::is_volume_name;
use model::object::volume_job::RestoreJob;
use model::object::{LocalData, NodeId, VolumeCopy};
use model::random::SystemRandom;
use model::time::Timestamp;
use model::wire::backups::BackupOrder;
use model::wire::volumes::{VolumeOrder, VolumeReport};
use store::{ProposedChange, Tables};
use system::backup::age_key::AGE_HEADER_BYTES_MAX;
use volume_io::{BackupStorage, NodeOrder};
use zeroize::Zeroizing;

use super::backups::{read_target, shown, target_name};
use super::inspect::NodeFindings;
use super::recover::check_fenced;
use super::targets::in_time;
use super::{jobs, new_copy, ready_node, select_backed_up_copy};
use crate::context::{ApiCall, ApiContext, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// Selects the backup to restore, and returns it with its header, from which the client decrypts the key.
pub(crate) async fn prepare(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    let (storage, _, mut backup) = select_backup(&*control, &request).await?;
    let header = storage.read(&backup.name, 0, backup.size_bytes.min(AGE_HEADER_BYTES_MAX));
    backup.header = BASE64.encode(in_time(&backup.target, header).await?);
    response::json(&backup)
}

pub(crate) async fn start(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let key = request.file_key.as_ref().and_then(|key| BASE64.decode(key.reveal()).ok()).map(Zeroizing::new);
    let key = key
        .filter(|key| key.len() == 16)
        .ok_or_else(|| ApiError::invalid("the key of the backup is missing"))?;
    let control = context.control()?;
    let (_, selected, backup) = select_backup(&*control, &request).await?;
    let refused =
        |reason: String| ApiError::conflict(format!("cannot restore the {}: {reason}", selected.data));
    let tables = control.read().await?;
    let findings = NodeFindings::of(&*control, &tables, &selected.data).await?;
    let mut job = RestoreJob {
        replaces_lost_data: tables.is_lost(selected.node) || findings.fault(&selected).is_some(),
        target: backup.target,
        backup: backup.name,
        size_bytes: backup.size_bytes,
        sealed_key: Vec::new(),
        allows_privileged_files: request.allow_privileged_files,
        kept: Vec::new(),
        members: Vec::new(),
        lost_members: Vec::new(),
    };
    // Select the node first, because only this node may get the key.
    let node = plan(&tables, &request, None, &job, control.now())?.1.job.target;
    let mut order = NodeOrder::send(&*control, node, &VolumeOrder::Backup(BackupOrder::Key))
        .await
        .map_err(|error| refused(error.to_string()))?;
    let VolumeReport::Key(node_key) =
        order.next_in_time().await.map_err(|error| refused(error.to_string()))?
    else {
        return Err(refused("unexpected response from its node".into()));
    };
    job.sealed_key = node_key.encrypt(&key, &mut SystemRandom).map_err(|error| refused(error.to_string()))?;
    let stored =
        change(&*control, &call.caller, |tables| plan(tables, &request, Some(node), &job, control.now()))
            .await?;
    jobs::started(stored.job.id)
}

/// Returns the changes that start the restore. `selected` is the node that an earlier call has selected.
fn plan(
    tables: &Tables,
    request: &VolumeRequest,
    selected: Option<NodeId>,
    job: &RestoreJob,
    now: Timestamp,
) -> Result<(Vec<ProposedChange>, StoredJob), ApiError> {
    let (copy, requested) = restored_copy(tables, request)?;
    let refused = |reason: String| ApiError::conflict(format!("cannot restore the {}: {reason}", copy.data));
    // The node can have returned, or an earlier command has already restored the volume, which now has newer data.
    let is_lost = |copy: &Arc<VolumeCopy>| tables.is_lost(copy.node);
    if request.node_is_off && !is_lost(&copy) && !members::all_copies(tables, &copy).any(is_lost) {
        let node = &copy.hostname;
        return Err(refused(format!(
            "it is on {node}, which is not lost. To replace its data, omit --node-is-off"
        )));
    }
    let (changes, stored) =
        restore::start(tables, copy.clone(), selected.or(requested), job.clone(), now, &mut SystemRandom)
            .map_err(|refusal| refused(format!("{refusal:#}")))?;
    if !request.node_is_off {
        stored
            .copies
            .iter()
            .chain(stored.lost_members(tables))
            .try_for_each(|copy| check_fenced(tables, copy))?;
    }
    Ok((changes, stored))
}

/// Returns the copy that a restore replaces, or a new record if the cluster has no volume with this name. If the node of
/// the copy is lost, also returns the other node that the user has selected.
fn restored_copy(
    tables: &Tables,
    request: &VolumeRequest,
) -> Result<(Arc<VolumeCopy>, Option<NodeId>), ApiError> {
    let data = LocalData::Volume(request.name.clone());
    if !is_volume_name(&request.name) {
        return Err(ApiError::invalid(
            "invalid name of a volume: use at least two letters, digits, '_', '.' or '-'",
        ));
    }
    if super::copies(tables, &data).iter().all(|copy| copy.is_outdated) {
        return Ok((first_copy(tables, &data, &request.node)?, None));
    }
    let (lost, others): (Vec<_>, Vec<_>) =
        tables.copies_of(&data).filter(|copy| !copy.is_outdated).partition(|copy| tables.is_lost(copy.node));
    let node =
        ready_node(tables, &request.node).ok().filter(|_| !request.node.is_empty()).map(|node| node.id);
    match (&lost[..], node) {
        ([copy], Some(node)) if node != copy.node && others.iter().all(|other| other.node != node) => {
            Ok((Arc::clone(copy), Some(node)))
        }
        _ => Ok((select_backed_up_copy(tables, request)?, None)),
    }
}

fn first_copy(tables: &Tables, data: &LocalData, node: &str) -> Result<Arc<VolumeCopy>, ApiError> {
    if node.is_empty() {
        return Err(ApiError::not_found(format!(
            "no task uses the {data}: deploy its service, or create the volume with --node"
        )));
    }
    let node = lookup::node(tables, node)?;
    if tables.is_lost(node.id) {
        return Err(ApiError::conflict(format!("{} is down: use another node", node.hostname_or_id())));
    }
    if tables.copies_of(data).any(|copy| copy.node == node.id) {
        return Err(ApiError::conflict(format!(
            "this node has an outdated copy of the {data}: use another node, or `swarm volume rm`"
        )));
    }
    Ok(Arc::new(VolumeCopy { hostname: node.hostname_or_id(), ..new_copy(data, node.id) }))
}

async fn select_backup<'a>(
    control: &'a dyn ClusterControl,
    request: &VolumeRequest,
) -> Result<(BackupStorage<'a>, Arc<VolumeCopy>, StoredBackup), ApiError> {
    let tables = control.read().await?;
    let (copy, _) = restored_copy(&tables, request)?;
    let target = target_name(&tables, &request.target, Some(&copy))?;
    let wanted = BackupName::parse(&request.backup);
    let prefix = wanted.as_ref().map(|name| format!("{}/", name.folder())).unwrap_or_default();
    let (storage, backups) = read_target(control, &tables, &target, &prefix).await?;
    let refused = |reason| ApiError::conflict(format!("cannot restore the {}: {reason}", copy.data));
    let wanted = match request.backup.as_str() {
        "" => Some(
            restore::newest(&tables, &copy, backups.iter().map(|(name, _)| name))
                .map_err(|refusal| refused(format!("{refusal:#}")))?,
        ),
        _ => wanted.as_ref(),
    };
    let (name, size) =
        backups.iter().find(|(name, size)| Some(name) == wanted && *size > 0).ok_or_else(|| {
            refused(format!("the backup is empty, or is not one of `swarm volume backups --target {target}`"))
        })?;
    Ok((storage, copy.clone(), shown(&target, name, *size)))
}
