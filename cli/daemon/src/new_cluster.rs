//! Creates a cluster: a new one, or one that continues with the data of a single manager.

use std::sync::Arc;

use anyhow::Context;
use api::{ClusterControl, InitOptions};
use control::services::unconfirm_copies;
use model::identity::{JoinToken, NodeIdentity, NodeKey, RootAuthority, UnlockKey};
use model::object::cluster::{Authority, EncryptionAtRest};
use model::object::node::{IssuedNodeCertificate, ManagerRecord};
use model::object::{Cluster, ClusterId, Node, NodeId, NodeRole, NodeSpec};
use model::random::{Random, SystemRandom};
use model::time::Timestamp;
use model::wire::session::GoodbyeReason;
use store::{ObjectWrite, Proposal, ProposedChange, Tables};
use transport::identity_file::{IdentityLock, StoredIdentity};

use super::running::{NodeSetup, RunningNode};
use super::state::NodeFile;

/// Raft ID of the first manager of a cluster.
pub const FIRST_RAFT_ID: u64 = 1;

/// Identity of the first manager, and the initial objects of a new cluster.
pub struct NewCluster {
    pub stored: StoredIdentity,
    pub cluster: Cluster,
    pub node: Node,
}

/// Creates the root CA, the certificate of the first manager, and the cluster and node objects. Writes nothing to disk.
pub fn create(init: &InitOptions, now: Timestamp) -> anyhow::Result<NewCluster> {
    let random = &mut SystemRandom;
    let node = NodeId::generate(random);
    let cluster = ClusterId::generate(random);
    let root = RootAuthority::generate(now).context("cannot create the root certificate")?;
    let key = NodeKey::generate()?;
    let csr = key.signing_request()?;
    let expiry = init.spec.node_certificate_expiry;
    let certificate = root
        .sign(&csr, node, cluster, NodeRole::Manager, expiry, now)
        .context("cannot sign the first certificate")?;
    let identity = NodeIdentity::new(&certificate, key, root.certificate_pem())?;
    let authority = Authority::new(
        root.certificate_pem().into(),
        root.key_pem(),
        JoinToken::generate(root.certificate_pem(), random).to_secret(),
        JoinToken::generate(root.certificate_pem(), random).to_secret(),
    );
    let lock = IdentityLock {
        key: init.spec.autolock_managers.then(|| UnlockKey::generate(random)),
        version: u64::from(init.spec.autolock_managers),
    };
    let at_rest = EncryptionAtRest {
        unlock_key: lock.key.as_ref().map(UnlockKey::to_text),
        unlock_key_version: lock.version,
        data_key_version: 0,
    };
    let cluster = Cluster {
        spec: init.spec.clone(),
        level: model::program::level_max(),
        next_raft_id: FIRST_RAFT_ID + 1,
        address_pools: init.address_pools.clone(),
        subnet_size: init.subnet_size,
        data_path_port: init.data_path_port,
        at_rest,
        ..Cluster::new(cluster, authority)
    };
    let mut node = Node::new(node, NodeRole::Manager, init.availability);
    node.status.issued = Some(IssuedNodeCertificate {
        public_key: identity.key().public_key().to_vec(),
        issued_at: now,
        until: identity.not_after,
    });
    // `stored` contains the unlock key, so that the identity file is encrypted from the first write if the cluster
    // locks its managers.
    let stored = StoredIdentity { lock, ..StoredIdentity::without_data_keys(identity) };
    Ok(NewCluster { stored, cluster, node })
}

/// Makes this node the only manager of its cluster, and keeps all data of the cluster. The other managers become
/// workers in the store. A former manager that returns continues as a worker, and can be promoted again.
pub async fn rebuild(
    setup: &NodeSetup,
    mut file: NodeFile,
    stored: StoredIdentity,
) -> anyhow::Result<Arc<RunningNode>> {
    let keys = stored.data_keys.clone().context("the key of the Raft log is missing")?;
    let node = stored.identity.node;
    let cluster = stored.identity.cluster;
    let addr = file.advertise.to_string();
    let folder = setup.folder.raft_folder();
    let now = setup.clock.now();
    let id = SystemRandom.next_u64().max(1);
    let amend = {
        let addr = addr.clone();
        move |raft_id: u64, tables: &Tables| {
            Some(Proposal { id, at: now, changes: demote_other_managers(tables, node, raft_id, &addr) })
        }
    };
    let rewrite = move || raft::force_new_cluster(&folder, cluster, &keys, node, &addr, amend);
    let forced = tokio::task::spawn_blocking(rewrite).await?.context("cannot rebuild the Raft log")?;
    file.raft_id = Some(forced.raft_id);
    file.raft_reverted = false;
    file.managers.clear();
    file.save(&setup.folder)?;
    let running = RunningNode::start(setup.clone(), file, stored).await?;
    let led = async {
        let manager = running.manager().context("the manager did not start")?;
        manager.read().await.context("cannot lead the new cluster")
    };
    if let Err(error) = led.await {
        running.stop(GoodbyeReason::Stops).await;
        return Err(error);
    }
    Ok(running)
}

/// Returns the changes that keep this node as the only manager and turn the other managers into workers.
fn demote_other_managers(tables: &Tables, me: NodeId, raft_id: u64, addr: &str) -> Vec<ProposedChange> {
    // The other managers can have moved or recovered a volume without this one, so all nodes must report their volumes.
    let may_be_outdated = tables.nodes.iter().any(|node| node.id != me && node.manager.is_some());
    let mut changes = Vec::from_iter(unconfirm_copies(tables).filter(|_| may_be_outdated));
    for node in tables.nodes.iter() {
        let mut next = Node::clone(node);
        next.status.has_unknown_volumes |= may_be_outdated;
        match (next.id == me, &mut next.manager) {
            (true, manager) => *manager = Some(ManagerRecord { raft_id, addr: addr.into() }),
            (false, Some(_)) => {
                next.set_spec(NodeSpec { role: NodeRole::Worker, ..next.spec.clone() });
                next.role = NodeRole::Worker;
                next.manager = None;
            }
            (false, None) if may_be_outdated => {}
            (false, None) => continue,
        }
        changes.push(ProposedChange::Node(ObjectWrite::update(next)));
    }
    if let Some(cluster) = tables.cluster() {
        let mut cluster = Cluster::clone(cluster);
        cluster.next_raft_id = cluster.next_raft_id.max(raft_id.saturating_add(1));
        cluster.restored_by = raft_id;
        cluster.at_rest.data_key_version += 1; // requests a new data key, because managers were removed
        changes.push(ProposedChange::Cluster(ObjectWrite::update(cluster)));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_must_report_their_volumes_if_other_managers_were_lost() {
        for (managers, expected) in [(1, 0), (2, 3)] {
            let mut tables = Tables::default();
            for number in 1..=3 {
                let mut node = Node::new(NodeId(number.into()), NodeRole::Worker, Default::default());
                node.manager =
                    (number <= managers).then(|| ManagerRecord { raft_id: number, addr: String::new() });
                tables.set(node.id, Some(Arc::new(node)));
            }
            let changes = demote_other_managers(&tables, NodeId(1), 9, "10.0.0.1:2377");
            let must_report = |change: &&ProposedChange| match change {
                ProposedChange::Node(ObjectWrite::Update { value, .. }) => value.status.has_unknown_volumes,
                _ => false,
            };
            assert_eq!(changes.iter().filter(must_report).count(), expected, "{managers} managers");
        }
    }
}
