//! Carries out backups. The encrypted data passes through the leader, so that no worker needs the credentials of a target,
//! or can read or delete the backups of other nodes.

use anyhow::{anyhow, bail};
use control::volumes::{JobStep, StoredJob, backup};
use model::object::backup_name::BackupName;
use model::policy::backup::BackupMode;
use model::wire::backups::BackupOrder;
use model::wire::volumes::{VolumeOrder, VolumeReport};
use tokio::time::Instant;
use volume_io::{BackupStorage, NodeOrder, inspect_data};

use super::{JobRunner, PROGRESS_PERIOD};

/// Maximum number of old backups that are deleted after one backup. The next backup deletes further ones.
const DELETIONS_MAX: usize = 100;

impl JobRunner {
    pub(super) async fn back_up(
        &self,
        stored: &StoredJob,
        target: &str,
        mode: BackupMode,
        is_scheduled: bool,
    ) -> anyhow::Result<JobStep> {
        let tables = self.host.local_tables();
        let target = backup::target(&tables, target)?;
        let name = backup::name(&tables, stored, stored.job.since)?;
        let storage = BackupStorage::open(&*self.host, &target.location).await?;
        let folder = format!("{}/", name.folder());
        // The service is not interrupted for a target that is unavailable.
        storage.list(&folder).await?;
        // Verify the stamp of each volume first, because backups of the wrong data would displace good backups.
        for copy in &stored.copies {
            let found = inspect_data(&*self.host, copy.node, copy.data.clone(), false).await?;
            copy.expected.check(found).map_err(|fault| anyhow!("the {} {fault}", copy.data))?;
        }

        let public_key = target.public_key.clone();
        let command = backup::command(&tables, stored)?;
        let create = BackupOrder::Create { backup: name.to_string(), public_key, mode, command };
        let mut node = NodeOrder::send(&*self.host, stored.source, &VolumeOrder::Backup(create)).await?;
        if mode == BackupMode::Stop {
            self.follow(&mut node, VolumeReport::Ready, stored).await?;
            self.stop_tasks().await?;
            node.proceed().await?;
        }
        self.follow(&mut node, VolumeReport::Ready, stored).await?;
        // Stopped tasks start again while the node compresses its copy.
        self.record(JobStep::Finishing { total_bytes: 0 }).await;
        let VolumeReport::Size(Some(total_bytes)) = self.next_result(&mut node, stored).await? else {
            bail!("unexpected response from the source");
        };
        self.record(JobStep::Finishing { total_bytes }).await;

        let mut upload = storage.upload(&name, total_bytes).await?;
        let mut rest = Vec::new();
        let mut recorded_at = Instant::now();
        for offset in (0..total_bytes).step_by(upload.part_bytes as usize) {
            self.record_progress(offset, total_bytes, &mut recorded_at).await;
            let length = upload.part_bytes.min(total_bytes - offset);
            upload.write(node.receive_bytes(length as usize, &mut rest).await?).await?;
        }
        upload.finish().await?;
        let backups = storage.list(&folder).await?;
        if !backups.contains(&(name.clone(), total_bytes)) {
            bail!("the target does not list the new backup with its size");
        }
        if is_scheduled {
            let pruned = self
                .prune(&storage, stored, &name, backups.into_iter().map(|(name, _)| name).collect())
                .await;
            // A failure to delete old backups does not fail the job, because credentials may
            // deliberately lack that permission.
            if let Err(reason) = pruned {
                tracing::warn!(backup = %name, reason = format!("{reason:#}"), "old backups not deleted");
            }
        }
        Ok(JobStep::Finish { copied_at: stored.job.since })
    }

    async fn prune(
        &self,
        storage: &BackupStorage<'_>,
        stored: &StoredJob,
        newest: &BackupName,
        backups: Vec<BackupName>,
    ) -> anyhow::Result<()> {
        // The labels can have changed since the start. Without them, nothing is deleted.
        let tables = self.host.local_tables();
        let policy = stored.copies.first().map(|copy| backup::policy_or_default(&tables, copy));
        let policy = policy.filter(|policy| {
            policy.schedule.is_some() && Some(&*policy.target) == stored.job.kind.backup_target()
        });
        let Some(policy) = policy else { return Ok(()) };
        let expired =
            policy.keep.expired(newest, backups, backup::target(&tables, &policy.target)?.keep_days);
        for name in expired.iter().take(DELETIONS_MAX) {
            storage.delete(name).await?;
        }
        Ok(())
    }

    pub(super) async fn record_progress(&self, sent_bytes: u64, total_bytes: u64, recorded_at: &mut Instant) {
        if recorded_at.elapsed() >= PROGRESS_PERIOD {
            self.record(JobStep::Progress { sent_bytes, total_bytes }).await;
            *recorded_at = Instant::now();
        }
    }
}
