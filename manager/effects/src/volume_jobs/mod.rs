//! Carries out one job that copies volumes, and reports its steps to the control loop.
//!
//! `transfer` sends the orders of a move, a clone or a standby copy to its nodes. `backup` and `restore` do the same.
//! The nodes discard their work when the streams of the orders end, so a failed or cancelled job needs no cleanup.
//!
//! Not here: the rules and the state of the jobs (`control::volumes`).

mod backup;
mod restore;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use control::topic::EffectEvent;
use control::volumes::{JobStep, StoredJob};
use model::object::VolumeJobId;
use model::object::volume_job::VolumeJobKind;
use tokio::time::timeout;

use super::StepReporter;
use crate::host::EffectHost;

/// Interval at which the progress of a job is stored.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// How long a job waits for its tasks to stop. After that, it fails.
const STOP_WAIT: Duration = Duration::from_secs(15 * 60);
/// Maximum duration of a backup, after which it fails.
const BACKUP_TIME_MAX: Duration = Duration::from_secs(48 * 3_600);

pub(crate) struct JobRunner {
    pub host: Arc<dyn EffectHost>,
    pub steps: StepReporter,
    pub id: VolumeJobId,
}

impl JobRunner {
    pub async fn run(self, stored: StoredJob) {
        let step =
            self.carry_out(&stored).await.unwrap_or_else(|failure| JobStep::Fail(format!("{failure:#}")));
        self.steps.report(EffectEvent::JobStep { id: self.id, step }).await;
    }

    async fn carry_out(&self, stored: &StoredJob) -> anyhow::Result<JobStep> {
        match &stored.job.kind {
            VolumeJobKind::Backup { target, mode, is_scheduled } => {
                let backing_up = timeout(BACKUP_TIME_MAX, self.back_up(stored, target, *mode, *is_scheduled));
                backing_up.await.map_err(|_| anyhow!("the backup did not end within two days"))?
            }
            VolumeJobKind::Restore(job) => self.restore(stored, job).await,
            VolumeJobKind::Move | VolumeJobKind::Clone { .. } | VolumeJobKind::Standby => {
                self.transfer(stored).await
            }
        }
    }

    /// Returns when no task uses the volumes.
    async fn stop_tasks(&self) -> anyhow::Result<()> {
        timeout(STOP_WAIT, self.record(JobStep::Stop))
            .await
            .map_err(|_| anyhow!("the tasks did not stop in time"))
    }

    /// Returns when the step is stored. If the job must not continue, the control loop cancels this effect instead.
    async fn record(&self, step: JobStep) {
        self.steps.store(EffectEvent::JobStep { id: self.id, step }).await;
    }
}
