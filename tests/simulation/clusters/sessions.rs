//! Both ends of the sessions: opens and breaks them, and transfers reports and assignments over the links.

use std::collections::BTreeMap;
use std::time::Duration;

use control::topic::{ControlEvent, SessionEvent, SessionId};
use model::limits::RESYNC_PAUSE;
use model::object::NodeId;
use server::dispatch::{affected, mesh};

use super::cluster::{SimulatedCluster, description};
use super::link::{MessageToLeader, MessageToNode, SimulatedClusterSession};
use crate::world::RandomChoices;
use crate::world::fixtures::LEADER;

impl SimulatedCluster {
    /// Breaks the session of a node. Some of the pending messages still arrive.
    pub fn break_link(&mut self, node: NodeId) {
        let pause = Duration::from_millis(100 + self.world.random.below(900) as u64);
        let link = self.links.get_mut(&node).expect("every node has a link");
        let session = link.session.as_ref().map(|session| session.number);
        let (up, down) = link.close(self.world.elapsed(), pause, &mut self.world.random);
        for message in up {
            self.handle_node_message(node, session.unwrap_or_default(), message);
        }
        if session.is_some() {
            self.world.notify(ControlEvent::Session(SessionEvent::Closed(node)));
        }
        for message in down {
            self.deliver(node, message);
        }
    }

    pub(super) fn connect(&mut self, node: NodeId) {
        let leads = self.world.leader().is_some();
        let is_up = self.machines[&node].is_up();
        let link = self.links.get_mut(&node).expect("every node has a link");
        let may = leads && is_up && !link.is_cut;
        if link.session.is_some() && !may {
            return self.break_link(node);
        }
        if may && link.session.is_none() && self.world.elapsed() >= link.retry_at {
            self.sessions += 1;
            link.open(self.sessions);
            self.machines[&node].with_agent(|agent| agent.session_opened());
            self.note(format_args!("node {} opened a session", node.0));
            self.world.open_session(LEADER, node, description(node));
        }
        let link = self.links.get_mut(&node).expect("every node has a link");
        if may && link.session.is_some() {
            link.heard_at = Some(self.world.elapsed());
        }
    }

    /// Sends the reports of a node's agent, and delivers messages that have arrived at the leader.
    pub(super) fn receive_from_node(&mut self, node: NodeId) {
        let link = self.links.get_mut(&node).expect("every node has a link");
        let Some(session) = &mut link.session else { return };
        let machine = &self.machines[&node];
        if let Some((number, reports)) = machine.with_agent(|agent| agent.take_reports()).flatten() {
            session.up.send(
                self.world.elapsed(),
                MessageToLeader::Reports { number, reports },
                &mut self.world.random,
                self.doubled,
            );
        }
        if session.is_lost && self.world.elapsed() >= session.may_ask_at {
            session.is_lost = false;
            session.may_ask_at = self.world.elapsed() + RESYNC_PAUSE;
            session.up.send(self.world.elapsed(), MessageToLeader::Resync, &mut self.world.random, 0);
        }
        let number = session.number;
        let mut arrived = Vec::new();
        while let Some(message) = session.up.arrived(self.world.elapsed()) {
            arrived.push(message);
        }
        for message in arrived {
            self.handle_node_message(node, number, message);
        }
    }

    fn handle_node_message(&mut self, node: NodeId, session: u64, message: MessageToLeader) {
        let text = match &message {
            MessageToLeader::Reports { number, reports } => {
                let states: Vec<String> =
                    reports.iter().map(|report| format!("{} {}", report.task, report.status.state)).collect();
                format!("node {} reports {number}: {}", node.0, states.join(", "))
            }
            MessageToLeader::Resync => format!("node {} requests all assignments", node.0),
        };
        self.note(text);
        match (message, self.world.leader()) {
            (MessageToLeader::Reports { number, reports }, Some(_)) => {
                let ended = reports.iter().filter(|report| report.status.state.is_final());
                self.rules.ended.extend(ended.map(|report| report.task));
                let from = SessionId { node, session };
                self.reports.insert((from, number), reports.clone());
                self.world.notify(ControlEvent::Session(SessionEvent::Reports { from, number, reports }));
            }
            (MessageToLeader::Resync, Some(_)) => {
                if let Some(open) = self.links.get_mut(&node).and_then(|link| link.session.as_mut()) {
                    open.resync = true;
                }
            }
            (_, None) => {}
        }
    }

    /// Marks the sessions whose assignments may have changed, like `manager::dispatch::follow`.
    pub(super) fn follow(&mut self) {
        let tables = self.world.store.snapshot();
        let (changes, version) = match self.world.store.feed().changes_after(self.followed) {
            Ok(fed) => fed,
            Err(error) => {
                self.broken.get_or_insert(error.to_string());
                return;
            }
        };
        self.followed = version;
        let mut sessions: BTreeMap<NodeId, &mut SimulatedClusterSession> =
            self.links.iter_mut().filter_map(|(node, link)| Some((*node, link.session.as_mut()?))).collect();
        let mut mesh = mesh::DirtyMesh::default();
        for change in &changes {
            affected::mark_mesh_change(&mut mesh, &tables, change);
            affected::for_each_affected_node(&tables, change, |node, part| match node {
                None => sessions.values_mut().for_each(|session| session.look.mark(part)),
                Some(node) => {
                    if let Some(session) = sessions.get_mut(&node) {
                        session.look.mark(part);
                    }
                }
            });
        }
        sessions.values_mut().for_each(|session| session.look.mesh.add(&mesh));
    }

    /// Sends the changed assignments to a node, and delivers messages that have arrived at the node.
    pub(super) fn send_to_node(&mut self, node: NodeId) {
        let link = self.links.get_mut(&node).expect("every node has a link");
        let Some(session) = &mut link.session else { return };
        let tables = self.world.store.snapshot();
        let look = std::mem::take(&mut session.look);
        let updates = if std::mem::take(&mut session.resync) {
            session.sent.resync(&tables, node)
        } else {
            session.sent.update_of(&tables, node, &look)
        };
        for update in updates {
            session.down.send(
                self.world.elapsed(),
                MessageToNode::Assignments(Box::new(update)),
                &mut self.world.random,
                self.doubled,
            );
        }
        let mut arrived = Vec::new();
        while let Some(message) = session.down.arrived(self.world.elapsed()) {
            arrived.push(message);
        }
        for message in arrived {
            self.deliver(node, message);
        }
    }

    fn deliver(&mut self, node: NodeId, message: MessageToNode) {
        let machine = &self.machines[&node];
        match message {
            MessageToNode::Reported(number) => {
                machine.with_agent(|agent| agent.acknowledge_reports(number));
            }
            MessageToNode::Assignments(update) => {
                let gap = machine.with_agent(|agent| agent.update(*update).err()).flatten();
                if let Some(gap) = gap {
                    if let Some(session) = self.links.get_mut(&node).and_then(|link| link.session.as_mut()) {
                        session.is_lost = true;
                    }
                    self.note(format_args!("node {} cannot apply an update: {gap}", node.0));
                }
            }
        }
    }
}
