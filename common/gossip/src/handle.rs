//! The task that runs `GossipMembership` over a transport, and the handle with which other code uses it.
//!
//! The task processes all waiting datagrams before it runs timers. A response that arrived while this node was stalled
//! is therefore still in time. The loop waits only for input and timers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::object::{LivenessPreset, NodeId};
use model::time::{Clock, Monotonic};
use system::shutdown::BackgroundTasks;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tracing::{debug, info, warn};
use transport::{Datagram, Peer, Transport};

use super::facts::{LeaderHint, RemovedNode};
use super::membership::{GossipCounters, GossipMembership, GossipOptions};
use super::roster::{GossipEvent, GossipNode};

/// Maximum number of membership events that can wait for a slow subscriber. The subscriber loses older events and
/// is notified about the loss.
const GOSSIP_EVENTS_MAX: usize = 1024;
/// Maximum number of commands that can wait for the gossip task.
const GOSSIP_COMMANDS_MAX: usize = 64;
/// Maximum number of datagrams that the gossip task reads before it checks its timers again.
const GOSSIP_DATAGRAMS_PER_TURN_MAX: usize = 1024;
/// How long a leaving node waits until gossip has announced its departure.
const GOSSIP_LEAVE_WAIT: Duration = Duration::from_secs(2);

/// Error for a call after the gossip task has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("gossip has stopped")]
pub struct GossipClosed;

/// Handle to the gossip task of this node. All clones use the same task.
#[derive(Clone)]
pub struct GossipHandle {
    commands: mpsc::Sender<GossipCommand>,
    view: Arc<Mutex<GossipView>>,
    leader: watch::Receiver<Option<LeaderHint>>,
    generation: watch::Receiver<u64>,
    events: broadcast::Sender<GossipEvent>,
    tasks: BackgroundTasks,
}

/// Copy of the gossip task's state, which all `GossipHandle`s read. The task updates this copy after each change.
#[derive(Default)]
struct GossipView {
    members: BTreeMap<NodeId, GossipNode>,
    denied: BTreeSet<NodeId>,
    counters: GossipCounters,
}

enum GossipCommand {
    Meet(Vec<Peer>),
    Lead(u64),
    StopLeading,
    Deny(RemovedNode),
    Change { manager: Option<bool>, addr: Option<SocketAddr> },
    SetPreset(LivenessPreset),
    Leave(oneshot::Sender<()>),
}

/// Result of `GossipSubscription::next`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipUpdate {
    Event(GossipEvent),
    /// The subscriber was too slow and has missed events. It must read the current state from the `GossipHandle` again.
    Missed,
}

/// Receives the gossip events that occur after the call of `GossipHandle::subscribe`. If the subscriber is too slow,
/// events are lost.
pub struct GossipSubscription(broadcast::Receiver<GossipEvent>);

