//! Compares what users have requested with recent observations (G12). Whatever is not confirmed becomes a problem, even if no
//! rule of another topic knows a cause. This folder is pure.
//!
//! - `reports`: the observations of the nodes. `requests`: whether the requests of a route fail.
//! - `tasks`: whether a service has its working tasks. `data`: whether backups and standby copies exist.
//! - `topic`: stores the doubts that last. `problems`: describes them.

mod data;
pub(crate) mod problems;
mod reports;
mod requests;
mod tasks;
#[cfg(test)]
mod tests;
pub(crate) mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::engine_api::http::{HttpRouteState, HttpRouteStatus};
use model::object::doubt::{Claim, DoubtReason};
use model::object::{ManagedCertificate, NodeAvailability, NodeState};
use model::time::{Monotonic, Timestamp};
use store::Tables;

pub use self::data::TargetListing;
pub(crate) use self::reports::NodeReports;
use crate::domains;

/// How long the first order of a certificate may take, as long as it has not failed.
const FIRST_ORDER_TIME_MAX: Duration = Duration::from_secs(300);

pub type UnconfirmedClaims = BTreeMap<Claim, DoubtReason>;

/// Everything that the leader has observed at one moment. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    reports: NodeReports,
    /// The last list of each backup target, by the name of the target.
    listings: BTreeMap<String, Arc<TargetListing>>,
    now: Monotonic,
    wall: Timestamp,
}

/// Returns the claims that the observations do not confirm. Reads all tasks.
pub fn compare(tables: &Tables, seen: &Observations) -> UnconfirmedClaims {
    let mut claims = UnconfirmedClaims::new();
    for service in tables.services.iter() {
        tasks::compare(tables, service, seen, &mut claims);
    }
    claims.extend(of_requests(tables, seen));
    claims.extend(of_routes(tables, seen.wall));
    claims.extend(of_nodes(tables, seen));
    for copy in tables.volume_copies.iter().filter(|copy| !copy.is_outdated) {
        claims.extend(data::backup(tables, copy, seen).map(|reason| (Claim::BackupExists(copy.id), reason)));
        if data::lacks_standby(tables, copy, seen.wall) {
            claims.insert(Claim::StandbyIsRecent(copy.id), DoubtReason::OldStandby);
        }
    }
    claims
}

fn of_routes(tables: &Tables, now: Timestamp) -> UnconfirmedClaims {
    if !tables.services.iter().any(|service| domains::is_routed(tables, service)) {
        return UnconfirmedClaims::new();
    }
    let status = domains::status(tables, now);
    let is_first_order = |managed: &&Arc<ManagedCertificate>| {
        managed.problem.is_empty() && now.since(managed.meta.created_at) < FIRST_ORDER_TIME_MAX
    };
    let ordered: BTreeSet<_> =
        tables.certificates.iter().filter(is_first_order).map(|managed| &managed.domain).collect();
    // A proxy in front of the cluster can have the certificates.
    let lacks_certificate = |route: &HttpRouteStatus| {
        route.schemes == "https"
            && route.expires_at.is_empty()
            && status.trusted_proxies.is_empty()
            && !ordered.contains(&route.host)
    };
    let unusable = status
        .routes
        .iter()
        .filter(|route| route.state == HttpRouteState::Closed || lacks_certificate(route));
    let claim = |route: &HttpRouteStatus| {
        let reason = DoubtReason::UnusableRoute { route: route_name(&route.host, &route.path) };
        Some((Claim::RoutesAreOpen(tables.service_by_name(&route.service)?.id), reason))
    };
    unusable.filter_map(claim).collect()
}

fn route_name(host: &str, path: &str) -> String {
    format!("{host}{}", path.trim_end_matches('/'))
}

fn of_requests(tables: &Tables, seen: &Observations) -> UnconfirmedClaims {
    let mut claims = UnconfirmedClaims::new();
    if seen.reports.routes.is_empty() {
        return claims;
    }
    for route in domains::granted_routes(tables) {
        let Some(requests) = seen.reports.routes.get(&route.key()) else { continue };
        // A service that a user has scaled to zero is meant to fail.
        let is_stopped = tables.tasks_of_service(route.service).all(|task| !task.should_run());
        // Errors only count if they are newer than the present tasks and the present spec.
        let changed_at = tables.services.get(route.service).map(|service| service.current.at);
        let age_max =
            seen.wall.since(tasks::serving_since(tables, route.service).max(changed_at).unwrap_or_default());
        if !is_stopped && requests.is_failing(age_max, seen.now) {
            let name = route_name(&route.host, &route.path);
            claims.insert(Claim::ClientsSucceed(route.service), DoubtReason::FailedRequests { route: name });
        }
    }
    claims
}

/// Omits nodes that are down, which the topic `nodes` reports.
fn of_nodes(tables: &Tables, seen: &Observations) -> UnconfirmedClaims {
    let mut claims = UnconfirmedClaims::new();
    let mut paths = Vec::new();
    for node in tables.nodes.iter().filter(|node| node.status.state != NodeState::Down) {
        if let Some(report) = seen.reports.recent(node.id, seen.now) {
            paths.extend(report.broken_paths.iter().map(|(to, fault)| (*fault, node.id, *to)));
        } else if node.spec.availability != NodeAvailability::Drain {
            claims.insert(Claim::NodeResponds(node.id), DoubtReason::NoReports);
        }
    }
    paths.sort();
    for (fault, from, to) in paths.into_iter().rev().filter(|(.., to)| tables.is_ready(*to)) {
        claims.entry(Claim::NodeResponds(to)).or_insert(DoubtReason::BrokenPath { from, fault });
    }
    claims
}
