//! Requests the data of the page of a service. The size of the responses does not depend on the number of tasks.

use std::collections::BTreeMap;

use dashboard::service::ServiceData;
use model::engine_api::load::ServiceLoad;
use model::engine_api::network::Network;
use model::engine_api::problem::Problem;
use model::engine_api::service::{Explanation, Service, SpecVersion};
use model::limits::DASHBOARD_LOAD_WAIT;
use serde_json::json;

use crate::client::{ApiClient, ClientError, escape};
use crate::exit::ExitReason;

/// Maximum number of tasks that the page of a service shows. Tasks that do not run are first.
const DASHBOARD_SERVICE_TASKS_MAX: usize = 50;

/// Requests the data for the page of a service. Returns `None` if the service does not exist. Uses the state that the
/// connected manager has stored, so that the page also works without a quorum.
pub async fn request(client: &ApiClient, name: &str) -> Result<Option<ServiceData>, ClientError> {
    let name = escape(name);
    let inspect = format!("/services/{name}?insertDefaults=true&consistency=local");
    let explain =
        format!("/swarm/x/services/{name}/explain?limit={DASHBOARD_SERVICE_TASKS_MAX}&consistency=local");
    let history = format!("/swarm/x/services/{name}/history?consistency=local");
    let responses = tokio::try_join!(
        client.get::<Service>(&inspect),
        client.get::<Explanation>(&explain),
        client.get::<Vec<SpecVersion>>(&history)
    );
    let (service, explanation, history) = match responses {
        Ok(responses) => responses,
        Err(error) if error.exit() == ExitReason::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let (load, networks, problems) = tokio::join!(
        load(client, &explanation, &service.id),
        networks(client, &service),
        client.get::<Vec<Problem>>("/swarm/x/problems")
    );
    let problems = problems.unwrap_or_default();
    Ok(Some(ServiceData { load, networks, problems, service, explanation, history, log_period: None }))
}

/// Requests the load of the displayed tasks. Only the leader has these values. The page also works without a leader, so
/// errors and timeouts result in empty values.
async fn load(client: &ApiClient, explanation: &Explanation, service: &str) -> ServiceLoad {
    let tasks: Vec<&str> = explanation.tasks.iter().map(|task| task.id.as_str()).collect();
    let path = format!("/swarm/x/load/services/{service}?tasks={}&consistency=local", tasks.join(","));
    let response = tokio::time::timeout(DASHBOARD_LOAD_WAIT, client.get(&path)).await;
    response.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns the names of the service's networks by ID. The page shows the IDs if the request fails.
async fn networks(client: &ApiClient, service: &Service) -> BTreeMap<String, String> {
    let ids: Vec<&str> = service.spec.task_networks().iter().map(|network| network.target.as_str()).collect();
    if ids.is_empty() {
        return BTreeMap::new();
    }
    let filters = json!({ "id": ids }).to_string();
    let networks: Result<Vec<Network>, _> =
        client.get(&format!("/networks?filters={}&consistency=local", escape(&filters))).await;
    networks.unwrap_or_default().into_iter().map(|network| (network.id, network.name)).collect()
}