impl GossipSubscription {
    /// Waits for the next event. Returns `None` after all `GossipHandle`s have been dropped. Cancelling the call does
    /// not lose an event.
    pub async fn next(&mut self) -> Option<GossipUpdate> {
        match self.0.recv().await {
            Ok(event) => Some(GossipUpdate::Event(event)),
            Err(broadcast::error::RecvError::Lagged(_)) => Some(GossipUpdate::Missed),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}

impl GossipHandle {
    /// Starts the gossip task, which also stops when `tasks` stops. The caller must have written the generation in
    /// `start.me` to disk.
    pub fn start(
        start: GossipOptions,
        transport: Arc<dyn Transport>,
        datagrams: mpsc::Receiver<Datagram>,
        clock: Arc<dyn Clock>,
        tasks: &BackgroundTasks,
    ) -> GossipHandle {
        let tasks = tasks.child();
        let (commands, command_inbox) = mpsc::channel(GOSSIP_COMMANDS_MAX);
        let (leader_sender, leader) = watch::channel(None);
        let (generation_sender, generation) = watch::channel(start.me.generation);
        let (events, _) = broadcast::channel(GOSSIP_EVENTS_MAX);
        let view = Arc::<Mutex<GossipView>>::default();
        let membership = GossipMembership::new(start, clock.monotonic());
        let driver = GossipTask {
            membership,
            transport,
            clock,
            view: view.clone(),
            leader: leader_sender,
            generation: generation_sender,
            events: events.downgrade(),
            leaving: Vec::new(),
        };
        let token = tasks.token();
        tasks.spawn(async move {
            tokio::select! {
                () = token.cancelled() => {}
                () = driver.run(datagrams, command_inbox) => {}
            }
        });
        GossipHandle { commands, view, leader, generation, events, tasks }
    }

    /// Returns all nodes that gossip knows except this one, ordered by ID. Nodes that failed or left recently are
    /// included.
    pub fn members(&self) -> Vec<GossipNode> {
        self.view().members.values().copied().collect()
    }

    pub fn member(&self, node: NodeId) -> Option<GossipNode> {
        self.view().members.get(&node).copied()
    }

    /// Returns the nodes that were removed from the cluster. This node must reject their connections.
    /// `GossipEvent::Denied` reports each newly removed node.
    pub fn denied(&self) -> BTreeSet<NodeId> {
        self.view().denied.clone()
    }

    pub fn counters(&self) -> GossipCounters {
        self.view().counters
    }

    pub fn subscribe(&self) -> GossipSubscription {
        GossipSubscription(self.events.subscribe())
    }

    /// Returns a receiver with the last known leader.
    pub fn leader(&self) -> watch::Receiver<Option<LeaderHint>> {
        self.leader.clone()
    }

    /// Returns a receiver with the generation of this node. The generation increases when the address or role of the
    /// node changes, and when the node has to rejoin. Each new generation must be written to disk before the next
    /// start.
    pub fn generation(&self) -> watch::Receiver<u64> {
        self.generation.clone()
    }

    /// Contacts the nodes in `peers` that are not active members. If this node is alone, it finds the cluster through
    /// them. Unlike the nodes in `GossipOptions::contacts`, these nodes do not have to be managers.
    pub async fn meet(&self, peers: Vec<Peer>) -> Result<(), GossipClosed> {
        self.send(GossipCommand::Meet(peers)).await
    }

    /// Announces to all nodes that this node is the leader in `term`, until `stop_leading` is called.
    pub async fn announce_leader(&self, term: u64) -> Result<(), GossipClosed> {
        self.send(GossipCommand::Lead(term)).await
    }

    pub async fn stop_leading(&self) -> Result<(), GossipClosed> {
        self.send(GossipCommand::StopLeading).await
    }

    /// Announces to all nodes that a node was removed from the cluster, so that they reject it. Other nodes ignore the
    /// announcement unless this node is a manager.
    pub async fn deny(&self, denied: RemovedNode) -> Result<(), GossipClosed> {
        self.send(GossipCommand::Deny(denied)).await
    }

    pub async fn set_manager(&self, manager: bool) -> Result<(), GossipClosed> {
        self.send(GossipCommand::Change { manager: Some(manager), addr: None }).await
    }

    pub async fn set_addr(&self, addr: SocketAddr) -> Result<(), GossipClosed> {
        self.send(GossipCommand::Change { manager: None, addr: Some(addr) }).await
    }

    /// Changes how fast gossip detects failed nodes.
    pub async fn set_preset(&self, preset: LivenessPreset) -> Result<(), GossipClosed> {
        self.send(GossipCommand::SetPreset(preset)).await
    }

    /// Announces that this node leaves, and waits until the message has been sent, for at most `GOSSIP_LEAVE_WAIT`.
    /// From then on, this node ignores all gossip.
    pub async fn leave(&self) {
        let (done, wait) = oneshot::channel();
        if self.send(GossipCommand::Leave(done)).await.is_ok() {
            let _ = tokio::time::timeout(GOSSIP_LEAVE_WAIT, wait).await;
        }
    }

    /// Stops gossip without an announcement. To the other nodes, this looks like a failure.
    pub async fn stop(&self) {
        self.tasks.stop().await;
    }

    async fn send(&self, command: GossipCommand) -> Result<(), GossipClosed> {
        self.commands.send(command).await.map_err(|_| GossipClosed)
    }

    fn view(&self) -> std::sync::MutexGuard<'_, GossipView> {
        self.view.lock().expect("lock holders do not panic")
    }
}

struct GossipTask {
    membership: GossipMembership,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    view: Arc<Mutex<GossipView>>,
    leader: watch::Sender<Option<LeaderHint>>,
    generation: watch::Sender<u64>,
    /// A weak reference, so that this task does not keep subscriptions open after all `GossipHandle`s have been
    /// dropped.
    events: broadcast::WeakSender<GossipEvent>,
    leaving: Vec<oneshot::Sender<()>>,
}

impl GossipTask {
    async fn run(
        mut self,
        mut datagrams: mpsc::Receiver<Datagram>,
        mut commands: mpsc::Receiver<GossipCommand>,
    ) {
        loop {
            let deadline = self.membership.deadline();
            tokio::select! {
                biased;
                command = commands.recv() => match command {
                    Some(command) => self.command(command),
                    None => break, // all handles have been dropped
                },
                datagram = datagrams.recv() => match datagram {
                    Some(datagram) => self.datagram(&datagram),
                    None => break, // the transport has stopped
                },
                () = self.until(deadline) => {}
            }
            self.read_waiting(&mut datagrams);
            let now = self.clock.monotonic();
            if self.membership.deadline().is_some_and(|deadline| deadline <= now) {
                self.membership.tick(now);
            }
            self.deliver();
        }
    }

