//! Simulated session between a node and the leader. It consists of two streams that deliver messages in order and with
//! a delay, and that can break at any time.

use std::collections::VecDeque;
use std::time::Duration;

use model::random::{Random, SeededRandom};
use model::wire::assignment::{AssignmentUpdate, TaskReport};
use server::dispatch::assignments::{DirtyAssignments, SentAssignments};

/// Message from a node to the leader, as far as it concerns services.
#[derive(Clone, Debug)]
pub enum MessageToLeader {
    Reports { number: u64, reports: Vec<TaskReport> },
    Resync,
}

/// Message from the leader to a node, as far as it concerns services.
#[derive(Clone, Debug)]
pub enum MessageToNode {
    Assignments(Box<AssignmentUpdate>),
    Reported(u64),
}

/// Messages that are being transmitted, in order, with their arrival times.
#[derive(Debug)]
pub struct SimulatedMessageStream<T> {
    waiting: VecDeque<(Duration, T)>,
}

impl<T: Clone> SimulatedMessageStream<T> {
    fn new() -> Self {
        Self { waiting: VecDeque::new() }
    }

    /// Sends a message. With `doubled` = 10, about one of ten messages is delivered twice. 0 disables duplicates.
    pub fn send(&mut self, now: Duration, message: T, random: &mut SeededRandom, doubled: u64) {
        let late = Duration::from_millis(random.next_u64() % 200);
        let last = self.waiting.back().map_or(Duration::ZERO, |(at, _)| *at);
        let at = last.max(now + late);
        if doubled > 0 && random.next_u64().is_multiple_of(doubled) {
            self.waiting.push_back((at, message.clone()));
        }
        self.waiting.push_back((at, message));
    }

    pub fn arrived(&mut self, now: Duration) -> Option<T> {
        let is_due = self.waiting.front().is_some_and(|(at, _)| *at <= now);
        if is_due { self.waiting.pop_front().map(|(_, message)| message) } else { None }
    }

    /// Breaks the stream, and returns the messages that still arrive: a random number of the oldest ones.
    fn cut(&mut self, random: &mut SeededRandom) -> Vec<T> {
        let kept = (random.next_u64() % (self.waiting.len() as u64 + 1)) as usize;
        self.waiting.drain(..).take(kept).map(|(_, message)| message).collect()
    }
}

#[derive(Debug)]
pub struct SimulatedClusterSession {
    /// Number that distinguishes this session from earlier ones of the same node.
    pub number: u64,
    pub sent: SentAssignments,
    /// Changes in the store that can affect the assignments of the node and were not checked yet.
    pub look: DirtyAssignments,
    pub up: SimulatedMessageStream<MessageToLeader>,
    pub down: SimulatedMessageStream<MessageToNode>,
    /// `true` if the node has requested all its assignments.
    pub resync: bool,
    /// `true` if the node has missed an update and has not requested all assignments yet.
    pub is_lost: bool,
    pub may_ask_at: Duration,
}

/// Connection between a node and the current leader.
#[derive(Debug, Default)]
pub struct SimulatedLink {
    pub session: Option<SimulatedClusterSession>,
    /// If `true`, the connection is interrupted.
    pub is_cut: bool,
    pub retry_at: Duration,
    pub heard_at: Option<Duration>,
    /// `true` if the node is down according to gossip.
    pub is_down: bool,
}

impl SimulatedLink {
    pub fn open(&mut self, number: u64) {
        self.session = Some(SimulatedClusterSession {
            number,
            sent: SentAssignments::default(),
            look: DirtyAssignments::all(),
            up: SimulatedMessageStream::new(),
            down: SimulatedMessageStream::new(),
            resync: false,
            is_lost: false,
            may_ask_at: Duration::ZERO,
        });
    }

    /// Ends the session. Returns the pending messages that still arrive at the leader and at the node.
    pub fn close(
        &mut self,
        now: Duration,
        pause: Duration,
        random: &mut SeededRandom,
    ) -> (Vec<MessageToLeader>, Vec<MessageToNode>) {
        self.retry_at = now + pause;
        let Some(mut session) = self.session.take() else { return Default::default() };
        (session.up.cut(random), session.down.cut(random))
    }
}
