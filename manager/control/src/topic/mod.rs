//! The interface between the control loop and its topics.
//!
//! A topic receives changes and events (`event`), and returns decisions (`interface`) that can request I/O (`effect`).
//!
//! This folder is pure.

mod effect;
mod event;
mod interface;
pub(crate) mod paced;

use std::any::Any;

use model::engine_api::problem::Problem;
use model::peer::Peer;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ProposedChange, Tables};

use crate::problems::ProblemView;
pub use effect::{AdminProgramError, CertificateRequest, ControlEffect, DeliveryError, EffectEvent};
pub use event::{ControlEvent, SessionEvent, SessionId};
pub use interface::{ControlDecision, ControlReason, ControlView, GossipSighting, PlannedRoleStep};

/// One subject about which the leader decides, such as nodes or certificates. A value exists for one term, and holds
/// nothing that the next leader would miss.
pub(crate) trait Topic: Any + Send + Sync {
    fn start(term: &TermStart<'_>) -> Self
    where
        Self: Sized;

    /// Makes a check of all objects due. The control loop calls this at the start of a term, and every `FULL_PASS_PERIOD`.
    fn check_all(&mut self, tables: &Tables);

    /// Receives each change in the store, including the topic's own writes.
    fn record_change(&mut self, change: &AppliedChange);

    /// Replaces the calls of `record_change` for changes that the change feed has dropped.
    fn changes_missed(&mut self, tables: &Tables) {
        self.check_all(tables);
    }

    /// Receives each event, including the events for other topics.
    fn record_event(&mut self, _event: &ControlEvent, _now: Monotonic) {}

    /// Returns when `decide` must be called, or `None` if only a change or an event can make a decision due.
    fn next_at(&self, now: Monotonic, wall: Timestamp) -> Option<Monotonic>;

    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, random: &mut dyn Random)
    -> ControlDecision;

    /// Receives each proposal of the last decision that was rejected, or whose result is unknown.
    fn proposal_failed(&mut self, _changes: &[ProposedChange]) {}

    /// Runs after all proposals of the last decision have ended.
    fn decision_ended(&mut self, _has_failed: bool) {}

    /// Returns `true` if the topic has no pause of its own after a failed write. The control loop then delays its next pass.
    fn retries_at_once(&self) -> bool {
        false
    }

    /// Returns what `swarm doctor` reports about this topic. Any manager calls this, also without a leader.
    fn problems(_view: &ProblemView<'_>) -> Vec<Problem>
    where
        Self: Sized,
    {
        Vec::new()
    }
}

/// The situation in which a manager becomes the leader.
pub(crate) struct TermStart<'a> {
    pub me: Peer,
    pub tables: &'a Tables,
    pub now: Monotonic,
    /// Maximum number of tasks that one decision creates or changes.
    pub tasks_max: usize,
}

/// Defines `ControlTopic` from a list of names, each with a type that implements `Topic`.
macro_rules! topics {
    ($($name:ident: $control:ty,)+) => {
        /// The name of a topic of the control loop.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ControlTopic {
            $($name,)+
        }

        impl ControlTopic {
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            fn start(self, term: &topic::TermStart<'_>) -> Box<dyn topic::Topic> {
                match self {
                    $(Self::$name => Box::new(<$control as topic::Topic>::start(term)),)+
                }
            }

            fn problems(self, view: &problems::ProblemView<'_>) -> Vec<model::engine_api::problem::Problem> {
                match self {
                    $(Self::$name => <$control as topic::Topic>::problems(view),)+
                }
            }
        }
    };
}
pub(crate) use topics;
