//! Endpoint `POST /containers/create`. The Docker Engine creates the container. If it uses networks of the cluster, the
//! request is modified first.
//!
//! All other requests for containers are forwarded to the engine unchanged.

use hyper::header;
use serde_json::Value;

use crate::container::forward::forward_to_engine;
use crate::context::{ApiCall, ApiContext};
use crate::http::body::{full_body, read_whole_body};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::ApiResult;
use crate::network::container_spec::{attach, for_engine, networks};
use crate::network::handlers::find_exact;

pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    if context.host.node().is_none() || !context.engine.is_configured() {
        return forward_to_engine(context, call).await;
    }
    let bytes = read_whole_body(call.take_body(), &context.large_bodies).await?;
    // Treat invalid JSON as a request without networks, so that the engine receives and rejects it.
    let wanted: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let (ours, others) = split_networks(context, &wanted).await;
    let attached = match ours.as_slice() {
        [] => None,
        [first, ..] => {
            if let Some(other) = others.first() {
                return Err(ApiError::invalid(format!(
                    "a container cannot use both cluster network {} and network {} of the Docker Engine",
                    shortened(first),
                    shortened(other)
                )));
            }
            context.host.attach(attach(&wanted, call.query().get("name"), &ours)?).await?
        }
    };
    let Some(attached) = attached else {
        *call.request.body_mut() = full_body(bytes.to_vec());
        return forward_to_engine(context, call).await;
    };
    call.request.headers_mut().remove(header::CONTENT_LENGTH);
    *call.request.body_mut() = full_body(for_engine(wanted, &attached).to_string());
    let answer = forward_to_engine(context, call).await;
    if !answer.as_ref().is_ok_and(|response| response.status().is_success()) {
        context.host.detach(attached.task);
    }
    answer
}

/// Splits the networks in a request into networks of the cluster and networks of the Docker Engine.
async fn split_networks(context: &ApiContext, wanted: &Value) -> (Vec<String>, Vec<String>) {
    let mut ours = Vec::new();
    let mut others = Vec::new();
    for name in networks(wanted) {
        if is_cluster_network(context, &name).await { ours.push(name) } else { others.push(name) }
    }
    (ours, others)
}

/// Returns `true` if this manager has a cluster network with this name, or if this node's engine has no network with
/// this name. The second check is for workers, which do not know the networks of the cluster. Networks of the engine
/// therefore also work without a reachable manager.
async fn is_cluster_network(context: &ApiContext, name: &str) -> bool {
    if context.host.manager().is_some_and(|control| find_exact(&control.local_tables(), name).is_some()) {
        return true;
    }
    context.engine.has_network(name).await == Some(false)
}
