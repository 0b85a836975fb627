//! Simulated nodes with gossip, and the queue of future events.

mod connections;
pub mod network;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use gossip::{GossipEvent, GossipIdentity, GossipMembership, GossipOptions};
use model::object::cluster::LivenessPreset;
use model::object::{NodeId, NodeRole};
use model::random::{Random, SeededRandom};
use model::time::Monotonic;
use transport::Peer;

use self::connections::SimulatedConnections;
use self::network::SimulatedNetwork;

/// Number of managers in every simulated cluster. The nodes with the lowest indexes are managers.
pub const MANAGERS: usize = 3;

pub struct GossipWorld {
    pub now: Monotonic,
    pub network: SimulatedNetwork,
    pub connections: SimulatedConnections,
    pub nodes: Vec<GossipWorldNode>,
    /// Events that nodes have reported, except for `Up` events, which are very frequent.
    pub log: Vec<ReportedGossipEvent>,
    /// Average time between two random pauses of a node, and their maximum duration. `None` disables the pauses.
    pub stalls: Option<(Duration, Duration)>,
    random: SeededRandom,
    queue: BinaryHeap<Reverse<ScheduledGossipEvent>>,
    sequence: u64,
    by_addr: BTreeMap<SocketAddr, usize>,
}

pub struct GossipWorldNode {
    pub id: NodeId,
    pub addr: SocketAddr,
    pub generation: u64,
    pub manager: bool,
    /// Gossip state of the node, or `None` while the node is not running.
    pub membership: Option<GossipMembership>,
    /// Time at which the node last crashed. Detection times are measured from this time.
    pub ended_at: Monotonic,
    wake_at: Option<Monotonic>,
    paused_until: Option<Monotonic>,
    /// Sender and content of datagrams that arrived while the node was paused.
    inbox: Vec<(usize, Bytes)>,
}

/// Event that a node has reported.
#[derive(Clone, Copy, Debug)]
pub struct ReportedGossipEvent {
    pub at: Monotonic,
    pub by: usize,
    pub event: GossipEvent,
    /// `true` if a running node was declared dead.
    pub false_alarm: bool,
}

struct ScheduledGossipEvent {
    at: Monotonic,
    sequence: u64,
    what: GossipWorldEvent,
}

enum GossipWorldEvent {
    Deliver { from: usize, to: usize, payload: Bytes },
    Wake(usize),
    Stall(usize),
    Resume(usize),
}

impl GossipWorld {
    pub fn new(seed: u64) -> Self {
        Self {
            now: Monotonic(Duration::from_secs(1)),
            network: SimulatedNetwork::new(seed),
            connections: SimulatedConnections::default(),
            nodes: Vec::new(),
            log: Vec::new(),
            stalls: None,
            random: SeededRandom::new(seed, "world"),
            queue: BinaryHeap::new(),
            sequence: 0,
            by_addr: BTreeMap::new(),
        }
    }

    /// Starts `count` nodes within half a second. The nodes know the addresses of the managers.
    pub fn with_nodes(seed: u64, count: usize) -> Self {
        let mut world = Self::new(seed);
        for index in 0..count {
            world.add(index < MANAGERS);
        }
        for index in 0..count {
            world.start(index);
            world.run(Duration::from_micros(500_000 / count as u64));
        }
        world
    }

    /// Starts `count` nodes and waits until all nodes know each other.
    pub fn converged(seed: u64, count: usize) -> Self {
        let mut world = Self::with_nodes(seed, count);
        world.settle(Duration::from_secs(60)).expect("nodes must know each other within a minute");
        world.log.clear();
        world
    }

    pub fn add(&mut self, manager: bool) -> usize {
        let index = self.nodes.len();
        let addr = SocketAddr::from(([10, 0, (index >> 8) as u8, index as u8], 2377));
        let id = NodeId::generate(&mut self.random);
        self.by_addr.insert(addr, index);
        self.nodes.push(GossipWorldNode {
            id,
            addr,
            generation: 1_000,
            manager,
            membership: None,
            ended_at: Monotonic::default(),
            wake_at: None,
            paused_until: None,
            inbox: Vec::new(),
        });
        if let Some((mean, _)) = self.stalls {
            self.stall_later(index, mean, Duration::ZERO);
        }
        index
    }

    /// Pauses every node at random times. `mean` is the average time between two pauses, and `longest` their maximum
    /// duration.
    pub fn stall_at_random(&mut self, mean: Duration, longest: Duration) {
        self.stalls = Some((mean, longest));
        for index in 0..self.nodes.len() {
            self.stall_later(index, mean, Duration::ZERO);
        }
    }

