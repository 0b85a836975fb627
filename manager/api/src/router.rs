//! Handles one request: checks the caller, finds the route, writes the audit record, and completes the response.

use std::sync::{Arc, Mutex};

use hyper::header::{HeaderValue, SERVER};
use hyper::{Request, Response, StatusCode};
use model::engine_api::access::AuditWho;
use model::error_chain::Report;
use model::limits::{API_REQUEST_TIME_MAX, CLIENT_CERTIFICATES_MAX, NODE_API_REQUESTS_MAX};
use model::object::{AccessRole, ClientSerial, NodeId};
use model::random::{Random, SystemRandom};
use model::rate_limit::RateLimiter;
use model::time::Clock;
use store::Tables;
use system::clock::SystemClock;
use tracing::{Instrument, debug, warn};

use super::access::caller::{ApiCaller, CallerIdentity, require_role};
use super::access::redact;
use super::audit::record::PendingAuditRecord;
use super::cluster::system::SERVER_NAME;
use super::cluster_view::handlers::respond;
use super::container::forward::{forward, node_facts};
use super::container::{descriptions, operators};
use super::context::{ApiCall, ApiContext};
use super::engine::exchange::was_forwarded;
use super::http::body::HttpBody;
use super::http::connection::ApiClientConnection;
use super::http::error::ApiError;
use super::http::request::{RequestTarget, shortened};
use super::http::response::{self, ApiResult, CreatedObjectId};
use super::http::trace;
use super::responder::{self, Responder};
use super::routes::{self, Route, TimeLimit};
use crate::metrics;

/// Maximum sustained number of API requests per second with one client certificate. If another node forwards the
/// requests of its users, the same limit applies to all users of this node together. Requests through the manager's own
/// socket are not limited.
const API_REQUESTS_PER_SECOND_MAX: u32 = 500;
/// Maximum number of API requests in one burst after a pause. Applies to the same callers as
/// `API_REQUESTS_PER_SECOND_MAX`.
const API_REQUESTS_AT_ONCE_MAX: u32 = 2_000;
/// Maximum number of rejected requests per minute that are recorded for one client, for one other node, or for all
/// unknown clients together. Without this limit, a flood of rejected requests could displace the records of earlier
/// rejections.
const AUDIT_REFUSALS_PER_MINUTE_MAX: u32 = 60;

/// Handles the requests of all connections.
pub(crate) struct Router {
    pub context: ApiContext,
    /// Limits the requests per second of each client certificate and of each other node.
    request_limits: Mutex<RateLimiter<CallerGroup>>,
    /// Limits how many rejected requests of each caller group the audit log records.
    audit_limits: Mutex<RateLimiter<CallerGroup>>,
}

/// Group of callers that share one request limit, and one limit for audit records of rejected requests. `Other` has no
/// request limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallerGroup {
    Client(ClientSerial),
    /// Another node and all of its users.
    Node(NodeId),
    /// The tasks of this node that have this role.
    Tasks(AccessRole),
    /// The tasks of a stack of operators.
    Stack(String),
    /// Users of the local socket, and callers whose certificate belongs neither to a client nor to a node. The requests
    /// of the latter are always rejected.
    Other,
}

impl CallerGroup {
    fn of(caller: &ApiCaller) -> Self {
        match &caller.who {
            CallerIdentity::Client { serial, .. } => Self::Client(*serial),
            CallerIdentity::NodeUser { node, .. } | CallerIdentity::Task { node: Some(node), .. } => {
                Self::Node(*node)
            }
            CallerIdentity::Task { grant, node: None } => Self::Tasks(grant.role),
            CallerIdentity::Other { name } => {
                let node = name.strip_prefix("node ").and_then(|id| id.parse().ok());
                node.map_or(Self::Other, Self::Node)
            }
            CallerIdentity::User { .. } => Self::Other,
        }
    }
}

