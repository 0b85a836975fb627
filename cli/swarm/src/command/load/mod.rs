//! `swarm top`, `swarm service stats` and `swarm node stats`: display the load of the cluster. The leader keeps the
//! data in memory, so a new leader starts without data.
//!
//! - `stats`: tables for `docker stats`-like commands. `top`: interactive display. `screen`: full-screen mode.
//!
//! Not here: tables, graphs and the effect of keys (`crate::load_view`).

mod screen;
pub mod stats;
pub mod top;

use model::engine_api::ApiErrorKind;
use model::engine_api::load::{ClusterLoad, NodeLoad, ServiceLoad};

use crate::client::{ApiClient, ClientError, escape};
use crate::exit::ExitReason;
use crate::load_view::rows::{LoadRow, LoadSubject, LoadTable, is_measured};
use crate::load_view::top::{TopData, TopState};

/// Maximum number of nodes whose tasks `swarm top` displays. Each of them requires a request.
const LOAD_VIEW_NODES_MAX: usize = 20;

const NO_LEADER: &str = "The cluster has no leader. Waiting for data.";
const NO_DATA: &str = "No data yet. Running nodes send their load every few seconds.";

/// Converts the error of a failed request into the message that a live display shows while it waits for data. Returns
/// the error itself if the display must end. `has_data` is `true` if an earlier request was successful. Only then does
/// the display also wait for a daemon that does not respond.
fn waiting_message(error: ClientError, has_data: bool) -> Result<String, ClientError> {
    match &error {
        ClientError::ErrorResponse { kind: ApiErrorKind::NoLeader, .. } => Ok(NO_LEADER.into()),
        _ if has_data && error.is_transient() => Ok(format!("Waiting for data: {error}")),
        _ => Err(error),
    }
}

/// Requests the load of the services in `names`, or of all services if `names` is empty. For a single service, the rows
/// of the table are the tasks of this service.
async fn request_services(client: &ApiClient, names: &[String]) -> Result<LoadTable, ClientError> {
    if names.is_empty() {
        return Ok(LoadTable::of_cluster(LoadSubject::Services, &request_cluster(client).await?));
    }
    let mut services: Vec<ServiceLoad> = Vec::with_capacity(names.len());
    for name in names {
        services.push(client.get(&format!("/swarm/x/load/services/{}", escape(name))).await?);
    }
    Ok(LoadTable::of_services(&services))
}

/// Requests the load of the nodes in `names`, or of all nodes if `names` is empty. For a single node, the rows of the
/// table are the tasks on this node.
async fn request_nodes(client: &ApiClient, names: &[String]) -> Result<LoadTable, ClientError> {
    if names.is_empty() {
        return Ok(LoadTable::of_cluster(LoadSubject::Nodes, &request_cluster(client).await?));
    }
    let mut nodes = Vec::with_capacity(names.len());
    for name in names {
        nodes.push(request_node(client, name).await?);
    }
    Ok(LoadTable::of_nodes(&nodes))
}

async fn request_cluster(client: &ApiClient) -> Result<ClusterLoad, ClientError> {
    client.get("/swarm/x/load").await
}

async fn request_node(client: &ApiClient, name: &str) -> Result<NodeLoad, ClientError> {
    client.get(&format!("/swarm/x/load/nodes/{}", escape(name))).await
}

/// Requests the data that `swarm top` displays: the load of all services and nodes, and the load of tasks if the user
/// has selected the table of tasks. This table only contains the tasks on the first `LOAD_VIEW_NODES_MAX` nodes in the
/// selected order, because each node requires a request.
async fn request_top(client: &ApiClient, state: TopState) -> Result<TopData, ClientError> {
    let cluster = request_cluster(client).await?;
    let message = (!is_measured(&cluster)).then(|| NO_DATA.into());
    let mut data = TopData { cluster, message, ..TopData::default() };
    if state.subject == LoadSubject::Tasks {
        let nodes = state.sorted(data.cluster.nodes.iter().map(LoadRow::from).collect());
        for node in nodes.iter().take(LOAD_VIEW_NODES_MAX) {
            match request_node(client, &node.id).await {
                Ok(node) => data.tasks.extend(node.tasks),
                Err(error) if error.exit() == ExitReason::NotFound => {} // removed since the first request
                Err(error) => return Err(error),
            }
            data.nodes_with_tasks += 1;
        }
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;

    use super::*;

    #[test]
    fn display_only_waits_for_problems_that_solve_themselves() {
        let response = |status, kind| ClientError::ErrorResponse { status, kind, message: "message".into() };
        let unreachable =
            || ClientError::Unreachable { host: "h".into(), cause: std::io::ErrorKind::NotFound.into() };
        #[rustfmt::skip]
        let cases = [
            (response(StatusCode::INTERNAL_SERVER_ERROR, ApiErrorKind::NoLeader), false, Some(NO_LEADER)),
            (response(StatusCode::INTERNAL_SERVER_ERROR, ApiErrorKind::NoLeader), true,  Some(NO_LEADER)),
            (response(StatusCode::SERVICE_UNAVAILABLE, ApiErrorKind::NotAManager), false, None),
            (response(StatusCode::NOT_FOUND, ApiErrorKind::Other), true,  None),
            (unreachable(),                                       false, None),
            (unreachable(),                                       true,  Some("Waiting for data: cannot connect to the")),
        ];
        for (error, has_data, expected) in cases {
            let text = error.to_string();
            let message = waiting_message(error, has_data).ok();
            assert_eq!(message.is_some(), expected.is_some(), "{text}");
            assert!(message.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{text}");
        }
    }
}
