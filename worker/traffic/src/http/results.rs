//! Counts the good and the failed requests of each route and client, so that the leader notices a route that does not work.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use hyper::StatusCode;
use model::rate_limit::client_network;
use model::wire::assignment::hash_words;
use model::wire::evidence::{CLIENT_GROUPS, RequestCount, RequestsByClient};
use model::wire::http::HttpRoute;
use tokio::time::Instant;

/// A request counts as failed if its client gives up after this time. Browsers often cancel requests earlier.
const CLIENT_PATIENCE_MIN: Duration = Duration::from_millis(1_900);

#[derive(Default)]
pub struct RouteResults(Mutex<BTreeMap<u64, RequestsByClient>>);

/// A request that is counted when this value is dropped.
pub struct PendingResult<'a> {
    results: &'a RouteResults,
    route: u64,
    client: IpAddr,
    /// `None` for a request with a body, whose client can cause the delay itself.
    waits_since: Option<Instant>,
    status: Option<StatusCode>,
}

impl RouteResults {
    pub fn begin(
        &self,
        route: &HttpRoute,
        client: IpAddr,
        waits_since: Option<Instant>,
    ) -> PendingResult<'_> {
        PendingResult { results: self, route: route.key(), client, waits_since, status: None }
    }

    pub fn take(&self) -> BTreeMap<u64, RequestsByClient> {
        std::mem::take(&mut self.0.lock().expect("no holder panics"))
    }
}

impl PendingResult<'_> {
    pub fn end(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for PendingResult<'_> {
    fn drop(&mut self) {
        let has_failed = match self.status {
            Some(status) => status.is_server_error(),
            None if self.waits_since.is_some_and(|since| since.elapsed() >= CLIENT_PATIENCE_MIN) => true,
            None => return,
        };
        let network = match client_network(self.client) {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
        };
        let group = (hash_words(self.route, [network]) % u64::from(CLIENT_GROUPS)) as u8;
        let mut routes = self.results.0.lock().expect("no holder panics");
        let count = routes.entry(self.route).or_default().entry(group).or_default();
        *count = count.plus(&RequestCount { good: (!has_failed).into(), failed: has_failed.into() });
    }
}
