//! Starts and stops the control loop together with the leadership.
//!
//! A new leader first applies everything that was committed before its term. Then it accepts sessions, announces its
//! leadership by gossip, and checks every node once.

use std::sync::Arc;

use control::control_loop::ControlSettings;
use control::topic::SessionEvent;
use effects::{EffectHost, EffectRunner};
use gossip::GossipHandle;
use model::identity::NodeIdentity;
use model::limits::CONTROL_RETRY;
use model::wire::join::KnownManager;
use system::shutdown::BackgroundTasks;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};
use transport::Peer;

use super::term::LeaderTerm;
use super::traffic_probes::TrafficProbes;
use crate::contacts::contacts;
use crate::dispatch::Sessions;
use crate::dispatch::follow::wake_sessions;
use crate::dispatch::session::SessionLeadership;
use crate::forward::Forward;

/// The control loop of the leader, with the parts of the manager that it uses.
pub struct ControlLoop {
    pub forward: Forward,
    pub effect_host: Arc<dyn EffectHost>,
    pub gossip: GossipHandle,
    pub identity: watch::Receiver<NodeIdentity>,
    pub sessions: Sessions,
    pub events: mpsc::Receiver<SessionEvent>,
    pub tasks: BackgroundTasks,
}

impl ControlLoop {
    /// Runs the control loop whenever this manager is the leader, until the manager stops.
    pub async fn run(mut self) {
        let tasks = self.tasks.clone();
        let mut leadership = self.forward.raft.watch_leadership();
        self.contact_others().await;
        while !tasks.is_stopping() {
            let now = *leadership.borrow_and_update();
            if now.is_me {
                self.lead(now.term).await;
                self.sessions.set_lead(SessionLeadership::Follower(None));
                let _ = self.gossip.stop_leading().await; // gossip may already have stopped
            }
            let now = *leadership.borrow();
            if now.is_me && !tasks.is_stopping() {
                // The control loop could not start, or a new term has begun. Try again after a pause.
                tokio::time::sleep(CONTROL_RETRY).await;
                continue;
            }
            let leader = now.leader.map(|peer| KnownManager { node: peer.node, addr: peer.addr.to_string() });
            self.sessions.set_lead(SessionLeadership::Follower(leader));
            loop {
                tokio::select! {
                    changed = leadership.changed() => match changed {
                        Ok(()) => break,
                        Err(_) => return, // Raft has stopped
                    },
                    // Sessions can still send events after the leadership has ended. Discard them.
                    event = self.events.recv() => if event.is_none() { return },
                    () = tasks.stopping() => return,
                }
            }
        }
    }

    /// Contacts other nodes by gossip at their last known addresses, because this manager or all managers may have new
    /// addresses.
    ///
    /// The only manager of a cluster contacts no nodes: after a restore, the nodes in its store can still belong to the
    /// earlier cluster.
    async fn contact_others(&self) {
        if self.forward.raft.status().members.len() > 1 {
            let others = contacts(&self.forward.store.snapshot(), self.forward.me);
            let _ = self.gossip.meet(others).await; // gossip may already have stopped
        }
    }

    /// Runs the control loop for one term, until this manager loses the leadership.
    async fn lead(&mut self, term: u64) {
        if let Err(error) = self.forward.catch_up().await {
            // Without a majority, this manager cannot act as the leader. `run` tries again after a pause.
            debug!(term, %error, "control loop not started");
            return;
        }
        if !self.wait_for_cluster(term).await {
            return;
        }
        info!(term, "became leader");
        self.contact_others().await;
        let settings = ControlSettings::new(Peer { node: self.forward.me, addr: self.forward.address });
        let forward = self.forward.clone();
        let sessions = self.sessions.clone();
        let control =
            LeaderTerm::new(term, settings, forward, sessions, Some(self.gossip.clone()), self.tasks.clone());
        let beside = self.tasks.child();
        beside.spawn_until_stopped(wake_sessions(self.forward.store.clone(), self.sessions.clone()));
        self.sessions.set_lead(SessionLeadership::Leader(CancellationToken::new()));
        let _ = self.gossip.announce_leader(term).await; // gossip may already have stopped
        let probes = TrafficProbes::start(
            self.identity.clone(),
            self.gossip.clone(),
            self.sessions.clone(),
            beside.clone(),
        );
        let effects = EffectRunner::new(self.effect_host.clone(), beside.clone(), self.tasks.clone());
        control.with_background_work(probes, effects).run(&mut self.events).await;
        beside.stop().await;
        info!(term, "stopped leading");
    }

    /// Waits until the store contains the cluster object. In a new cluster, this object and the first node are written
    /// shortly after the first leader is elected. Returns `false` if the leadership ends first.
    async fn wait_for_cluster(&self, term: u64) -> bool {
        let mut leadership = self.forward.raft.watch_leadership();
        tokio::select! {
            biased;
            () = self.forward.store.wait_until(|tables| tables.cluster().is_some()) => true,
            _ = leadership.wait_for(|now| !now.is_me || now.term != term) => false,
            () = self.tasks.stopping() => false,
        }
    }
}
