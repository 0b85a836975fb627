//! Lists, sends and starts backups. The leader carries them out (`manager/effects/src/volume_jobs`).

use std::sync::Arc;

use bytes::Bytes;
use control::volumes::{self, JobRequest, backup};
use model::engine_api::volume::{StoredBackup, VolumeRequest};
use model::object::backup_name::BackupName;
use model::object::volume::is_volume_name;
use model::object::volume_job::VolumeJobKind;
use model::object::{LocalData, UnknownWord, VolumeCopy, VolumeJobId};
use model::policy::backup::DEFAULT_TARGET;
use model::random::SystemRandom;
use model::wire::backups::BACKUP_CHUNK_BYTES;
use store::Tables;
use tracing::warn;
use volume_io::{BACKUP_PART_BYTES, BackupStorage, BackupStorageError};

use super::targets::in_time;
use super::{jobs, select_backed_up_copy};
use crate::context::{ApiCall, ApiContext, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};

pub(crate) async fn start(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    let id = VolumeJobId::generate(&mut SystemRandom);
    change(&*control, &call.caller, |tables| {
        let copy = select_backed_up_copy(tables, &request)?;
        let mode = match request.mode.as_str() {
            "" => backup::policy_or_default(tables, &copy).mode,
            word => word.parse().map_err(|error: UnknownWord| ApiError::invalid(error.to_string()))?,
        };
        let kind = VolumeJobKind::Backup {
            target: target_name(tables, &request.target, Some(&copy))?,
            mode,
            is_scheduled: false,
        };
        let job = JobRequest { id, copy: copy.clone(), kind, target: Some(copy.node) };
        let refused = |reason| ApiError::conflict(format!("cannot back up the {}: {reason}", copy.data));
        if !backup::has_room(tables, &job.copy) {
            return Err(refused("too many backups are in progress: see `swarm volume ls`".to_owned()));
        }
        let changes = volumes::start(tables, job, control.now());
        Ok((changes.map_err(|refusal| refused(format!("{refusal:#}")))?, ()))
    })
    .await?;
    jobs::started(id)
}

/// Lists the backups in a target, also those of other clusters.
pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let tables = control.read().await?;
    let volume = call.query().get("volume");
    let data = LocalData::Volume(volume.into());
    let copy = tables.copies_of(&data).find(|copy| !copy.is_outdated).cloned();
    let target = target_name(&tables, call.query().get("target"), copy.as_deref())?;
    let (_, mut backups) = read_target(&*control, &tables, &target, "").await?;
    if let Some(limit) = &context.limit {
        let view = limit.view(&tables);
        backups.retain(|(name, _)| {
            name.volumes.iter().all(|volume| view.owns_data(&LocalData::Volume(volume.clone())))
        });
    }
    backups.retain(|(name, _)| volume.is_empty() || name.volumes.iter().any(|own| own == volume));
    response::json(&backups.iter().map(|(name, size)| shown(&target, name, *size)).collect::<Vec<_>>())
}

/// Sends the encrypted file of a backup, which only the client can decrypt.
pub(crate) async fn download(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let tables = control.read().await?;
    let missing =
        || ApiError::not_found("the target has no backup with this name: see `swarm volume backups`");
    let name = BackupName::parse(call.query().get("backup")).ok_or_else(missing)?;
    let data = LocalData::Volume(name.volumes[0].clone());
    let copy = tables.copies_of(&data).find(|copy| !copy.is_outdated);
    let target = target_name(&tables, call.query().get("target"), copy.map(Arc::as_ref))?;
    let (_, backups) = read_target(&*control, &tables, &target, &format!("{}/", name.folder())).await?;
    let (_, size) = backups.into_iter().find(|(stored, _)| *stored == name).ok_or_else(missing)?;
    let location = backup::target(&tables, &target)
        .map_err(|error| ApiError::not_found(format!("{error:#}")))?
        .location
        .clone();
    let (sender, response) = response::streaming("application/octet-stream");
    context.tasks.spawn_until_stopped(async move {
        let sending = async {
            let storage = BackupStorage::open(&*control, &location).await?;
            for offset in (0..size).step_by(BACKUP_PART_BYTES as usize) {
                let part =
                    storage.read(&name.to_string(), offset, BACKUP_PART_BYTES.min(size - offset)).await?;
                // Small chunks limit the memory in the queue of a slow client.
                for chunk in part.chunks(BACKUP_CHUNK_BYTES) {
                    if sender.send(Ok(Bytes::copy_from_slice(chunk))).await.is_err() {
                        return Ok(());
                    }
                }
            }
            Ok::<(), BackupStorageError>(())
        };
        if let Err(reason) = sending.await {
            warn!(backup = %name, %reason, "download of a backup failed");
            let _ = sender.send(Err(reason.into())).await; // the client may have disconnected
        }
    });
    Ok(response)
}

pub(super) async fn read_target<'a>(
    control: &'a dyn ClusterControl,
    tables: &Tables,
    name: &str,
    prefix: &str,
) -> Result<(BackupStorage<'a>, Vec<(BackupName, u64)>), ApiError> {
    let target = backup::target(tables, name).map_err(|error| ApiError::not_found(format!("{error:#}")))?;
    let storage = in_time(name, BackupStorage::open(control, &target.location)).await?;
    let mut backups = in_time(name, storage.list(prefix)).await?;
    backups.retain(|(name, _)| name.is_of_volumes());
    Ok((storage, backups))
}

/// Returns the name of the requested target, or else of the target in the labels of the volume.
pub(super) fn target_name(
    tables: &Tables,
    requested: &str,
    copy: Option<&VolumeCopy>,
) -> Result<String, ApiError> {
    match requested {
        "" => Ok(copy.map_or(DEFAULT_TARGET.into(), |copy| backup::policy_or_default(tables, copy).target)),
        name if is_volume_name(name) => Ok(name.into()),
        name => Err(ApiError::invalid(format!("invalid name of a backup target: {}", shortened(name)))),
    }
}

pub(super) fn shown(target: &str, name: &BackupName, size_bytes: u64) -> StoredBackup {
    let volumes = name.volumes.clone();
    let created_at = name.time.to_rfc3339();
    StoredBackup {
        name: name.to_string(),
        target: target.into(),
        volumes,
        created_at,
        size_bytes,
        header: String::new(),
    }
}
