//! Sends the orders of one job to its source and its target, and records each step in the store.
//!
//! The nodes discard their work when the streams of the orders end, so a failed job needs no cleanup.

use std::sync::Arc;
use std::time::Duration;

use common::limits::CONTROL_RETRY;
use common::object::volume_job::{VolumeJobKind, VolumeJobPhase};
use common::random::{Random, SystemRandom};
use common::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport, VolumeTransfer};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, info, warn};

use super::{CHECK_PERIOD, copy_changed};
use crate::api::{ClusterControl, ControlError, NodeOrder};
use crate::decide::volume_jobs::{self, JobStep, StoredJob};
use crate::store::RaftLeaderTerm;

/// How long a move waits for its tasks to stop. After that, the move fails.
const STOP_WAIT: Duration = Duration::from_secs(15 * 60);
/// Maximum duration of a backup, after which it fails.
const BACKUP_TIME_MAX: Duration = Duration::from_secs(48 * 3_600);
/// How long the error of the source waits for an error of the target, which is often its cause.
const CAUSE_WAIT: Duration = Duration::from_secs(1);
/// Number of times that a step can be rejected, because it conflicts with writes of the planner. After that, the job fails.
const REJECTIONS_MAX: usize = 20;

pub(super) struct JobRunner {
    pub control: Arc<dyn ClusterControl>,
    pub lead: RaftLeaderTerm,
    pub id: u64,
}

impl JobRunner {
    pub async fn run(self) {
        // The job must begin before it is watched, because a new leader can find it in any phase.
        let result = match self.record(JobStep::Begin).await {
            Ok(stored) => tokio::select! {
                biased;
                copied = self.carry_out(&stored) => copied,
                reason = self.watch() => Err(reason),
            },
            Err(reason) => Err(reason),
        };
        let step = result.unwrap_or_else(JobStep::Fail);
        let _ = self.record(step).await; // if the job is still active, the leader begins it again
        let Some(StoredJob { job, copies, .. }) = StoredJob::find(&self.control.local_tables(), self.id)
        else {
            return;
        };
        let volumes: Vec<&str> = copies.iter().map(|copy| copy.data.name()).collect();
        match (&job.phase, &job.kind) {
            (VolumeJobPhase::Failed { reason }, VolumeJobKind::Restore(_)) => {
                warn!(?volumes, reason, "restore failed")
            }
            (VolumeJobPhase::Done, VolumeJobKind::Restore(job)) => {
                info!(?volumes, job.backup, "backup restored")
            }
            (VolumeJobPhase::Failed { reason }, kind) => warn!(?volumes, ?kind, reason, "volume job failed"),
            (VolumeJobPhase::Done, VolumeJobKind::Standby) => debug!(?volumes, "standby copy updated"),
            (VolumeJobPhase::Done, kind) => info!(node.id = %job.target, ?volumes, ?kind, "volumes copied"),
            (
                VolumeJobPhase::Copying
                | VolumeJobPhase::Stopping
                | VolumeJobPhase::Stopped
                | VolumeJobPhase::Finishing,
                _,
            ) => {}
        }
    }

