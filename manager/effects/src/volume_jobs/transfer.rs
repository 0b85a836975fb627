//! Sends the orders of one job to its source and its target.

use std::time::Duration;

use anyhow::anyhow;
use control::volumes::{JobStep, StoredJob};
use model::object::volume_job::VolumeJobKind;
use model::random::{Random, SystemRandom};
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport, VolumeTransfer};
use tokio::time::{Instant, timeout, timeout_at};
use volume_io::NodeOrder;

use super::{JobRunner, PROGRESS_PERIOD};

/// How long the error of the source waits for an error of the target, which is often its cause.
const CAUSE_WAIT: Duration = Duration::from_secs(1);

impl JobRunner {
    /// Copies the volumes, and returns the last step of the job.
    pub(super) async fn transfer(&self, stored: &StoredJob) -> anyhow::Result<JobStep> {
        let ticket = SystemRandom.next_u64();
        let is_move = stored.job.kind == VolumeJobKind::Move;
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
        let mut target = NodeOrder::send(&*self.host, stored.job.target, &receive).await?;
        target.expect(VolumeReport::Ready, VOLUME_STALL_MAX).await?;

        let volumes = stored.copies.iter().map(|copy| (copy.data.name().into(), copy.history())).collect();
        let expected = stored.copies.iter().map(|copy| copy.expected).collect();
        let transfer =
            VolumeTransfer { peer: stored.job.target, ticket, volumes, expected, stamp_change: of_source };
        let mut source =
            NodeOrder::send(&*self.host, stored.source, &VolumeOrder::Send { transfer, is_move }).await?;
        let sending = async {
            self.follow(&mut source, VolumeReport::Ready, stored).await?;
            if is_move {
                self.stop_tasks().await?;
            }
            let copied_at = self.host.now();
            source.proceed().await?;
            self.follow(&mut source, VolumeReport::Done, stored).await?;
            anyhow::Ok(copied_at)
        };
        let copied_at = {
            // Wait without a timeout, because the target node reports nothing until it has all data.
            // `sending` limits the wait.
            let mut receiving = std::pin::pin!(target.expect(VolumeReport::Ready, Duration::MAX));
            let mut sending = std::pin::pin!(sending);
            tokio::select! {
                sent = &mut sending => {
                    let wait = if sent.is_ok() { VOLUME_STALL_MAX } else { CAUSE_WAIT };
                    match (sent, timeout(wait, receiving).await) {
                        (Ok(copied_at), received) => {
                            received.map_err(|_| anyhow!("the target did not respond"))??;
                            Ok(copied_at)
                        }
                        (Err(reason), Ok(Err(other))) => Err(anyhow!("{reason:#}; {other:#}")),
                        (Err(reason), Ok(Ok(())) | Err(_)) => Err(reason),
                    }
                }
                received = &mut receiving => match received {
                    Ok(()) => sending.await,
                    Err(reason) => match timeout(CAUSE_WAIT, sending).await {
                        Ok(Err(other)) => Err(anyhow!("{reason:#}; {other:#}")),
                        Ok(Ok(_)) | Err(_) => Err(reason.into()),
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
    ) -> anyhow::Result<()> {
        if self.next_result(source, stored).await? == wanted {
            Ok(())
        } else {
            Err(anyhow!("unexpected response from the source"))
        }
    }

    /// Records the progress of the source, and returns its next other report.
    pub(super) async fn next_result(
        &self,
        source: &mut NodeOrder,
        stored: &StoredJob,
    ) -> anyhow::Result<VolumeReport> {
        let mut known_steps = 0;
        let mut changed_at = Instant::now();
        let mut recorded_at = None::<Instant>;
        let mut unrecorded = None;
        loop {
            let report = timeout_at(changed_at + VOLUME_STALL_MAX, source.next()).await;
            match report.map_err(|_| anyhow!("the transfer makes no progress"))?? {
                VolumeReport::Progress { sent_bytes, total_bytes, steps } => {
                    let progress = JobStep::Progress { sent_bytes, total_bytes };
                    let is_due = recorded_at.is_none_or(|at| at.elapsed() >= PROGRESS_PERIOD / 2);
                    // Standby copies are frequent, so only their result is recorded.
                    if stored.job.kind == VolumeJobKind::Standby {
                        unrecorded = Some(progress);
                    } else if is_due && steps > known_steps {
                        self.record(progress).await;
                        recorded_at = Some(Instant::now());
                    }
                    if steps > known_steps {
                        known_steps = steps;
                        changed_at = Instant::now();
                    }
                }
                VolumeReport::Done => {
                    if let Some(progress) = unrecorded {
                        self.record(progress).await;
                    }
                    return Ok(VolumeReport::Done);
                }
                VolumeReport::Output(output) => {
                    self.record(JobStep::Output(output)).await;
                    return Ok(source.next_in_time().await?);
                }
                report => return Ok(report),
            }
        }
    }
}
