//! Endpoint `/swarm/x/reboot`: starts, shows and cancels the reboot of machines (`swarm node reboot`).

use control::maintenance::reboot::{self, changes};
use model::engine_api::reboot::{NodeRebootStatus, RebootRequest, RebootState, RebootStatus};
use model::foreign_text;
use model::object::NodeId;
use model::object::node_replacement::ReplacementPhase;
use model::object::reboot::{ClusterReboot, RebootPhase};
use store::Tables;

use crate::cluster::client_certs::no_cluster;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// Nodes choose their boot IDs and their names. A longer ID is rejected, and a longer name is truncated.
const TEXT_CHARS_MAX: usize = 64;

pub(crate) async fn status(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let reboot = view.tables.cluster().and_then(|cluster| cluster.reboot.as_ref());
    let status = reboot.map(|reboot| describe(&view.tables, reboot)).unwrap_or_default();
    Ok(view.add_consistency_headers(response::json(&status)?))
}

pub(crate) async fn start(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: RebootRequest = call.json(context).await?;
    if request.nodes.is_empty() {
        return Err(ApiError::invalid("no node given"));
    }
    change(&*context.control()?, &call.caller, |tables| {
        let cluster = tables.cluster().ok_or_else(no_cluster)?;
        if tables.reboot().is_some() {
            return Err(ApiError::conflict(
                "nodes are being rebooted already. `swarm node reboot` shows the progress, and --cancel ends it",
            ));
        }
        let mut replacements = cluster.node_replacement.iter();
        if let Some(current) = replacements.find(|current| !matches!(current.phase, ReplacementPhase::DrainFailed { .. })) {
            return Err(ApiError::conflict(format!("node {} is being replaced. Check it with `swarm doctor`", current.name)));
        }
        let mut nodes = Vec::new();
        for name in &request.nodes {
            let boot = current_boot(tables, name)?;
            if !nodes.contains(&boot) {
                nodes.push(boot);
            }
        }
        Ok((changes(tables, cluster, ClusterReboot { nodes, ..ClusterReboot::default() }), ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Also dismisses a reboot that has failed.
pub(crate) async fn cancel(context: &ApiContext, call: ApiCall) -> ApiResult {
    change(&*context.control()?, &call.caller, |tables| {
        let cluster = tables.cluster().ok_or_else(no_cluster)?;
        let unfinished = cluster.reboot.clone().filter(|reboot| reboot.phase != RebootPhase::Finished);
        let next = unfinished.map(reboot::cancel);
        Ok((next.map(|next| changes(tables, cluster, next)).unwrap_or_default(), ()))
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

fn describe(tables: &Tables, reboot: &ClusterReboot) -> RebootStatus {
    let (state, step) = match reboot.phase {
        RebootPhase::Waiting => (RebootState::Running, "checking the cluster"),
        RebootPhase::Draining => (RebootState::Running, "draining"),
        RebootPhase::Stopping => (RebootState::Running, "stopping the remaining tasks"),
        RebootPhase::Rebooting => (RebootState::Running, "rebooting"),
        RebootPhase::Recovering => (RebootState::Running, "recovering"),
        RebootPhase::Finished => (RebootState::Finished, ""),
        RebootPhase::Cancelled => (RebootState::Cancelled, "cancelled"),
        RebootPhase::Failed { .. } => (RebootState::Failed, "stopped"),
    };
    let mut current = step.to_owned();
    if state == RebootState::Running {
        let pausing: Vec<_> =
            reboot.pausing.iter().filter_map(|id| Some(tables.services.get(*id)?.name())).collect();
        current.extend((!pausing.is_empty()).then(|| format!(" (pauses {})", pausing.join(", "))));
        current.extend((!reboot.obstacle.is_empty()).then(|| format!(": {}", reboot.obstacle)));
    }
    let nodes = reboot.nodes.iter().enumerate().map(|(index, (node, _))| NodeRebootStatus {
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
