//! Serves HTTP and HTTPS for the domains of services.
//!
//! ```text
//! client ── server: TLS, limits ── request: route, checks ── task: connection through the mesh ──▶ task
//! ```
//!
//! - `routes`: the routes and certificates of this node. `server`, `socket`: one connection of a client.
//! - `request`: one request. `head`: the rules for hosts, paths and headers. `password`, `apr1`: basic
//!   authentication. `request_id`: the IDs of a request.
//! - `task`: sends a request to a task, and repeats it if this is safe. `pool`: open connections to tasks.
//! - `body`: limits of bodies. `quota`: limits of clients. `proxies`: trusted load balancers. `stats`: counts responses.
//!
//! Not here: labels, owners of domains and certificate orders, which are the leader's work.

mod apr1;
mod body;
pub mod head;
pub mod password;
mod pool;
mod proxies;
mod quota;
mod request;
mod request_id;
mod results;
mod routes;
mod server;
mod socket;
pub mod stats;
mod task;

use std::sync::{Arc, OnceLock};

use model::wire::http::HttpTable;
use tokio::sync::{Semaphore, watch};
use transport::domain_tls::DomainTls;

use self::pool::ConnectionPool;
use self::quota::ClientQuota;
use self::results::RouteResults;
use self::routes::RouteIndex;
pub(super) use self::server::serve;
use self::stats::HttpStats;
use crate::limits::{DropCounts, TrafficLimit};
use crate::shares::ResourceBudget;

/// Maximum number of requests in progress on this node, without WebSockets. Further ones get the status 503.
const REQUESTS_MAX: usize = 20_000;

pub(super) struct HttpServer {
    pub(super) routes: watch::Sender<Arc<RouteIndex>>,
    pub(super) pool: ConnectionPool,
    pub(super) stats: HttpStats,
    pub(super) results: RouteResults,
    /// Permits one password check at a time, so that hashing uses at most one processor.
    hashing: Arc<Semaphore>,
    connections: ClientQuota,
    client_requests: ClientQuota,
    /// The requests in progress that have a route.
    pub(super) requests: ResourceBudget,
    /// Requests that wait for a challenge.
    challenges: ClientQuota,
    untrusted: OnceLock<Option<DomainTls>>,
    local: proxies::LocalRanges,
}

impl HttpServer {
    pub fn new(drops: &DropCounts) -> Self {
        let (routes, pool, stats, connections, client_requests, challenges, untrusted) = Default::default();
        Self {
            routes,
            pool,
            stats,
            results: RouteResults::default(),
            hashing: Arc::new(Semaphore::new(1)),
            connections,
            client_requests,
            requests: ResourceBudget::new(TrafficLimit::HttpRequests, REQUESTS_MAX, drops),
            challenges,
            untrusted,
            local: Default::default(),
        }
    }

    pub fn set_table(&self, table: HttpTable) {
        let index = RouteIndex::new(table, &self.routes.borrow());
        self.routes.send_replace(Arc::new(index));
    }
}
