//! Runs `ControlMachine` during one term of this leader: passes events to it, and writes and logs its decisions.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use control::ControlTopic;
use control::control_loop::{ControlMachine, ControlSettings};
use control::topic::{ControlDecision, ControlEvent, ControlView, SessionEvent};
use effects::EffectRunner;
use futures_util::stream::{self, StreamExt};
use gossip::{GossipHandle, GossipSubscription, GossipUpdate};
use model::error_chain::Report;
use model::object::Version;
use model::random::SystemRandom;
use store::{ProposedChange, Tables};
use system::shutdown::BackgroundTasks;
use system::traces::TRACED;
use tokio::sync::mpsc;
use tracing::field::Empty;
use tracing::{Instrument, Span, debug, info_span};

use super::from_gossip;
use super::reasons::{log, reports_completed_write};
use super::role_steps::RoleStepRunner;
use super::traffic_probes::TrafficProbes;
use super::writer::TermWriter;
use crate::dispatch::Sessions;
use crate::forward::Forward;
use crate::metrics;

/// Maximum number of Raft proposals of one decision that are written at the same time.
const DECISION_WRITES_MAX: usize = 32;

pub struct LeaderTerm {
    machine: ControlMachine,
    writer: TermWriter,
    forward: Forward,
    sessions: Sessions,
    /// `None` in benchmarks, which run without gossip.
    gossip: Option<GossipHandle>,
    /// `None` in benchmarks.
    probes: Option<TrafficProbes>,
    /// `None` in benchmarks.
    effects: Option<EffectRunner>,
    steps: RoleStepRunner,
    tasks: BackgroundTasks,
}

impl LeaderTerm {
    pub fn new(
        term: u64,
        settings: ControlSettings,
        forward: Forward,
        sessions: Sessions,
        gossip: Option<GossipHandle>,
        tasks: BackgroundTasks,
    ) -> Self {
        let machine = ControlMachine::new(settings, &forward.store.snapshot(), forward.clock.monotonic());
        let writer = TermWriter::new(forward.clone(), term);
        let steps = RoleStepRunner::new(forward.raft.clone(), writer.clone(), tasks.child());
        Self { machine, writer, forward, sessions, gossip, probes: None, effects: None, steps, tasks }
    }

    pub(super) fn with_background_work(self, probes: TrafficProbes, effects: EffectRunner) -> Self {
        Self { probes: Some(probes), effects: Some(effects), ..self }
    }

    /// Runs the control loop until the leadership of this term ends or the manager stops.
    pub async fn run(mut self, events: &mut mpsc::Receiver<SessionEvent>) {
        let mut leadership = self.forward.raft.watch_leadership();
        // The first pass checks all nodes, so earlier gossip events are not needed.
        let mut updates = self.gossip.as_ref().map(GossipHandle::subscribe);
        loop {
            let current = *leadership.borrow_and_update();
            if !current.is_me || current.term != self.writer.term() {
                break;
            }
            let began = self.forward.clock.monotonic();
            self.pass().await;
            let now = self.forward.clock.monotonic();
            metrics::PASSES.add(now.since(began));
            let wait = self.machine.next_at(now).expect("all proposals have ended").since(now);
            tokio::select! {
                _ = leadership.changed() => {}
                event = events.recv() => match event {
                    Some(event) => self.machine.receive(ControlEvent::Session(event)),
                    None => break,
                },
                update = next_update(&mut updates) => match update {
                    Some(update) => {
                        self.probes.iter_mut().for_each(|probes| probes.handle(&update));
                        from_gossip::event(update).into_iter().for_each(|event| self.machine.receive(event));
                    }
                    None => break,
                },
                Some(result) = async { Some(self.probes.as_mut()?.next_result().await) } => self.machine.receive(result),
                Some(event) = async { Some(self.effects.as_mut()?.next_event().await) } => {
                    self.machine.receive(ControlEvent::Effect(event));
                }
                () = self.forward.store.feed().wait_for(Version(self.machine.processed_version().0 + 1)) => {}
                succeeded = self.steps.finished() => self.machine.receive(ControlEvent::RoleStepEnded { succeeded }),
                () = pause(wait) => {}
                () = self.tasks.stopping() => break,
            }
            // Handle all events that have arrived in the meantime in the same pass.
            while let Ok(event) = events.try_recv() {
                self.machine.receive(ControlEvent::Session(event));
            }
            while let Some(event) = self.effects.as_mut().and_then(EffectRunner::waiting_event) {
                self.machine.receive(ControlEvent::Effect(event));
            }
        }
        self.steps.stop().await;
    }

