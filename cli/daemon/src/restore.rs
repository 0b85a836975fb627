//! Creates a cluster from a backup, with this node as the only manager.
//!
//! If this node has the address of a manager in the backup, it takes over the ID of that manager, so that the other
//! nodes find it. Otherwise, it is a new node. All other nodes are down until they return. A node that still has its
//! certificate becomes a worker of the restored cluster as soon as it finds a manager. Former managers also return as
//! workers, and can be promoted again.

use std::sync::Arc;

use anyhow::Context;
use api::{ClusterControl, RestoreOptions};
use control::services::unconfirm_copies;
use model::identity::{DataKey, DataKeys, NodeIdentity, NodeKey, RootAuthority};
use model::limits::PROPOSAL_CHANGES_MAX;
use model::object::backup_target::BackupLocation;
use model::object::node::ManagerRecord;
use model::object::{
    Cluster, Node, NodeAvailability, NodeId, NodeRole, NodeSpec, NodeState, NodeStateReason,
};
use model::random::{Random, SystemRandom};
use model::time::Timestamp;
use model::wire::session::GoodbyeReason;
use raft::FirstManager;
use store::{ObjectWrite, Proposal, ProposedChange, Tables};
use transport::identity_file::{self, IdentityLock, StoredIdentity};

use super::address::NodeAddresses;
use super::running::{NodeSetup, RunningNode};
use super::state::NodeFile;

/// Writes the data of a backup to disk and starts this node as the leader. If the daemon stops before the files are
/// complete, the next start deletes them.
pub async fn restore(
    setup: &NodeSetup,
    restore: RestoreOptions,
    addresses: NodeAddresses,
) -> anyhow::Result<Arc<RunningNode>> {
    let RestoreOptions { meta, tables, availability, origin, .. } = restore;
    let cluster = tables.cluster().context("the backup contains no cluster")?.clone();
    let now = setup.clock.now();
    let random = &mut SystemRandom;
    let advertised = addresses.advertise.to_string();
    // A new machine can have the address of a lost one, but does not have its data.
    let known =
        tables.nodes.iter().find(|node| origin.is_none() && is_at(node, &advertised)).map(|node| node.id);
    let node = known.unwrap_or_else(|| NodeId::generate(random));
    let stored = identity(&cluster, node, now)?;
    let keys = stored.data_keys.clone().context("the new manager has no data key")?;
    let mut file = NodeFile::new(addresses, cluster.spec.liveness);
    file.level = cluster.level;
    file.delete_at_start = true;
    file.save(&setup.folder)?;
    identity_file::save(&setup.folder.identity_file(), &stored)?;

    let raft_id = raft::fresh_raft_id(cluster.next_raft_id, random);
    let addr = advertised;
    let changes = changes_for_restored_cluster(
        &tables,
        node,
        availability,
        origin,
        ManagerRecord { raft_id, addr: addr.clone() },
    );
    let amend: Vec<Proposal> = changes
        .chunks(PROPOSAL_CHANGES_MAX)
        .map(|changes| Proposal { id: random.next_u64().max(1), at: now, changes: changes.to_vec() })
        .collect();
    let folder = setup.folder.raft_folder();
    let term = meta.term;
    let write = move || {
        let founder = FirstManager { cluster: cluster.id, node, addr: &addr, data_keys: &keys };
        raft::restore(&folder, &founder, raft_id, term, tables, amend)
    };
    tokio::task::spawn_blocking(write).await?.context("cannot write the Raft log of the restored cluster")?;
    file.raft_id = Some(raft_id);
    file.delete_at_start = false;
    file.save(&setup.folder)?;
    let running = RunningNode::start(setup.clone(), file, stored).await?;
    let led = async {
        let manager = running.manager().context("the manager did not start")?;
        manager.read().await.context("cannot lead the restored cluster")
    };
    if let Err(error) = led.await {
        running.stop(GoodbyeReason::Leaves).await;
        return Err(error);
    }
    Ok(running)
}

