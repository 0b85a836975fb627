//! Checks requests that change nodes or the cluster's settings. Pure. Returns the changes to write, or the reason for a
//! rejection.
//!
//! Not here: the consequences of such a change, such as the promotion of a node or the replacement of its tasks. See
//! `control`.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::cluster::{Authority, EncryptionAtRest};
use model::object::sensitive::Sensitive;
use model::object::{Cluster, ClusterSpec, Node, NodeId, NodeRole, NodeSpec, NodeState, Version};
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::http::error::ApiError;

/// Replaces the spec of a node. Rejects the demotion of a manager if the remaining managers would have no quorum.
///
/// A demotion also writes the cluster object, without changing it. Two concurrent demotions therefore conflict, and the
/// second one is checked again. Otherwise, both could succeed although only one of them leaves a quorum.
pub fn update_node(
    tables: &Tables,
    node: &Node,
    read_at: Version,
    spec: NodeSpec,
    reachable: &BTreeSet<NodeId>,
) -> Result<Vec<ProposedChange>, ApiError> {
    // Managers update the status of a node all the time, which increases its version. The version that the client has
    // read is only outdated if the spec has changed since.
    if read_at <= node.version_before_spec_change || read_at > node.meta.version {
        return Err(ApiError::out_of_sequence());
    }
    let level = tables.level();
    if node.spec.role == NodeRole::Worker && spec.role == NodeRole::Manager && node.level_max() < level {
        return Err(ApiError::precondition(format!(
            "cannot promote node {}: it does not support feature level {level} of the cluster. Install a newer version \
             of swarm on the node",
            node.hostname_or_id()
        )));
    }
    let mut changes = Vec::new();
    if node.spec.role == NodeRole::Manager && spec.role == NodeRole::Worker {
        check_demotion(tables, node, reachable)?;
        changes.extend(
            tables.cluster().map(|cluster| ProposedChange::Cluster(ObjectWrite::update((**cluster).clone()))),
        );
    }
    let mut node = node.clone();
    node.set_spec(spec);
    changes.push(ProposedChange::Node(ObjectWrite::update(node)));
    Ok(changes)
}

/// Returns an error if the demotion of `node` would leave no manager or no quorum.
fn check_demotion(tables: &Tables, node: &Node, reachable: &BTreeSet<NodeId>) -> Result<(), ApiError> {
    let stays = |other: &&Node| other.id != node.id;
    let others: Vec<&Node> = tables.managers().map(|other| &**other).filter(stays).collect();
    if !others.iter().any(|other| other.spec.role == NodeRole::Manager) {
        return Err(ApiError::precondition("attempting to demote the last manager of the swarm"));
    }
    if node.manager.is_none() {
        // Docker rejects this demotion with 404, so a node whose promotion fails can never be demoted. Permit it
        // instead: the node has not joined the Raft group yet, so its demotion cannot affect the quorum.
        return Ok(());
    }
    // Managers whose demotion is already in progress do not count towards the quorum.
    let remaining: Vec<&&Node> = others.iter().filter(|other| other.spec.role == NodeRole::Manager).collect();
    let alive = remaining.iter().filter(|other| reachable.contains(&other.id)).count();
    if alive < quorum(remaining.len()) {
        return Err(ApiError::precondition(
            "can't remove member from the raft: this would result in a loss of quorum",
        ));
    }
    Ok(())
}

/// Returns the number of managers that must be alive in a Raft group with this number of members.
fn quorum(members: usize) -> usize {
    members / 2 + 1
}

