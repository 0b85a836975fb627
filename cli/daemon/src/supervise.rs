//! Applies the cluster's decisions to this node while it runs: its role, its certificate, and the removed nodes that it
//! must reject. Also saves what the next start needs.

use std::sync::Arc;
use std::time::Duration;

use gossip::{GossipEvent, GossipSubscription, GossipUpdate};
use model::backoff::Backoff;
use model::identity::NodeIdentity;
use model::limits::{DESCRIBE_PERIOD, RENEW_RETRY_MAX, RENEW_RETRY_MIN};
use model::object::{NodeId, NodeRole};
use model::random::SystemRandom;
use model::time::{Monotonic, Timestamp};
use model::wire::session::ClusterMembership;
use raft::StopReason;
use tokio::sync::mpsc;
use tracing::{debug, error, info, warn};
use transport::{Peer, Transport};

use super::running::RunningNode;
use super::{certificate, crash};

/// Time without a session after which a node requests a new certificate. Managers may reject the old one, for example
/// after a CA rotation. The time doubles after each request.
const RENEW_WITHOUT_SESSION: Duration = Duration::from_secs(4);
/// Maximum time between two certificate requests of a node that has no session.
const RENEW_WITHOUT_SESSION_MAX: Duration = Duration::from_secs(60);
/// Interval at which a node checks the free space of a disk that was full.
const FULL_DISK_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Why the daemon must stop this node. `supervise` only sends the reason to the daemon, because it runs as part of the
/// node and would stop together with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeStopOrder {
    /// The cluster has removed this node. The node must stop and delete its files.
    Removed,
    /// Another machine, at the address `original`, has the same identity and keeps it. This node must stop.
    Copy { original: String },
}

