//! Endpoints below `/nodes`: list, inspect, update and remove nodes of the cluster.

use std::collections::BTreeSet;

use model::engine_api::convert::{node_spec_from_api, node_to_api};
use model::engine_api::node::{ManagerReachability, ManagerStatus, Node as ApiNode, NodeSpec as ApiNodeSpec};
use model::object::{AccessRole, Node, NodeId, NodeRole};
use model::policy::check::check_changed_labels;
use model::policy::table::LabelledObject;
use store::Tables;

use crate::cluster::rules;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::filter::Filters;
use crate::http::request::parse_object_version;
use crate::http::response::{self, ApiResult};
use crate::{blobs, lookup};

const FILTER_KEYS: [&str; 7] = ["id", "label", "node.label", "membership", "name", "role", "selector"];

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let filters = Filters::parse(call.query().get("filters"), &FILTER_KEYS)?;
    filters.check_words("role", &["worker", "manager"])?;
    filters.check_words("membership", &["accepted", "pending"])?;
    let view = ClusterView::of(context, call.query()).await?;
    let nodes = view.tables.nodes.iter().filter(|node| matches(&filters, node)).cloned().collect();
    let control = view.control.clone();
    Ok(view.add_consistency_headers(response::json_list(nodes, move |node| node_response(node, &*control))))
}

pub(crate) async fn inspect(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let view = ClusterView::of(context, call.query()).await?;
    let node = lookup::node(&view.tables, name)?;
    Ok(view.add_consistency_headers(response::json(&node_response(&node, &*view.control))?))
}

pub(crate) async fn update(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let read_at = parse_object_version("node", call.query().get("version"))?;
    let spec: ApiNodeSpec = call.json(context).await?;
    let name = &call.name;
    let spec = node_spec_from_api(spec)?;
    let control = context.control()?;
    let role = call.role();
    let tables = control.local_tables();
    if let Ok(node) = lookup::node(&tables, name)
        && (node.spec.role, spec.role, role) == (NodeRole::Manager, NodeRole::Worker, AccessRole::Admin)
        // `update_node` has a better error for the last manager.
        && tables.nodes.iter().any(|other| other.id != node.id && other.spec.role == NodeRole::Manager)
    {
        blobs::check_demotion(&*control, &control.read().await?, &node).await?;
    }
    change(&*control, &call.caller, |tables| {
        let node = lookup::node(tables, name)?;
        check_changed_labels(LabelledObject::Node, &node.spec.labels, &spec.labels)
            .map_err(|error| ApiError::invalid(error.to_string()))?;
        let reachable = reachable(tables, &*control);
        let changes = rules::update_node(tables, &node, read_at, spec.clone(), &reachable);
        Ok((changes.map_err(ApiError::with_code)?, ()))
    })
    .await?;
    Ok(response::empty_ok())
}

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let force = call.query().flag("force");
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        let node = lookup::node(tables, name)?;
        let changes = rules::remove_node(tables, &node, force, control.now());
        Ok((changes.map_err(ApiError::with_code)?, ()))
    })
    .await?;
    Ok(response::empty_ok())
}

fn matches(filters: &Filters, node: &Node) -> bool {
    let no_labels = Default::default();
    let engine_labels =
        node.description.as_ref().map_or(&no_labels, |description| &description.engine.labels);
    filters.prefix("id", &node.id)
        && filters.any("name", |start| node.hostname().starts_with(start) || name_starts_with(node, start))
        && filters.labels("label", engine_labels)
        && filters.labels("node.label", &node.spec.labels) && filters.selects(&node.spec.labels)
        && filters.any("role", |role| role == node.spec.role.to_string())
        // The store contains a node only after its certificate was issued, so every node is an accepted member.
        && filters.any("membership", |membership| membership == "accepted")
}

fn name_starts_with(node: &Node, start: &str) -> bool {
    !node.spec.name.is_empty() && node.spec.name.starts_with(start)
}

/// Converts a node to the API's format. For a manager, adds whether it is the leader and whether it is reachable.
fn node_response(node: &Node, control: &dyn ClusterControl) -> ApiNode {
    let manager = node.manager.as_ref().map(|record| {
        let leader = control.leader() == Some(node.id);
        let reachable = leader || control.reachable(node.id);
        ManagerStatus {
            leader,
            reachability: if reachable {
                ManagerReachability::Reachable
            } else {
                ManagerReachability::Unreachable
            },
            addr: record.addr.clone(),
        }
    });
    node_to_api(node, manager)
}

/// Returns the IDs of all managers that are alive, according to gossip.
pub(crate) fn reachable(tables: &Tables, control: &dyn ClusterControl) -> BTreeSet<NodeId> {
    let managers = tables.managers().map(|node| node.id);
    managers.filter(|id| control.reachable(*id)).collect()
}
