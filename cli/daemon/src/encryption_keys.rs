//! Encryption of a manager's data on disk: the data key, and the unlock key that protects it if the cluster locks its
//! managers.
//!
//! The cluster object determines both. A change of the data key takes three writes, and the data stays readable if the
//! daemon crashes between them: both keys are on disk before the new one is used, and the old key is deleted when no
//! data needs it. The next start completes an interrupted change. It also completes the replacement of a private key
//! that was on disk unencrypted before the manager was locked.

use std::sync::Arc;

use anyhow::Context;
use model::backoff::Backoff;
use model::error_chain::Report;
use model::identity::{DataKey, DataKeys};
use model::limits::{RENEW_RETRY_MAX, RENEW_RETRY_MIN};
use model::object::cluster::EncryptionAtRest;
use model::random::SystemRandom;
use server::manager::ManagerHandle;
use tracing::{info, warn};
use transport::identity_file::IdentityLock;

use super::running::RunningNode;

/// Applies changes of the encryption settings to this manager until the node stops.
pub async fn manage_encryption_keys(running: Arc<RunningNode>) {
    let mut managers = running.watch_manager();
    let mut backoff = Backoff::new(RENEW_RETRY_MIN, RENEW_RETRY_MAX);
    loop {
        let manager = managers.borrow_and_update().clone();
        let mut wanted = manager.as_ref().map(ManagerHandle::at_rest);
        let settled = match (&manager, &mut wanted) {
            (Some(manager), Some(wanted)) => {
                let wanted = wanted.borrow_and_update().clone();
                apply_encryption_settings(&running, manager, &wanted).await
            }
            _ => Ok(()),
        };
        let failed = settled.is_err();
        match settled {
            Ok(()) => backoff.reset(),
            Err(error) => {
                warn!(
                    error = format!("{error:#}"),
                    "could not change the encryption keys of this manager, retrying"
                );
            }
        }
        let changed = async {
            match &mut wanted {
                Some(wanted) => wanted.changed().await.is_ok(),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // `changed` returns `false` if the manager has stopped. `select!` then ignores this branch, and waits until
            // `managers` reports another change, such as the next manager.
            true = changed => {}
            changed = managers.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(backoff.next_pause()), if failed => {}
        }
    }
}

async fn apply_encryption_settings(
    running: &RunningNode,
    manager: &ManagerHandle,
    wanted: &EncryptionAtRest,
) -> anyhow::Result<()> {
    // Holds the lock until this function returns. A demotion that starts in the meantime waits for the lock, and then
    // also deletes the keys that this function has saved.
    let _turn = running.encryption_lock.lock().await;
    if running.manager().is_none() {
        return Ok(());
    }
    apply_unlock_key(running, manager, wanted)?;
    while rotate_data_key(running, manager, wanted).await? {}
    Ok(())
}

fn apply_unlock_key(
    running: &RunningNode,
    manager: &ManagerHandle,
    wanted: &EncryptionAtRest,
) -> anyhow::Result<()> {
    let version = wanted.unlock_key_version;
    if running.stored_identity().lock.version < version {
        let lock = IdentityLock::required_by(wanted)?;
        let locks = lock.key.is_some();
        running
            .update_stored_identity(|stored| stored.lock_with(lock))
            .context("cannot change the unlock key of this manager")?;
        info!(locks, version, "this manager's unlock key changed");
        if running.stored_identity().key_was_unencrypted {
            running.renew_now.notify_one();
        }
    }
    manager.set_unlock_key_version(running.stored_identity().lock.version);
    Ok(())
}

/// Changes the data key of this manager, or completes an interrupted change. Returns `false` if nothing had to be done.
async fn rotate_data_key(
    running: &RunningNode,
    manager: &ManagerHandle,
    wanted: &EncryptionAtRest,
) -> anyhow::Result<bool> {
    let Some(present) = running.stored_identity().data_keys else { return Ok(false) };
    let keys = match present.previous {
        Some(_) => present,
        None if present.version >= wanted.data_key_version => return Ok(false),
        None => {
            let keys = DataKeys {
                current: DataKey::generate(&mut SystemRandom),
                version: wanted.data_key_version,
                previous: Some(present.current),
            };
            running
                .update_stored_identity(|stored| stored.data_keys = Some(keys.clone()))
                .context("cannot save the new data key")?;
            keys
        }
    };
    manager.reseal(&keys).await.map_err(|error| anyhow::anyhow!(Report(&error).to_string()))?;
    let keys = DataKeys { previous: None, ..keys };
    running
        .update_stored_identity(|stored| stored.data_keys = Some(keys.clone()))
        .context("cannot delete the previous data key")?;
    manager.forget_key_before(&keys);
    info!(version = keys.version, "this manager's data key changed");
    Ok(true)
}
