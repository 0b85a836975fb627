//! `GET /swarm/x/volumes`: the copies of all volumes and folders, with their sizes on request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use control::placement::policy_of;
use control::volumes::{self, CopyUser};
use futures_util::future::join_all;
use model::engine_api::volume::{VolumeCopySummary, VolumeNodeState};
use model::object::{LocalData, NodeId, TaskSlot, VolumeCopy};
use model::policy::data::LostDataPolicy;
use model::time::Timestamp;
use model::wire::volumes::{VolumeOrder, VolumeReport};
use store::Tables;
use volume_io::{NodeOrder, NodeOrderError};

use super::{jobs, kind};
use crate::context::{ApiCall, ApiContext, ClusterView};
use crate::host::ClusterControl;
use crate::http::response::{self, ApiResult};

/// How long the nodes may measure their volumes. Sizes that are not known by then are omitted.
const MEASURE_WAIT: Duration = Duration::from_secs(3);

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let mut names: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for copy in view
        .tables
        .volume_copies
        .iter()
        .filter(|copy| call.query().flag("size") && view.tables.is_ready(copy.node))
    {
        if let LocalData::Volume(name) = &copy.data {
            names.entry(copy.node).or_default().push(name.clone());
        }
    }
    let mut sizes = BTreeMap::new();
    if !names.is_empty() {
        let control = context.control()?;
        let measured = join_all(names.into_iter().map(|(node, names)| measure(&*control, node, names))).await;
        sizes.extend(measured.into_iter().flatten());
    }
    let with_size = |copy: &VolumeCopy| VolumeCopySummary {
        size_bytes: sizes.get(&(copy.node, copy.data.name().to_owned())).copied(),
        ..summary(&view.tables, copy)
    };
    let mut copies: Vec<_> = view.tables.volume_copies.iter().map(|copy| with_size(copy)).collect();
    copies.sort_by(|one, other| (&one.name, &one.hostname).cmp(&(&other.name, &other.hostname)));
    Ok(view.add_consistency_headers(response::json(&copies)?))
}

async fn measure(
    control: &dyn ClusterControl,
    node: NodeId,
    names: Vec<String>,
) -> Vec<((NodeId, String), u64)> {
    let mut sizes = Vec::new();
    let measuring = async {
        let mut order =
            NodeOrder::send(control, node, &VolumeOrder::Measure { names: names.clone() }).await?;
        for name in names {
            if let VolumeReport::Size(Some(bytes)) = order.next().await? {
                sizes.push(((node, name), bytes));
            }
        }
        Ok::<(), NodeOrderError>(())
    };
    let _ = tokio::time::timeout(MEASURE_WAIT, measuring).await;
    sizes
}

pub(crate) fn summary(tables: &Tables, copy: &VolumeCopy) -> VolumeCopySummary {
    let node = tables.nodes.get(copy.node);
    let slots = copy.users.iter().flat_map(|(name, slots)| slots.iter().map(move |slot| (name, *slot)));
    // A removed service stays in the list, because it finds the data again when it is deployed again.
    let used_by = slots
        .filter(|(name, slot)| {
            let service = tables.service_by_name(name).filter(|_| !copy.data.is_project());
            service.is_none_or(|service| {
                CopyUser { service, spec: service.spec(), slot: *slot }.uses(&copy.data)
            })
        })
        .map(|(name, slot)| format!("{name}.{slot}"));
    let mut users = if copy.is_outdated { Vec::new() } else { volumes::users(tables, copy) };
    users.retain(|user| {
        tables.tasks_of_slot(user.service.id, TaskSlot::Number(user.slot)).any(|task| task.should_run())
    });
    let tasks =
        users.iter().flat_map(|user| tables.tasks_of_slot(user.service.id, TaskSlot::Number(user.slot)));
    let foreign =
        tasks.filter(|task| task.is_serving()).filter_map(|task| task.status.foreign_writer.as_ref());
    let with_policy = |policy: LostDataPolicy| {
        let users = users.iter().filter(|user| policy_of(user.service, user.spec, &copy.data) == policy);
        users.map(CopyUser::name).collect::<BTreeSet<_>>().into_iter().collect()
    };
    VolumeCopySummary {
        name: copy.data.name().into(),
        kind: kind(&copy.data).into(),
        node_id: copy.node.to_string(),
        hostname: node.map_or_else(|| copy.hostname.clone(), |node| node.hostname_or_id()),
        node_state: node.map_or(VolumeNodeState::Removed, |node| node.status.state.into()),
        used_by: used_by.collect(),
        outdated: copy.is_outdated,
        bound: with_policy(LostDataPolicy::Wait),
        unbound: with_policy(LostDataPolicy::Empty),
        standby: copy.is_standby,
        copied_at: copy.copied_at.map(Timestamp::to_rfc3339).unwrap_or_default(),
        anonymous_volumes: copy.anonymous.clone(),
        foreign_writers: foreign
            .filter(|writer| writer.data == copy.data)
            .map(|writer| writer.container.clone())
            .collect(),
        size_bytes: None,
        job: tables.job_of(copy).map(|job| jobs::status(tables, job)),
        last_backup_at: copy.backups.last_at.map(Timestamp::to_rfc3339).unwrap_or_default(),
        backup_error: copy.backups.failure.as_ref().map(|failure| failure.reason.clone()).unwrap_or_default(),
    }
}