    /// Starts a node with the generation that is stored on its disk.
    pub fn start(&mut self, index: usize) {
        self.connections.close_all(index);
        let seed = self.random.next_u64();
        let contacts = self.nodes.iter().filter(|node| node.manager);
        let contacts = contacts.map(|node| Peer { node: node.id, addr: node.addr }).collect();
        let node = &mut self.nodes[index];
        let me = GossipIdentity::new(node.id, node.addr, node.generation, node.manager);
        let start = GossipOptions { me, preset: LivenessPreset::Lan, contacts, seed };
        node.membership = Some(GossipMembership::new(start, self.now));
        node.inbox.clear();
        node.paused_until = None;
        self.process_output(index);
    }

    /// Stops a node without notifying the others.
    pub fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.membership = None;
        node.ended_at = self.now;
        node.wake_at = None;
    }

    /// Starts a crashed node again with a new generation.
    pub fn restart(&mut self, index: usize) {
        self.nodes[index].generation += 1;
        self.start(index);
    }

    /// Changes the address of a node. Datagrams to the old address are lost.
    pub fn move_to(&mut self, index: usize, addr: SocketAddr) {
        self.by_addr.remove(&self.nodes[index].addr);
        self.by_addr.insert(addr, index);
        self.nodes[index].addr = addr;
    }

    /// Pauses a node for this duration. Datagrams that arrive during the pause are processed afterwards.
    pub fn pause(&mut self, index: usize, duration: Duration) {
        let until = self.now.plus(duration).max(self.nodes[index].paused_until.unwrap_or_default());
        self.nodes[index].paused_until = Some(until);
        self.schedule(until, GossipWorldEvent::Resume(index));
    }

    /// Calls a method of a running node's gossip state, and then processes the messages and events that result from it.
    pub fn with_membership<T>(
        &mut self,
        index: usize,
        command: impl FnOnce(&mut GossipMembership, Monotonic) -> T,
    ) -> T {
        let membership = self.nodes[index].membership.as_mut().expect("the node is running");
        let answer = command(membership, self.now);
        self.process_output(index);
        answer
    }

    pub fn membership(&self, index: usize) -> &GossipMembership {
        self.nodes[index].membership.as_ref().expect("the node is running")
    }

    pub fn running(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].membership.is_some())
    }

    pub fn index_of(&self, id: NodeId) -> usize {
        self.nodes.iter().position(|node| node.id == id).expect("the node exists")
    }

    pub fn random_below(&mut self, bound: usize) -> usize {
        (self.random.fraction() * bound as f64) as usize
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.now.plus(duration);
        while self.queue.peek().is_some_and(|Reverse(next)| next.at <= end) {
            let Reverse(next) = self.queue.pop().expect("there is an event");
            self.now = next.at;
            self.handle_event(next.what);
        }
        self.now = end;
    }

    /// Runs until the condition is true, and checks it every 20 ms. Returns the elapsed time, or `None` if the time
    /// limit `longest` has passed.
    pub fn run_until(&mut self, longest: Duration, done: impl Fn(&GossipWorld) -> bool) -> Option<Duration> {
        let begin = self.now;
        while self.now.since(begin) <= longest {
            if done(self) {
                return Some(self.now.since(begin));
            }
            self.run(Duration::from_millis(20));
        }
        None
    }

    /// Runs until every running node has exactly the running nodes as active members, with their current generation.
    pub fn settle(&mut self, longest: Duration) -> Option<Duration> {
        // Start with the node that last had an incomplete member list, because checking all nodes of a large cluster
        // takes long.
        let last = std::cell::Cell::new(0);
        self.run_until(longest, |world| {
            let misses = |index: &usize| {
                let runs = world.nodes[*index].membership.is_some();
                runs && !world.sees_all_running(*index)
            };
            match Some(last.get()).filter(misses).or_else(|| world.running().find(misses)) {
                Some(index) => last.set(index),
                None => return true,
            }
            false
        })
    }

    pub fn sees_all_running(&self, index: usize) -> bool {
        let membership = self.membership(index);
        let active = membership.members().filter(|member| member.state.is_active()).count();
        let running = self.running().count();
        active + 1 == running
            && self.running().filter(|other| *other != index).all(|other| {
                let node = &self.nodes[other];
                let me = self.membership(other).me();
                membership
                    .member(node.id)
                    .is_some_and(|seen| seen.state.is_active() && seen.id == *me && seen.id.addr == node.addr)
            })
    }

    /// Returns the time at which the node `by` first reported an event that matches, since the log was cleared.
    pub fn first_reported(&self, by: usize, which: impl Fn(&GossipEvent) -> bool) -> Option<Monotonic> {
        self.log.iter().find(|noticed| noticed.by == by && which(&noticed.event)).map(|noticed| noticed.at)
    }

    /// Returns the events in which a running node was declared dead.
    pub fn false_alarms(&self) -> Vec<ReportedGossipEvent> {
        self.log.iter().filter(|noticed| noticed.false_alarm).copied().collect()
    }

    fn is_false_alarm(&self, event: &GossipEvent) -> bool {
        let GossipEvent::Down(member) = event else { return false };
        let node = &self.nodes[self.index_of(member.id.node)];
        node.membership.as_ref().is_some_and(|membership| membership.me().generation <= member.id.generation)
    }

    fn handle_event(&mut self, what: GossipWorldEvent) {
        match what {
            GossipWorldEvent::Deliver { from, to, payload } => self.deliver(from, to, payload),
            GossipWorldEvent::Wake(index) => {
                if self.nodes[index].wake_at == Some(self.now) && self.nodes[index].paused_until.is_none() {
                    self.wake(index);
                }
            }
            GossipWorldEvent::Stall(index) => {
                let Some((mean, longest)) = self.stalls else { return };
                let duration = longest.mul_f64(self.random.fraction());
                self.pause(index, duration);
                // Start the interval at the end of the pause, so that two pauses never overlap.
                self.stall_later(index, mean, duration);
            }
            GossipWorldEvent::Resume(index) => {
                if self.nodes[index].paused_until == Some(self.now) {
                    self.nodes[index].paused_until = None;
                    for (from, payload) in std::mem::take(&mut self.nodes[index].inbox) {
                        self.receive(from, index, &payload);
                    }
                    self.wake(index);
                }
            }
        }
    }

    fn wake(&mut self, index: usize) {
        let now = self.now;
        if let Some(membership) = &mut self.nodes[index].membership {
            membership.tick(now);
            self.process_output(index);
        }
    }

    fn deliver(&mut self, from: usize, to: usize, payload: Bytes) {
        // A network failure also affects datagrams that are already being transmitted.
        if !self.network.connects(from, to) {
            return;
        }
        if self.nodes[to].paused_until.is_some() {
            self.nodes[to].inbox.push((from, payload));
        } else {
            self.receive(from, to, &payload);
        }
    }

    fn receive(&mut self, from: usize, to: usize, payload: &Bytes) {
        let now = self.now;
        let sender = self.nodes[from].id;
        let role = if self.nodes[from].manager { NodeRole::Manager } else { NodeRole::Worker };
        if let Some(membership) = &mut self.nodes[to].membership {
            membership.datagram(now, sender, role, payload);
            self.process_output(to);
        }
    }

    /// Sends the datagrams, logs the events and schedules the next timer of a node after its gossip state has changed.
    fn process_output(&mut self, index: usize) {
        let Some(mut membership) = self.nodes[index].membership.take() else { return };
        while let Some((peer, payload)) = membership.next_send() {
            // Like the real transport, deliver a datagram only if the node at this address has the expected ID.
            let Some(&to) = self.by_addr.get(&peer.addr) else { continue };
            if self.nodes[to].id != peer.node {
                continue;
            }
            if self.nodes[to].membership.is_none() || !self.network.connects(index, to) {
                self.connections.send_in_vain([index, to], self.now);
            }
            if let Some(delay) = self.network.transmit(index, to, payload.len()) {
                let leaves_at = self.connections.send([index, to], payload.len(), 2 * delay, self.now);
                self.schedule(leaves_at.plus(delay), GossipWorldEvent::Deliver { from: index, to, payload });
            }
        }
        while let Some(event) = membership.next_event() {
            match event {
                GossipEvent::Up(_) => {}
                GossipEvent::GenerationChanged { generation } => self.nodes[index].generation = generation,
                _ => {
                    let false_alarm = self.is_false_alarm(&event);
                    self.log.push(ReportedGossipEvent { at: self.now, by: index, event, false_alarm });
                }
            }
        }
        while membership.next_touched().is_some() {}
        let deadline = membership.deadline();
        self.nodes[index].membership = Some(membership);
        if let Some(deadline) = deadline {
            // Delay timers by a random time, because real timers also fire late.
            let uneven = Duration::from_micros((self.random.fraction() * 1_500.0) as u64);
            let at = deadline.max(self.now).plus(uneven);
            let node = &mut self.nodes[index];
            if node.wake_at.is_none_or(|wake_at| wake_at <= self.now || at < wake_at) {
                node.wake_at = Some(at);
                self.schedule(at, GossipWorldEvent::Wake(index));
            }
        }
    }

    fn stall_later(&mut self, index: usize, mean: Duration, busy: Duration) {
        let wait = busy + mean.mul_f64(-(1.0 - self.random.fraction()).ln());
        self.schedule(self.now.plus(wait), GossipWorldEvent::Stall(index));
    }

    fn schedule(&mut self, at: Monotonic, what: GossipWorldEvent) {
        self.sequence += 1;
        self.queue.push(Reverse(ScheduledGossipEvent { at, sequence: self.sequence, what }));
    }
}

impl Ord for ScheduledGossipEvent {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl PartialOrd for ScheduledGossipEvent {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ScheduledGossipEvent {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ScheduledGossipEvent {}
