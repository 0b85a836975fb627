//! Endpoints `/swarm/x/backup` and `/swarm/x/restore`: export the cluster state as one encrypted file, and create a
//! cluster from such a file.
//!
//! The state is encrypted before it leaves this process, with a key that the client sends and that no manager stores. A
//! copy in a proxy, a log or a redirected file is therefore useless without the key. The backup contains every write
//! that was acknowledged before the request. It is written in chunks, as fast as the client reads them.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::num::NonZeroU32;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::header::HeaderValue;
use model::engine_api::swarm::InitRequest;
use model::error_chain::Report;
use model::limits::{BACKUP_ROUNDS_MAX, BACKUP_ROUNDS_MIN};
use model::object::project_blobs::BlobDigest;
use model::object::{NodeId, PayloadKind};
use model::random::SystemRandom;
use store::Tables;
use store::format::{self, FormatError, read_leading_tables, write_tables};
use system::backup::{
    BackupCounts, BackupError, BackupHeader, BackupKey, BackupMeta, BackupWriter, EncryptedBackup, KeySource,
};
use system::blob::BlobFolder;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tracing::{info, warn};

use crate::blobs::needed_blobs;
use crate::cluster::{backup_blobs, requests};
use crate::context::{ApiCall, ApiContext};
use crate::host::{LocalState, RestoreOptions};
use crate::http::blocking_body::{BodyReader, BodyWriter};
use crate::http::body::{BoxError, HttpBody};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Maximum time between two parts of a backup that a client uploads for a restore.
const BACKUP_PIECE_TIME_MAX: Duration = Duration::from_secs(30);

/// Request header with the key of the backup: 32 bytes as base64 without padding.
const KEY: &str = "swarm-backup-key";
/// Request header with the base64 salt, if the key was derived from a passphrase. The backup contains the salt and the
/// number of rounds, so that the key can be derived again.
const SALT: &str = "swarm-backup-salt";
/// Request header with the number of PBKDF2 rounds, if the key was derived from a passphrase.
const ROUNDS: &str = "swarm-backup-rounds";

/// Response header with the names of the configs whose large project files are missing from the backup.
const INCOMPLETE: &str = "swarm-backup-incomplete";

/// The content of a backup.
pub(crate) struct ClusterState {
    pub meta: BackupMeta,
    pub tables: Tables,
    pub folder: BlobFolder,
    pub blobs: BTreeSet<BlobDigest>,
}

impl ClusterState {
    /// Blocks.
    pub fn write<W: Write>(&self, out: W, source: KeySource, key: &BackupKey) -> io::Result<W> {
        let mut writer =
            BackupWriter::new(out, BackupHeader::new(source, &mut SystemRandom), key, &self.meta)?;
        write_tables(&self.tables, &mut writer)?;
        backup_blobs::write(&self.folder, &self.blobs, &mut writer)?;
        writer.finish()
    }
}

pub(crate) async fn take(context: &ApiContext, call: ApiCall) -> ApiResult {
    let key = key(&call)?;
    let source = source(&call)?;
    let turn = acquire_permit(context)?;
    let control = context.control()?;
    let tables = control.read().await?;
    let meta = describe(&tables, control.raft_status().term, context.host.node(), control.now());
    info!(version = %meta.version, "backup started");
    let folder = context.host.blob_folder();
    let (blobs, incomplete) = backup_blobs::collect(&*control, &tables, &folder).await;
    let (sender, mut response) = response::streaming("application/octet-stream");
    if !incomplete.is_empty() {
        let configs = incomplete.join(", ");
        warn!(%configs, "backup lacks large project files");
        let value = HeaderValue::try_from(configs).map_err(|error| ApiError::internal(error.to_string()))?;
        response.headers_mut().insert(INCOMPLETE, value);
    }
    context.tasks.spawn(async move {
        let pieces = sender.clone();
        let state = ClusterState { meta, tables, folder, blobs };
        let written =
            tokio::task::spawn_blocking(move || state.write(BodyWriter::new(pieces), source, &key).map(drop));
        let outcome = written.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        if let Err(error) = outcome {
            warn!(error = %Report(&error), "backup failed");
            // Aborts the response, so that the client does not mistake the incomplete backup for a complete one.
            let _ = sender.send(Err(error.into())).await;
        }
        drop(turn);
    });
    Ok(response)
}

