//! Connects the entry addresses of this node with its session and its description.

use std::sync::Arc;

use agent::entry::NodeContact;
use model::member_state::MemberState;
use model::object::NodeId;
use model::object::entry::EntryReport;

use super::RunningNode;

impl RunningNode {
    pub(super) fn start_entry(self: &Arc<Self>) {
        let running = Arc::downgrade(self);
        let report = move |report: EntryReport| {
            let Some(running) = running.upgrade() else { return };
            if running.entry.send_replace(report.clone()) != report {
                running.describe();
            }
        };
        let me = self.node;
        let gossip = self.gossip.clone();
        let contact = move |leader: Option<NodeId>| {
            let is_alive = |node| {
                node == me || gossip.member(node).is_some_and(|member| member.state == MemberState::Alive)
            };
            if leader.is_some_and(is_alive) {
                return NodeContact::Leader;
            }
            let mut others = gossip.members().into_iter().filter(|member| member.id.node != me);
            if others.any(|member| matches!(member.state, MemberState::Alive | MemberState::Suspect)) {
                NodeContact::OtherNodes
            } else {
                NodeContact::Nobody
            }
        };
        let network = self.setup.entry_network.clone();
        self.supervisor.spawn_until_stopped(agent::entry::follow(
            network,
            self.node,
            self.session.clone(),
            contact,
            report,
        ));
    }
}
