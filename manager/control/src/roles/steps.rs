//! Decides which nodes should be in the Raft group, and the next step to get there.
//!
//! Pure. Compares the desired and the current role of each node with the members of the Raft group, as the leader sees
//! them. The progress is stored in `Node::role`, in `Node::manager` and in the group itself, so a new leader continues
//! where the previous leader stopped.
//!
//! ```text
//! worker ──Admit──▶ node with a Raft ID ──AddLearner──▶ learner ──AddVoter──▶ voter
//! voter (leader) ──TransferLeadership──▶ voter ──Remove──▶ node outside the group ──Dismiss──▶ worker
//! voter that has lost data ──Admit──▶ node with a new Raft ID; its old member is removed
//! ```
//!
//! There is only one step at a time: a change of the group must be complete before the next change begins.

use std::net::SocketAddr;

use model::object::maintenance::MaintenancePhase;
use model::object::node::ManagerRecord;
use model::object::{FeatureLevel, Node, NodeId, NodeRole};
use store::Tables;

use crate::nodes::NodeReason;

/// Why a member cannot leave the Raft group now.
#[derive(Debug, thiserror::Error)]
enum RemovalRefusal {
    #[error("cannot remove the last manager")]
    LastManager,
    #[error("removing it would lose quorum: only {reachable} of the other {left} managers are reachable")]
    LosesQuorum { reachable: usize, left: usize },
    #[error("no other manager can become the leader")]
    NoSuccessor,
}

/// One member of the Raft group, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    pub raft_id: u64,
    pub node: NodeId,
    pub addr: String,
    pub voter: bool,
    /// The member is alive and can answer the leader.
    pub reachable: bool,
    /// Number of log entries that the member has not acknowledged yet, or `None` if this is unknown.
    pub lag: Option<u64>,
}

/// The members of the Raft group. `me` is the Raft ID of the leader, because only the leader decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMembership {
    pub me: u64,
    pub members: Vec<GroupMember>,
}

