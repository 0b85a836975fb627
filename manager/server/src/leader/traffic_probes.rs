//! Checks whether the traffic process of a node still responds, while gossip doubts the node's daemon.
//!
//! The checks begin with the first suspicion, so that their result is known when gossip declares the node dead. The loss
//! of a machine is therefore noticed as fast as without them.

use std::collections::BTreeMap;
use std::time::Duration;

use control::topic::ControlEvent;
use gossip::{GossipEvent, GossipHandle, GossipUpdate};
use model::identity::{NodeIdentity, TrafficIdentity};
use model::limits::DAEMONLESS_NODE_WAIT;
use model::member_state::MemberState;
use model::object::NodeId;
use system::shutdown::BackgroundTasks;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use transport::traffic_tls::{LinkPurpose, TrafficTls};

use crate::dispatch::Sessions;

/// Pause between two checks of a node.
const PROBE_PAUSE: Duration = Duration::from_millis(400);
/// Time in which a traffic process must respond.
const PROBE_WAIT: Duration = Duration::from_secs(3);
/// Maximum number of results that wait for the control loop. Further checks wait.
const RESULTS_MAX: usize = 64;

pub struct TrafficProbes {
    identity: watch::Receiver<NodeIdentity>,
    /// Created for the first check, and again after this manager has received a new certificate.
    tls: Option<TrafficTls>,
    gossip: GossipHandle,
    sessions: Sessions,
    running: BTreeMap<NodeId, JoinHandle<()>>,
    results: (mpsc::Sender<ControlEvent>, mpsc::Receiver<ControlEvent>),
    tasks: BackgroundTasks,
}

impl TrafficProbes {
    /// Begins to check all nodes that gossip already doubts. The checks end when `tasks` are stopped.
    pub fn start(
        identity: watch::Receiver<NodeIdentity>,
        gossip: GossipHandle,
        sessions: Sessions,
        tasks: BackgroundTasks,
    ) -> Self {
        let running = BTreeMap::new();
        let results = mpsc::channel(RESULTS_MAX);
        let mut probes = Self { identity, tls: None, gossip, sessions, running, results, tasks };
        probes.handle(&GossipUpdate::Missed);
        probes
    }

    pub fn handle(&mut self, update: &GossipUpdate) {
        let members = match update {
            GossipUpdate::Event(
                GossipEvent::Suspected(node) | GossipEvent::Down(node) | GossipEvent::Left(node),
            ) => {
                vec![*node]
            }
            GossipUpdate::Event(_) => return,
            GossipUpdate::Missed => self.gossip.members(),
        };
        self.running.retain(|_, probe| !probe.is_finished());
        members
            .iter()
            .filter(|node| node.state != MemberState::Alive)
            .for_each(|node| self.begin(node.id.node));
    }

    /// Waits until the result for a node changes. Cancel safe.
    pub async fn next_result(&mut self) -> ControlEvent {
        self.results.1.recv().await.expect("`self` has a sender")
    }

    fn begin(&mut self, node: NodeId) {
        if self.tls.is_none() || self.identity.has_changed().unwrap_or_default() {
            let identity = TrafficIdentity::issue(&self.identity.borrow_and_update());
            self.tls = identity.ok().and_then(|identity| TrafficTls::new(&identity).ok());
        }
        let Some(tls) = self.tls.clone().filter(|_| !self.running.contains_key(&node)) else { return };
        let gossip = self.gossip.clone();
        let sessions = self.sessions.clone();
        let results = self.results.0.clone();
        let probe = self.tasks.spawn_until_stopped(async move {
            let until = Instant::now() + DAEMONLESS_NODE_WAIT + PROBE_WAIT;
            let mut has_responded = false;
            // A daemon that has started again needs some time for its session, so the checks continue until then.
            let is_back = |state| state == MemberState::Alive && sessions.activity(node).is_some();
            while let Some(member) =
                gossip.member(node).filter(|member| !is_back(member.state) && Instant::now() < until)
            {
                let probe = timeout(PROBE_WAIT, tls.connect(member.id.peer(), LinkPurpose::Probe));
                let responds = matches!(probe.await, Ok(Ok(_)));
                if std::mem::replace(&mut has_responded, responds) != responds {
                    let _ = results.send(ControlEvent::Traffic { node, responds }).await; // the term may have ended
                }
                sleep(PROBE_PAUSE).await;
            }
            if has_responded {
                let _ = results.send(ControlEvent::Traffic { node, responds: false }).await;
            }
        });
        self.running.insert(node, probe);
    }
}
