//! Endpoints `/swarm/x/volumes/targets`: the places for backups. Nobody can read their credentials.
//!
//! Only admins define targets, because root writes to their folders, and managers connect to their addresses.

use std::time::Duration;

use model::engine_api::volume::BackupTargetSpec;
use model::object::Cluster;
use model::object::backup_target::{BackupLocation, BackupTarget, ClusterBackups, S3Location};
use model::object::schedule::CronSchedule;
use model::object::sensitive::Sensitive;
use model::object::volume::is_volume_name;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};
use system::backup::BackupKey;
use system::backup::age_key::PublicBackupKey;
use volume_io::{BackupStorage, BackupStorageError};

use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// Maximum number of targets. Further ones are rejected.
const TARGETS_MAX: usize = 100;
/// Maximum length of each setting of a target. A longer one is rejected.
const SETTING_BYTES_MAX: usize = 1_024;
/// How long a request of a client waits for a target.
const TARGET_WAIT: Duration = Duration::from_secs(15);

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let shown = |(name, target): (&String, &BackupTarget)| {
        let spec = BackupTargetSpec {
            name: name.clone(),
            public_key: target.public_key.clone(),
            keep_days: target.keep_days,
            cluster_schedule: target.cluster.iter().map(|backups| backups.schedule.as_str()).collect(),
            last_cluster_backup_at: target
                .cluster
                .iter()
                .flat_map(|backups| backups.last_at)
                .map(Timestamp::to_rfc3339)
                .collect(),
            ..BackupTargetSpec::default()
        };
        match &target.location {
            BackupLocation::Folder { node, path } => {
                BackupTargetSpec { node: view.tables.hostname_or_id(*node), folder: path.clone(), ..spec }
            }
            BackupLocation::S3(bucket) => {
                BackupTargetSpec { url: bucket.url.clone(), region: bucket.region.clone(), ..spec }
            }
        }
    };
    let targets: Vec<_> = cluster(&view.tables)?.backup_targets.iter().map(shown).collect();
    Ok(view.add_consistency_headers(response::json(&targets)?))
}

/// Stores a target if its backups can be listed.
pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let spec: BackupTargetSpec = call.json(context).await?;
    let control = context.control()?;
    let target = parse(&control.read().await?, &spec)?;
    let listing = async { BackupStorage::open(&*control, &target.location).await?.list("check/").await };
    in_time(&spec.name, listing).await?;
    change(&*control, &call.caller, |tables| {
        let mut next = cluster(tables)?.clone();
        if next.backup_targets.insert(spec.name.clone(), target.clone()).is_some() {
            return Err(ApiError::conflict(format!(
                "the target {0} exists: remove it first with `swarm volume target rm {0}`, which keeps its backups", spec.name
            )));
        } else if next.backup_targets.len() > TARGETS_MAX {
            return Err(ApiError::conflict(format!("the cluster already has {TARGETS_MAX} backup targets")));
        }
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], ()))
    })
    .await?;
    Ok(response::no_content())
}

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    change(&*context.control()?, &call.caller, |tables| {
        let mut next = cluster(tables)?.clone();
        let missing = || ApiError::not_found(format!("no backup target is named {}", shortened(&call.name)));
        next.backup_targets.remove(&call.name).ok_or_else(missing)?;
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Waits for an access to a target for as long as a request can take.
pub(crate) async fn in_time<T>(
    name: &str,
    access: impl Future<Output = Result<T, BackupStorageError>>,
) -> Result<T, ApiError> {
    let reason = match tokio::time::timeout(TARGET_WAIT, access).await {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it did not respond in time".into(),
    };
    Err(ApiError::conflict(format!("cannot read the backup target {name}: {reason}")))
}

fn cluster(tables: &Tables) -> Result<&Cluster, ApiError> {
    let Some(cluster) = tables.cluster() else {
        return Err(ApiError::unavailable("the cluster is still starting"));
    };
    Ok(cluster)
}

fn parse(tables: &Tables, spec: &BackupTargetSpec) -> Result<BackupTarget, ApiError> {
    let BackupTargetSpec {
        name,
        public_key,
        keep_days,
        node,
        folder,
        url,
        region,
        access_key,
        secret_key,
        ..
    } = spec.clone();
    PublicBackupKey::parse(&public_key).map_err(|error| ApiError::invalid(error.to_string()))?;
    let settings = [&*folder, &url, &region, &access_key, secret_key.as_ref().map_or("", |key| key.reveal())];
    if !is_volume_name(&name) {
        return Err(ApiError::invalid("invalid name: use at least two letters, digits, '_', '.' or '-'"));
    } else if settings.iter().any(|text| text.len() > SETTING_BYTES_MAX || text.contains(char::is_control)) {
        return Err(ApiError::invalid("a setting of the target is too long or contains control characters"));
    }
    let location = match secret_key {
        None if url.is_empty() && folder.starts_with('/') && !node.is_empty() => {
            BackupLocation::Folder { node: lookup::node(tables, &node)?.id, path: folder }
        }
        Some(secret_key) if folder.is_empty() && !access_key.is_empty() && !region.is_empty() => {
            BackupLocation::S3(S3Location { url, region, access_key, secret_key })
        }
        _ => {
            return Err(ApiError::invalid(
                "a target needs a node and an absolute path, or a URL, a region and credentials",
            ));
        }
    };
    let cluster =
        spec.cluster_key.clone().map(|key| cluster_backups(key, &spec.cluster_schedule)).transpose()?;
    Ok(BackupTarget { public_key, location, keep_days, cluster })
}

fn cluster_backups(key: Sensitive, schedule: &str) -> Result<ClusterBackups, ApiError> {
    BackupKey::parse(key.reveal()).map_err(|error| ApiError::invalid(error.to_string()))?;
    schedule.parse::<CronSchedule>().map_err(|error| ApiError::invalid(error.to_string()))?;
    Ok(ClusterBackups {
        key,
        schedule: schedule.into(),
        last_at: None,
        services: 0,
        failure: None,
        unused_images: Default::default(),
    })
}