/// The next step of a role change. It is carried out by a proposal to the store or by a change of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleStep {
    /// Assign a new Raft ID to the node. Its next certificate will be a manager certificate.
    Admit {
        node: NodeId,
        addr: SocketAddr,
    },
    AddLearner {
        raft_id: u64,
        node: NodeId,
        addr: String,
    },
    AddVoter {
        raft_id: u64,
    },
    /// Update the address of a member of the Raft group that is now reachable at another address.
    UpdateAddress {
        raft_id: u64,
        node: NodeId,
        addr: String,
    },
    /// Transfer the leadership to another member, because the leader itself must leave the group.
    TransferLeadership {
        to: u64,
    },
    Remove {
        raft_id: u64,
    },
    /// Make a node that has left the group a worker again. Its next certificate will be a worker certificate.
    Dismiss {
        node: NodeId,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleDecision {
    pub step: Option<RoleStep>,
    /// Role changes that cannot continue at the moment, with the reasons.
    pub waiting: Vec<NodeReason>,
}

/// Number of missing log entries up to which a learner may become a voter.
const CAUGHT_UP_ENTRIES: u64 = 500;

/// Decides the next step of a promotion or demotion. `address` returns the current address of a node if the node is
/// alive.
pub fn decide_roles(
    snapshot: &Tables,
    group: &RaftMembership,
    address: &dyn Fn(NodeId) -> Option<SocketAddr>,
) -> RoleDecision {
    let mut waiting = Vec::new();
    let step = removal(snapshot, group, &mut waiting).or_else(|| {
        snapshot.nodes.iter().find_map(|node| node_step(node, snapshot.level(), group, address, &mut waiting))
    });
    let step = step.or_else(|| step_down_for_replacement(snapshot, group, &mut waiting));
    RoleDecision { step, waiting }
}

/// Transfers the leadership if the leader's own machine is about to be replaced, because the leader runs the program for this.
fn step_down_for_replacement(
    snapshot: &Tables,
    group: &RaftMembership,
    waiting: &mut Vec<NodeReason>,
) -> Option<RoleStep> {
    let replacement = snapshot.last_replacement()?;
    let leader = group.members.iter().find(|member| member.raft_id == group.me && member.voter)?;
    if !replacement.concerns(leader.node) || replacement.phase != MaintenancePhase::Acting {
        return None;
    }
    remove(leader, group)
        .map_err(|refusal| waiting.push(NodeReason { node: leader.node, text: refusal.to_string() }))
        .ok()
}

/// Returns the next step for removing a member from the Raft group. A member must be removed if its node was demoted or
/// deleted, or has a new Raft ID.
fn removal(snapshot: &Tables, group: &RaftMembership, waiting: &mut Vec<NodeReason>) -> Option<RoleStep> {
    let leaver = |member: &&GroupMember| {
        let node = snapshot.nodes.get(member.node);
        let record = node.and_then(|node| node.manager.as_ref());
        let wanted = node.is_some_and(|node| node.spec.role == NodeRole::Manager);
        !wanted || record.is_none_or(|record| record.raft_id != member.raft_id)
    };
    let mut leavers: Vec<&GroupMember> = group.members.iter().filter(leaver).collect();
    // Remove the leader last. Otherwise, its successor might have to transfer the leadership again.
    leavers.sort_by_key(|member| (member.raft_id == group.me, member.raft_id));
    for member in leavers {
        match remove(member, group) {
            Ok(step) => return Some(step),
            Err(refusal) => waiting.push(NodeReason { node: member.node, text: refusal.to_string() }),
        }
    }
    None
}

fn remove(member: &GroupMember, group: &RaftMembership) -> Result<RoleStep, RemovalRefusal> {
    if !member.voter {
        return Ok(RoleStep::Remove { raft_id: member.raft_id });
    }
    let others = || group.members.iter().filter(|other| other.voter && other.raft_id != member.raft_id);
    let left = others().count();
    let reachable = others().filter(|other| other.reachable).count();
    if left == 0 {
        return Err(RemovalRefusal::LastManager);
    }
    if reachable < left / 2 + 1 {
        return Err(RemovalRefusal::LosesQuorum { reachable, left });
    }
    if member.raft_id != group.me {
        return Ok(RoleStep::Remove { raft_id: member.raft_id });
    }
    others()
        .filter(|other| other.reachable)
        .min_by_key(|other| (other.lag.unwrap_or(u64::MAX), other.raft_id))
        .map(|other| RoleStep::TransferLeadership { to: other.raft_id })
        .ok_or(RemovalRefusal::NoSuccessor)
}

fn node_step(
    node: &Node,
    level: FeatureLevel,
    group: &RaftMembership,
    address: &dyn Fn(NodeId) -> Option<SocketAddr>,
    waiting: &mut Vec<NodeReason>,
) -> Option<RoleStep> {
    let mut wait = |text: &str| {
        waiting.push(NodeReason { node: node.id, text: text.into() });
        None
    };
    let in_group = |raft_id: u64| group.members.iter().find(|member| member.raft_id == raft_id);
    match (node.spec.role, &node.manager) {
        (NodeRole::Worker, None) if node.role == NodeRole::Worker => None,
        (NodeRole::Worker, Some(record)) if in_group(record.raft_id).is_some() => None, // `removal` handles this member
        (NodeRole::Worker, _) => Some(RoleStep::Dismiss { node: node.id }),
        (NodeRole::Manager, None) if node.level_max() < level => {
            wait("cannot promote the node until it supports the feature level of the cluster")
        }
        (NodeRole::Manager, None) => match address(node.id) {
            Some(addr) => Some(RoleStep::Admit { node: node.id, addr }),
            None => wait("cannot promote the node until it is alive"),
        },
        (NodeRole::Manager, Some(record)) if has_lost_data(node, record) => match address(node.id) {
            Some(addr) => Some(RoleStep::Admit { node: node.id, addr }),
            None => wait("it has lost data and cannot join again until it is alive"),
        },
        (NodeRole::Manager, Some(record)) => {
            let here = address(node.id).map(|addr| addr.to_string());
            let addr = here.clone().unwrap_or_else(|| record.addr.clone());
            match in_group(record.raft_id) {
                None if here.is_none() => wait("cannot promote the node until it is alive"),
                None => Some(RoleStep::AddLearner { raft_id: record.raft_id, node: node.id, addr }),
                Some(member) if member.addr != addr || record.addr != addr => {
                    Some(RoleStep::UpdateAddress { raft_id: record.raft_id, node: node.id, addr })
                }
                Some(member) if member.voter => None,
                Some(member)
                    if member.reachable && member.lag.is_some_and(|lag| lag <= CAUGHT_UP_ENTRIES) =>
                {
                    Some(RoleStep::AddVoter { raft_id: member.raft_id })
                }
                Some(_) => wait("its copy of the Raft log is not up to date yet"),
            }
        }
    }
}

/// Returns `true` if the manager on this node has stopped because it lost log entries that it had acknowledged under
/// its current Raft ID.
fn has_lost_data(node: &Node, record: &ManagerRecord) -> bool {
    node.description.as_ref().and_then(|description| description.reverted_raft_id) == Some(record.raft_id)
}

#[cfg(test)]
mod tests;
