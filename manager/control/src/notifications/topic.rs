//! The topic for notifications: when the problems are observed, and when each target gets a request.
//!
//! Pure. A message is stored before it is sent, and removed after the target has accepted it or refused its content. It
//! therefore only arrives twice if the leader fails in between. Not here: which messages exist (`queue`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::backoff::Backoff;
use model::engine_api::problem::Problem;
use model::object::NotificationTargetId;
use model::object::id::{random_bits, to_base36};
use model::object::notification::{DeliveryFailure, NotificationTarget};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ObjectWrite, ProposedChange, Tables};

use super::notices::Notice;
use super::queue::{NotificationView, enqueue};
use super::watch::ProblemWatch;
use crate::problems::ProblemView;
use crate::topic::{
    ControlDecision, ControlEffect, ControlEvent, ControlView, DeliveryError, EffectEvent, TermStart, Topic,
};

/// Problems depend on nearly all objects and on the time, so they are observed at this interval.
const OBSERVE_PERIOD: Duration = Duration::from_secs(5);
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(60);
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

#[derive(Default)]
pub struct NotificationControl {
    /// When to check for due notifications next. `None` if there are no notification targets.
    check_at: Option<Monotonic>,
    /// `None` before the first observation.
    observe_at: Option<Monotonic>,
    is_observing: bool,
    observation: Option<(Vec<Problem>, Vec<Notice>)>,
    watch: ProblemWatch,
    deliveries: BTreeMap<NotificationTargetId, TargetDelivery>,
}

/// The requests of this leader to one target.
#[derive(Default)]
struct TargetDelivery {
    state: DeliveryState,
    failures: u32,
    /// Result of the last request. It is applied to the target in each decision, because a write can fail.
    last: Option<DeliveryResult>,
}

#[derive(Default)]
enum DeliveryState {
    #[default]
    Ready,
    Sending,
    /// The request to the notification target has ended. The next decision determines how long deliveries pause.
    Ended,
    PausedUntil(Monotonic),
}

/// The ID of the message, which a heartbeat lacks, and whether the target has accepted it.
type DeliveryResult = (Option<String>, Result<(), DeliveryError>);

