//! Sends PromQL queries to the server that an admin has set for the cluster.
//!
//! Operators choose the queries, but not the server. Otherwise, they could make a manager send requests to any address.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use control::rollouts::QueryCheck;
use control::scaling::PrometheusQueryError;
use hyper::{Request, Uri, header};
use model::error_chain::Report;
use model::foreign_text;
use model::object::Cluster;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::timeout;
use tracing::warn;
use transport::outside_http::OutsideClient;

use crate::host::EffectHost;

const QUERY_TIME_MAX: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Length to which the error message of the server is cut.
const MESSAGE_CHARS_MAX: usize = 200;

/// Returns the results of a gate's query for the old and the new tasks, or `None` if a query fails.
pub async fn query_versions(host: &dyn EffectHost, check: &QueryCheck) -> Option<(f64, f64)> {
    // Without old tasks to compare with, only the limit applies.
    let old = if let Some(old) = &check.old { query(host, old).await } else { Ok(0.0) };
    let both = query(host, &check.new).await.and_then(|new| Ok((old?, new)));
    both.inspect_err(
        |error| warn!(service.id = %check.service, error = %Report(error), "query of a rollout failed"),
    )
    .ok()
}

/// Returns the URL of the server, or an error for users.
fn server(cluster: Option<&Cluster>) -> Result<Uri, PrometheusQueryError> {
    let url = cluster.and_then(|cluster| cluster.spec.labels.policy().prometheus.as_ref());
    let url = url.and_then(|url| url.parse::<Uri>().ok()).filter(|url| url.host().is_some());
    url.ok_or(PrometheusQueryError::NoServer)
}

/// Returns the single number that is the result of a query.
pub async fn query(host: &dyn EffectHost, query: &str) -> Result<f64, PrometheusQueryError> {
    let server = server(host.local_tables().cluster().map(|cluster| &**cluster))?;
    let host = server.authority().map_or("", |authority| authority.as_str());
    let scheme = server.scheme_str().unwrap_or("http");
    let request =
        Request::post(format!("{scheme}://{host}{}/api/v1/query", server.path().trim_end_matches('/')))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Bytes::from(format!("query={}", utf8_percent_encode(query, NON_ALPHANUMERIC))))
            .map_err(|error| PrometheusQueryError::Request(Arc::new(error)))?;
    let client = OutsideClient::for_server(&server)
        .await
        .map_err(|error| PrometheusQueryError::Request(Arc::new(error)))?;
    let response = timeout(QUERY_TIME_MAX, client.send(request, RESPONSE_BYTES_MAX)).await;
    let response = response.map_err(|_| PrometheusQueryError::TimedOut { host: host.into() })?;
    let response = response
        .map_err(|error| PrometheusQueryError::NoResponse { host: host.into(), source: Arc::new(error) })?;
    match serde_json::from_slice(response.body()) {
        Ok(document) => number(&document),
        Err(_) => Err(PrometheusQueryError::NotJson { host: host.into(), status: response.status() }),
    }
}

/// An empty result is an error instead of zero, because a stopped exporter must not stop a service.
fn number(document: &Value) -> Result<f64, PrometheusQueryError> {
    if let Some(message) = document["error"].as_str() {
        return Err(PrometheusQueryError::Rejected(foreign_text::clean(message, MESSAGE_CHARS_MAX)));
    }
    let result = &document["data"]["result"];
    let sample = match (document["data"]["resultType"].as_str(), result.as_array().map(Vec::as_slice)) {
        (Some("scalar"), _) => result,
        (Some("vector"), Some([series])) => &series["value"],
        (Some("vector"), Some([])) => {
            return Err(PrometheusQueryError::Empty);
        }
        _ => return Err(PrometheusQueryError::SeveralValues),
    };
    let number = sample[1].as_str().and_then(|text| text.parse::<f64>().ok());
    number.filter(|number| number.is_finite()).ok_or(PrometheusQueryError::NotFinite)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_single_finite_number_is_a_result() {
        let data = |kind: &str, result| json!({ "data": { "resultType": kind, "result": result } });
        let series = |text: &str| json!({ "metric": {}, "value": [1.5, text] });
        #[rustfmt::skip]
        let cases = [
            (data("scalar", json!([1.5, "7"])),                 Some(7.0)),
            (data("vector", json!([series("0.5")])),            Some(0.5)),
            (data("vector", json!([series("NaN")])),            None),
            (data("vector", json!([])),                         None),
            (data("vector", json!([series("1"), series("2")])), None),
            (json!({ "error": "parse error" }),                 None),
            (json!([]),                                         None),
        ];
        for (document, expected) in cases {
            assert_eq!(number(&document).ok(), expected, "{document}");
        }
    }
}
