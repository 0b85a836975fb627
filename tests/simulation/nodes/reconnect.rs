//! A node's side of its session: selects a manager to connect to, and the time of the next attempt, like
//! `worker::session`.

use std::time::Duration;

use model::limits::{SESSION_RETRY_MAX, SESSION_RETRY_MIN};
use model::time::Monotonic;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeSessionPhase {
    /// The node is not running.
    Off,
    /// The node waits before the next connection attempt.
    Waiting,
    Knocking(usize),
    Open(usize),
}

#[derive(Clone, Debug)]
pub struct SimulatedNodeSession {
    pub line: NodeSessionPhase,
    /// Number of the current phase. Events of earlier phases have a lower number and are ignored.
    pub number: u64,
    /// Time at which the manager last confirmed the connection.
    pub acknowledged_at: Monotonic,
    /// Leader according to gossip.
    pub gossip: Option<usize>,
    /// `true` if gossip has reported another leader since the node last checked.
    pub gossip_changed: bool,
    /// Leader according to the last manager that rejected the node.
    pub hint: Option<usize>,
    turn: usize,
    pause: Duration,
}

impl SimulatedNodeSession {
    pub fn new() -> Self {
        Self {
            line: NodeSessionPhase::Off,
            number: 0,
            acknowledged_at: Monotonic::default(),
            gossip: None,
            gossip_changed: false,
            hint: None,
            turn: 0,
            pause: SESSION_RETRY_MIN,
        }
    }

    /// Resets the session when the node's process starts or ends.
    pub fn reset(&mut self, line: NodeSessionPhase) {
        *self = Self { number: self.number + 1, turn: self.turn, line, ..Self::new() };
    }

    pub fn begin(&mut self, line: NodeSessionPhase) -> u64 {
        self.number += 1;
        self.line = line;
        self.number
    }

    pub fn open(&mut self, to: usize, now: Monotonic) {
        self.line = NodeSessionPhase::Open(to);
        self.acknowledged_at = now;
        self.pause = SESSION_RETRY_MIN;
    }

    /// Selects the manager for the next attempt: the leader named by the last manager, then the leader according to
    /// gossip, then all managers in turn.
    pub fn target(&mut self, managers: usize) -> usize {
        self.hint.take().or(self.gossip).unwrap_or_else(|| {
            self.turn += 1;
            self.turn % managers
        })
    }

    /// Returns a random pause before the next attempt. It grows with each attempt.
    pub fn next_pause(&mut self, fraction: f64) -> Duration {
        let pause = self.pause.mul_f64(0.5 + fraction);
        self.pause = (self.pause * 2).min(SESSION_RETRY_MAX);
        pause
    }
}
