//! Endpoint `/swarm/x/reboot`: starts, shows and cancels the reboot of machines (`swarm node reboot`).

use std::collections::BTreeMap;

use control::maintenance::{procedure, reboot};
use model::engine_api::reboot::{NodeRebootStatus, RebootRequest, RebootState, RebootStatus};
use model::foreign_text;
use model::object::maintenance::{Maintenance, MaintenanceAction, MaintenancePhase};
use model::object::{MaintenanceId, NodeId};
use model::random::SystemRandom;
use store::Tables;

use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// Nodes choose their boot IDs and their names. A longer ID is rejected, and a longer name is truncated.
const TEXT_CHARS_MAX: usize = 64;

pub(crate) async fn status(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let reboot = view.tables.last_reboot();
    let status = reboot.map(|reboot| describe(&view.tables, reboot)).unwrap_or_default();
    Ok(view.add_consistency_headers(response::json(&status)?))
}

pub(crate) async fn start(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: RebootRequest = call.json(context).await?;
    if request.nodes.is_empty() {
        return Err(ApiError::invalid("no node given"));
    }
    change(&*context.control()?, &call.caller, |tables| {
        if tables.reboot().is_some() {
            return Err(ApiError::conflict(
                "nodes are being rebooted already. `swarm node reboot` shows the progress, and --cancel ends it",
            ));
        }
        if let Some(current) = tables.maintenance().and_then(Maintenance::replacement) {
            return Err(ApiError::conflict(format!("node {} is being replaced. Check it with `swarm doctor`", current.name)));
        }
        let mut nodes = Vec::new();
        let mut boots = BTreeMap::new();
        for name in &request.nodes {
            let (node, boot) = current_boot(tables, name)?;
            if boots.insert(node, boot).is_none() {
                nodes.push(node);
            }
        }
        let id = MaintenanceId::generate(&mut SystemRandom);
        Ok((procedure::begin(tables, Maintenance::new(id, MaintenanceAction::Reboot(boots), nodes)), ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Also dismisses a reboot that has failed.
pub(crate) async fn cancel(context: &ApiContext, call: ApiCall) -> ApiResult {
    change(&*context.control()?, &call.caller, |tables| {
        let unfinished = tables.last_reboot().filter(|reboot| reboot.phase != MaintenancePhase::Finished);
        let changes = unfinished.map(|last| procedure::changes(tables, last, reboot::cancel(last.clone())));
        Ok((changes.unwrap_or_default(), ()))
    })
    .await?;
    Ok(response::no_content())
}

fn current_boot(tables: &Tables, name: &str) -> Result<(NodeId, String), ApiError> {
    let node = lookup::node(tables, name)?;
    let boot = node.description.as_ref().and_then(|description| description.boot.as_ref());
    boot.filter(|boot| boot.id.len() <= TEXT_CHARS_MAX).map(|boot| (node.id, boot.id.clone())).ok_or_else(|| {
        ApiError::precondition(format!(
            "cannot reboot node {name}: its daemon does not run as root, or belongs to a lab. Drain it with \
             `swarm node update --availability drain --wait {name}`, and reboot the machine yourself"
        ))
    })
}

fn describe(tables: &Tables, reboot: &Maintenance) -> RebootStatus {
    let (state, step) = match reboot.phase {
        MaintenancePhase::Checking => (RebootState::Running, "checking the cluster"),
        MaintenancePhase::Draining => (RebootState::Running, "draining"),
        MaintenancePhase::Stopping => (RebootState::Running, "stopping the remaining tasks"),
        MaintenancePhase::Acting | MaintenancePhase::ActionFailed { .. } => {
            (RebootState::Running, "rebooting")
        }
        MaintenancePhase::Recovering => (RebootState::Running, "recovering"),
        MaintenancePhase::Finished => (RebootState::Finished, ""),
        MaintenancePhase::Cancelled => (RebootState::Cancelled, "cancelled"),
        MaintenancePhase::Failed { .. } => (RebootState::Failed, "stopped"),
    };
    let mut current = step.to_owned();
    if state == RebootState::Running {
        let pausing: Vec<_> =
            reboot.pausing.iter().filter_map(|id| Some(tables.services.get(*id)?.name())).collect();
        current.extend((!pausing.is_empty()).then(|| format!(" (pauses {})", pausing.join(", "))));
        current.extend((!reboot.obstacle.is_empty()).then(|| format!(": {}", reboot.obstacle)));
    }
    let nodes = reboot.nodes.iter().enumerate().map(|(index, node)| NodeRebootStatus {
        name: foreign_text::clean(&tables.hostname_or_id(*node), TEXT_CHARS_MAX),
        progress: match index.cmp(&reboot.done) {
            std::cmp::Ordering::Less => "rebooted".into(),
            std::cmp::Ordering::Equal => current.clone(),
            std::cmp::Ordering::Greater => "not rebooted yet".into(),
        },
    });
    let failure = if state == RebootState::Failed { reboot.obstacle.clone() } else { String::new() };
    RebootStatus { state, nodes: nodes.collect(), failure }
}
