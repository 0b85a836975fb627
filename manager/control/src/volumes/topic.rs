//! The topic for volume jobs: starts those that are due, and stores the steps that their effects report.
//!
//! Pure. Not here: the rules of the jobs (`rules`), and the orders to the nodes (`effects::volume_jobs`).

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::problem::Problem;
use model::limits::CONTROL_RETRY;
use model::object::VolumeJobId;
use model::object::volume_job::VolumeJobPhase;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ProposedChange, Tables};

use super::{JobStep, StoredJob};
use crate::problems::ProblemView;
use crate::topic::paced::PacedCheck;
use crate::topic::{
    ControlDecision, ControlEffect, ControlEvent, ControlReason, ControlView, EffectEvent, TermStart, Topic,
};
use crate::volumes;

/// Minimum time between two checks whether the running jobs are still safe. Each step is also checked.
const SAFETY_PAUSE: Duration = Duration::from_secs(1);
/// Number of times that the write of a step can fail although the leader has a majority. After that, the job fails.
const REJECTIONS_MAX: usize = 20;

pub struct VolumeJobControl {
    jobs: BTreeMap<VolumeJobId, JobProgress>,
    /// `true` if a job has a new step, or its record has changed.
    is_dirty: bool,
    /// Time before which a failed write is not repeated.
    retry_at: Monotonic,
    safety: PacedCheck,
    start: PacedCheck,
    /// Time at which the next backup or standby copy becomes due.
    next_start: Option<Timestamp>,
    /// Time of the last decision, and whether the leader had a majority.
    decided: (Monotonic, bool),
}

/// ```text
/// Unwritten(Begin) ─◀▶ Written ─▶ Working ─▶ Unwritten(step) ─◀▶ Written ─▶ …
/// ```
#[derive(Clone)]
enum JobProgress {
    Unwritten {
        step: JobStep,
        rejections: usize,
    },
    /// The step is stored or being written, and the effect waits.
    Written {
        step: JobStep,
        rejections: usize,
    },
    Working,
}

impl JobProgress {
    fn unwritten(step: JobStep) -> Self {
        Self::Unwritten { step, rejections: 0 }
    }

    fn is_new(&self) -> bool {
        matches!(self, Self::Unwritten { step: JobStep::Begin, .. })
    }

    fn is_failing(&self) -> bool {
        matches!(
            self,
            Self::Unwritten { step: JobStep::Fail(_), .. } | Self::Written { step: JobStep::Fail(_), .. }
        )
    }
}

