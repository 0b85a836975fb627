//! State of a running node in the API: for `/info` and for `swarm gossip members`.

use std::sync::Arc;

use api::{HostStatus, LocalState, NodeFailure};
use gossip::GossipNode;
use model::engine_api::system::GossipMember;
use model::member_state::MemberState;
use model::wire::join::KnownManager;
use raft::StopReason;
use transport::Transport;

use super::running::RunningNode;

const UNKNOWN_NODE: &str = "The managers have no record of this node. The cluster may have been restored from a backup \
     that is older than this node. To recover, run `swarm leave --force` on this node and join again.";

pub fn status(running: &Arc<RunningNode>, hostname: String) -> HostStatus {
    let identity = running.identity();
    let file = running.file();
    let own =
        running.manager().map(|_| KnownManager { node: running.node, addr: file.advertise.to_string() });
    let others = file.managers.into_iter().filter(|manager| manager.node != running.node);
    let expired = identity.is_expired(running.setup.clock.now());
    let stopped = running.failure.borrow().clone();
    let rejoins = stopped == Some(StopReason::Reverted) && running.session.borrow().leader.is_some();
    let failure = stopped.filter(|_| !rejoins).map(|reason| reason.to_string()).or_else(|| {
        expired.then(|| {
            format!(
                "This node's certificate expired at {}. The node requests a new one from the managers.",
                identity.not_after
            )
        })
    });
    let failure = failure.or_else(|| running.session.borrow().unknown.then(|| UNKNOWN_NODE.into()));
    HostStatus {
        state: match failure {
            Some(reason) => LocalState::Error(NodeFailure::Other(reason)),
            None if rejoins => LocalState::Pending,
            None => LocalState::Active,
        },
        node: Some(running.node),
        role: Some(identity.role),
        advertise_ip: Some(file.advertise.ip()),
        hostname,
        managers: own.into_iter().chain(others).collect(),
        warnings: warnings(running),
    }
}

fn warnings(running: &RunningNode) -> Vec<String> {
    let reverted = running.manager().map(|manager| manager.reverted()).unwrap_or_default();
    let reverted = reverted.iter().map(|node| {
        format!(
            "The disk of manager {node} was restored from an older copy. The manager joins again as soon as the cluster \
             has a leader. If most managers were restored, run `swarm init --force-new-cluster` on the manager with the \
             newest data."
        )
    });
    let own = running.failure.borrow().clone().filter(|reason| *reason == StopReason::Reverted);
    let own = own.map(|reason| format!("The manager on this node has stopped: {reason}."));
    running.problems().into_iter().map(|problem| problem.text).chain(reverted).chain(own).collect()
}

pub fn gossip(running: &Arc<RunningNode>) -> Vec<GossipMember> {
    let hostname = |member: &GossipNode| {
        let tables = running.manager()?.store().snapshot();
        Some(tables.nodes.get(member.id.node)?.description.as_ref()?.hostname.clone())
    };
    let seen_by = running.node.to_string();
    let file = running.file();
    let me = GossipMember {
        node_id: running.node.to_string(),
        hostname: running.about.borrow().description.hostname.clone(),
        addr: file.advertise.to_string(),
        state: MemberState::Alive,
        generation: file.generation,
        manager: running.manager().is_some(),
        seen_by: seen_by.clone(),
        round_trip_ms: None,
    };
    let others = running.gossip.members();
    let others = others.iter().map(|member| GossipMember {
        node_id: member.id.node.to_string(),
        hostname: hostname(member).unwrap_or_default(),
        addr: member.id.addr.to_string(),
        state: member.state,
        generation: member.id.generation,
        manager: member.id.manager,
        seen_by: seen_by.clone(),
        round_trip_ms: running.transport.round_trip(member.id.node).map(|time| time.as_secs_f64() * 1e3),
    });
    std::iter::once(me).chain(others).collect()
}
