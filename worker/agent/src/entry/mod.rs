//! Adds the entry addresses to this machine while the leader assigns them to it, and reports their state.
//!
//! Three rules keep two machines from having an address together (G14):
//!
//! 1. A node only takes an address if the leader has assigned it, and no other machine responds at the address.
//! 2. A node without a leader keeps its address, until another machine responds at it. If it reaches no node at all, it
//!    also gives the address to a node that asks for it.
//! 3. The kernel removes an address that the daemon does not renew.
//!
//! `step`: the decision about one address. `kernel`: interfaces and their addresses. `neighbours`: ARP and its IPv6 equivalent.

mod kernel;
mod neighbours;
mod step;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use model::object::entry::EntryAddressState::{self, Failed, Held, InUse, Standby};
use model::object::entry::EntryReport;
use model::object::{LivenessPreset, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

pub use self::kernel::KernelNetwork;
pub use self::step::InterfaceAddress;
use self::step::{EntryDuty, EntryStep};
use crate::session::SessionState;

/// Time after which the kernel removes an address. It exceeds the time for which the leader waits for a restarting daemon.
pub const ADDRESS_LIFETIME: Duration = Duration::from_secs(15);
/// Each renewal also notices another holder, so this period determines the time that G14 states.
const RENEW_PERIOD: Duration = Duration::from_secs(1);
/// Interval at which nodes without the addresses check their subnets. A node also reports a failure for this time, so that the
/// addresses do not move constantly if they fail on all nodes.
const STANDBY_PERIOD: Duration = Duration::from_secs(10);
/// Pause between two attempts to take an address that is in use, and their number. Further ones are less frequent.
const TAKE_PAUSE: Duration = Duration::from_millis(50);
const QUICK_ATTEMPTS_MAX: u32 = 100;

pub type NetworkResult<'a, T> = BoxFuture<'a, anyhow::Result<T>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EntryQuery {
    Check,
    /// The leader has selected this node, so a holder without any contact should release the address.
    Request,
}

/// Which nodes this node reaches, according to gossip. A session ends much later, depending on `--liveness`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NodeContact {
    Leader,
    OtherNodes,
    Nobody,
}

/// The network of this machine. Simulations replace it.
pub trait EntryNetwork: Send + Sync {
    fn addresses(&self) -> NetworkResult<'_, Vec<InterfaceAddress>>;

    /// Returns `true` if another machine responds at the address.
    fn is_in_use<'a>(
        &'a self,
        interface: &'a str,
        address: IpAddr,
        query: EntryQuery,
    ) -> NetworkResult<'a, bool>;
    /// Returns when another node sends `EntryQuery::Request` for the address.
    fn wait_for_request<'a>(&'a self, interface: &'a str, address: IpAddr) -> NetworkResult<'a, ()>;

    /// Adds or renews the address for `ADDRESS_LIFETIME`, and announces it.
    fn hold<'a>(&'a self, interface: &'a str, address: IpAddr) -> NetworkResult<'a, ()>;

    /// Removes the address, after its connections have had `closing_time` to end. New connections wait.
    fn release<'a>(
        &'a self,
        interface: &'a str,
        address: IpAddr,
        closing_time: Duration,
    ) -> NetworkResult<'a, ()>;
}

/// The part of the session that concerns the entry addresses.
#[derive(Clone, PartialEq)]
struct EntryOrder {
    /// `None` until this daemon has reached a leader.
    addresses: Option<Vec<IpAddr>>,
    duty: EntryDuty,
    closing_time: Duration,
}

impl EntryOrder {
    fn of(session: &SessionState, me: NodeId) -> Self {
        let membership = session.membership.as_ref();
        let duty = match membership.map(|membership| membership.entry.holder == Some(me)) {
            Some(false) => EntryDuty::Release,
            Some(true) if session.leader.is_some() => EntryDuty::Take,
            Some(true) | None => EntryDuty::Keep,
        };
        let closing_time = match membership.map(|membership| membership.liveness).unwrap_or_default() {
            // Clients repeat their attempt to connect after a second. The move should be complete by then.
            LivenessPreset::Local | LivenessPreset::Lan => Duration::from_millis(500),
            LivenessPreset::Wan => Duration::from_secs(2),
        };
        Self {
            addresses: membership.map(|membership| membership.entry.addresses.clone()),
            duty,
            closing_time,
        }
    }
}