pub(crate) async fn restore(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let key = key(&call)?;
    let query = |name: &str| call.query().get(name).to_owned();
    let place = requests::validate_init(InitRequest {
        listen_addr: query("listenAddr"),
        advertise_addr: query("advertiseAddr"),
        data_path_addr: query("dataPathAddr"),
        availability: query("availability"),
        ..InitRequest::default()
    })?;
    let availability = (!query("availability").is_empty()).then_some(place.availability);
    let turn = begin_restore(context)?;
    let body = call.take_body();
    let (meta, tables) = receive(body, key, context.host.blob_folder()).await?;
    let restore = RestoreOptions {
        listen_addr: place.listen_addr,
        advertise_addr: place.advertise_addr,
        data_path_addr: place.data_path_addr,
        availability,
        meta,
        tables,
        origin: None,
    };
    create_cluster(context, restore, turn).await
}

/// Fails if this node cannot restore a backup.
pub(crate) fn begin_restore(context: &ApiContext) -> Result<OwnedSemaphorePermit, ApiError> {
    match context.host.status().state {
        LocalState::Inactive | LocalState::Pending => acquire_permit(context),
        LocalState::Active | LocalState::Error(_) | LocalState::Locked => Err(ApiError::already_member()),
    }
}

pub(crate) async fn create_cluster(
    context: &ApiContext,
    restore: RestoreOptions,
    turn: OwnedSemaphorePermit,
) -> ApiResult {
    let host = context.host.clone();
    let restored = context.tasks.spawn(async move {
        let _turn = turn; // held until the restore is complete, even if the client disconnects
        host.restore(restore).await
    });
    let node = restored.await.map_err(|_| ApiError::internal("the node stopped during the restore"))??;
    response::json(&node.to_string())
}

/// Acquires a permit for a backup or a restore. Fails if too many are in progress on this node.
fn acquire_permit(context: &ApiContext) -> Result<OwnedSemaphorePermit, ApiError> {
    context.backups.clone().try_acquire_owned().map_err(|_| {
        ApiError::unavailable("too many backups or restores are in progress on this node: try again later")
    })
}

fn key(call: &ApiCall) -> Result<BackupKey, ApiError> {
    let text = call.headers().get(KEY).and_then(|value| value.to_str().ok());
    text.and_then(|text| BackupKey::from_base64(text).ok()).ok_or_else(|| {
        ApiError::invalid(format!("missing or invalid backup key: send 32 bytes in base64 as header {KEY}"))
    })
}

fn source(call: &ApiCall) -> Result<KeySource, ApiError> {
    let invalid =
        || ApiError::invalid(format!("{SALT} is not a salt of 16 bytes, or {ROUNDS} is out of range"));
    let text =
        |name: &str| call.headers().get(name).map(|value| value.to_str().map_err(|_| invalid())).transpose();
    match (text(SALT)?, text(ROUNDS)?) {
        (None, None) => Ok(KeySource::Generated),
        (Some(salt), Some(rounds)) => {
            let salt = BASE64.decode(salt).ok().and_then(|bytes| bytes.try_into().ok());
            let rounds: Option<NonZeroU32> = rounds.parse().ok();
            let bounded =
                rounds.filter(|rounds| (BACKUP_ROUNDS_MIN..=BACKUP_ROUNDS_MAX).contains(&rounds.get()));
            match (salt, bounded) {
                (Some(salt), Some(rounds)) => Ok(KeySource::Passphrase { salt, rounds }),
                _ => Err(invalid()),
            }
        }
        _ => Err(invalid()),
    }
}

pub(crate) fn describe(
    tables: &Tables,
    term: u64,
    node: Option<NodeId>,
    taken_at: model::time::Timestamp,
) -> BackupMeta {
    let payloads =
        |kind: PayloadKind| tables.payloads.iter().filter(|payload| payload.kind == kind).count() as u64;
    BackupMeta {
        cluster: tables.cluster().map(|cluster| cluster.id).unwrap_or_default(),
        version: tables.version,
        term,
        taken_at,
        node: node.unwrap_or_default(),
        program: env!("CARGO_PKG_VERSION").into(),
        counts: BackupCounts {
            nodes: tables.nodes.len() as u64,
            services: tables.services.iter().filter(|service| !service.removed).count() as u64,
            tasks: tables.tasks.len() as u64,
            secrets: payloads(PayloadKind::Secret),
            configs: payloads(PayloadKind::Config),
        },
    }
}

