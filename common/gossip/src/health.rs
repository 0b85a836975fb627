//! Health of this node, which decides how far its suspicions of other nodes can be trusted. Based on Lifeguard, an
//! extension of SWIM.
//!
//! If a node wakes up late, or suddenly receives no responses at all, the problem is probably the node itself. The time
//! in which it did not run does not count against other nodes, and it waits longer before it declares a suspect down.

use std::time::Duration;

use model::object::NodeId;
use model::time::Monotonic;

/// Maximum delay of a wake-up that counts as normal and is ignored.
const LATENESS_TOLERATED: Duration = Duration::from_millis(10);
/// Time after a stall in which received datagrams are processed before any timer fires.
const GRACE: Duration = Duration::from_millis(30);
/// Delay of a wake-up that doubles the suspicion time, which is the time that a suspected member has to respond before
/// it is declared down.
const LATENESS_DOUBLING: Duration = Duration::from_millis(150);
/// How long the worst delay of a wake-up is remembered. During this time, suspicions last longer.
const LATENESS_MEMORY: Duration = Duration::from_secs(3);
/// Maximum factor by which the suspicion time is extended.
const FACTOR_MAX: u32 = 8;
/// Maximum factor by which delayed wake-ups alone extend the suspicion time. It is lower than `FACTOR_MAX`, because
/// timers already exclude the duration of stalls.
const LATENESS_FACTOR_MAX: u32 = 3;

/// Health of this node, and a clock that stops while the node does not run.
#[derive(Debug, Default)]
pub(super) struct LocalHealth {
    /// Total duration of all stalls and their grace periods. The clock of the timers is behind the machine's clock by
    /// this time.
    lost: Duration,
    in_grace: bool,
    worst_lateness: Duration,
    late_at: Monotonic,
    last_stall_at: Option<Monotonic>,
    /// Members that have not responded to a probe. The suspicion time is multiplied by their number, so at most
    /// `FACTOR_MAX` are stored. Any message from another node clears the list.
    unanswered: Vec<NodeId>,
    stalls: u64,
}

impl LocalHealth {
    /// Converts the time of the machine to the time of the timers, which excludes stalls.
    pub fn awake(&self, now: Monotonic) -> Monotonic {
        Monotonic(now.0.saturating_sub(self.lost))
    }

    /// Converts the time of a timer to the time of the machine. This is the inverse of `awake`.
    pub fn machine_time(&self, at: Monotonic) -> Monotonic {
        at.plus(self.lost)
    }

    /// Detects a stall: a time in which this node did not run although a timer was due. `next_at` is the time at which
    /// the next timer should have fired.
    ///
    /// A stall postpones all timers by its duration and by a grace period, in which the node can process responses that
    /// arrived during the stall. If the node is late again before a timer has fired, there is no second grace period.
    pub fn detect_stall(&mut self, now: Monotonic, next_at: Option<Monotonic>) {
        let Some(next_at) = next_at else { return };
        let lateness = self.awake(now).since(next_at);
        if lateness <= LATENESS_TOLERATED {
            return;
        }
        let remembered = now.since(self.late_at) < LATENESS_MEMORY;
        if !remembered || lateness >= self.worst_lateness {
            self.worst_lateness = lateness;
            self.late_at = now;
        }
        self.last_stall_at = Some(now);
        self.stalls += 1;
        self.lost += lateness;
        if !self.in_grace {
            self.in_grace = true;
            self.lost += GRACE;
        }
    }

    /// Records that a timer has fired, so that the next stall adds a grace period again.
    pub fn fired(&mut self) {
        self.in_grace = false;
    }

    /// Records that another node has sent a message, which proves that this node is connected.
    pub fn message_received(&mut self) {
        self.unanswered.clear();
    }

    /// Records that a member has not responded to a probe.
    pub fn probe_failed(&mut self, node: NodeId) {
        if !self.unanswered.contains(&node) && self.unanswered.len() < FACTOR_MAX as usize {
            self.unanswered.push(node);
        }
    }

    /// Returns `true` if so many members have not responded since the last message that this node is probably cut off.
    pub fn is_isolated(&self) -> bool {
        self.unanswered.len() == FACTOR_MAX as usize
    }

    /// Returns `true` if this node has recently woken up late.
    pub fn is_overloaded(&self, now: Monotonic) -> bool {
        self.last_stall_at.is_some_and(|at| now.since(at) < LATENESS_MEMORY)
    }

    /// Returns how long a suspicion lasts at the moment. It lasts longer than `suspicion`, the normal duration, if this
    /// node itself is slow or gets no responses.
    pub fn suspicion_time(&self, suspicion: Duration, now: Monotonic) -> Duration {
        let deaf = u32::try_from(self.unanswered.len()).unwrap_or(FACTOR_MAX).clamp(1, FACTOR_MAX);
        let late =
            if now.since(self.late_at) < LATENESS_MEMORY { self.worst_lateness } else { Duration::ZERO };
        let late_extra = suspicion.mul_f64(late.as_secs_f64() / LATENESS_DOUBLING.as_secs_f64());
        let by_lateness = (suspicion + late_extra).min(suspicion * LATENESS_FACTOR_MAX);
        by_lateness.max(suspicion * deaf)
    }

    /// Returns the number of times that this node woke up late.
    pub fn stalls(&self) -> u64 {
        self.stalls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    const S: Duration = Duration::from_millis(600);

    #[test]
    fn stall_postpones_timers_with_one_grace_period() {
        let mut health = LocalHealth::default();
        health.detect_stall(at(1_300), Some(at(1_000)));
        assert_eq!(health.awake(at(1_330)), at(1_000), "a stall of 300 ms and a grace period of 30 ms");
        health.detect_stall(at(1_340), Some(at(1_000)));
        assert_eq!(health.awake(at(1_340)), at(1_010), "a delay of 10 ms is ignored");
        health.detect_stall(at(1_430), Some(at(1_000)));
        assert_eq!(
            health.awake(at(1_430)),
            at(1_000),
            "delayed again: no second grace period, so the timer fires"
        );
        health.fired();
        health.detect_stall(at(1_530), Some(at(1_000)));
        assert_eq!(health.awake(at(1_560)), at(1_000), "a timer has fired, so there is a new grace period");
    }

    #[test]
    fn suspicions_last_longer_on_an_unhealthy_node() {
        let mut health = LocalHealth::default();
        let usual = health.suspicion_time(S, at(10_000));
        assert_eq!(usual, S);
        health.detect_stall(at(10_085), Some(at(10_010)));
        assert_eq!(health.suspicion_time(S, at(10_085)), S * 3 / 2);
        assert_eq!(health.suspicion_time(S, at(14_000)), S, "the delay is forgotten");
        assert_eq!([10_085, 14_000].map(|ms| health.is_overloaded(at(ms))), [true, false]);
        for node in 0..20 {
            health.probe_failed(NodeId(node % 10));
        }
        assert_eq!(health.suspicion_time(S, at(14_000)), S * FACTOR_MAX);
        health.message_received();
        assert_eq!(health.suspicion_time(S, at(14_000)), S);
    }
}
