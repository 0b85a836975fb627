//! Makes `connect` in a container succeed only if a task has accepted the connection.
//!
//! The kernel holds the first packet while the traffic process connects to a task. The verdict is a mark, which the rules
//! evaluate (`redirect::rules`). Verdicts need privileges, so they pass through the daemon.
//!
//! Connections are accepted without this check while the daemon or the traffic process does not respond, and for a second
//! after the same container has reached the same port.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use system::permits::PermitPool;
use traffic::orders::{ConnectVerdict, TrafficRequest};

use super::MeshState;
use super::redirect::rules::{CLOSED_PORT, verdict_mark};
use crate::machine::Bridge;
use crate::machine::packet_queue::{self, HeldPacket, PacketQueue};

/// Maximum number of checks in progress, in total and for one container. Further connections are accepted without a check.
const CHECKS_MAX: usize = 4_096;
const CONTAINER_CHECKS_MAX: usize = 512;
/// Number of recent refusals that are remembered.
const REFUSALS_MAX: usize = 256;
const UNCHECKED_MARK: u32 = 0;
/// Exceeds the time after which Linux gives up a connection.
const VERDICT_WAIT: Duration = Duration::from_secs(180);

/// The address of the bridge whose connections the daemon checks. `None` until the checks have started.
#[derive(Default)]
pub(super) struct ConnectCheck(Mutex<Option<IpAddr>>);

impl ConnectCheck {
    /// Starts to read the queue of the bridge, and restores its rule if another program has deleted it.
    pub async fn ensure(inner: &Arc<MeshState>, bridge: &Bridge) -> anyhow::Result<()> {
        if inner.connect_check.address().is_none() {
            let queue = PacketQueue::open(&bridge.interface).context("cannot open a queue for packets")?;
            inner.tasks.spawn_until_stopped(check_packets(inner.clone(), queue));
        }
        *inner.connect_check.0.lock().expect("no holder panics") = Some(bridge.address);
        packet_queue::rule(&bridge.interface).ensure().await
    }

    /// Tells the rules that verdicts are available. Without these signals, the kernel soon stops holding packets, so that a
    /// daemon that hangs blocks no connections.
    pub fn send_heartbeat(&self) {
        if let Some(address) = self.address() {
            // The rule that records the datagram also drops it.
            let _ =
                UdpSocket::bind((address, 0)).and_then(|socket| socket.send_to(&[], (address, CLOSED_PORT)));
        }
    }

    fn address(&self) -> Option<IpAddr> {
        *self.0.lock().expect("no holder panics")
    }
}

/// The kernel drops all held packets whenever any program deletes a chain with a hook. Their senders repeat them.
async fn check_packets(inner: Arc<MeshState>, queue: PacketQueue) {
    let permits = PermitPool::new(CHECKS_MAX, CONTAINER_CHECKS_MAX);
    // The last packet of each attempt that is being checked.
    let mut held = HashMap::new();
    // A repeated packet must not wait for a second refusal.
    let mut refused = VecDeque::new();
    let mut checks = FuturesUnordered::new();
    let traffic = inner.agent.shared.traffic();
    loop {
        tokio::select! {
            HeldPacket { id, attempt } = queue.next() => {
                if refused.contains(&attempt) {
                    queue.decide(id, Some(verdict_mark(ConnectVerdict::Refused)));
                } else if let Some(last) = held.get_mut(&attempt) {
                    queue.decide(std::mem::replace(last, id), None);
                } else if let Some(permit) = permits.try_acquire(attempt.source.ip()) {
                    held.insert(attempt, id);
                    checks.push(async move {
                        let request = TrafficRequest::Connect { caller: attempt.source, wanted: attempt.destination };
                        let verdict: Option<ConnectVerdict> = traffic.ask_within(request, VERDICT_WAIT).await;
                        drop(permit);
                        (attempt, verdict)
                    });
                } else {
                    queue.decide(id, Some(UNCHECKED_MARK));
                }
            }
            Some((attempt, verdict)) = checks.next() => {
                if verdict == Some(ConnectVerdict::Refused) {
                    refused.truncate(REFUSALS_MAX - 1);
                    refused.push_front(attempt);
                }
                if let Some(id) = held.remove(&attempt) {
                    queue.decide(id, Some(verdict.map_or(UNCHECKED_MARK, verdict_mark)));
                }
            }
        }
    }
}
