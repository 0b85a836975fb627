//! The control loop of one term as a state machine: what to decide and when, and what follows from a write.
//!
//! Pure. It reads the store and its change feed, but never writes to them.
//!
//! ```text
//! idle ──event, change in the store, or `next_at`──▶ pass ──no topic is left──▶ idle
//! pass ──`next_topic`, `decide`──▶ writing ──`proposal_ended` for each proposal──▶ pass
//! ```
//!
//! A pass makes at most one decision for each topic. Each decision begins after the proposals of the previous one have
//! ended, so that the leader's writes do not conflict with each other.

use std::any::Any;
use std::time::Duration;

use model::limits::{CONTROL_RETRY, DECISION_TASKS_MAX, FULL_PASS_PERIOD};
use model::object::Version;
use model::peer::Peer;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{ClusterStore, FeedError, ProposedChange, Tables};

use crate::ControlTopic;
use crate::services::Planner;
use crate::services::topic::ServiceControl;
use crate::topic::{ControlDecision, ControlEvent, ControlView, SessionId, TermStart, Topic};

/// Settings of the control loop. Only simulations and benchmarks change the defaults.
#[derive(Clone, Copy, Debug)]
pub struct ControlSettings {
    /// The leader's own node.
    pub me: Peer,
    /// Topics of a pass, in the order of their decisions.
    pub topics: &'static [ControlTopic],
    /// Maximum number of tasks that one decision creates or changes.
    pub tasks_max: usize,
    pub full_pass_period: Duration,
}

impl ControlSettings {
    pub fn new(me: Peer) -> Self {
        Self {
            me,
            topics: ControlTopic::ALL,
            tasks_max: DECISION_TASKS_MAX,
            full_pass_period: FULL_PASS_PERIOD,
        }
    }
}

pub struct ControlMachine {
    settings: ControlSettings,
    /// Events for the next pass. They must not affect a decision that is being written. The caller limits their number:
    /// it passes events only between passes, from bounded queues.
    inbox: Vec<ControlEvent>,
    /// All changes up to this version of the store were processed.
    processed: Version,
    /// `true` if an event or a change has arrived since the last pass began.
    is_woken: bool,
    next_pass: Monotonic,
    next_full_pass: Monotonic,
    pass: Option<ControlPass>,
    writing: Option<PendingDecision>,
    /// The state of each topic in `settings.topics`, in the same order.
    topics: Vec<Box<dyn Topic>>,
}

struct ControlPass {
    topics_left: std::ops::Range<usize>,
    needs_pause: bool,
}

/// A decision whose proposals are being written.
struct PendingDecision {
    /// Index into `ControlMachine::topics`.
    index: usize,
    proposals_left: usize,
    has_failed: bool,
}

impl ControlMachine {
    /// Creates the state of a new leader. Its first pass is due immediately and checks all objects.
    pub fn new(settings: ControlSettings, tables: &Tables, now: Monotonic) -> Self {
        let term = TermStart { me: settings.me, tables, now, tasks_max: settings.tasks_max };
        Self {
            settings,
            inbox: Vec::new(),
            processed: tables.version,
            is_woken: false,
            next_pass: now,
            next_full_pass: now,
            pass: None,
            writing: None,
            topics: settings.topics.iter().map(|topic| topic.start(&term)).collect(),
        }
    }

    pub fn receive(&mut self, event: ControlEvent) {
        self.inbox.push(event);
        self.is_woken = true;
    }

    /// Returns the time at which `next_topic` must be called, unless the store changes earlier. Returns `None` while
    /// proposals are being written.
    pub fn next_at(&self, now: Monotonic) -> Option<Monotonic> {
        let at = if self.is_woken || self.pass.is_some() { now } else { self.next_pass.max(now) };
        self.writing.is_none().then_some(at)
    }

    /// Begins or continues a pass, and returns the topic for which `decide` must be called. Returns `None` if the pass
    /// has ended, if no pass is due, or while proposals are being written.
    pub fn next_topic(
        &mut self,
        store: &ClusterStore,
        now: Monotonic,
        wall: Timestamp,
    ) -> Option<ControlTopic> {
        self.read_feed(store);
        if self.next_at(now)? > now {
            return None;
        }
        let mut pass = self.pass.take().unwrap_or_else(|| self.begin_pass(store, now));
        let is_due = |index: &usize| self.topics[*index].next_at(now, wall).is_some_and(|at| at <= now);
        if let Some(index) = pass.topics_left.find(is_due) {
            self.pass = Some(pass);
            return Some(self.settings.topics[index]);
        }
        let due = self.topics.iter().filter_map(|topic| topic.next_at(now, wall));
        let earliest = if pass.needs_pause { now.plus(CONTROL_RETRY) } else { now };
        self.next_pass = due.fold(self.next_full_pass, Monotonic::min).max(earliest);
        None
    }

