//! Orders and renews the certificates of domains, and records their owners, for as long as this manager is the leader.
//!
//! `order` carries out one order, `acme` sends its requests, and `responses` reads the results. A new leader repeats an
//! interrupted order.
//!
//! Not here: the decisions (`http::orders` of the state), and the responses to challenges (`worker::traffic::http`).

mod acme;
mod order;
mod responses;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::http::{self, DomainClaims, orders};
use common::object::http::HttpState;
use common::object::{Cluster, Version};
use common::shutdown::BackgroundTasks;
use tokio::task::JoinHandle;

use self::order::CertificateOrder;
pub use self::responses::{fuzz, fuzz_seeds};
use crate::api::{ClusterControl, ControlError};
use crate::store::{AppliedChange, ObjectWrite, ProposedChange, RaftLeaderTerm, Rejection};

/// Interval at which a manager of a cluster with routes checks whether it is the leader, and what is due.
const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// Maximum number of orders at the same time. Further ones wait.
const ORDERS_MAX: usize = 4;
/// Maximum number of attempts for a write that conflicts with other changes of the cluster object.
const WRITE_ATTEMPTS_MAX: usize = 32;

/// Runs until it is dropped.
pub async fn manage_domains(control: Arc<dyn ClusterControl>, tasks: BackgroundTasks) {
    let mut running: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
    // The claims, and the version of the state up to which they are known to be current.
    let mut known: Option<(DomainClaims, Version)> = None;
    loop {
        let version = control.store().feed().applied_version();
        if !is_in_use(&*control) {
            wait_for_change(&*control, version).await;
            continue;
        }
        running.retain(|_, order| !order.is_finished());
        if let Some((tables, lead)) = control.tables_if_leader()
            && let Some(cluster) = tables.cluster()
        {
            let is_current = |since| {
                let changes = control.store().feed().changes_after(since);
                changes.is_ok_and(|(changes, _)| {
                    !changes.iter().any(|change| http::is_affected(&tables, change))
                })
            };
            let claims = match known.take() {
                Some((claims, since)) if is_current(since) => claims,
                _ => DomainClaims::of(&tables),
            };
            let (state, wanted, now) = (&cluster.http, claims.managed_domains(), control.now());
            let unused = orders::unused(state, &wanted, now);
            if state.owners != claims.owners || !unused.is_empty() {
                let tidy = |state: &mut HttpState| {
                    state.owners.clone_from(&claims.owners);
                    state.certificates.retain(|domain, _| !unused.contains(domain));
                };
                let _ = write(&*control, lead, tidy).await; // the next check tries again
            }
            for domain in wanted {
                if running.len() < ORDERS_MAX
                    && !running.contains_key(&domain)
                    && let Some(kind) = orders::due(state, &domain, now)
                    && let Some(account) = state.settings.acme.clone()
                {
                    let order = CertificateOrder {
                        control: control.clone(),
                        lead,
                        account,
                        domain: domain.clone(),
                        kind,
                    };
                    running.insert(domain, tasks.spawn_until_stopped(order.run()));
                }
            }
            known = Some((claims, version));
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

fn is_in_use(control: &dyn ClusterControl) -> bool {
    let tables = control.local_tables();
    tables
        .cluster()
        .is_some_and(|cluster| !cluster.http.owners.is_empty() || !cluster.http.certificates.is_empty())
        || tables.services.iter().any(|service| http::is_routed(&tables, service))
}

/// Waits until the result of `is_in_use` may have changed after `version`.
async fn wait_for_change(control: &dyn ClusterControl, mut version: Version) {
    let matters = |change: &AppliedChange| {
        matches!(change, AppliedChange::Cluster { .. })
            || matches!(change, AppliedChange::Service { after: Some(service), .. } if http::has_labels(service))
    };
    while let Ok((changes, next)) = control.store().feed().wait_for_changes_after(version).await {
        if changes.iter().any(matters) {
            return;
        }
        version = next;
    }
}

/// Changes the stored state. Fails if this manager is no longer the leader of the term.
async fn write(
    control: &dyn ClusterControl,
    lead: RaftLeaderTerm,
    change: impl Fn(&mut HttpState),
) -> Result<(), String> {
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let mut next = Cluster::clone(control.local_tables().cluster().ok_or("there is no cluster")?);
        change(&mut next.http);
        match control.propose_in_term(lead, vec![ProposedChange::Cluster(ObjectWrite::update(next))]).await {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => return Err("another manager has become the leader".into()),
            Err(ControlError::Rejected(Rejection::Conflict { .. })) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Err("the cluster changes too often".into())
}
