//! Carries out one job that copies volumes, and reports its steps to the control loop.
//!
//! `transfer` sends the orders of a move, a clone or a standby copy to its nodes. `backup` does this for backups and restores.
//! The nodes discard their work when the streams of the orders end, so a failed or cancelled job needs no cleanup.
//!
//! Not here: the rules and the state of the jobs (`control::volumes`).

mod backup;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use control::topic::EffectEvent;
use control::volumes::{JobRefusal, JobStep, StoredJob};
use model::object::VolumeJobId;
use model::object::volume_job::VolumeJobKind;
use tokio::time::timeout;
use volume_io::{BackupStorageError, NodeOrderError};

use super::StepReporter;
use crate::host::EffectHost;

/// Interval at which the progress of a job is stored.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// How long a job waits for its tasks to stop. After that, it fails.
const STOP_WAIT: Duration = Duration::from_secs(15 * 60);
/// Maximum duration of a backup, after which it fails.
const BACKUP_TIME_MAX: Duration = Duration::from_secs(48 * 3_600);

model::message_error! {
    /// Why a job has failed. The job stores this text for users.
    struct VolumeJobFailure from JobRefusal, NodeOrderError, BackupStorageError;
}

pub(crate) struct JobRunner {
    pub host: Arc<dyn EffectHost>,
    pub steps: StepReporter,
    pub id: VolumeJobId,
}

impl JobRunner {
    pub async fn run(self, stored: StoredJob) {
        let step = self.carry_out(&stored).await.unwrap_or_else(|failure| JobStep::Fail(failure.into()));
        self.steps.report(EffectEvent::JobStep { id: self.id, step }).await;
    }

    async fn carry_out(&self, stored: &StoredJob) -> Result<JobStep, VolumeJobFailure> {
        match &stored.job.kind {
            VolumeJobKind::Backup { target, mode, is_scheduled } => {
                let backing_up = timeout(BACKUP_TIME_MAX, self.back_up(stored, target, *mode, *is_scheduled));
                backing_up.await.map_err(|_| "the backup did not end within two days")?
            }
            VolumeJobKind::Restore(job) => self.restore(stored, job).await,
            VolumeJobKind::Move | VolumeJobKind::Clone { .. } | VolumeJobKind::Standby => {
                self.transfer(stored).await
            }
        }
    }

    /// Returns when no task uses the volumes.
    async fn stop_tasks(&self) -> Result<(), VolumeJobFailure> {
        timeout(STOP_WAIT, self.record(JobStep::Stop))
            .await
            .map_err(|_| "the tasks did not stop in time".into())
    }

    /// Returns when the step is stored. If the job must not continue, the control loop cancels this effect instead.
    async fn record(&self, step: JobStep) {
        self.steps.store(EffectEvent::JobStep { id: self.id, step }).await;
    }
}