/// Applies the cluster's decisions to this node until the node stops. Sends to `stop_orders` if the daemon must stop
/// the node.
pub async fn supervise(running: Arc<RunningNode>, stop_orders: mpsc::Sender<NodeStopOrder>) {
    let mut session = running.session.clone();
    let mut generation = running.gossip.generation();
    let mut manager = running.watch_manager();
    let mut gossip_updates = running.gossip.subscribe();
    // Reject the nodes that the cluster removed before this node started. The gossip events in `gossip_updates` report
    // only later removals.
    deny_removed_nodes(&running);
    let mut problems = running.mesh.problems();
    let mut engine = running.setup.describer.engine_state();
    let mut describe = tokio::time::interval(DESCRIBE_PERIOD);
    describe.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut backoff = Backoff::new(RENEW_RETRY_MIN, RENEW_RETRY_MAX);
    let mut renew_at = if running.stored_identity().key_was_unencrypted {
        Timestamp(0) // the key was on disk unencrypted, and its replacement was interrupted
    } else {
        running.identity().renew_at(&mut SystemRandom)
    };
    let mut stranded = SessionOutage::new();
    loop {
        let state = session.borrow_and_update().clone();
        if state.removed {
            let _ = stop_orders.send(NodeStopOrder::Removed).await; // fails only if the daemon stops
            return;
        }
        if let Some(original) = state.original {
            let _ = stop_orders.send(NodeStopOrder::Copy { original }).await; // fails only if the daemon stops
            return;
        }
        let settled = match &state.membership {
            Some(membership) => apply_membership(&running, membership, state.leader).await,
            None => Ok(()),
        };
        let now = running.setup.clock.now();
        let settled = match settled {
            Ok(()) if now >= renew_at => renew(&running, state.leader).await,
            settled => settled,
        };
        // After an outage, the requests of all nodes would overload the managers. Only a rejection is a reason to renew.
        let is_stranded = state.leader.is_none() && state.was_rejected;
        let try_in = stranded.until_next_request(is_stranded, running.setup.clock.monotonic());
        if try_in.is_zero() {
            // The managers may reject the current certificate, for example after a CA rotation, but still accept its key
            // for a renewal.
            if let Err(error) = renew(&running, None).await {
                debug!(error = format!("{error:#}"), "could not renew the certificate without a session");
            }
        }
        let wait = match settled {
            Ok(()) => {
                backoff.reset();
                renew_at = renewal_after(renew_at, &running.identity(), now);
                // Checks again after at most 10 minutes, so that a temporarily wrong system clock cannot delay the
                // renewal for long.
                renew_at.since(now).clamp(RENEW_RETRY_MIN, Duration::from_secs(600))
            }
            Err(error) => {
                warn!(error = format!("{error:#}"), "cannot apply cluster membership, retrying");
                backoff.next_pause()
            }
        };
        let wait = if try_in.is_zero() { wait } else { wait.min(try_in) };
        let is_disk_full = matches!(*running.failure.borrow(), Some(StopReason::DiskFull(_)));
        if is_disk_full && let Err(error) = running.continue_manager().await {
            warn!(error = format!("{error:#}"), "cannot start the manager after its disk was full, retrying");
        }
        let wait = if is_disk_full { wait.min(FULL_DISK_CHECK_PERIOD) } else { wait };
        let mut failure = failure_of(&manager.borrow_and_update().clone());
        tokio::select! {
            _ = session.changed() => {}
            _ = manager.changed() => {}
            Ok(()) = generation.changed() => {
                let generation = *generation.borrow_and_update();
                log_save_error(running.update_file(|file| file.generation = file.generation.max(generation)));
            }
            removal = next_removal(&mut gossip_updates) => match removal {
                Some(()) => deny_removed_nodes(&running),
                None => return,
            },
            reason = async { match &mut failure {
                Some(failure) => failure.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()),
                None => std::future::pending().await,
            }} => if let Some(reason) = reason {
                if let StopReason::Copy { original } = reason {
                    let _ = stop_orders.send(NodeStopOrder::Copy { original }).await; // fails only if the daemon stops
                    return;
                }
                if let StopReason::Failed(reason) | StopReason::DiskFull(reason) = &reason {
                    error!(reason, "manager on this node failed and was stopped");
                    let text = format!("Failure: the manager on this node has stopped: {reason}");
                    crash::record_failure(running.setup.folder.path(), &text);
                }
                log_save_error(running.record_manager_failure(reason).await);
            },
            _ = describe.tick() => {
                running.reserve_disk_space();
                running.describe();
            }
            Ok(()) = problems.changed() => running.describe(),
            Ok(()) = engine.changed() => running.describe(),
            () = running.renew_now.notified() => renew_at = Timestamp(0),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Tracks how long the managers have rejected the session of this node. After `RENEW_WITHOUT_SESSION`, the node requests a
/// new certificate.
struct SessionOutage {
    since: Option<Monotonic>,
    pause: Duration,
    backoff: Backoff,
}

impl SessionOutage {
    fn new() -> Self {
        let mut backoff = Backoff::new(RENEW_WITHOUT_SESSION, RENEW_WITHOUT_SESSION_MAX);
        Self { since: None, pause: backoff.next_pause(), backoff }
    }

    /// Returns the time until the next certificate request, or zero if the request is due. The interval doubles after
    /// each request, and is reset by a session.
    fn until_next_request(&mut self, is_stranded: bool, now: Monotonic) -> Duration {
        if !is_stranded {
            *self = Self::new();
            return Duration::from_secs(600);
        }
        let waited = now.since(*self.since.get_or_insert(now));
        if waited < self.pause {
            return self.pause - waited;
        }
        self.since = Some(now);
        self.pause = self.backoff.next_pause();
        Duration::ZERO
    }
}

/// Waits until gossip may have reported a removed node. Returns `None` if gossip has stopped.
async fn next_removal(updates: &mut GossipSubscription) -> Option<()> {
    loop {
        if let GossipUpdate::Event(GossipEvent::Denied(_)) | GossipUpdate::Missed = updates.next().await? {
            return Some(());
        }
    }
}

fn failure_of(
    manager: &Option<server::manager::ManagerHandle>,
) -> Option<tokio::sync::watch::Receiver<Option<StopReason>>> {
    manager.as_ref().map(|manager| manager.failure())
}

/// Returns the time of the next certificate renewal. Keeps the planned time `before` while the certificate is the same,
/// because `renew_at` returns a different random time for each call.
fn renewal_after(before: Timestamp, identity: &NodeIdentity, now: Timestamp) -> Timestamp {
    let in_lifetime = before > identity.not_before && before < identity.not_after;
    if in_lifetime && before > now { before } else { identity.renew_at(&mut SystemRandom).max(now) }
}

/// Maximum number of removed nodes that a node stores on its disk.
const REMOVED_NODES_MAX: usize = 1_000;

/// Rejects all removed nodes: those that gossip has recorded, also before a restart, and, on a manager, those in the store.
fn deny_removed_nodes(running: &RunningNode) {
    let mut denied = running.gossip.denied();
    let stored = running.file().removed_nodes;
    let mut removed = stored.clone();
    removed.extend(denied.iter().filter(|node| !stored.contains(node)));
    removed.drain(..removed.len().saturating_sub(REMOVED_NODES_MAX));
    log_save_error(running.update_file(|file| file.removed_nodes = removed));

    denied.extend(stored);
    if let Some(manager) = running.manager()
        && let Some(cluster) = manager.store().snapshot().cluster()
    {
        denied.extend(cluster.denied.keys());
    }
    running.mesh.deny(denied.clone());
    running.transport.deny(denied);
}

fn log_save_error(saved: anyhow::Result<()>) {
    if let Err(error) = saved {
        warn!(error = format!("{error:#}"), "could not save the state of this node");
    }
}

/// Applies what the leader has sent about this node's membership, for example its role, the trusted root certificates
/// and its Raft ID.
async fn apply_membership(
    running: &Arc<RunningNode>,
    wanted: &ClusterMembership,
    leader: Option<NodeId>,
) -> anyhow::Result<()> {
    if running.file().liveness != wanted.liveness {
        info!(preset = ?wanted.liveness, "liveness preset changed");
        let _ = running.gossip.set_preset(wanted.liveness).await; // gossip may have stopped
    }
    let level_before = running.file().level;
    let level = wanted.level.min(model::program::level_max());
    running.update_file(|file| {
        file.level = file.level.max(level);
        if !wanted.managers.is_empty() {
            file.managers.clone_from(&wanted.managers);
        }
        file.liveness = wanted.liveness;
    })?;
    if level > level_before {
        // The node reports a new feature level only after storing it on disk, so that tasks that need the level never
        // run under an older daemon.
        info!(%level, "feature level raised");
        running.describe();
    }
    let present = running.identity();
    if !wanted.trust_pem.is_empty()
        && wanted.trust_pem != present.root_pem()
        // `with_root_certificates` fails if the new roots do not trust this node's own certificate. In this case, the
        // node gets the new roots together with its next certificate.
        && let Ok(next) = present.with_root_certificates(&wanted.trust_pem)
    {
        info!("trusted root certificates changed");
        running.set_identity(next, None).await?;
    }
    let as_wanted = |identity: &NodeIdentity| {
        let issuer = &wanted.issuer_public_key;
        wanted.role == identity.role
            && (issuer.is_empty() || *issuer == identity.tls_info().issuer_public_key)
    };
    if !as_wanted(&running.identity()) {
        renew(running, leader).await?;
        anyhow::ensure!(
            as_wanted(&running.identity()),
            "the new certificate does not have the required role and issuer"
        );
    }
    if *running.failure.borrow() == Some(StopReason::Contradicted) {
        return Ok(()); // this node may have the newest data: only a user can decide what to keep
    }
    let present = running.file().raft_id;
    match (running.identity().role, wanted.raft_id) {
        (NodeRole::Manager, Some(wanted)) if present.is_some_and(|present| wanted < present) => {
            anyhow::bail!("the managers have an older record of this node, so they have lost data");
        }
        (NodeRole::Manager, Some(wanted)) if present != Some(wanted) => {
            if present.is_some() {
                running.end_manager().await?;
            }
            info!(raft.id = wanted, "promoted to manager");
            running.start_manager(wanted).await?;
            let _ = running.gossip.set_manager(true).await; // gossip may have stopped
            running.describe();
        }
        (NodeRole::Manager, Some(wanted))
            if running.manager().is_none() && running.failure.borrow().is_none() =>
        {
            running.start_manager(wanted).await?;
        }
        (NodeRole::Worker, _) if present.is_some() => {
            info!("demoted to worker");
            running.end_manager().await?;
            running.setup.folder.blob_folder().remove_all()?;
        }
        _ => {}
    }
    Ok(())
}

/// Requests the next certificate from the managers in turn, beginning with the leader, until one of them issues it.
async fn renew(running: &Arc<RunningNode>, leader: Option<NodeId>) -> anyhow::Result<()> {
    let mut managers: Vec<Peer> = running.managers();
    managers.sort_by_key(|peer| Some(peer.node) != leader);
    let opener = running.opener();
    let mut last = anyhow::anyhow!("no manager is known");
    for manager in managers {
        match certificate::request_next(&opener, manager, &running.identity()).await {
            Ok((identity, lock)) => {
                info!(role = %identity.role, until = %identity.not_after, "certificate renewed");
                return running.set_identity(identity, lock).await;
            }
            Err(error) => {
                last = anyhow::Error::from(error)
                    .context(format!("cannot renew the certificate at manager {}", manager.node))
            }
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_requests_without_a_session_become_less_frequent() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let mut stranded = SessionOutage::new();
        stranded.until_next_request(true, at(0));
        assert_eq!(stranded.until_next_request(true, at(1)), RENEW_WITHOUT_SESSION - Duration::from_secs(1));
        let mut now = at(0);
        let mut tries = 0;
        while now < at(3600) {
            match stranded.until_next_request(true, now) {
                Duration::ZERO => tries += 1,
                wait => now = now.plus(wait),
            }
        }
        assert!((50..=70).contains(&tries), "{tries}");
        stranded.until_next_request(false, now);
        assert_eq!(stranded.until_next_request(true, now), RENEW_WITHOUT_SESSION);
    }
}
