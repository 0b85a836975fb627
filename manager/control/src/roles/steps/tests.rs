//! Tests of `roles`: examples of single steps, and random role changes that must never lose quorum.

use model::object::node::ManagerRecord;
use model::object::{NodeAvailability, NodeDescription};
use proptest::prelude::*;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

use super::*;

fn addr(node: u128) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node as u8], 2377))
}

fn node(id: u128, wanted: NodeRole, raft_id: Option<u64>) -> Node {
    let mut node = Node::new(NodeId(id), wanted, NodeAvailability::Active);
    node.role = if raft_id.is_some() { NodeRole::Manager } else { NodeRole::Worker };
    node.manager = raft_id.map(|raft_id| ManagerRecord { raft_id, addr: addr(id).to_string() });
    node
}

fn member(id: u128, raft_id: u64, voter: bool) -> GroupMember {
    let addr = addr(id).to_string();
    GroupMember { raft_id, node: NodeId(id), addr, voter, reachable: true, lag: Some(0) }
}

fn tables(nodes: Vec<Node>) -> Tables {
    let store = ClusterStore::new();
    let changes = nodes.into_iter().map(|node| ProposedChange::Node(ObjectWrite::create(node))).collect();
    store.apply(1, Proposal { id: 1, at: Default::default(), changes }).unwrap();
    store.snapshot()
}

fn step(nodes: Vec<Node>, members: Vec<GroupMember>) -> Option<RoleStep> {
    decide_roles(&tables(nodes), &RaftMembership { me: 1, members }, &|node| Some(addr(node.0))).step
}

#[test]
fn promotion_goes_step_by_step() {
    use NodeRole::*;
    let leader = || node(1, Manager, Some(1));
    assert_eq!(step(vec![leader(), node(2, Worker, None)], vec![member(1, 1, true)]), None);
    assert_eq!(
        step(vec![leader(), node(2, Manager, None)], vec![member(1, 1, true)]),
        Some(RoleStep::Admit { node: NodeId(2), addr: addr(2) })
    );
    assert_eq!(
        step(vec![leader(), node(2, Manager, Some(7))], vec![member(1, 1, true)]),
        Some(RoleStep::AddLearner { raft_id: 7, node: NodeId(2), addr: addr(2).to_string() })
    );
    assert_eq!(
        step(vec![leader(), node(2, Manager, Some(7))], vec![member(1, 1, true), member(2, 7, false)]),
        Some(RoleStep::AddVoter { raft_id: 7 })
    );
    let mut behind = member(2, 7, false);
    behind.lag = Some(CAUGHT_UP_ENTRIES + 1);
    assert_eq!(step(vec![leader(), node(2, Manager, Some(7))], vec![member(1, 1, true), behind]), None);
    assert_eq!(
        step(vec![leader(), node(2, Manager, Some(7))], vec![member(1, 1, true), member(2, 7, true)]),
        None
    );
}

#[test]
fn demotion_never_loses_quorum() {
    use NodeRole::*;
    let three = || vec![member(1, 1, true), member(2, 2, true), member(3, 3, true)];
    let nodes = |wanted: [NodeRole; 3]| {
        (1..=3).zip(wanted).map(|(id, role)| node(id, role, Some(id as u64))).collect::<Vec<_>>()
    };
    assert_eq!(step(nodes([Manager, Worker, Manager]), three()), Some(RoleStep::Remove { raft_id: 2 }));
    // The leader first transfers its leadership to the member with the fewest missing log entries.
    let mut uneven = three();
    uneven[1].lag = Some(5);
    assert_eq!(step(nodes([Worker, Manager, Manager]), uneven), Some(RoleStep::TransferLeadership { to: 3 }));
    // If one of the two remaining members is unreachable, removing the third member would lose quorum.
    let mut cut = three();
    cut[2].reachable = false;
    assert_eq!(step(nodes([Manager, Worker, Manager]), cut.clone()), None);
    // Removing the unreachable member itself is allowed and improves the situation.
    assert_eq!(step(nodes([Manager, Manager, Worker]), cut), Some(RoleStep::Remove { raft_id: 3 }));
    // A node that is no longer in the group becomes a worker.
    assert_eq!(
        step(nodes([Manager, Worker, Manager]), vec![member(1, 1, true), member(3, 3, true)]),
        Some(RoleStep::Dismiss { node: NodeId(2) })
    );
    // The last manager is never removed.
    assert_eq!(step(vec![node(1, Worker, Some(1))], vec![member(1, 1, true)]), None);
}

