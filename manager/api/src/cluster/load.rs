//! Endpoints below `/swarm/x/load`: the load of nodes, services and tasks. The leader has the data and writes the
//! response. Each manager responds to `/swarm/x/history` from its own copy of the last week.

use control::history::HistorySubject;
use control::load::LoadQuery;
use model::engine_api::history::UsageHistory;
use model::object::TaskId;

use crate::context::{ApiCall, ApiContext, ClusterView};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// Returns the current load of all nodes, and of the services. If there are more than `LOAD_ENTRIES_MAX` services,
/// returns only those that use the most processor time.
pub(crate) async fn cluster(context: &ApiContext, _: ApiCall) -> ApiResult {
    Ok(response::json_text(context.control()?.load(LoadQuery::Cluster).await?))
}

/// Returns the current load of a service and of its tasks, and the load of the service in the last ten minutes. With
/// the parameter `tasks`, a list of IDs that are separated by commas, the response contains only these tasks.
pub(crate) async fn service(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let service = lookup::service(&view.tables, &call.name)?;
    let query = match call.query().get("tasks") {
        "" => LoadQuery::Service(service.id),
        tasks => LoadQuery::ServiceTasks(service.id, parse_tasks(tasks)?),
    };
    Ok(response::json_text(view.control.load(query).await?))
}

fn parse_tasks(text: &str) -> Result<Vec<TaskId>, ApiError> {
    let parse = |id: &str| {
        id.parse().map_err(|error| ApiError::invalid(format!("invalid task ID '{}': {error}", shortened(id))))
    };
    text.split(',').map(parse).collect()
}

/// Returns the current load of a node and of its tasks, and the load of the node in the last ten minutes.
pub(crate) async fn node(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let node = lookup::node(&view.tables, &call.name)?;
    Ok(response::json_text(view.control.load(LoadQuery::Node(node.id)).await?))
}

pub(crate) async fn service_history(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let service = lookup::service(&view.tables, &call.name)?;
    let history = view.control.history(HistorySubject::Service(service.id), history_seconds(&call)?);
    response::json(&UsageHistory { name: service.name().into(), ..history })
}

pub(crate) async fn node_history(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let node = lookup::node(&view.tables, &call.name)?;
    let history = view.control.history(HistorySubject::Node(node.id), history_seconds(&call)?);
    response::json(&UsageHistory { name: node.hostname_or_id(), ..history })
}

/// Returns the length of the requested period, which ends now. The default is an hour.
fn history_seconds(call: &ApiCall) -> Result<u64, ApiError> {
    Ok(call.query().number("seconds")?.unwrap_or(3_600) as u64)
}
