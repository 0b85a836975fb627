//! The part of a list of networks that managers and workers share: the filters, and the networks of the Docker Engine.

use model::error_chain::Report;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tracing::debug;

use crate::context::ApiContext;
use crate::http::filter::Filters;
use crate::http::request::RequestTarget;

pub const FILTER_KEYS: [&str; 8] = ["dangling", "driver", "id", "label", "name", "scope", "selector", "type"];

/// Returns the local networks that match the filters, or none if the engine does not respond.
pub async fn engine_networks(context: &ApiContext, target: &RequestTarget, filters: &Filters) -> Vec<Value> {
    let path = match filters.without_selectors() {
        Some(json) => format!("/networks?filters={}", utf8_percent_encode(&json, NON_ALPHANUMERIC)),
        None => target.raw.clone(),
    };
    let mut networks = context.engine.get_json::<Vec<Value>>(&path).await.unwrap_or_else(|error| {
        debug!(error = %Report(&error), "could not list the networks of the Docker Engine");
        Vec::new()
    });
    networks.retain(|network| {
        let labels = serde_json::from_value(network["Labels"].clone()).unwrap_or_default();
        network["Scope"] != "swarm" && filters.selects(&labels)
    });
    networks
}