#[test]
fn outdated_members_are_removed_and_moved_members_get_new_addresses() {
    use NodeRole::*;
    let nodes = || vec![node(1, Manager, Some(1)), node(2, Manager, Some(9))];
    let group = vec![member(1, 1, true), member(2, 2, true)];
    assert_eq!(step(nodes(), group), Some(RoleStep::Remove { raft_id: 2 }));
    let mut moved = member(2, 9, true);
    moved.addr = "10.0.0.77:2377".into();
    assert_eq!(
        step(nodes(), vec![member(1, 1, true), moved]),
        Some(RoleStep::UpdateAddress { raft_id: 9, node: NodeId(2), addr: addr(2).to_string() })
    );
    // The node of member 3 was deleted from the store.
    let gone = vec![member(1, 1, true), member(3, 3, true), member(2, 9, true)];
    assert_eq!(step(nodes(), gone), Some(RoleStep::Remove { raft_id: 3 }));
}

#[test]
fn a_manager_that_has_lost_data_joins_again_as_a_new_member() {
    use NodeRole::*;
    let reverted = |raft_id| {
        let mut reverted = node(3, Manager, Some(raft_id));
        let description = NodeDescription { reverted_raft_id: Some(3), ..NodeDescription::default() };
        reverted.description = Some(description);
        reverted
    };
    let nodes = |raft_id| vec![node(1, Manager, Some(1)), node(2, Manager, Some(2)), reverted(raft_id)];
    let three = || vec![member(1, 1, true), member(2, 2, true), member(3, 3, true)];
    assert_eq!(step(nodes(3), three()), Some(RoleStep::Admit { node: NodeId(3), addr: addr(3) }));
    // The node starts without data under its new Raft ID. Until it sends a new description, the old one must not count.
    assert_eq!(step(nodes(4), three()), Some(RoleStep::Remove { raft_id: 3 }));
    let added = RoleStep::AddLearner { raft_id: 4, node: NodeId(3), addr: addr(3).to_string() };
    assert_eq!(step(nodes(4), vec![member(1, 1, true), member(2, 2, true)]), Some(added));
}

proptest! {
    /// For any reachable Raft group and any desired roles, the steps reach these roles. The group always has a voter,
    /// and no Raft ID is assigned twice.
    #[test]
    fn wishes_come_true_without_losing_quorum(
        wanted in prop::collection::vec(any::<bool>(), 1..7),
        members in 1usize..7,
        leader in 0usize..7,
    ) {
        let count = wanted.len();
        let members = members.min(count);
        prop_assume!(wanted.iter().any(|manager| *manager));
        let mut nodes: Vec<Node> = wanted.iter().enumerate().map(|(index, manager)| {
            let id = index as u128 + 1;
            let role = if *manager { NodeRole::Manager } else { NodeRole::Worker };
            node(id, role, (index < members).then_some(id as u64))
        }).collect();
        let mut group = RaftMembership {
            me: (leader % members) as u64 + 1,
            members: (1..=members as u128).map(|id| member(id, id as u64, true)).collect(),
        };
        let mut next_raft_id = count as u64 + 1;
        for _ in 0..count * 6 {
            let decision = decide_roles(&tables(nodes.clone()), &group, &|node| Some(addr(node.0)));
            let Some(step) = decision.step else { break };
            match step {
                RoleStep::Admit { node, addr } => {
                    let node = &mut nodes[node.0 as usize - 1];
                    node.role = NodeRole::Manager;
                    node.manager = Some(ManagerRecord { raft_id: next_raft_id, addr: addr.to_string() });
                    next_raft_id += 1;
                }
                RoleStep::AddLearner { raft_id, node, .. } => {
                    prop_assert!(group.members.iter().all(|member| member.raft_id != raft_id));
                    group.members.push(member(node.0, raft_id, false));
                }
                RoleStep::AddVoter { raft_id } => {
                    group.members.iter_mut().find(|member| member.raft_id == raft_id).unwrap().voter = true;
                }
                RoleStep::UpdateAddress { .. } => prop_assert!(false, "no address has changed"),
                RoleStep::TransferLeadership { to } => {
                    prop_assert!(group.members.iter().any(|member| member.raft_id == to && member.voter));
                    group.me = to;
                }
                RoleStep::Remove { raft_id } => {
                    prop_assert_ne!(raft_id, group.me, "the leader must transfer its leadership first");
                    group.members.retain(|member| member.raft_id != raft_id);
                }
                RoleStep::Dismiss { node } => {
                    let node = &mut nodes[node.0 as usize - 1];
                    node.role = NodeRole::Worker;
                    node.manager = None;
                }
            }
            prop_assert!(group.members.iter().any(|member| member.voter));
        }
        for (node, manager) in nodes.iter().zip(wanted) {
            let voter = group.members.iter().any(|member| member.node == node.id && member.voter);
            prop_assert_eq!(voter, manager, "node {}", node.id.0);
            prop_assert_eq!(node.role == NodeRole::Manager, manager);
        }
    }
}