/// Creates the identity of a manager: a certificate from the cluster's root CA, and keys that match the encryption
/// settings of the cluster.
fn identity(cluster: &Cluster, node: NodeId, now: Timestamp) -> anyhow::Result<StoredIdentity> {
    let authority = &cluster.authority;
    let root = RootAuthority::from_pem(&authority.certificate_pem, authority.key_pem.reveal())
        .context("cannot use the root certificate of the backup")?;
    let key = NodeKey::generate()?;
    let csr = key.signing_request()?;
    let expiry = cluster.spec.node_certificate_expiry;
    let certificate = root
        .sign(&csr, node, cluster.id, NodeRole::Manager, expiry, now)
        .context("cannot sign the certificate of the restored manager")?;
    let at_rest = &cluster.at_rest;
    let identity = NodeIdentity::new(&certificate, key, root.certificate_pem())?;
    Ok(StoredIdentity {
        data_keys: Some(DataKeys {
            current: DataKey::generate(&mut SystemRandom),
            version: at_rest.data_key_version,
            previous: None,
        }),
        lock: IdentityLock::required_by(at_rest)?,
        ..StoredIdentity::without_data_keys(identity)
    })
}

fn is_at(node: &Node, address: &str) -> bool {
    node.manager.as_ref().is_some_and(|manager| manager.addr == address)
}

/// Returns the changes that make this node the only manager, and that turn all other nodes into workers with the state
/// `Down`. Tasks only start with their volumes after all nodes have reported theirs.
fn changes_for_restored_cluster(
    tables: &Tables,
    me: NodeId,
    availability: Option<NodeAvailability>,
    origin: Option<(String, BackupLocation)>,
    record: ManagerRecord,
) -> Vec<ProposedChange> {
    let mut changes = Vec::new();
    if let Some(cluster) = tables.cluster() {
        let mut cluster = Cluster::clone(cluster);
        cluster.next_raft_id = record.raft_id.saturating_add(1);
        cluster.restored_by = record.raft_id;
        if let Some((name, mut location)) = origin {
            if let BackupLocation::Folder { node, .. } = &mut location {
                *node = me;
            }
            // The credentials and the address of the target can have changed since the backup.
            cluster.backup_targets.entry(name.clone()).and_modify(|target| target.location = location);
            cluster.restoring_from = Some(name);
        }
        changes.push(ProposedChange::Cluster(ObjectWrite::update(cluster)));
    }
    // Drop the reboots and node replacements that the backup contains. A machine may have been replaced since the
    // backup, and must not be erased again.
    for old in tables.maintenances.iter() {
        changes
            .push(ProposedChange::Maintenance(ObjectWrite::Remove { id: old.id, read_at: old.meta.version }));
    }
    if tables.nodes.get(me).is_none() {
        let mut node = Node::new(me, NodeRole::Manager, availability.unwrap_or_default());
        node.manager = Some(record.clone());
        changes.push(ProposedChange::Node(ObjectWrite::create(node)));
    }
    for node in tables.nodes.iter() {
        let mut next = Node::clone(node);
        next.status.has_unknown_volumes = true;
        if next.id == me {
            next.spec.role = NodeRole::Manager;
            next.role = NodeRole::Manager;
            next.spec.availability = availability.unwrap_or(next.spec.availability);
            next.manager = Some(record.clone());
            next.status.state = NodeState::Unknown;
            changes.push(ProposedChange::Node(ObjectWrite::update(next)));
            continue;
        }
        next.set_spec(NodeSpec { role: NodeRole::Worker, ..next.spec.clone() });
        next.role = NodeRole::Worker;
        next.manager = None;
        next.status.state = NodeState::Down;
        next.status.reason = NodeStateReason::Restored;
        changes.push(ProposedChange::Node(ObjectWrite::update(next)));
    }
    changes.extend(unconfirm_copies(tables));
    changes
}