impl Topic for VolumeJobControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self {
            jobs: BTreeMap::new(),
            is_dirty: false,
            retry_at: Monotonic::default(),
            safety: PacedCheck::new(SAFETY_PAUSE),
            start: PacedCheck::new(CONTROL_RETRY),
            next_start: None,
            decided: (Monotonic::default(), true),
        }
    }

    fn check_all(&mut self, _: &Tables) {
        self.check();
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        if let ControlEvent::Effect(EffectEvent::JobStep { id, step }) = event {
            self.step_reported(*id, step.clone());
        }
    }

    fn record_change(&mut self, change: &AppliedChange) {
        if !self.jobs.is_empty() {
            self.safety.request();
        }
        if volumes::can_make_due(change) {
            self.start.request();
        }
        self.is_dirty |= match change {
            AppliedChange::VolumeJob { before, after } => {
                before.iter().chain(after).any(|job| job.is_active())
            }
            // A job ends when it loses its copies.
            AppliedChange::VolumeCopy { .. } => !self.jobs.is_empty(),
            _ => false,
        };
    }

    fn next_at(&self, now: Monotonic, wall: Timestamp) -> Option<Monotonic> {
        let start = self.next_start.map(|at| now.plus(at.since(wall)));
        let times = [self.is_dirty.then_some(now), self.safety.next_at(), self.start.next_at(), start];
        times.into_iter().flatten().min().map(|at| at.max(self.retry_at))
    }

    fn decide(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> ControlDecision {
        self.decided = (view.now, view.has_majority);
        let mut decision = ControlDecision::default();
        // A new leader can find a job in any phase, and begins it again.
        for job in volumes::active_jobs(tables) {
            self.jobs.entry(job.id).or_insert(JobProgress::unwritten(JobStep::Begin));
        }
        let checks_safety = self.safety.take_if_due(view.now);
        for (id, mut progress) in std::mem::take(&mut self.jobs) {
            match StoredJob::find(tables, id) {
                Some(stored)
                    if stored.job.is_active()
                        && progress.is_new()
                        && volumes::backup::awaits_task(tables, &stored, view.wall) =>
                {
                    self.jobs.insert(id, progress);
                    self.safety.request();
                }
                Some(stored) if stored.job.is_active() => {
                    if checks_safety && let Some(reason) = danger(tables, &stored, &progress) {
                        progress = JobProgress::unwritten(JobStep::Fail(reason));
                    }
                    let write = |step| volumes::advance(tables, id, step, view.wall, random);
                    self.jobs.insert(id, continue_job(stored, progress, write, &mut decision));
                }
                ended => {
                    decision.effects.push(ControlEffect::EndJob(id));
                    decision
                        .reasons
                        .extend(ended.map(|stored| ControlReason::VolumeJobEnded(Box::new(stored))));
                }
            }
        }
        if self.next_start.take_if(|at| *at <= view.wall).is_some() {
            self.start.request();
        }
        if self.start.take_if_due(view.now) {
            decision.proposals.extend(volumes::start_next(tables, VolumeJobId::generate(random), view.wall));
            decision
                .proposals
                .extend(Some(volumes::remove_obsolete(tables)).filter(|changes| !changes.is_empty()));
            self.next_start = volumes::next_start(tables, view.wall);
        }
        // Decide again after the proposals are written, because the volume jobs only continue in that next decision.
        self.is_dirty = !decision.proposals.is_empty();
        decision
    }

    fn proposal_failed(&mut self, changes: &[ProposedChange]) {
        let (decided_at, had_majority) = self.decided;
        self.retry_at = decided_at.plus(CONTROL_RETRY);
        self.check();
        for id in volumes::written_jobs(changes) {
            if let Some(progress) = self.jobs.get_mut(&id)
                && let JobProgress::Written { step, rejections } = progress.clone()
            {
                // Managers that respond late do not end a job. Only the end of the term does.
                *progress =
                    JobProgress::Unwritten { step, rejections: rejections + usize::from(had_majority) };
            }
        }
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::problems::find(view)
    }
}

impl VolumeJobControl {
    fn check(&mut self) {
        self.is_dirty = true;
        self.start.request();
    }

    fn step_reported(&mut self, id: VolumeJobId, step: JobStep) {
        if let Some(progress) = self.jobs.get_mut(&id).filter(|progress| !progress.is_failing()) {
            *progress = JobProgress::unwritten(step);
            self.is_dirty = true;
        }
    }
}

/// Returns why a job must not continue. The write of a step has its own check.
fn danger(tables: &Tables, stored: &StoredJob, progress: &JobProgress) -> Option<String> {
    match progress {
        JobProgress::Written { .. } | JobProgress::Working => {
            volumes::check(tables, stored).err().map(|error| format!("{error:#}"))
        }
        JobProgress::Unwritten { .. } => None,
    }
}

/// Adds the next write or effect of an active job to the decision.
fn continue_job(
    stored: StoredJob,
    progress: JobProgress,
    write: impl FnOnce(JobStep) -> Vec<ProposedChange>,
    decision: &mut ControlDecision,
) -> JobProgress {
    let id = stored.job.id;
    match progress {
        JobProgress::Unwritten { mut step, rejections } => {
            if rejections >= REJECTIONS_MAX {
                step = JobStep::Fail("the state of the job could not be stored".into());
            }
            // The nodes discard their work before stopped tasks start again.
            if matches!(step, JobStep::Fail(_)) {
                decision.effects.push(ControlEffect::EndJob(id));
            }
            decision.proposals.push(write(step.clone()));
            JobProgress::Written { step, rejections }
        }
        JobProgress::Written { step: JobStep::Stop, .. } if stored.job.phase != VolumeJobPhase::Stopped => {
            progress
        }
        JobProgress::Written { step: JobStep::Begin, .. } => {
            decision.effects.push(ControlEffect::StartJob(Box::new(stored)));
            JobProgress::Working
        }
        JobProgress::Written { .. } => {
            decision.effects.push(ControlEffect::ContinueJob(id));
            JobProgress::Working
        }
        JobProgress::Working => progress,
    }
}
