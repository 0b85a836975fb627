//! The leader of a whole cluster: its observations, its acknowledgements of reports, and its loss.

use std::time::Duration;

use control::nodes::liveness::SessionActivity;
use control::topic::ControlReason;
use model::object::NodeId;

use super::cluster::SimulatedCluster;
use super::link::MessageToNode;
use crate::invariants::acknowledged_is_stored;
use crate::world::fixtures::{LEADER, gossip_node, peer};
use crate::world::{DecidedProposal, LeaderObservations, Simulation, World};

impl SimulatedCluster {
    /// Kills the leader, and elects the next leader after `gap`.
    pub fn lose_leader(&mut self, gap: Duration) {
        if self.world.leader().is_none() {
            return;
        }
        self.note("leader lost");
        self.kill_leader(LEADER);
        self.reports.clear();
        self.next_leader_at = self.world.elapsed() + gap;
        let nodes: Vec<NodeId> = self.links.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.break_link(node));
    }

    fn acknowledge(&mut self) {
        for (to, number) in self.world.control_mut().take_written_reports() {
            let reports = self.reports.remove(&(to, number)).unwrap_or_default();
            if let Err(error) = acknowledged_is_stored::check(&self.world.store.snapshot(), to.node, &reports)
            {
                self.broken.get_or_insert(error);
            }
            let session = self.links.get_mut(&to.node).and_then(|link| link.session.as_mut());
            if let Some(session) = session.filter(|session| session.number == to.session) {
                session.down.send(
                    self.world.elapsed(),
                    MessageToNode::Reported(number),
                    &mut self.world.random,
                    self.doubled,
                );
            }
        }
    }
}

impl Simulation for SimulatedCluster {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn decide(&mut self, leader: NodeId) -> bool {
        self.acknowledge();
        let now = self.world.now();
        let observed = LeaderObservations {
            // A session breaks as soon as its node fails, so an open session needs no probes.
            session: &|node| self.links[&node].session.as_ref().map(|_| SessionActivity::active_at(now)),
            gossip: &|node| Some(gossip_node(peer(node), false, !self.links[&node].is_down)),
            ..Default::default()
        };
        let Some(decision) = self.world.decide(leader, observed) else { return false };
        for reason in decision.reasons {
            if let ControlReason::Service(why) = reason {
                self.note(format_args!("reason: {why}"));
            }
        }
        true
    }

    fn write_proposal(&mut self, proposal: DecidedProposal) -> bool {
        self.write_decided(&proposal.decided_on, proposal.changes)
    }
}
