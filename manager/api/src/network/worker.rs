//! Requests for networks on a node without an active manager: they concern networks of the Docker Engine, and, if the
//! users of the node have access, networks of the cluster.

use std::collections::BTreeMap;

use hyper::Method;
use model::engine_api::convert::network_to_api;
use model::engine_api::network::CreateRequest;
use model::object::container_networks::ContainerNetwork;
use model::object::network::{NETWORK_DRIVER, Subnet};
use model::object::{Cidr, Network, NetworkId, NetworkSpec};
use serde_json::Value;

use super::handlers::matches;
use super::listing::{FILTER_KEYS, engine_networks};
use crate::container::forward::forward_to_engine;
use crate::context::{ApiCall, ApiContext};
use crate::http::body::{from_json, full_body, read_whole_body};
use crate::http::filter::Filters;
use crate::http::response::{self, ApiResult};
use crate::node_engines::read_document;
use crate::worker_access::{forward_to_manager, has_access};

/// Responds to a request below `/networks` on a node without an active manager.
///
/// - If the caller has no access to the cluster, it sees the networks of this node's engine and of its containers, as in Docker.
/// - Otherwise, a list contains the networks of the cluster and of the engine. Any other request is forwarded to a
///   manager if it concerns a cluster network, and to the engine if not.
pub(crate) async fn respond(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    if !has_access(context, &call.caller) {
        return respond_without_access(context, call).await;
    }
    let path: Vec<&str> = call.target.segments.iter().map(String::as_str).collect();
    let concerns_cluster = match path.as_slice() {
        [_] => return list(context, call).await,
        [_, "create"] if call.method() == Method::POST => {
            let bytes = read_whole_body(call.take_body(), &context.large_bodies).await?;
            *call.request.body_mut() = full_body(bytes.to_vec());
            // An invalid request is forwarded to the engine, which reports the error.
            from_json::<CreateRequest>(&bytes).is_ok_and(|wanted| {
                wanted.driver == NETWORK_DRIVER || wanted.scope == "swarm" || wanted.ingress
            })
        }
        [_, name] => match call.query().get("scope") {
            "swarm" => true,
            "local" | "global" => false,
            // If the engine does not respond, the request is still forwarded to it, so that the client receives the
            // error.
            _ => !context.engine.is_configured() || context.engine.has_network(name).await == Some(false),
        },
        _ => false,
    };
    if concerns_cluster {
        forward_to_manager(context, call).await
    } else {
        forward_to_engine(context, call).await
    }
}

async fn respond_without_access(context: &ApiContext, call: ApiCall) -> ApiResult {
    let used = used_networks(context);
    if call.method() != Method::GET || used.is_empty() {
        return forward_to_engine(context, call).await;
    }
    if call.name.is_empty() {
        let filters = Filters::parse(call.query().get("filters"), &FILTER_KEYS)?;
        let mut all = engine_networks(context, &call.target, &filters).await;
        let listed = used.values().filter(|network| matches(&filters, network));
        all.extend(listed.filter_map(|network| serde_json::to_value(network_to_api(network)).ok()));
        return response::json(&all);
    }
    let is_named = |network: &&Network| network.spec.name == call.name || network.id.to_string() == call.name;
    match used.values().find(is_named).filter(|_| call.query().get("scope") != "local") {
        Some(network) => response::json(&network_to_api(network)),
        None => forward_to_engine(context, call).await,
    }
}

/// Returns the cluster networks of this node's containers. A worker does not know their labels, options and gateways.
fn used_networks(context: &ApiContext) -> BTreeMap<NetworkId, Network> {
    let networks = context.host.networked_containers().into_iter().flat_map(|container| container.networks);
    let network = |used: ContainerNetwork| {
        let subnet =
            |subnet: Cidr| Subnet { subnet, range: None, gateway: subnet.base(), reserved: BTreeMap::new() };
        let spec = NetworkSpec { name: used.name, internal: used.is_internal, ..NetworkSpec::default() };
        (used.id, Network::new(used.id, spec, used.subnets.into_iter().map(subnet).collect()))
    };
    networks.map(network).collect()
}

/// Lists the networks of the cluster, and those of this node's engine.
async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let target = call.target.clone();
    let filters = Filters::parse(target.query.get("filters"), &FILTER_KEYS)?;
    let mut all = match read_document(forward_to_manager(context, call).await?).await? {
        Value::Array(networks) => networks,
        _ => Vec::new(),
    };
    if context.engine.is_configured() {
        all.extend(engine_networks(context, &target, &filters).await);
    }
    response::json(&all)
}