    /// Makes all decisions that are due, and carries them out.
    async fn pass(&mut self) {
        while let Some(topic) =
            self.machine.next_topic(&self.forward.store, self.forward.clock.monotonic(), self.forward.now())
        {
            let span = if topic == ControlTopic::Services {
                info_span!(target: TRACED, "decide", proposals = Empty)
            } else {
                Span::none()
            };
            let (decision, tables) = span.in_scope(|| self.decide(topic));
            span.record("proposals", decision.proposals.len());
            decision.probes.into_iter().for_each(|node| self.sessions.probe(node));
            decision.role_step.into_iter().for_each(|step| self.steps.begin(step));
            if let Some(effects) = &mut self.effects {
                decision.effects.into_iter().for_each(|effect| effects.start(effect));
            }
            let (after, before): (Vec<_>, Vec<_>) =
                decision.reasons.into_iter().partition(reports_completed_write);
            before.into_iter().for_each(log);
            if self.write(topic, decision.proposals, &tables).instrument(span).await {
                after.into_iter().for_each(log);
            }
            for (session, number) in self.machine.take_written_reports() {
                self.sessions.acknowledge_reports(session, number);
            }
        }
    }

    fn decide(&mut self, topic: ControlTopic) -> (ControlDecision, Tables) {
        let forward = &self.forward;
        let raft = forward.raft.status();
        let view = ControlView {
            store: &forward.store,
            now: forward.clock.monotonic(),
            wall: forward.now(),
            session: &|node| self.sessions.activity(node),
            clock_ahead_ms: &|node| self.sessions.clock_ahead_ms(node),
            gossip: &|node| self.gossip.as_ref()?.member(node).map(from_gossip::sighting),
            has_majority: forward.raft.is_followed(),
            members: &raft.members,
            last_log: raft.last_log.unwrap_or_default(),
            load: forward.load.clone(),
        };
        let decided = self.machine.decide(topic, &view, &mut SystemRandom);
        if topic == ControlTopic::Services {
            metrics::DECISIONS.add(forward.clock.monotonic().since(view.now));
        }
        decided
    }

    /// Writes proposals that were decided on the basis of `tables`. Returns `true` if all of them were written.
    async fn write(
        &mut self,
        topic: ControlTopic,
        proposals: Vec<Vec<ProposedChange>>,
        tables: &Tables,
    ) -> bool {
        let writer = &self.writer;
        // Return the changes together with the result, because the state machine needs them if the write has failed.
        // The loop then drops them, so that the changes of a large decision do not all stay in memory until the end.
        let write = async |changes: Vec<ProposedChange>| (writer.write(changes.clone()).await, changes);
        // Limit the number of concurrent proposals, because each of them must be committed within its own timeout.
        let mut results = pin!(stream::iter(proposals).map(write).buffered(DECISION_WRITES_MAX));
        let mut is_complete = true;
        while let Some((result, changes)) = results.next().await {
            match &result {
                Ok(_) => metrics::TASKS_PLACED.add(metrics::count_placed_tasks(tables, &changes)),
                Err(error) => {
                    debug!(?topic, error = %Report(error), changes = changes.len(), "decision not written")
                }
            }
            self.machine.proposal_ended(&self.forward.store, &changes, result.is_ok());
            is_complete &= result.is_ok();
        }
        is_complete
    }
}

async fn next_update(updates: &mut Option<GossipSubscription>) -> Option<GossipUpdate> {
    match updates {
        Some(updates) => updates.next().await,
        None => pending().await,
    }
}

/// Waits for the given time. If it is zero, only lets other async tasks of this process run.
async fn pause(wait: Duration) {
    if wait.is_zero() {
        tokio::task::yield_now().await;
    } else {
        tokio::time::sleep(wait).await;
    }
}

#[cfg(test)]
mod tests;