    async fn carry_out(&self, stored: &StoredJob) -> Result<JobStep, String> {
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

    /// Copies the volumes, and returns the last step of the job.
    async fn transfer(&self, stored: &StoredJob) -> Result<JobStep, String> {
        let (ticket, is_move) = (SystemRandom.next_u64(), stored.job.kind == VolumeJobKind::Move);
        let on_target = stored.copies.iter().map(|copy| stored.on_target(copy));
        let volumes = on_target.map(|(data, history)| (data.name().into(), history)).collect();
        let (of_source, of_target) = stored.job.stamp_changes();
        let receive = VolumeOrder::Receive(VolumeTransfer {
            peer: stored.source,
            ticket,
            volumes,
            expected: Vec::new(),
            stamp_change: Some(of_target),
        });
        let mut target = NodeOrder::send(&*self.control, stored.job.target, &receive).await?;
        target.expect(VolumeReport::Ready, VOLUME_STALL_MAX).await?;

        let volumes = stored.copies.iter().map(|copy| (copy.data.name().into(), copy.history())).collect();
        let expected = stored.copies.iter().map(|copy| copy.expected).collect();
        let transfer =
            VolumeTransfer { peer: stored.job.target, ticket, volumes, expected, stamp_change: of_source };
        let mut source =
            NodeOrder::send(&*self.control, stored.source, &VolumeOrder::Send { transfer, is_move }).await?;
        let sending = async {
            self.follow(&mut source, VolumeReport::Ready, stored).await?;
            if is_move {
                self.stop_tasks().await?;
            }
            let copied_at = self.control.now();
            source.proceed().await?;
            self.follow(&mut source, VolumeReport::Done, stored).await?;
            Ok::<_, String>(copied_at)
        };
        let copied_at = {
            // The target is silent until it has everything. `sending` limits this time.
            let mut receiving = std::pin::pin!(target.expect(VolumeReport::Ready, Duration::MAX));
            let mut sending = std::pin::pin!(sending);
            tokio::select! {
                sent = &mut sending => {
                    let wait = if sent.is_ok() { VOLUME_STALL_MAX } else { CAUSE_WAIT };
                    match (sent, timeout(wait, receiving).await) {
                        (Ok(copied_at), received) => received.map_err(|_| "the target did not respond")?.map(|()| copied_at),
                        (Err(reason), Ok(Err(other))) => Err(format!("{reason}; {other}")),
                        (Err(reason), Ok(Ok(())) | Err(_)) => Err(reason),
                    }
                }
                received = &mut receiving => match received {
                    Ok(()) => sending.await,
                    Err(reason) => match timeout(CAUSE_WAIT, sending).await {
                        Ok(Err(other)) => Err(format!("{reason}; {other}")),
                        Ok(Ok(_)) | Err(_) => Err(reason),
                    },
                },
            }?
        };
        target.proceed().await?;
        target.expect(VolumeReport::Done, VOLUME_STALL_MAX).await?;
        Ok(JobStep::Finish { copied_at })
    }

    /// Records the progress of the source until it sends the report `wanted`.
    pub(super) async fn follow(
        &self,
        source: &mut NodeOrder,
        wanted: VolumeReport,
        stored: &StoredJob,
    ) -> Result<(), String> {
        match self.next_result(source, stored).await? == wanted {
            true => Ok(()),
            false => Err("unexpected response from the source".into()),
        }
    }

    /// Records the progress of the source, and returns its next other report.
    pub(super) async fn next_result(
        &self,
        source: &mut NodeOrder,
        stored: &StoredJob,
    ) -> Result<VolumeReport, String> {
        let (mut known_steps, mut changed_at, mut recorded_at) = (0, Instant::now(), None::<Instant>);
        let mut unrecorded = None;
        loop {
            let report = timeout_at(changed_at + VOLUME_STALL_MAX, source.next()).await;
            match report.map_err(|_| "the transfer makes no progress")?? {
                VolumeReport::Progress { sent_bytes, total_bytes, steps } => {
                    let progress = JobStep::Progress { sent_bytes, total_bytes };
                    let is_due = recorded_at.is_none_or(|at| at.elapsed() >= CHECK_PERIOD / 2);
                    // Standby copies are frequent, so only their result is recorded.
                    if stored.job.kind == VolumeJobKind::Standby {
                        unrecorded = Some(progress);
                    } else if is_due && steps > known_steps {
                        self.record(progress).await?;
                        recorded_at = Some(Instant::now());
                    }
                    if steps > known_steps {
                        (known_steps, changed_at) = (steps, Instant::now());
                    }
                }
                VolumeReport::Done => {
                    if let Some(progress) = unrecorded {
                        self.record(progress).await?;
                    }
                    return Ok(VolumeReport::Done);
                }
                VolumeReport::Output(output) => {
                    self.record(JobStep::Output(output)).await?;
                    return source.next_in_time().await;
                }
                report => return Ok(report),
            }
        }
    }

    pub(super) async fn stop_tasks(&self) -> Result<(), String> {
        self.record(JobStep::Stop).await?;
        timeout(STOP_WAIT, self.stopped()).await.map_err(|_| "the tasks did not stop in time")?
    }

    /// Waits until the planner has recorded that no task uses the volumes.
    async fn stopped(&self) -> Result<(), String> {
        loop {
            let version = self.control.store().feed().applied_version();
            if self.active()?.job.phase == VolumeJobPhase::Stopped {
                return Ok(());
            }
            copy_changed(&*self.control, version).await;
        }
    }

    /// Returns the reason as soon as the job must not continue.
    async fn watch(&self) -> String {
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            let checked =
                self.active().and_then(|stored| volume_jobs::check(&self.control.local_tables(), &stored));
            if let Err(reason) = checked {
                return reason;
            }
        }
    }

    /// Writes a step, and returns the job if it is still active afterwards. Waits for a majority until the term ends.
    pub(super) async fn record(&self, step: JobStep) -> Result<StoredJob, String> {
        let mut rejections = 0;
        while rejections < REJECTIONS_MAX {
            self.active()?;
            let (tables, now) = (self.control.local_tables(), self.control.now());
            let changes = volume_jobs::advance(&tables, self.id, step.clone(), now, &mut SystemRandom);
            if changes.is_empty() {
                return Err("the job has ended".into());
            }
            match self.control.propose_in_term(self.lead, changes).await {
                Ok(Some(_)) => return self.active(),
                Ok(None) | Err(ControlError::NoLeader | ControlError::OutcomeUnknown { .. }) => {}
                Err(ControlError::NotReady | ControlError::Rejected(_) | ControlError::Failed { .. }) => {
                    rejections += 1
                }
            }
            tokio::time::sleep(CONTROL_RETRY).await;
        }
        Err("the state of the job could not be stored".into())
    }

    fn active(&self) -> Result<StoredJob, String> {
        if !self.control.leads_in(self.lead) {
            return Err("this manager is no longer the leader".into());
        }
        StoredJob::find(&self.control.local_tables(), self.id)
            .filter(|stored| stored.job.is_active())
            .ok_or("the job has ended".into())
    }
}
