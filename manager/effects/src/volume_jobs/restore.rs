//! Carries out restores. The node prepares the new content next to the volumes, and replaces them in one last step.

use std::sync::Arc;
use std::time::Duration;

use control::Tables;
use control::volumes::importer::{self, DumpImport};
use control::volumes::{JobStep, StoredJob, backup, restore, restored_stamp};
use model::object::volume_job::{RestoreJob, VolumeJob};
use model::object::{NodeId, VolumeCopy};
use model::wire::backups::{BackupOrder, RestoredVolume, TaskCommand};
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use tokio::time::Instant;
use volume_io::{BACKUP_PART_BYTES, BackupStorage, NodeOrder};

use super::JobRunner;

/// Pause between two checks whether the importer of a dump has started.
const IMPORTER_POLL_PERIOD: Duration = Duration::from_millis(250);

impl JobRunner {
    pub(super) async fn restore(&self, stored: &StoredJob, job: &RestoreJob) -> anyhow::Result<JobStep> {
        let tables = self.host.local_tables();
        let storage =
            BackupStorage::open(&*self.host, &backup::target(&tables, &job.target)?.location).await?;
        let import = DumpImport::of(&tables, stored)?;
        let command = match &import {
            Some(import) => Some(self.wait_for_importer(import, stored).await?),
            None => None,
        };
        let volumes =
            restored_volumes(&tables, &stored.job, stored.job.target, &stored.copies, import.as_ref());
        let order = VolumeOrder::Backup(BackupOrder::Restore { job: job.clone(), volumes, command });
        let mut node = NodeOrder::send(&*self.host, stored.job.target, &order).await?;
        node.expect(VolumeReport::Ready, VOLUME_STALL_MAX).await?;
        let mut recorded_at = Instant::now();
        for offset in (0..job.size_bytes).step_by(BACKUP_PART_BYTES as usize) {
            self.record_progress(offset, job.size_bytes, &mut recorded_at).await;
            let part =
                storage.read(&job.backup, offset, BACKUP_PART_BYTES.min(job.size_bytes - offset)).await?;
            node.send_bytes(&part).await?;
        }
        self.follow(&mut node, VolumeReport::Ready, stored).await?;
        if import.is_some() {
            self.record(JobStep::Finishing { total_bytes: 0 }).await;
            node.proceed().await?;
            self.follow(&mut node, VolumeReport::Ready, stored).await?;
        }
        let mut nodes = vec![node];
        nodes.extend(self.prepare_members(&tables, stored).await?);
        if !stored.restores_elsewhere() || !stored.members.is_empty() {
            self.stop_tasks().await?;
        }
        // Record the volumes that keep the old content before the node proceeds, because the node can complete the
        // restore even after this job has failed.
        self.record(JobStep::Keep { began_at: stored.job.since }).await;
        // The restored member comes first, so that the other members keep their data if its restore fails.
        for node in &mut nodes {
            node.proceed().await?;
            self.follow(node, VolumeReport::Done, stored).await?;
        }
        Ok(JobStep::Finish { copied_at: self.host.now() })
    }

    /// Returns an order for the node of each other member, which empties its volumes when it proceeds.
    async fn prepare_members(&self, tables: &Tables, stored: &StoredJob) -> anyhow::Result<Vec<NodeOrder>> {
        let mut orders = Vec::new();
        for (node, copies) in stored.members_by_node() {
            let volumes = restored_volumes(tables, &stored.job, node, &copies, None);
            let mut order =
                NodeOrder::send(&*self.host, node, &VolumeOrder::Backup(BackupOrder::Empty { volumes }))
                    .await?;
            order.expect(VolumeReport::Ready, VOLUME_STALL_MAX).await?;
            orders.push(order);
        }
        Ok(orders)
    }

    async fn wait_for_importer(
        &self,
        import: &DumpImport<'_>,
        stored: &StoredJob,
    ) -> anyhow::Result<TaskCommand> {
        loop {
            let tables = self.host.local_tables();
            match import.command(&tables, &stored.job, self.host.now()) {
                Ok(Some(command)) => return Ok(command),
                Ok(None) => tokio::time::sleep(IMPORTER_POLL_PERIOD).await,
                Err(error) => {
                    if let Some(output) = importer::last_output(&tables, &stored.job) {
                        self.record(JobStep::Output(output)).await;
                    }
                    return Err(error);
                }
            }
        }
    }
}

fn restored_volumes(
    tables: &Tables,
    job: &VolumeJob,
    node: NodeId,
    copies: &[Arc<VolumeCopy>],
    import: Option<&DumpImport<'_>>,
) -> Vec<RestoredVolume> {
    let volumes = copies.iter().enumerate().map(|(index, copy)| RestoredVolume {
        name: copy.data.name().into(),
        kept_as: restore::kept_name(tables, node, copy, job.since),
        stamp: restored_stamp(job, copy),
        owner: tables.stack_access().stack_of_name(copy.data.name()).map(Into::into),
        imported_at: import.map(|import| import.paths[index].into()),
    });
    volumes.collect()
}