impl Router {
    pub fn new(context: ApiContext) -> Self {
        let rate = f64::from(API_REQUESTS_PER_SECOND_MAX);
        let refusals = AUDIT_REFUSALS_PER_MINUTE_MAX;
        let groups = CLIENT_CERTIFICATES_MAX + NODE_API_REQUESTS_MAX;
        Self {
            context,
            request_limits: Mutex::new(RateLimiter::new(rate, API_REQUESTS_AT_ONCE_MAX, groups)),
            audit_limits: Mutex::new(RateLimiter::new(f64::from(refusals) / 60.0, refusals, groups)),
        }
    }

    /// Queries the API version of the Docker Engine before the API accepts connections, because every response reports
    /// this version.
    pub async fn query_engine_version(&self) {
        let engine = &self.context.engine;
        if engine.is_configured()
            && let Err(error) = engine.features().await
        {
            warn!(error = %Report(&error), "Docker Engine did not respond");
        }
    }

    pub async fn answer(
        &self,
        request: Request<HttpBody>,
        connection: ApiClientConnection,
        caller: Arc<ApiCaller>,
    ) -> Response<HttpBody> {
        let began = SystemClock.monotonic();
        let id = format!("{:016x}", SystemRandom.next_u64());
        let span = trace::span(&request, &id);
        let answering = self.answer_audited(request, connection, caller, &id);
        let mut response = answering.instrument(span.clone()).await;
        trace::record_status(&span, response.status());
        self.add_headers(&mut response, &id);
        metrics::API_REQUESTS.add(SystemClock.monotonic().since(began));
        let class = usize::from(response.status().as_u16() / 100).saturating_sub(1);
        if let Some(count) = metrics::API_ANSWERS.get(class) {
            count.add(1);
        }
        response
    }

    async fn answer_audited(
        &self,
        request: Request<HttpBody>,
        connection: ApiClientConnection,
        caller: Arc<ApiCaller>,
        id: &str,
    ) -> Response<HttpBody> {
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let target = RequestTarget::parse(request.uri());
        let known = target.as_ref().ok().cloned();
        let segments = known.as_ref().map_or(&[][..], |target| &target.segments);
        let (route, name) = routes::find(method.as_str(), segments).unzip();
        let begin = || {
            let node = self.context.host.node().map(|node| node.to_string()).unwrap_or_default();
            let mut note = PendingAuditRecord::begin(
                &self.context.audit,
                self.audit_who(&caller),
                &caller.from,
                id,
                node,
                method.as_str(),
                &path,
            );
            if let Some(target) = &known {
                note.describe_request(target, self.tables().as_ref());
            }
            note
        };
        let mut note = routes::is_audited(route, method.as_str()).then(begin);
        let result = match (self.admit(method.as_str(), segments, route, &caller), target) {
            (Err(error), _) | (Ok(()), Err(error)) => Err(error),
            (Ok(()), Ok(target)) => {
                let name = name.unwrap_or_default();
                let call = ApiCall { target, name, request, caller: caller.clone(), connection };
                self.dispatch(route, call).await
            }
        };
        let (mut response, error) = match result {
            Ok(response) => (response, None),
            Err(error) => (response::error(error.clone()), Some(error)),
        };
        let status = response.status();
        debug!(%method, %path, status = status.as_u16(), "API request handled");
        let is_refusal = is_refusal(status);
        if note.is_none() && is_refusal {
            note = Some(begin());
        }
        match note {
            Some(note) if is_refusal && !self.may_record_refusal(&self.group_of(&caller)) => note.discard(),
            Some(mut note) => {
                let made = response.extensions_mut().remove::<CreatedObjectId>();
                note.set_result(status, error.as_ref(), made.as_ref(), self.tables().as_ref());
                note.write().await;
            }
            None => {}
        }
        response
    }

