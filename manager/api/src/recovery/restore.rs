//! Endpoints `/swarm/x/restore/plan` and `/target`: create the cluster on this node from a backup target.
//!
//! The node reads the target itself, so that no image passes through the connection of the user.

use std::cmp::Reverse;
use std::io::Write;
use std::time::Duration;

use anyhow::ensure;
use control::cluster_backups::images::{built_images, previous_images, stored_images};
use control::cluster_backups::plan;
use model::engine_api::recovery::{ClusterRestorePlan, ClusterRestoreRequest};
use model::engine_api::swarm::InitRequest;
use model::limits::ENGINE_DOCUMENT_TIME_MAX;
use model::object::backup_name::{BackupContent, BackupName};
use model::object::image::{ImageContent, format_digest};
use model::time::Clock;
use serde_json::Value;
use store::Tables;
use system::backup::{BackupKey, BackupMeta, image_file};
use system::clock::SystemClock;
use tokio::sync::mpsc;

use super::source::RestoreSource;
use crate::cluster::backup::{begin_restore, create_cluster, receive};
use crate::cluster::requests::validate_init;
use crate::context::{ApiCall, ApiContext};
use crate::engine::remote::image_path;
use crate::host::RestoreOptions;
use crate::http::blocking_body::{BodyReader, BodyWriter};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Maximum number of backups that an error lists. Older ones are omitted.
const LISTED_MAX: usize = 100;
/// Maximum time to download and load one image.
const IMAGE_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);

/// A backup of the cluster whose origin the key has proven.
struct OpenedBackup {
    source: RestoreSource,
    key: BackupKey,
    name: BackupName,
    meta: BackupMeta,
    tables: Tables,
}

pub(crate) async fn plan(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: ClusterRestoreRequest = call.json(context).await?;
    let _turn = begin_restore(context)?;
    let OpenedBackup { source, name, tables, .. } = open(context, &request).await?;
    let present = stored_images(&name, &source.stored);
    let missing = built_images(&tables).into_iter().filter(|(digest, _)| !present.contains_key(&**digest));
    response::json(&ClusterRestorePlan {
        backup: name.to_string(),
        created_at: name.time.to_rfc3339(),
        missing_images: missing.map(|(_, image)| image.name.into()).collect(),
        ..plan::plan(&tables, &name.user, &source.stored, SystemClock.now(), |_| true)
    })
}

/// Loads the images first, so that a repeated request finds either no cluster, or a cluster with its images.
pub(crate) async fn start(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: ClusterRestoreRequest = call.json(context).await?;
    let place = validate_init(InitRequest {
        listen_addr: request.listen_addr.clone(),
        advertise_addr: request.advertise_addr.clone(),
        ..InitRequest::default()
    })?;
    let turn = begin_restore(context)?;
    let backup = open(context, &request).await?;
    load_images(context, &backup).await?;
    name_images(context, &backup.tables).await;
    let restore = RestoreOptions {
        listen_addr: place.listen_addr,
        advertise_addr: place.advertise_addr,
        data_path_addr: place.data_path_addr,
        availability: None,
        meta: backup.meta,
        tables: backup.tables,
        origin: Some((backup.name.user, backup.source.location)),
    };
    create_cluster(context, restore, turn).await
}

async fn open(context: &ApiContext, request: &ClusterRestoreRequest) -> Result<OpenedBackup, ApiError> {
    let key_text =
        request.source.cluster_key.as_ref().ok_or_else(|| ApiError::invalid("the key is missing"))?;
    let key = BackupKey::parse(key_text.reveal()).map_err(|error| ApiError::invalid(error.to_string()))?;
    let source = RestoreSource::open(&request.source).await?;
    let file = select(&source.stored, &request.backup)?;
    let name = file.0.clone();
    let refused = |reason: &str| {
        ApiError::conflict(format!(
            "cannot use {name}: {reason}. Check --key-file, or select another backup with --backup"
        ))
    };
    let (sender, body) = response::streaming("application/octet-stream");
    let receiving = receive(body.into_body(), key.clone(), context.host.blob_folder());
    let ((), received) = tokio::join!(source.send(file, sender), receiving);
    let (meta, tables) = received.map_err(|error| refused(&error.message))?;
    // Whoever can write to the target could give an old backup the name of a new one.
    let is_genuine = tables.cluster().is_some_and(|cluster| {
        let backups = cluster.backup_targets.get(&name.user).and_then(|target| target.cluster.as_ref());
        name == BackupName::of_cluster(cluster, &name.user, meta.taken_at)
            && backups.is_some_and(|own| own.key == *key_text)
    });
    if !is_genuine {
        return Err(refused("the file was renamed, and contains another backup"));
    }
    Ok(OpenedBackup { source, key, name, meta, tables })
}

