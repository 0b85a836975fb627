//! `POST /swarm/x/volumes/remove`: deletes one copy of a volume.
//!
//! The request itself orders the node to delete the data. Nothing is stored before that, so nothing can repeat a failed
//! request later.

use std::sync::Arc;
use std::time::Duration;

use control::volumes::{self, tasks_using};
use model::engine_api::volume::VolumeRequest;
use model::object::volume::{is_volume_name, local_data};
use model::object::{LocalData, NodeId, Service, TaskSlot, VolumeCopy};
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use store::{ObjectWrite, ProposedChange, Tables};
use volume_io::NodeOrder;

use super::select_copy;
use crate::context::{ApiCall, ApiContext, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// How long the node can take to check that no container uses the volume.
const CHECK_WAIT: Duration = Duration::from_secs(15);
/// How long the request waits until the node no longer lists a deleted volume, and how often it checks this.
const INVENTORY_WAIT: Duration = Duration::from_secs(3);
const INVENTORY_POLL: Duration = Duration::from_millis(50);

pub(crate) async fn remove(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    let tables = control.read().await?;
    let (data, node) =
        match (select_copy(&tables, &request, "--node", |_| true), lookup::node(&tables, &request.node)) {
            (Ok(copy), _) => (copy.data.clone(), copy.node),
            // A node can have a volume without a record, which prevents a move to this node.
            (Err(_), Ok(node))
                if tables.copies_of(&LocalData::Volume(request.name.clone())).next().is_some() =>
            {
                (LocalData::Volume(request.name.clone()), node.id)
            }
            (Err(error), _) => return Err(error),
        };
    check_unneeded(&tables, &data, node)?;
    // Only the record is removed for a folder, and for a node that has left the cluster.
    let orders = match &data {
        _ if tables.nodes.get(node).is_none() => Vec::new(),
        LocalData::Volume(name) if is_volume_name(name) => vec![VolumeOrder::Remove { name: name.clone() }],
        LocalData::Volume(_) | LocalData::Folder(_) => Vec::new(),
        LocalData::Project(name) => vec![VolumeOrder::RemoveProjectFolder { name: name.clone() }],
        LocalData::Anonymous(_) => {
            let names = tables.copy_on(&data, node).into_iter().flat_map(|copy| copy.anonymous.values());
            names.map(|name| VolumeOrder::Remove { name: name.clone() }).collect()
        }
    };
    let is_deleted = !orders.is_empty();
    for order in orders {
        delete(&*control, &data, node, order).await?;
    }
    let unlisted = async {
        while is_deleted && control.local_tables().reported_stamps(&data).any(|(other, _)| other == node) {
            tokio::time::sleep(INVENTORY_POLL).await;
        }
    };
    let _ = tokio::time::timeout(INVENTORY_WAIT, unlisted).await; // otherwise, a deployment waits for the next list
    change(&*control, &call.caller, |tables| {
        let removal =
            |copy: &Arc<VolumeCopy>| ObjectWrite::Remove { id: copy.id, read_at: copy.meta.version };
        let copies = tables.copies_of(&data).filter(|copy| copy.node == node);
        Ok((copies.map(removal).map(ProposedChange::VolumeCopy).collect(), ()))
    })
    .await?;
    Ok(response::no_content())
}

async fn delete(
    control: &dyn ClusterControl,
    data: &LocalData,
    node: NodeId,
    remove: VolumeOrder,
) -> Result<(), ApiError> {
    let refused =
        |reason| ApiError::conflict(format!("cannot remove the {data}: {reason}. Nothing was deleted"));
    let mut order = NodeOrder::send(control, node, &remove).await.map_err(refused)?;
    order.expect(VolumeReport::Ready, CHECK_WAIT).await.map_err(refused)?;
    check_unneeded(&control.read().await?, data, node)?;
    let failed =
        |reason| ApiError::conflict(format!("the {data} may or may not have been deleted: {reason}"));
    order.proceed().await.map_err(failed)?;
    order.expect(VolumeReport::Done, VOLUME_STALL_MAX).await.map_err(failed)
}

/// Returns an error if a task, a service or a job needs the data on this node.
fn check_unneeded(tables: &Tables, data: &LocalData, node: NodeId) -> Result<(), ApiError> {
    let current =
        tables.copy_on(data, node).filter(|copy| !copy.is_outdated && !is_of_removed_replica(tables, copy));
    let users = current.into_iter().flat_map(|copy| volumes::users(tables, copy)).map(|user| user.service);
    let waiting = tables.services.iter().filter(|service| {
        current.is_some() && !service.removed && local_data(&service.spec().task.container).contains(data)
    });
    let running = tasks_using(tables, data, node).filter(|_| tables.nodes.get(node).is_some());
    let running = running.filter_map(|task| tables.services.get(task.service));
    let reason = if let Some(service) = users.chain(waiting).chain(running).next() {
        if service.removed {
            format!("a task of {} is still stopping", service.name())
        } else {
            format!("the service {} uses it", service.name())
        }
    } else if tables
        .copies_of(data)
        .any(|copy| tables.active_job(copy).is_some_and(|job| [job.target, copy.node].contains(&node)))
    {
        "it is being copied".into()
    } else {
        return Ok(());
    };
    Err(ApiError::conflict(format!("cannot remove the {data} on {}: {reason}", tables.hostname_or_id(node))))
}

/// Returns `true` if only replicas other than the first one have used the copy, and scaling down has removed them.
fn is_of_removed_replica(tables: &Tables, copy: &VolumeCopy) -> bool {
    let is_removed = |name: &str, slot: u64| {
        let has_slot = |service: &Arc<Service>| {
            tables.tasks_of_slot(service.id, TaskSlot::Number(slot)).next().is_some()
        };
        slot > 1 && !tables.service_by_name(name).is_some_and(has_slot)
    };
    !copy.users.is_empty()
        && copy.users.iter().all(|(name, slots)| slots.iter().all(|slot| is_removed(name, *slot)))
}
