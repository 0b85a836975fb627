//! Entry points for the fuzz targets in `tests/fuzz`. They call the API without a socket.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Request;
use system::shutdown::BackgroundTasks;

use crate::access::caller::{ApiCaller, CallerIdentity};
use crate::audit::Audit;
use crate::context::ApiContext;
use crate::engine::proxy::EngineSettings;
use crate::host::ApiHost;
use crate::http::body::full_body;
use crate::http::connection::ApiClientConnection;
use crate::router::Router;

/// Handles one request from a user of the local socket, and returns the status and the body of the response.
pub async fn handle_request(host: Arc<dyn ApiHost>, request: Request<Vec<u8>>) -> (u16, Vec<u8>) {
    let tasks = BackgroundTasks::new();
    let router =
        Router::new(ApiContext::new(host, EngineSettings::default(), Audit::default(), tasks.clone()));
    let who = CallerIdentity::User { uid: None, gid: None, pid: None };
    let caller = ApiCaller { from: "unix".into(), who };
    let connection = ApiClientConnection::new(Arc::new(()));
    let response = router.answer(request.map(full_body), connection, Arc::new(caller)).await;
    let status = response.status().as_u16();
    // Logs and events are endless streams, so the body is read for a short time only.
    let collected = tokio::time::timeout(Duration::from_millis(20), response.into_body().collect()).await;
    let body = collected.map(|body| body.expect("response bodies do not fail").to_bytes());
    tasks.stop().await;
    (status, body.unwrap_or_default().into())
}

/// Parses arbitrary bytes as a backup.
pub fn backup(bytes: &[u8]) {
    super::cluster::backup::fuzzing::run(bytes);
}

/// Returns valid inputs for `backup`, from which the fuzzer derives others.
pub fn backup_seeds(tables: &store::Tables) -> Vec<Vec<u8>> {
    super::cluster::backup::fuzzing::seeds(tables)
}

/// Parses a service spec like a request to the API, and converts it to JSON and back. The result must be the same spec.
pub fn service_spec(bytes: &[u8]) {
    use model::engine_api::convert::{insert_defaults, service_spec_from_api, service_spec_to_api};
    use model::engine_api::service::ServiceSpec;

    let Ok(document) = super::http::json::read::<ServiceSpec>(bytes) else { return };
    let Ok(spec) = service_spec_from_api(document) else { return };
    let _ = super::service::rules::check(&Default::default(), &spec);
    let _ = super::service::rules::warnings(&Default::default(), &spec);
    let mut shown = service_spec_to_api(&spec);
    let again = service_spec_from_api(shown.clone()).expect("a converted spec is valid");
    assert_eq!(again, spec);
    insert_defaults(&mut shown, model::object::lifecycle::UpdateOrder::StopFirst);
    service_spec_from_api(shown).expect("defaults are valid");
}