    /// Checks that the caller has access, does not exceed the request rate, and has a sufficient role. Users of the
    /// local socket have no request limit.
    fn admit(
        &self,
        method: &str,
        path: &[String],
        route: Option<&Route>,
        caller: &ApiCaller,
    ) -> Result<(), ApiError> {
        self.check(caller)?;
        let group = self.group_of(caller);
        if group != CallerGroup::Other
            && !self
                .request_limits
                .lock()
                .expect("no holder panics")
                .try_acquire(&group, SystemClock.monotonic())
        {
            return Err(ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!(
                    "too many requests: each client certificate and each node is limited to {API_REQUESTS_PER_SECOND_MAX} per second"
                ),
            ));
        }
        let least = routes::least_role_of(caller, route, method, path);
        require_role(caller, least, &format!("{method} /{}", shortened(&path.join("/"))))
    }

    /// Checks that the caller has access to the API. Access is given to every user of the local socket, to clients with
    /// a valid certificate, and to users of other nodes if the cluster permits it for their node.
    pub fn check(&self, caller: &ApiCaller) -> Result<(), ApiError> {
        if matches!(caller.who, CallerIdentity::User { .. }) {
            return Ok(());
        }
        let control = self.context.host.manager();
        let now = control.as_ref().map_or_else(|| SystemClock.now(), |control| control.now());
        let tables = control.map(|control| control.local_tables());
        // A worker forwards the requests of its tasks to a manager, which checks them.
        if let (CallerIdentity::Task { grant, node: None }, Some(_)) = (&caller.who, &tables) {
            let who = CallerIdentity::Task { grant: *grant, node: self.context.host.node() };
            return ApiCaller { from: String::new(), who }.check(tables.as_ref(), now);
        }
        caller.check(tables.as_ref(), now)
    }

    /// Repeats `check` with the newest state, before a request enters a task. A manager without a leader can have missed a
    /// revocation.
    async fn check_with_leader(&self, caller: &ApiCaller) -> Result<(), ApiError> {
        if let Some(control) = self.context.host.manager() {
            control.read().await?;
        }
        self.check(caller)
    }

    /// Counts a rejected request of the caller group `of`. Returns `false` if the group has reached its limit for audit
    /// records. Without this limit, its records could displace the records of other callers.
    pub fn may_record_refusal(&self, of: &CallerGroup) -> bool {
        self.audit_limits.lock().expect("no holder panics").try_acquire(of, SystemClock.monotonic())
    }

    /// Adds the stack of a task to its name, so that the tasks of each stack have an audit log of their own.
    fn audit_who(&self, caller: &ApiCaller) -> AuditWho {
        let mut who = caller.audit_who();
        if let Some(stack) = self.sandboxed_stack_of(caller) {
            who.name = format!("{stack}@{}", who.name).trim_end_matches('@').into();
        }
        who
    }

    fn group_of(&self, caller: &ApiCaller) -> CallerGroup {
        self.sandboxed_stack_of(caller).map_or_else(|| CallerGroup::of(caller), CallerGroup::Stack)
    }

    fn sandboxed_stack_of(&self, caller: &ApiCaller) -> Option<String> {
        let CallerIdentity::Task { grant, node } = &caller.who else { return None };
        let tables = self.tables()?;
        let task = tables.tasks.get(grant.task).filter(|task| node.is_none() || task.node == *node)?;
        tables.services.get(task.service)?.sandboxed_stack().map(Into::into)
    }

    fn tables(&self) -> Option<Tables> {
        self.context.host.manager().map(|control| control.local_tables())
    }

    async fn dispatch(&self, route: Option<&Route>, call: ApiCall) -> ApiResult {
        // Nodes mark the requests that they forward. If a marked request does not come from another node, this node has
        // tried to forward it to its Docker Engine, but the configured engine socket is its own API socket.
        if was_forwarded(call.headers()) && !call.caller.is_on_other_node() {
            let reason = "the Docker Engine socket of this node is the API socket of this node itself";
            return Err(ApiError::new(StatusCode::LOOP_DETECTED, reason));
        }
        let context = &*self.context.for_caller(&call.caller);
        if descriptions::is_description(call.method().as_str(), &call.target.segments) {
            let role = call.role();
            return descriptions::complete(context, role, self.respond(context, route, call).await?).await;
        }
        if call.role() == AccessRole::Viewer && call.target.segments == ["volumes"] {
            return descriptions::edit(self.respond(context, route, call).await?, redact::volumes).await;
        }
        self.respond(context, route, call).await
    }

    async fn respond(&self, context: &ApiContext, route: Option<&Route>, call: ApiCall) -> ApiResult {
        let limit = route.map_or(TimeLimit::Engine, |route| route.time_limit);
        call.connection.may_pause.set(limit.may_pause() || responder::of_all_nodes(&call).is_some());
        let path = &call.target.segments;
        if call.role() < AccessRole::Admin {
            // Monitoring tools run as tasks with the role viewer, and must see all containers. They can only list and inspect.
            let sees_all =
                call.role() == AccessRole::Viewer && call.caller.is_task() && context.limit.is_none();
            if operators::is_permitted(call.method().as_str(), path) && !sees_all {
                if !operators::is_query(path) {
                    self.check_with_leader(&call.caller).await?;
                }
                return operators::forward(context, call).await;
            }
            if route.is_some_and(|route| route.path.ends_with("/connect")) {
                self.check_with_leader(&call.caller).await?;
            }
        }
        let responder = responder::for_request(&call, route.is_some(), &node_facts(context, &call))?;
        let answering = match (responder, route) {
            (Responder::Handler, Some(route)) => (route.handler)(context, call),
            (Responder::AllNodes(wanted), _) => return respond(context, wanted, call).await,
            (responder, _) => Box::pin(forward(context, call, responder)),
        };
        if !limit.is_bounded() {
            return answering.await;
        }
        tokio::time::timeout(API_REQUEST_TIME_MAX, answering).await.unwrap_or_else(|_| {
            let seconds = API_REQUEST_TIME_MAX.as_secs();
            Err(ApiError::internal(format!("the request took longer than {seconds} s")))
        })
    }

    /// Adds the headers that Docker's clients expect in every response, and the ID of the request.
    fn add_headers(&self, response: &mut Response<HttpBody>, id: &str) {
        let version = self.context.engine.reported_version().to_string();
        let headers = response.headers_mut();
        headers.insert("Api-Version", HeaderValue::from_str(&version).expect("digits and a dot"));
        headers.insert("Ostype", HeaderValue::from_static(std::env::consts::OS));
        headers.insert(SERVER, HeaderValue::from_static(SERVER_NAME));
        headers.insert("Swarm-Request-Id", HeaderValue::from_str(id).expect("hexadecimal digits"));
        if !headers.contains_key("Docker-Experimental") {
            headers.insert("Docker-Experimental", HeaderValue::from_static("false"));
        }
    }
}

fn is_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_and_each_node_has_its_own_limits() {
        let role = AccessRole::Viewer;
        let other = |name: String| CallerIdentity::Other { name };
        #[rustfmt::skip]
        let cases = [
            (CallerIdentity::Client { serial: ClientSerial(1), name: "alice".into(), role },                CallerGroup::Client(ClientSerial(1))),
            (CallerIdentity::NodeUser { node: NodeId(1), role: Some(role), user: Default::default() },      CallerGroup::Node(NodeId(1))),
            (CallerIdentity::NodeUser { node: NodeId(2), role: None, user: Default::default() },            CallerGroup::Node(NodeId(2))),
            (other(format!("node {}", NodeId(1))),                                                          CallerGroup::Node(NodeId(1))),
            (other("nobody".into()),                                                                        CallerGroup::Other),
            (CallerIdentity::User { uid: None, gid: None, pid: None },                                      CallerGroup::Other),
        ];
        for (who, expected) in cases {
            let caller = ApiCaller { from: String::new(), who };
            assert_eq!(CallerGroup::of(&caller), expected, "{caller:?}");
        }
    }
}