/// Removes a node from the cluster. The cluster rejects its connections from now on.
pub fn remove_node(
    tables: &Tables,
    node: &Node,
    force: bool,
    now: Timestamp,
) -> Result<Vec<ProposedChange>, ApiError> {
    let id = node.id;
    if node.manager.is_some() {
        return Err(ApiError::precondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"
        )));
    }
    if !force && node.status.state != NodeState::Down {
        return Err(ApiError::precondition(format!("node {id} is not down and can't be removed")));
    }
    let cluster = tables.cluster().ok_or_else(|| ApiError::internal("the cluster is not initialized yet"))?;
    let mut cluster = Cluster::clone(cluster);
    cluster.deny(node, now);
    Ok(vec![
        ProposedChange::Node(ObjectWrite::Remove { id, read_at: node.meta.version }),
        ProposedChange::Cluster(ObjectWrite::update(cluster)),
    ])
}

/// New tokens, keys and certificate authority that `POST /swarm/update` sets in addition to the spec. `None` keeps the
/// current value. However, the unlock key is always removed if the new spec disables autolock.
#[derive(Default)]
pub struct NewClusterKeys {
    pub worker_token: Option<Sensitive>,
    pub manager_token: Option<Sensitive>,
    /// New certificate authority of the cluster, if the root CA changes.
    pub authority: Option<Authority>,
    /// New key to unlock managers. Required if autolock was disabled and the new spec enables it.
    pub unlock_key: Option<Sensitive>,
}

/// Replaces the cluster's spec, and the tokens and keys in `rotation`.
pub fn update_cluster(
    cluster: &Cluster,
    read_at: Version,
    spec: ClusterSpec,
    rotation: NewClusterKeys,
) -> Result<ProposedChange, ApiError> {
    if cluster.meta.version != read_at {
        return Err(ApiError::out_of_sequence());
    }
    let mut value = Cluster { spec, ..cluster.clone() };
    if let Some(authority) = rotation.authority {
        value.authority = authority;
    }
    let authority = &mut value.authority;
    authority.worker_token = rotation.worker_token.unwrap_or_else(|| authority.worker_token.clone());
    authority.manager_token = rotation.manager_token.unwrap_or_else(|| authority.manager_token.clone());
    update_unlock_key(&mut value.at_rest, value.spec.autolock_managers, rotation.unlock_key);
    Ok(ProposedChange::Cluster(ObjectWrite::Update { value: Arc::new(value), read_at }))
}

/// Sets, replaces or removes the unlock key, and increases its version if it changes. Enabling autolock also renews the
/// data keys of all managers, because older copies of their disks contain the current data keys without protection.
fn update_unlock_key(at_rest: &mut EncryptionAtRest, locks: bool, fresh: Option<Sensitive>) {
    match (locks, fresh) {
        (true, Some(fresh)) => {
            at_rest.unlock_key_version += 1;
            if at_rest.unlock_key.replace(fresh).is_none() {
                at_rest.data_key_version += 1;
            }
        }
        (true, None) => debug_assert!(at_rest.unlock_key.is_some(), "autolock requires an unlock key"),
        (false, _) => {
            if at_rest.unlock_key.take().is_some() {
                at_rest.unlock_key_version += 1;
            }
        }
    }
}

/// Returns the change that makes every manager replace its data key.
pub fn rotate_data_keys(cluster: &Cluster) -> ProposedChange {
    let mut value = cluster.clone();
    value.at_rest.data_key_version += 1;
    ProposedChange::Cluster(ObjectWrite::update(value))
}

/// Returns the warning for a manager that tries to leave without `force`. `view` contains the cluster state and the
/// reachable managers, or is `None` if the manager is not active.
pub fn leave_warning(view: Option<(&Tables, &BTreeSet<NodeId>)>) -> String {
    let mut text =
        String::from("You are attempting to leave the swarm on a node that is participating as a manager. ");
    let Some((tables, reachable)) = view else {
        return text + "Doing so may lose the consensus of your cluster. " + LOST_QUORUM_HINT;
    };
    let members: Vec<NodeId> = tables.managers().map(|node| node.id).collect();
    let alive = members.iter().filter(|id| reachable.contains(*id)).count();
    if members.len() <= 1 {
        return text
            + "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ";
    }
    // A manager that leaves remains a member of the Raft group until it is removed, so the required quorum does not
    // decrease.
    let left = alive.saturating_sub(1);
    if left < quorum(members.len()) {
        text += &format!(
            "Removing this node leaves {left} managers out of {}. Without a Raft quorum your swarm will be inaccessible. ",
            members.len()
        );
    }
    text + LOST_QUORUM_HINT
}