/// Returns the backup with the name `wanted`, or else the newest one.
fn select<'a>(stored: &'a [(BackupName, u64)], wanted: &str) -> Result<&'a (BackupName, u64), ApiError> {
    let states = || stored.iter().filter(|(name, _)| name.content == BackupContent::Cluster);
    let (problem, choices) = match &plan::newest_states(stored)[..] {
        [] => return Err(ApiError::not_found("the target has no backup of a cluster. Check its address")),
        [file] if wanted.is_empty() => return Ok(file),
        several if wanted.is_empty() => (
            "the target has backups of several clusters, or of old machines that have returned after a restore",
            several.to_vec(),
        ),
        _ => match states().find(|(name, _)| name.to_string() == wanted) {
            Some(file) => return Ok(file),
            None => ("the target has no backup with this name", states().rev().take(LISTED_MAX).collect()),
        },
    };
    let names: String = choices.iter().map(|(name, _)| format!("\n  {name}")).collect();
    Err(ApiError::conflict(format!("{problem}. Select one with --backup:{names}")))
}

/// Only an image that a service needs can fail the restore. The others merely serve rollbacks.
async fn load_images(context: &ApiContext, backup: &OpenedBackup) -> Result<(), ApiError> {
    let present = stored_images(&backup.name, &backup.source.stored);
    let needed = built_images(&backup.tables);
    for (digest, image) in needed.iter().chain(&previous_images(&backup.tables)) {
        let Some(file) = present.get(&**digest) else { continue };
        let Err(error) = load_image(context, backup, file, image.content).await else { continue };
        if needed.contains_key(digest) {
            return Err(ApiError::conflict(format!(
                "cannot load the image {}: {error:#}. To continue without it, move {} out of the target",
                image.name, file.0
            )));
        }
        tracing::warn!(image = image.name, error = format!("{error:#}"), "image for a rollback not loaded");
    }
    Ok(())
}

/// Gives the loaded images their names, so that Compose files can refer to them as before. The latest deployment of a name wins.
/// Operators could choose the name of any image, so their images get none.
async fn name_images(context: &ApiContext, tables: &Tables) {
    let of_admins =
        tables.services.iter().filter(|service| !service.removed && service.sandboxed_stack().is_none());
    let mut services = Vec::from_iter(of_admins);
    services.sort_by_key(|service| Reverse(service.current.at));
    for task in services.iter().map(|service| &service.spec().task) {
        let Some(content) = task.image_content else { continue };
        let name = image_path(task.container.image.split('@').next().unwrap_or_default());
        if context.engine.get_json::<Value>(&format!("/images/{name}/json")).await.is_ok() {
            continue;
        }
        for id in [content.id(), content.config] {
            let path = format!("/images/{}/tag?repo={name}", format_digest(&id));
            // This fails for an image from a registry, which the restore has not loaded.
            let _ = context.engine.post_json(&path, Vec::new(), ENGINE_DOCUMENT_TIME_MAX).await;
        }
    }
}

async fn load_image(
    context: &ApiContext,
    backup: &OpenedBackup,
    file: &(BackupName, u64),
    content: ImageContent,
) -> anyhow::Result<()> {
    if has_image(context, content).await {
        return Ok(());
    }
    let (encrypted, chunks) = mpsc::channel(1);
    let (decrypted, archive) = response::streaming("application/x-tar");
    let key = backup.key.clone();
    let decrypting = tokio::task::spawn_blocking(move || {
        let mut output = BodyWriter::new(decrypted.clone());
        image_file::read(BodyReader::new(chunks), &key, &mut output)
            .and_then(|()| output.flush())
            .inspect_err(|_| {
                // Aborts the request, so that the engine does not take a part of the archive for all of it.
                let _ = decrypted.blocking_send(Err("the image is incomplete".into()));
            })
    });
    let loading =
        context.engine.post("/images/load?quiet=1", "application/x-tar", archive.into_body(), IMAGE_TIME_MAX);
    let ((), loaded, decrypted) = tokio::join!(backup.source.send(file, encrypted), loading, decrypting);
    // If the engine has ended the request, its error is the cause.
    decrypted?
        .or_else(|error| if error.kind() == std::io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })?;
    let (_, response) = loaded?;
    ensure!(has_image(context, content).await, "the engine reports {}", response.trim());
    Ok(())
}

async fn has_image(context: &ApiContext, content: ImageContent) -> bool {
    for id in [content.id(), content.config] {
        if context.engine.get_json::<Value>(&format!("/images/{}/json", format_digest(&id))).await.is_ok() {
            return true;
        }
    }
    false
}