/// Reads and decrypts a backup from a request body. Only writes its blobs, which a manager deletes if it does not need
/// them.
pub(crate) async fn receive(
    mut body: HttpBody,
    key: BackupKey,
    blobs: BlobFolder,
) -> Result<(BackupMeta, Tables), ApiError> {
    let (sender, pieces) = mpsc::channel::<Result<Bytes, BoxError>>(4);
    let reading = tokio::task::spawn_blocking(move || {
        open(BodyReader::new(pieces), &key, &mut |blob| blobs.write(blob).map(drop))
    });
    let arriving = async {
        loop {
            let piece = match tokio::time::timeout(BACKUP_PIECE_TIME_MAX, body.frame()).await {
                Ok(None) => return,
                Ok(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => Ok(data),
                    Err(_) => continue,
                },
                Ok(Some(Err(error))) => Err(error),
                Err(_) => Err("timed out while waiting for more data".into()),
            };
            let broken = piece.is_err();
            // `send` fails if the backup is invalid, because `open` then stops reading. Receive and discard the rest of
            // the body anyway: the client may not read the error response before it has sent the whole body. Stop only
            // if receiving the body itself has failed (`broken`).
            if sender.send(piece).await.is_err() && broken {
                return;
            }
            if broken {
                return;
            }
        }
    };
    arriving.await;
    drop(sender);
    let opened = reading.await.map_err(|_| ApiError::internal("reading the backup failed unexpectedly"))?;
    opened.map_err(|error| ApiError::invalid(Report(&error).to_string()))
}

/// Why a cluster state could not be read from a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("this version of swarm cannot read the cluster state in the backup")]
    Tables(#[source] format::FormatError),
    #[error("cannot restore the large project files of the backup")]
    Blobs(#[source] io::Error),
    #[error("the backup contains no cluster")]
    NoCluster,
}

/// Reads and decrypts a complete backup. Returns an error and never panics if the input is invalid. A fuzz target
/// verifies this.
pub(crate) fn open(
    input: impl Read,
    key: &BackupKey,
    store_blob: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> Result<(BackupMeta, Tables), RestoreError> {
    let mut reader = EncryptedBackup::read(input)?.open(key)?;
    let tables =
        read_leading_tables(&mut reader, model::program::level_max()).map_err(|error| match error {
            FormatError::Io(error) => match error.downcast::<BackupError>() {
                Ok(error) => RestoreError::Backup(error),
                Err(error) => RestoreError::Tables(FormatError::Io(error)),
            },
            other => RestoreError::Tables(other),
        })?;
    backup_blobs::read(&mut reader, needed_blobs(&tables), store_blob)
        .map_err(|error| error.downcast().map_or_else(RestoreError::Blobs, RestoreError::Backup))?;
    match tables.cluster() {
        Some(_) => Ok((reader.meta().clone(), tables)),
        None => Err(RestoreError::NoCluster),
    }
}

pub(crate) mod fuzzing {
    use model::random::SeededRandom;

    use super::*;

    fn key() -> BackupKey {
        BackupKey::generate(&mut SeededRandom::new(1, "backup"))
    }

    fn header() -> BackupHeader {
        BackupHeader::new(KeySource::Generated, &mut SeededRandom::new(1, "backup header"))
    }

    /// Runs the fuzz target, which opens a backup that is derived from `data`. The first byte selects what the other
    /// bytes are: a complete file, the part after a valid header, or the decrypted content.
    pub fn run(data: &[u8]) {
        let Some((kind, data)) = data.split_first() else { return };
        let file = match kind % 3 {
            0 => data.to_vec(),
            1 => [&header().to_bytes()[..], data].concat(),
            _ => {
                let mut writer = BackupWriter::new(Vec::new(), header(), &key(), &BackupMeta::default())
                    .expect("writing to a vector succeeds");
                writer.write_all(data).expect("writing to a vector succeeds");
                writer.finish().expect("writing to a vector succeeds")
            }
        };
        let _ = open(&file[..], &key(), &mut |_| Ok(()));
    }

    /// Returns the initial inputs for the fuzz target: one valid input for each kind of data that `run` accepts.
    pub fn seeds(tables: &Tables) -> Vec<Vec<u8>> {
        let mut state = Vec::new();
        write_tables(tables, &mut state).expect("writing to a vector succeeds");
        let mut writer = BackupWriter::new(Vec::new(), header(), &key(), &BackupMeta::default())
            .expect("writing to a vector succeeds");
        writer.write_all(&state).expect("writing to a vector succeeds");
        let file = writer.finish().expect("writing to a vector succeeds");
        let start = header().to_bytes().len();
        vec![[&[0], &file[..]].concat(), [&[1], &file[start..]].concat(), [&[2], &state[..]].concat()]
    }
}
