//! Sends a request for each route to a running task, until the task responds well.
//!
//! The requests start again while a new version of the service tries to prove itself, because the managers compare it
//! with the present state of the old version.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::Empty;
use hyper::{Request, header};
use model::object::route_check::{RouteCheck, RouteResponse};
use model::object::{ServiceId, TaskId, TaskState};
use model::wire::http::{HttpRoute, HttpTable, ROUTE_PORT_DEFAULT, RouteSchemes};
use model::wire::mesh::EndpointState;
use system::http_client;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use traffic::task_port::{self, TaskAddresses};

use super::TaskRunner;
use crate::agent::AgentState;
use crate::runtime::TaskRuntime;
use crate::runtime::first_checks::first_pause;

/// How long to wait for a task's HTTP response. Many applications load their code during the first request.
const RESPONSE_WAIT: Duration = Duration::from_secs(15);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Age after which a task with an open port gets no further requests. Some programs never respond well to them.
const START_TIME: Duration = Duration::from_secs(600);
/// Number of worse responses in a row that replace the result. A single error must not excuse a broken new version.
const WORSE_RESPONSES_MIN: u32 = 3;

/// A task whose routes are checked, and the inputs of these checks.
struct CheckedTask {
    agent: Arc<AgentState>,
    runtime: Arc<dyn TaskRuntime>,
    id: TaskId,
    service: ServiceId,
    has_own_check: bool,
    running_since: Instant,
}

impl TaskRunner {
    /// Returns when the result differs from the status of the task. Never returns if the service has no route.
    pub(super) fn wait_for_route_check(&self) -> BoxFuture<'static, RouteCheck> {
        let is_due = self.status.state == TaskState::Running && self.is_container();
        let Some(runtime) = self.runtime.clone().filter(|_| is_due) else { return pending().boxed() };
        let task = CheckedTask {
            agent: self.shared.clone(),
            runtime,
            id: self.task,
            service: self.desired.assigned.service,
            has_own_check: self.desired.spec.task.has_check(&self.desired.spec.service_labels),
            running_since: self.running_since,
        };
        task.next_result(self.status.route).boxed()
    }
}

impl CheckedTask {
    async fn next_result(self, known: Option<RouteCheck>) -> RouteCheck {
        let mut http = self.agent.http.subscribe();
        if http.wait_for(|table| table.has_routes_of(self.service)).await.is_err() {
            return pending().await;
        }
        let addresses = loop {
            match self.runtime.addresses(self.id).await {
                Ok(addresses) => break addresses,
                Err(_) => sleep(CHECK_PAUSE_MAX).await,
            }
        };
        let mut worse_responses = 0;
        loop {
            let table = http.borrow_and_update().clone();
            let routes = self.routes_by_port(&table, &addresses);
            let known = known.filter(|known| routes.contains_key(&known.port));
            if known.is_none_or(|known| self.needs_check(known.response))
                && let Some(found) = Box::pin(self.check(&addresses, &routes)).await
            {
                let is_worse = known.is_some_and(|known| found.response < known.response);
                worse_responses = if is_worse { worse_responses + 1 } else { 0 };
                if Some(found) != known && (!is_worse || worse_responses >= WORSE_RESPONSES_MIN) {
                    return found;
                }
            }
            let pause = first_pause(self.running_since.elapsed()).min(CHECK_PAUSE_MAX);
            let _ = timeout(pause, http.changed()).await; // both events cause the next round
        }
    }

    fn routes_by_port<'a>(
        &self,
        table: &'a HttpTable,
        addresses: &TaskAddresses,
    ) -> BTreeMap<u16, &'a HttpRoute> {
        let exposed = addresses.exposed_port.unwrap_or(ROUTE_PORT_DEFAULT);
        let routes = table.routes_of(self.service);
        let port = |route: &HttpRoute| {
            let earlier = self.agent.table().assigned.mesh().earlier_port(self.service, self.id, route.port);
            earlier.unwrap_or(if route.uses_exposed_port { exposed } else { route.port })
        };
        routes.map(|route| (port(route), route)).collect()
    }

    fn needs_check(&self, known: RouteResponse) -> bool {
        let is_starting = !known.is_good() && self.running_since.elapsed() < START_TIME;
        let table = self.agent.table();
        let mut endpoints =
            table.assigned.mesh().service(self.service).into_iter().flat_map(|known| &known.endpoints);
        is_starting
            || known == RouteResponse::Closed
            || endpoints.any(|endpoint| endpoint.state == EndpointState::Unproven)
    }

    /// Returns the worst response, or `None` without routes.
    async fn check(
        &self,
        addresses: &TaskAddresses,
        routes: &BTreeMap<u16, &HttpRoute>,
    ) -> Option<RouteCheck> {
        let mut checks = Vec::new();
        for (&port, route) in routes {
            let response = match task_port::connect(self.agent.port_owners(), self.id, addresses, port).await
            {
                Err(_) => RouteResponse::Closed,
                Ok(_) if self.has_own_check || route.is_h2c => RouteResponse::Open,
                Ok(stream) => request(stream, route).await,
            };
            checks.push(RouteCheck { response, port });
        }
        checks.into_iter().min_by_key(|check| (check.response.is_good(), *check))
    }
}

/// Requests the top of a route as a client would, because applications reject other hosts or redirect plain HTTP.
async fn request(stream: TcpStream, route: &HttpRoute) -> RouteResponse {
    let path =
        route.stripped.iter().find_map(|prefix| route.path.strip_prefix(prefix)).unwrap_or(&route.path);
    let request = Request::get(format!("/{}", path.trim_start_matches('/')))
        .header(header::HOST, route.host.replace('*', "www"))
        .header("x-forwarded-proto", if route.schemes == RouteSchemes::Http { "http" } else { "https" })
        .header(header::USER_AGENT, "swarm-ready")
        .header(header::ACCEPT, "*/*")
        .header(header::CONNECTION, "close");
    let Ok(request) = request.body(Empty::new()) else { return RouteResponse::Open };
    match timeout(RESPONSE_WAIT, http_client::send(stream, request)).await {
        Ok(Ok(response)) if response.status().as_u16() < 500 => RouteResponse::Works,
        Ok(Ok(_)) => RouteResponse::ServerError,
        Ok(Err(_)) | Err(_) => RouteResponse::Silent,
    }
}