/// End of the warning before a manager leaves. The text is Docker's.
const LOST_QUORUM_HINT: &str = "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.";

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::ClusterId;
    use model::object::cluster::DENIED_AFTER_EXPIRY;
    use model::object::node::{ManagerRecord, NodeStatus};
    use store::{ClusterStore, Proposal};

    const NOW: Timestamp = Timestamp(1_000);

    fn secret(text: &str) -> Sensitive {
        Sensitive::new(text.into())
    }

    fn cluster() -> Cluster {
        Cluster {
            next_raft_id: 9,
            ..Cluster::new(
                ClusterId(1),
                Authority::new(String::new(), secret("key"), secret("worker"), secret("manager")),
            )
        }
    }

    fn node(id: u128, role: NodeRole, member: bool, state: NodeState) -> Node {
        Node {
            id: NodeId(id),
            meta: Default::default(),
            spec: NodeSpec { role, ..NodeSpec::default() },
            version_before_spec_change: Version::default(),
            role,
            description: None,
            status: NodeStatus { state, ..NodeStatus::default() },
            manager: member.then(|| ManagerRecord { raft_id: id as u64, addr: "127.0.0.1:2377".into() }),
        }
    }

    fn store(nodes: Vec<Node>) -> ClusterStore {
        let store = ClusterStore::new();
        let mut changes = vec![ProposedChange::Cluster(ObjectWrite::create(cluster()))];
        changes.extend(nodes.into_iter().map(|node| ProposedChange::Node(ObjectWrite::create(node))));
        store.apply(1, Proposal { id: 1, at: NOW, changes }).expect("an empty store accepts new objects");
        store
    }

    fn manager(id: u128) -> Node {
        node(id, NodeRole::Manager, true, NodeState::Ready)
    }

    fn demotion(nodes: Vec<Node>, reachable: &[u128]) -> Result<usize, String> {
        let tables = store(nodes).snapshot();
        let first = tables.nodes.get(NodeId(1)).expect("node 1").clone();
        let spec = NodeSpec { role: NodeRole::Worker, ..first.spec.clone() };
        let reachable = reachable.iter().map(|id| NodeId(*id)).collect();
        update_node(&tables, &first, first.meta.version, spec, &reachable)
            .map(|changes| changes.len())
            .map_err(|error| error.message)
    }

    #[test]
    fn demotion_must_not_lose_the_quorum() {
        let last = Err("attempting to demote the last manager of the swarm".to_string());
        let quorum =
            Err("can't remove member from the raft: this would result in a loss of quorum".to_string());
        let worker = |id| node(id, NodeRole::Worker, false, NodeState::Ready);
        let leaving = |id| Node { spec: NodeSpec::default(), ..manager(id) };
        let arriving = |id| node(id, NodeRole::Manager, false, NodeState::Ready);
        #[rustfmt::skip]
        let cases = [ // nodes, reachable managers, number of changes for the demotion of node 1
            (vec![manager(1)],                             vec![1],       last.clone()),
            (vec![manager(1), worker(2)],                  vec![1],       last.clone()),
            (vec![manager(1), leaving(2)],                 vec![1, 2],    last.clone()),
            (vec![manager(1), arriving(2)],                vec![1],       last.clone()),
            (vec![manager(1), manager(2)],                 vec![1, 2],    Ok(2)),
            (vec![manager(1), manager(2)],                 vec![1],       quorum.clone()),
            (vec![manager(1), manager(2), manager(3)],     vec![1, 2, 3], Ok(2)),
            (vec![manager(1), manager(2), manager(3)],     vec![2, 3],    Ok(2)),
            (vec![manager(1), manager(2), manager(3)],     vec![1, 2],    quorum),
            (vec![arriving(1), manager(2)],                vec![2],       Ok(2)),
        ];
        for (nodes, alive, expected) in cases {
            let shown = format!("{nodes:?} {alive:?}");
            assert_eq!(demotion(nodes, &alive), expected, "{shown}");
        }
    }

    #[test]
    fn concurrent_demotions_conflict() {
        let store = store(vec![manager(1), manager(2)]);
        let before = store.snapshot();
        let alive = BTreeSet::from([NodeId(1), NodeId(2)]);
        let demote = |tables: &Tables, id| {
            let node = tables.nodes.get(NodeId(id)).expect("a node").clone();
            let spec = NodeSpec { role: NodeRole::Worker, ..node.spec.clone() };
            update_node(tables, &node, node.meta.version, spec, &alive)
        };
        let propose = |index, changes| store.apply(index, Proposal { id: index, at: NOW, changes });
        let (first, second) = (demote(&before, 1).expect("valid"), demote(&before, 2).expect("valid"));
        propose(2, first).expect("no concurrent change");
        propose(3, second).expect_err("the cluster object has changed");
        demote(&store.snapshot(), 2).expect_err("node 2 is the last manager");
    }

    #[test]
    fn removal_requires_a_worker_that_is_down_and_revokes_its_certificate() {
        let is_member = "node 0000000000000000000000001 is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal";
        let not_down = "node 0000000000000000000000001 is not down and can't be removed";
        use NodeState::{Disconnected, Down, Ready, Unknown};
        #[rustfmt::skip]
        let cases = [ // role, member of the Raft group, state, force, expected error
            (NodeRole::Worker,  false, Down,         false, None),
            (NodeRole::Worker,  false, Ready,        false, Some(not_down)),
            (NodeRole::Worker,  false, Unknown,      false, Some(not_down)),
            (NodeRole::Worker,  false, Disconnected, false, Some(not_down)),
            (NodeRole::Worker,  false, Ready,        true,  None),
            (NodeRole::Manager, true,  Down,         false, Some(is_member)),
            (NodeRole::Manager, true,  Down,         true,  Some(is_member)),
            (NodeRole::Worker,  true,  Down,         true,  Some(is_member)),
            (NodeRole::Manager, false, Down,         false, None),
        ];
        for (role, member, state, force, refusal) in cases {
            let tables = store(vec![node(1, role, member, state)]).snapshot();
            let node = tables.nodes.get(NodeId(1)).expect("node 1");
            let removal = remove_node(&tables, node, force, NOW).map_err(|error| error.message);
            assert_eq!(removal.as_ref().err().map(String::as_str), refusal, "{role} {state} {force}");
            if let Ok(changes) = removal {
                let [
                    ProposedChange::Node(ObjectWrite::Remove { .. }),
                    ProposedChange::Cluster(ObjectWrite::Update { value, .. }),
                ] = changes.as_slice()
                else {
                    panic!("{changes:?}")
                };
                let expiry = ClusterSpec::default().node_certificate_expiry;
                assert_eq!(value.denied[&NodeId(1)], NOW.plus(expiry).plus(DENIED_AFTER_EXPIRY));
            }
        }
    }

    #[test]
    fn expired_entries_of_removed_nodes_are_deleted() {
        let store = store(vec![node(1, NodeRole::Worker, false, NodeState::Down)]);
        let mut value = Cluster::clone(store.snapshot().cluster().expect("a cluster"));
        value.denied = [(NodeId(7), NOW), (NodeId(8), Timestamp(NOW.0 + 1))].into();
        let changes = vec![ProposedChange::Cluster(ObjectWrite::update(value))];
        store.apply(2, Proposal { id: 2, at: NOW, changes }).expect("no concurrent change");
        let tables = store.snapshot();
        let node = tables.nodes.get(NodeId(1)).expect("node 1");
        let changes = remove_node(&tables, node, false, NOW).expect("the node is down");
        let ProposedChange::Cluster(ObjectWrite::Update { value, .. }) = &changes[1] else {
            panic!("{changes:?}")
        };
        let denied: Vec<u128> = value.denied.keys().map(|id| id.0).collect();
        assert_eq!(denied, [1, 8]);
    }

    #[test]
    fn leave_warning_explains_the_consequences() {
        let first = "You are attempting to leave the swarm on a node that is participating as a manager. ";
        let text = |managers: u128, alive: &[u128]| {
            let tables = store((1..=managers).map(manager).collect()).snapshot();
            let alive = alive.iter().map(|id| NodeId(*id)).collect();
            leave_warning(Some((&tables, &alive))).strip_prefix(first).expect("Docker's text").to_string()
        };
        let last = "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ";
        let leaves = |left, of| {
            format!(
                "Removing this node leaves {left} managers out of {of}. Without a Raft quorum your swarm will be inaccessible. {LOST_QUORUM_HINT}"
            )
        };
        assert_eq!(text(1, &[1]), last);
        assert_eq!(text(2, &[1, 2]), leaves(1, 2));
        assert_eq!(text(3, &[1, 2, 3]), LOST_QUORUM_HINT);
        assert_eq!(text(3, &[1, 2]), leaves(1, 3));
        assert_eq!(
            leave_warning(None),
            format!("{first}Doing so may lose the consensus of your cluster. {LOST_QUORUM_HINT}")
        );
    }

    #[test]
    fn unlock_key_follows_autolock_and_each_change_has_a_version() {
        let mut cluster = cluster();
        #[rustfmt::skip]
        let steps = [ // autolock, new key in the request, expected key, its version, version of the data keys
            (false, None,      None,      0, 0),
            (true,  Some("a"), Some("a"), 1, 1),
            (true,  None,      Some("a"), 1, 1),
            (true,  Some("b"), Some("b"), 2, 1),
            (false, None,      None,      3, 1),
            (false, None,      None,      3, 1),
            (true,  Some("c"), Some("c"), 4, 2),
        ];
        for (locks, fresh, key, version, data_keys) in steps {
            let spec = ClusterSpec { autolock_managers: locks, ..ClusterSpec::default() };
            let rotation = NewClusterKeys { unlock_key: fresh.map(secret), ..NewClusterKeys::default() };
            let change = update_cluster(&cluster, Version(0), spec, rotation).expect("same version");
            let ProposedChange::Cluster(ObjectWrite::Update { value, .. }) = change else {
                panic!("{change:?}")
            };
            let at_rest = &value.at_rest;
            assert_eq!(at_rest.unlock_key.as_ref().map(Sensitive::reveal), key);
            assert_eq!((at_rest.unlock_key_version, at_rest.data_key_version), (version, data_keys));
            cluster = Arc::unwrap_or_clone(value);
        }
    }

    #[test]
    fn only_requested_tokens_are_replaced() {
        let rotation = NewClusterKeys { worker_token: Some(secret("new")), ..NewClusterKeys::default() };
        let change =
            update_cluster(&cluster(), Version(0), ClusterSpec::default(), rotation).expect("same version");
        let ProposedChange::Cluster(ObjectWrite::Update { value, read_at: Version(0) }) = change else {
            panic!("{change:?}")
        };
        let tokens = [&value.authority.worker_token, &value.authority.manager_token].map(Sensitive::reveal);
        assert_eq!(tokens, ["new", "manager"]);
        let stale = update_cluster(&cluster(), Version(3), ClusterSpec::default(), NewClusterKeys::default());
        assert_eq!(stale, Err(ApiError::out_of_sequence()));
    }
}