/// Follows the orders of the leader until the future is dropped. The addresses then stay, so that the daemon can restart.
/// `contact` gets the leader of the session.
pub async fn follow(
    network: Arc<dyn EntryNetwork>,
    me: NodeId,
    mut session: watch::Receiver<SessionState>,
    contact: impl Fn(Option<NodeId>) -> NodeContact,
    report: impl Fn(EntryReport),
) {
    let mut states = EntryReport::new();
    let mut attempts = 0;
    let mut failed_at = Instant::now();
    // Always apply the first order, because the previous daemon may have left an entry address on an interface.
    let mut is_first = true;
    let mut interrupted_at = None;
    loop {
        let order = EntryOrder::of(&session.borrow_and_update(), me);
        let is_used = !states.is_empty() || order.addresses.iter().flatten().next().is_some();
        let mut duty = order.duty;
        if is_used && duty != EntryDuty::Release {
            let leader = session.borrow().leader;
            duty = limit_duty(duty, contact(leader), &mut interrupted_at);
        }
        if std::mem::take(&mut is_first) || is_used {
            let before =
                std::mem::replace(&mut states, apply(&*network, &EntryOrder { duty, ..order.clone() }).await);
            for (address, state) in &mut states {
                match (before.get(address), &*state) {
                    (_, Failed(_)) => failed_at = Instant::now(),
                    (Some(old @ Failed(_)), Standby) if failed_at.elapsed() < STANDBY_PERIOD => {
                        *state = old.clone()
                    }
                    _ => {}
                }
                if before.get(address) != Some(&*state) {
                    info!(%address, ?state, "state of an entry address changed");
                }
            }
            report(states.clone());
        }
        attempts = if states.values().any(|state| *state == InUse) { attempts + 1 } else { 0 };
        let pause = match duty {
            // Pause only briefly, because offering an address already includes waiting for another node to request it.
            EntryDuty::Offer if states.values().any(|state| *state == Held) => TAKE_PAUSE,
            EntryDuty::Take | EntryDuty::TakeIfFree if (1..QUICK_ATTEMPTS_MAX).contains(&attempts) => {
                TAKE_PAUSE
            }
            EntryDuty::Take | EntryDuty::TakeIfFree | EntryDuty::Keep | EntryDuty::Offer => RENEW_PERIOD,
            EntryDuty::Release => STANDBY_PERIOD,
        };
        tokio::select! {
            () = sleep(pause), if !states.is_empty() => {}
            is_open = async { session.wait_for(|session| EntryOrder::of(session, me) != order).await.is_ok() } => {
                if !is_open {
                    return;
                }
            }
        }
    }
}

/// Returns the duty of a node whose last order was to have the addresses.
fn limit_duty(duty: EntryDuty, contact: NodeContact, interrupted_at: &mut Option<Instant>) -> EntryDuty {
    if contact != NodeContact::Leader {
        *interrupted_at = Some(Instant::now());
    }
    let was_interrupted = interrupted_at.is_some_and(|at| at.elapsed() < ADDRESS_LIFETIME);
    match contact {
        NodeContact::Nobody => EntryDuty::Offer,
        NodeContact::OtherNodes => EntryDuty::Keep,
        NodeContact::Leader if was_interrupted && duty == EntryDuty::Take => EntryDuty::TakeIfFree,
        NodeContact::Leader => duty,
    }
}

/// Removes the entry addresses of a node that leaves its cluster.
pub async fn release_all(network: &dyn EntryNetwork) {
    let order = EntryOrder { addresses: None, duty: EntryDuty::Release, closing_time: Duration::ZERO };
    apply(network, &order).await;
}

async fn apply(network: &dyn EntryNetwork, order: &EntryOrder) -> EntryReport {
    let assigned = || order.addresses.iter().flatten().copied();
    let present = match network.addresses().await {
        Ok(present) => present,
        Err(error) => {
            debug!(error = format!("{error:#}"), "cannot list the addresses of this machine");
            return assigned().map(|address| (address, Failed(format!("{error:#}")))).collect();
        }
    };
    let held = present.iter().filter(|found| found.is_entry).map(|found| found.address);
    let steps = BTreeSet::from_iter(assigned().chain(held)).into_iter().map(|address| {
        let is_removed = order.addresses.as_ref().is_some_and(|addresses| !addresses.contains(&address));
        let step = step::next(address, &present, if is_removed { EntryDuty::Release } else { order.duty });
        async move {
            let result = take_step(network, address, step, order.closing_time).await;
            (address, result.unwrap_or_else(|error| Failed(format!("{error:#}"))))
        }
    });
    join_all(steps).await.into_iter().collect()
}

async fn take_step(
    network: &dyn EntryNetwork,
    address: IpAddr,
    step: EntryStep<'_>,
    closing_time: Duration,
) -> anyhow::Result<EntryAddressState> {
    match step {
        EntryStep::Report(state) => Ok(state),
        EntryStep::Release(interface) => {
            // Connections get no time to end if another node already has the address.
            let closing_time =
                if is_taken(network, interface, address).await { Duration::ZERO } else { closing_time };
            network.release(interface, address, closing_time).await.map(|()| Standby)
        }
        EntryStep::AddIfFree(interface) => {
            if network.is_in_use(interface, address, EntryQuery::Request).await? {
                Ok(InUse)
            } else {
                network.hold(interface, address).await.map(|()| Held)
            }
        }
        EntryStep::RenewIfFree(interface) | EntryStep::Offer(interface) => {
            let is_requested = step == EntryStep::Offer(interface)
                && matches!(
                    timeout(RENEW_PERIOD, network.wait_for_request(interface, address)).await,
                    Ok(Ok(()))
                );
            if is_requested || is_taken(network, interface, address).await {
                network.release(interface, address, Duration::ZERO).await.map(|()| InUse)
            } else {
                network.hold(interface, address).await.map(|()| Held)
            }
        }
        EntryStep::Renew(interface) => {
            network.hold(interface, address).await?;
            Ok(if network.is_in_use(interface, address, EntryQuery::Check).await? { InUse } else { Held })
        }
    }
}

/// The query can fail while the cable is unplugged.
async fn is_taken(network: &dyn EntryNetwork, interface: &str, address: IpAddr) -> bool {
    network.is_in_use(interface, address, EntryQuery::Check).await.unwrap_or(false)
}
