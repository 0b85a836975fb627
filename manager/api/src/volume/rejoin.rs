//! `POST /swarm/x/volumes/recover-all`: assigns the copies and backup targets of a lost node to the new node of
//! the same machine. The data stays the same, so standby copies and backups continue.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::engine_api::volume::VolumeRequest;
use model::object::backup_target::BackupLocation;
use model::object::data_stamp::FoundData;
use model::object::{Node, NodeId, VolumeCopy, VolumeCopyId};
use model::random::SystemRandom;
use model::wire::volumes::{PathContent, VolumeOrder, VolumeReport};
use store::{ObjectWrite, ProposedChange, Tables};
use volume_io::NodeOrder;

use super::inspect::inspect;
use super::ready_node;
use crate::context::{ApiCall, ApiContext, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Returns the names of the volumes, folders and targets that now belong to the node.
pub(crate) async fn recover_all(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    let tables = control.read().await?;
    let node = ready_node(&tables, &request.node)?;
    let copies = copies_on_machine(&*control, &tables, &node).await?;
    let targets = targets_on_machine(&*control, &tables, &node, &copies).await?;
    if copies.is_empty() && targets.is_empty() {
        return Err(ApiError::not_found(format!(
            "{} has no data of a lost node. `swarm volume ls` shows the nodes with copies",
            node.hostname_or_id()
        )));
    }
    for copy in &copies {
        change(&*control, &call.caller, |tables| Ok((reassign(tables, copy.id, &node), ()))).await?;
    }
    change(&*control, &call.caller, |tables| {
        Ok((reassign_targets(tables, &targets, node.id).into_iter().collect(), ()))
    })
    .await?;
    let names = copies.iter().map(|copy| copy.data.name().to_owned());
    response::json(
        &names.chain(targets.iter().map(|name| format!("backup target {name}"))).collect::<Vec<_>>(),
    )
}

/// Returns the records of lost nodes whose data the node has.
async fn copies_on_machine(
    control: &dyn ClusterControl,
    tables: &Tables,
    node: &Node,
) -> Result<Vec<Arc<VolumeCopy>>, ApiError> {
    let mut lost: Vec<_> = tables.volume_copies.iter().filter(|copy| tables.is_lost(copy.node)).collect();
    // Try current copies first, because the stamp of a current copy also matches the records of outdated copies.
    lost.sort_by_key(|copy| copy.is_outdated);
    let mut matching: Vec<Arc<VolumeCopy>> = Vec::new();
    for copy in lost {
        if tables.copy_on(&copy.data, node.id).is_some()
            || matching.iter().any(|other| other.data == copy.data)
        {
            continue;
        }
        let found = inspect(control, &VolumeCopy { node: node.id, ..VolumeCopy::clone(copy) }, false).await?;
        let matches = match found {
            FoundData::Missing => false,
            FoundData::Stamped(_) if copy.expected.identity.is_some() => copy.expected.check(found).is_ok(),
            FoundData::Stamped(_) | FoundData::Unstamped | FoundData::Unverifiable => {
                copy.expected.check(found).is_ok() && copy.hostname == node.hostname()
            }
        };
        matching.extend(matches.then(|| copy.clone()));
    }
    Ok(matching)
}

/// Returns the targets of lost nodes whose folder the node has. The lost node must be the same machine, or be removed.
async fn targets_on_machine(
    control: &dyn ClusterControl,
    tables: &Tables,
    node: &Node,
    copies: &[Arc<VolumeCopy>],
) -> Result<BTreeSet<String>, ApiError> {
    let mut targets = BTreeSet::new();
    for (name, target) in tables.cluster().into_iter().flat_map(|cluster| &cluster.backup_targets) {
        let BackupLocation::Folder { node: lost, path } = &target.location else { continue };
        let is_same_machine = tables.nodes.get(*lost).is_none_or(|lost| lost.hostname() == node.hostname())
            || copies.iter().any(|copy| copy.node == *lost);
        if !tables.is_lost(*lost) || !is_same_machine {
            continue;
        }
        let find = VolumeOrder::FindPaths { paths: vec![path.clone()] };
        let found = async { NodeOrder::send(control, node.id, &find).await?.next_in_time().await };
        let found = found.await.map_err(|error| ApiError::conflict(error.to_string()))?;
        if matches!(found, VolumeReport::Paths(contents) if contents != [PathContent::Missing]) {
            targets.insert(name.clone());
        }
    }
    Ok(targets)
}

fn reassign(tables: &Tables, id: VolumeCopyId, node: &Node) -> Vec<ProposedChange> {
    let Some(old) = tables.volume_copies.get(id).filter(|copy| tables.is_lost(copy.node)) else {
        return Vec::new();
    };
    let new = VolumeCopy {
        id: VolumeCopyId::generate(&mut SystemRandom),
        meta: Default::default(),
        node: node.id,
        hostname: node.hostname_or_id(),
        inherited_history: Some(old.history()),
        job: None,
        ..VolumeCopy::clone(old)
    };
    let writes = [ObjectWrite::Remove { id, read_at: old.meta.version }, ObjectWrite::create(new)];
    writes.into_iter().map(ProposedChange::VolumeCopy).collect()
}

fn reassign_targets(tables: &Tables, names: &BTreeSet<String>, to: NodeId) -> Option<ProposedChange> {
    let mut cluster = tables.cluster().filter(|_| !names.is_empty())?.as_ref().clone();
    for (_, target) in cluster.backup_targets.iter_mut().filter(|(name, _)| names.contains(*name)) {
        if let BackupLocation::Folder { node, .. } = &mut target.location {
            *node = to;
        }
    }
    Some(ProposedChange::Cluster(ObjectWrite::update(cluster)))
}
