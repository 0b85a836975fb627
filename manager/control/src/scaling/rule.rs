//! Decides the number of replicas of one service, with the rules of Kubernetes' HorizontalPodAutoscaler.
//!
//! A service grows as soon as a signal requires it, and shrinks to the highest recommendation of the cooldown. It
//! therefore never shrinks within the cooldown after it has grown.

use std::collections::VecDeque;
use std::time::Duration;

use model::policy::scaling::{ReplicaRange, ScalePolicy};
use model::time::{Monotonic, Timestamp};

use super::QueryResult;
use super::signals::{Recommendation, ServiceUsage, SignalTotal, recommend};

/// Number of measurements whose mean is compared with a target.
const SAMPLES: usize = 3;
/// A service grows at most once in this time, and then at most doubles, or adds `GROWTH_MIN` replicas.
const GROWTH_PERIOD: Duration = Duration::from_secs(15);
const GROWTH_MIN: u64 = 4;
/// How long a request to wake a service stays valid. Nodes repeat it while a connection waits.
const WAKE_VALID_TIME: Duration = Duration::from_secs(5);
/// An entry of a schedule applies for at most this time.
const SCHEDULE_LOOK_BACK: Duration = Duration::from_secs(366 * 24 * 3600);

pub(super) struct ServiceScaler {
    pub policy: ScalePolicy,
    pub query: Option<QueryResult>,
    /// The last totals of the policy's targets, oldest first.
    samples: VecDeque<Vec<SignalTotal>>,
    /// Recommendations of the cooldown, oldest first, without those that a later one has reached. The first one is the
    /// highest, and the last one is the newest.
    recommendations: VecDeque<(Monotonic, Recommendation)>,
    observed_since: Monotonic,
    active_at: Monotonic,
    woken_at: Option<Monotonic>,
    /// The scheduled range, and the period in which it applies.
    scheduled: Option<(ReplicaRange, std::ops::Range<Timestamp>)>,
}

/// The stored state of a service that a decision depends on.
#[derive(Clone, Copy)]
pub(super) struct ScaleSituation {
    pub replicas: u64,
    pub is_updating: bool,
    /// Time since the last automatic change of the replicas.
    pub unchanged_for: Duration,
}

impl ServiceScaler {
    pub fn new(policy: ScalePolicy, now: Monotonic) -> Self {
        let (query, samples, recommendations, woken_at, scheduled) = Default::default();
        Self {
            policy,
            query,
            samples,
            recommendations,
            observed_since: now,
            active_at: now,
            woken_at,
            scheduled,
        }
    }

    pub fn wake(&mut self, now: Monotonic) {
        self.woken_at = Some(now);
        self.active_at = now;
    }

    pub fn observe(&mut self, usage: ServiceUsage, replicas: u64, now: Monotonic) {
        if !usage.is_idle(replicas, self.policy.query.is_some()) {
            self.active_at = now;
        }
        let totals =
            self.policy.targets.iter().map(|(signal, target)| usage.total(*signal, *target, replicas));
        self.samples.push_back(totals.collect());
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES));
        self.query = usage.query;
        let next = self.recommend(replicas);
        let cooldown = self.policy.cooldown;
        self.recommendations
            .retain(|(at, earlier)| now.since(*at) <= cooldown && earlier.replicas > next.replicas);
        self.recommendations.push_back((now, next));
    }

    /// Returns the new number of replicas and the reason, or `None` if the number stays.
    pub fn decide(
        &mut self,
        situation: ScaleSituation,
        now: Monotonic,
        wall: Timestamp,
    ) -> Option<(u64, String)> {
        let ScaleSituation { replicas, is_updating, unchanged_for } = situation;
        let range = self.range(wall);
        let is_woken = self.woken_at.is_some_and(|at| now.since(at) <= WAKE_VALID_TIME);
        let has_work = matches!(self.query, Some(Ok(amount)) if amount > 0.0);
        let highest = self.recommendations.front();
        let newest = self.recommendations.back();
        let (wanted, reason) = match highest.zip(newest) {
            // Without old tasks, a rollout would promote its new version.
            _ if is_updating && range.limit(replicas) == 0 && replicas > 0 => return None,
            _ if !range.contains(replicas) => (replicas, format!("the range is now {range}")),
            _ if replicas == 0 && is_woken => (1, "a client, a task or a backup needs the service".into()),
            _ if replicas == 0 && !has_work => return None,
            _ if range.min() == 0 && !is_updating && now.since(self.active_at) >= self.policy.idle => {
                (0, format!("no traffic for {} s", self.policy.idle.as_secs()))
            }
            Some((_, (_, newest))) if newest.replicas > replicas => {
                let most = replicas.saturating_add(replicas.max(GROWTH_MIN));
                let may_grow = replicas == 0 || unchanged_for >= GROWTH_PERIOD;
                (if may_grow { newest.replicas.min(most) } else { replicas }, newest.reason.clone())
            }
            Some(((_, highest), _))
                if !is_updating && now.since(self.observed_since) >= self.policy.cooldown =>
            {
                let reason = format!("{}, at most for {} s", highest.reason, self.policy.cooldown.as_secs());
                (highest.replicas.max(1).min(replicas), reason)
            }
            Some(_) | None => return None,
        };
        let wanted = range.limit(wanted);
        if replicas == 0 && wanted > 0 {
            self.active_at = now;
        }
        (wanted != replicas).then_some((wanted, reason))
    }

    /// Returns the highest recommendation of all signals.
    fn recommend(&self, replicas: u64) -> Recommendation {
        let of_signals = self.policy.targets.iter().enumerate().map(|(index, (signal, target))| {
            let totals = || self.samples.iter().filter_map(|totals| totals.get(index));
            let amount = totals().map(|total| total.amount).sum::<f64>() / self.samples.len() as f64;
            let mean = SignalTotal { amount, is_complete: totals().all(|total| total.is_complete) };
            recommend(*signal, *target, mean, replicas)
        });
        let fewest = || Recommendation { replicas: 0, reason: "no load has a target".into() };
        of_signals.max_by_key(|recommendation| recommendation.replicas).unwrap_or_else(fewest)
    }

    /// Returns the range of the entry in the schedule whose time was the last one.
    fn range(&mut self, wall: Timestamp) -> ReplicaRange {
        if let Some((range, period)) = &self.scheduled
            && period.contains(&wall)
        {
            return *range;
        }
        let entries = &self.policy.schedule;
        let start = Timestamp(wall.0.saturating_sub(SCHEDULE_LOOK_BACK.as_nanos() as u64));
        let begun =
            entries.iter().filter_map(|(times, range)| Some((times.last_between(start, wall)?, *range)));
        let range = begun.max_by_key(|(at, _)| *at).map_or(self.policy.range, |(_, range)| range);
        let end = entries.iter().filter_map(|(times, _)| times.next_after(wall)).min();
        self.scheduled = Some((range, wall..end.unwrap_or(Timestamp(u64::MAX))));
        range
    }
}