    /// Makes the decision that `next_topic` has announced. Also returns the tables on which the decision is based.
    pub fn decide(
        &mut self,
        topic: ControlTopic,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> (ControlDecision, Tables) {
        let tables = self.processed_tables(view.store);
        let index =
            self.settings.topics.iter().position(|name| *name == topic).expect("the topic was announced");
        let decision = self.topics[index].decide(&tables, view, random);
        self.writing = Some(PendingDecision {
            index,
            proposals_left: decision.proposals.len(),
            has_failed: decision.is_postponed,
        });
        self.end_decision_if_written();
        (decision, tables)
    }

    /// Records the result of a proposal of the last decision. `is_written` must be `false` if the result is unknown.
    pub fn proposal_ended(&mut self, store: &ClusterStore, changes: &[ProposedChange], is_written: bool) {
        let Some(writing) = &mut self.writing else { return };
        writing.proposals_left -= 1;
        if !is_written {
            writing.has_failed = true;
            self.topics[writing.index].proposal_failed(changes);
        }
        // A large decision contains more changes than the change feed keeps, so read the feed in between.
        self.read_feed(store);
        self.end_decision_if_written();
    }

    /// Removes and returns the session and number of all reports that are in the store and can be acknowledged.
    pub fn take_written_reports(&mut self) -> Vec<(SessionId, u64)> {
        let services =
            self.topics.iter_mut().find_map(|topic| <dyn Any>::downcast_mut::<ServiceControl>(&mut **topic));
        services.map(|services| std::mem::take(&mut services.written_reports)).unwrap_or_default()
    }

    /// Makes the next pass check all objects, and makes this pass due.
    pub fn request_full_pass(&mut self) {
        self.next_full_pass = Monotonic::default();
        self.is_woken = true;
    }

    /// Returns the version of the store up to which all changes were processed.
    pub fn processed_version(&self) -> Version {
        self.processed
    }

    /// Lets simulations inspect the planner. Panics if their settings omit the topic `Services`.
    pub fn planner(&self) -> &Planner {
        let services =
            self.topics.iter().find_map(|topic| <dyn Any>::downcast_ref::<ServiceControl>(&**topic));
        &services.expect("the loop decides about services").planner
    }

    fn begin_pass(&mut self, store: &ClusterStore, now: Monotonic) -> ControlPass {
        self.is_woken = false;
        for event in std::mem::take(&mut self.inbox) {
            self.topics.iter_mut().for_each(|topic| topic.record_event(&event, now));
        }
        if now >= self.next_full_pass {
            self.next_full_pass = now.plus(self.settings.full_pass_period);
            let tables = store.snapshot();
            self.topics.iter_mut().for_each(|topic| topic.check_all(&tables));
        }
        ControlPass { topics_left: 0..self.topics.len(), needs_pause: false }
    }

    fn end_decision_if_written(&mut self) {
        let ended = self.writing.take_if(|writing| writing.proposals_left == 0);
        let Some(PendingDecision { index, has_failed, .. }) = ended else { return };
        self.topics[index].decision_ended(has_failed);
        if let Some(pass) = &mut self.pass {
            pass.needs_pause |= has_failed && self.topics[index].retries_at_once();
        }
    }

    /// Processes all changes up to the latest version of the tables, and returns these tables.
    fn processed_tables(&mut self, store: &ClusterStore) -> Tables {
        loop {
            let tables = store.snapshot();
            if tables.version <= self.processed {
                return tables;
            }
            // The change feed can be slightly behind the tables. Repeat until all changes are processed.
            self.read_feed(store);
        }
    }

    /// Processes new changes in the store, regardless of which manager has written them. If the change feed has dropped
    /// some changes, schedules a check of all objects.
    fn read_feed(&mut self, store: &ClusterStore) {
        match store.feed().changes_after(self.processed) {
            Ok((changes, version)) => {
                self.processed = version;
                self.is_woken |= !changes.is_empty();
                for topic in &mut self.topics {
                    changes.iter().for_each(|change| topic.record_change(change));
                }
            }
            Err(FeedError::Behind { .. }) => {
                let tables = store.snapshot();
                self.processed = tables.version;
                self.topics.iter_mut().for_each(|topic| topic.changes_missed(&tables));
                self.is_woken = true;
            }
        }
    }
}