impl Topic for NotificationControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self::default()
    }

    fn check_all(&mut self, tables: &Tables) {
        if !tables.notification_targets.is_empty() {
            self.check_at = Some(Monotonic::default());
        }
    }

    fn record_change(&mut self, change: &AppliedChange) {
        if let AppliedChange::NotificationTarget { .. } = change {
            self.check_at = Some(Monotonic::default());
        }
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        let ControlEvent::Effect(event) = event else { return };
        match event {
            EffectEvent::ProblemsObserved { problems, notices } => {
                self.observed(problems.clone(), notices.clone())
            }
            EffectEvent::Notified { target, message, result } => {
                self.delivery_ended(*target, (message.clone(), result.clone()))
            }
            _ => {}
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.check_at
    }

    /// After a failed write, the next check decides again.
    fn decide(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> ControlDecision {
        let mut decision = ControlDecision::default();
        if tables.notification_targets.is_empty() {
            *self = Self::default();
            return decision;
        }
        self.check_at = Some(view.now.plus(OBSERVE_PERIOD));
        self.deliveries.retain(|id, _| tables.notification_targets.get(*id).is_some());
        let observation = self.observation.take();
        // Without a majority, another leader may already send the same messages, and a heartbeat would hide the failure.
        if !view.has_majority {
            return decision;
        }
        let (is_settled, notices) = match observation {
            Some((problems, notices)) => (self.watch.observe(problems, view.now), notices),
            None => (false, Vec::new()),
        };
        let problems = is_settled.then_some(&self.watch);
        let observed =
            NotificationView { tables, problems, notices: &notices, now: view.now, wall: view.wall };
        for stored in tables.notification_targets.iter() {
            let delivery = self.deliveries.entry(stored.id).or_default();
            let mut next = NotificationTarget::clone(stored);
            delivery.record_result(&mut next, view.now, view.wall);
            enqueue(&mut next, &observed, to_base36(random_bits(random)));
            if next != **stored {
                decision.proposals.push(vec![ProposedChange::NotificationTarget(ObjectWrite::update(next))]);
            } else {
                decision.effects.extend(delivery.start(stored, view.now));
            }
        }
        if !self.is_observing && self.observe_at.is_none_or(|at| at <= view.now) {
            self.is_observing = true;
            self.observe_at = Some(view.now.plus(OBSERVE_PERIOD));
            decision.effects.push(ControlEffect::ObserveProblems);
        }
        let pauses = self.deliveries.values().filter_map(|delivery| match delivery.state {
            DeliveryState::PausedUntil(at) => Some(at),
            DeliveryState::Ready | DeliveryState::Sending | DeliveryState::Ended => None,
        });
        self.check_at = pauses.chain(self.observe_at).chain(self.check_at).filter(|at| *at > view.now).min();
        decision
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::problems::problems(view)
    }
}

impl NotificationControl {
    fn observed(&mut self, problems: Vec<Problem>, notices: Vec<Notice>) {
        self.is_observing = false;
        self.observation = Some((problems, notices));
        self.check_at = Some(Monotonic::default());
    }

    fn delivery_ended(&mut self, target: NotificationTargetId, result: DeliveryResult) {
        if let Some(delivery) = self.deliveries.get_mut(&target) {
            delivery.failures = if result.1.is_ok() { 0 } else { delivery.failures.saturating_add(1) };
            delivery.state = DeliveryState::Ended;
            delivery.last = Some(result);
            self.check_at = Some(Monotonic::default());
        }
    }
}

impl TargetDelivery {
    fn record_result(&mut self, target: &mut NotificationTarget, now: Monotonic, wall: Timestamp) {
        let Some((message, result)) = &self.last else { return };
        if matches!(self.state, DeliveryState::Ended) {
            self.state = match self.failures.checked_sub(1) {
                Some(earlier) => DeliveryState::PausedUntil(now.plus(RETRY_PAUSES.pause_after(earlier))),
                None if target.gets_messages() => DeliveryState::Ready,
                None => DeliveryState::PausedUntil(now.plus(HEARTBEAT_PERIOD)),
            };
        }
        // A message that the target never accepts would block all later messages.
        if !result.as_ref().is_err_and(DeliveryError::is_retryable) {
            target.queue.retain(|waiting| Some(&waiting.id) != message.as_ref());
        }
        match result {
            Ok(()) => target.failure = None,
            Err(error) => {
                let since = target.failure.as_ref().map_or(wall, |failure| failure.since);
                target.failure = Some(DeliveryFailure { since, reason: error.to_string() });
            }
        }
    }

    fn start(&mut self, target: &Arc<NotificationTarget>, now: Monotonic) -> Option<ControlEffect> {
        let is_ready = match self.state {
            DeliveryState::Ready => true,
            DeliveryState::PausedUntil(at) => at <= now,
            DeliveryState::Sending | DeliveryState::Ended => false,
        };
        if !is_ready || (target.gets_messages() && target.queue.is_empty()) {
            return None;
        }
        self.state = DeliveryState::Sending;
        Some(ControlEffect::Notify(target.clone()))
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use model::object::notification::NotificationFormat;
    use model::object::sensitive::Sensitive;

    use super::*;
    use crate::notifications::sample;

    #[test]
    fn message_with_refused_content_does_not_block_later_messages() {
        let now = Monotonic::default();
        let wall = Timestamp::default();
        for (status, next) in [(400, "b"), (413, "b"), (422, "b"), (401, "a"), (429, "a"), (503, "a")] {
            let id = NotificationTargetId(1);
            let url = Sensitive::new("http://receiver".into());
            let mut target = NotificationTarget::new(id, "team".into(), url, NotificationFormat::Json);
            target.queue.extend(["a", "b"].map(|message| sample(message.into(), wall)));
            let mut topic = NotificationControl::default();
            topic.deliveries.insert(id, TargetDelivery::default());

            let result = Err(DeliveryError::Status(StatusCode::from_u16(status).unwrap()));
            let event = EffectEvent::Notified { target: id, message: Some("a".into()), result };
            topic.record_event(&ControlEvent::Effect(event), now);
            let delivery = topic.deliveries.get_mut(&id).unwrap();
            delivery.record_result(&mut target, now, wall);
            assert!(target.failure.as_ref().unwrap().reason.contains(&status.to_string()), "{status}");

            let effect = delivery.start(&Arc::new(target), now.plus(Duration::from_secs(60)));
            let Some(ControlEffect::Notify(sent)) = effect else { panic!("{status}: {effect:?}") };
            assert_eq!(sent.queue[0].id, next, "{status}");
        }
    }
}