    async fn until(&self, deadline: Option<Monotonic>) {
        match deadline {
            Some(deadline) => tokio::time::sleep(deadline.since(self.clock.monotonic())).await,
            None => std::future::pending().await,
        }
    }

    fn read_waiting(&mut self, datagrams: &mut mpsc::Receiver<Datagram>) {
        for _ in 0..GOSSIP_DATAGRAMS_PER_TURN_MAX {
            match datagrams.try_recv() {
                Ok(datagram) => self.datagram(&datagram),
                Err(_) => break,
            }
        }
    }

    fn datagram(&mut self, datagram: &Datagram) {
        let now = self.clock.monotonic();
        self.membership.datagram(now, datagram.from.node, datagram.from.role, &datagram.payload);
    }

    fn command(&mut self, command: GossipCommand) {
        let now = self.clock.monotonic();
        match command {
            GossipCommand::Meet(peers) => self.membership.meet(now, peers),
            GossipCommand::Lead(term) => self.membership.lead(now, term),
            GossipCommand::StopLeading => self.membership.stop_leading(),
            GossipCommand::Deny(denied) => self.membership.deny(now, denied),
            GossipCommand::Change { manager, addr } => {
                let me = *self.membership.me();
                self.membership.change(now, manager.unwrap_or(me.manager), addr.unwrap_or(me.addr));
            }
            GossipCommand::SetPreset(preset) => self.membership.set_preset(preset),
            GossipCommand::Leave(done) => {
                self.membership.leave(now);
                self.leaving.push(done);
            }
        }
    }

    /// Sends the datagrams that `membership` has queued. Publishes its changes to the `GossipHandle`s and subscribers.
    fn deliver(&mut self) {
        while let Some((peer, payload)) = self.membership.next_send() {
            self.transport.datagram(peer, payload);
        }
        {
            let mut view = self.view.lock().expect("lock holders do not panic");
            view.counters = self.membership.counters();
            while let Some(node) = self.membership.next_touched() {
                match self.membership.member(node) {
                    Some(member) => view.members.insert(node, *member),
                    None => view.members.remove(&node),
                };
            }
        }
        while let Some(event) = self.membership.next_event() {
            if let GossipEvent::Denied(_) = event {
                // The view is updated before the event is sent, so that `denied` already contains the removed node when
                // a subscriber receives the event.
                self.view.lock().expect("lock holders do not panic").denied = self.membership.denied();
            }
            self.show(event);
        }
        if self.membership.has_left() {
            for done in self.leaving.drain(..) {
                let _ = done.send(()); // the caller may have stopped waiting
            }
        }
    }

    fn show(&self, event: GossipEvent) {
        match event {
            GossipEvent::Up(member) | GossipEvent::Rejoined(member) => {
                info!(node.id = %member.id.node, node.addr = %member.id.addr, "node became active in gossip");
            }
            GossipEvent::Changed { member, before } => {
                info!(node.id = %member.id.node, node.addr = %member.id.addr, addr_before = %before.addr, manager = member.id.manager, "node identity changed");
            }
            GossipEvent::Suspected(member) => debug!(node.id = %member.id.node, "node suspected by gossip"),
            GossipEvent::Down(member) => {
                warn!(node.id = %member.id.node, node.addr = %member.id.addr, "node marked dead by gossip");
            }
            GossipEvent::Left(member) => info!(node.id = %member.id.node, "node left gossip"),
            GossipEvent::Forgotten(node) => debug!(node.id = %node, "node removed from gossip members"),
            GossipEvent::Denied(denied) => {
                info!(node.id = %denied.node, until = %denied.until, "node denied")
            }
            GossipEvent::LeaderHint(hint) => {
                info!(node.id = %hint.node, term = hint.term, "leader changed");
                self.leader.send_replace(Some(hint));
            }
            GossipEvent::GenerationChanged { generation } => {
                info!(generation, "generation of this node changed");
                self.generation.send_replace(generation);
            }
        }
        if let Some(events) = self.events.upgrade() {
            let _ = events.send(event); // there may be no subscribers
        }
    }
}

#[cfg(test)]
mod tests;
