//! Checks that this node can open new connections to other nodes, and that large packets arrive.
//!
//! Probes one node after the other, and the nodes that have failed a client or a probe. The number of probes therefore does
//! not grow with the size of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use model::object::NodeId;
use model::wire::evidence::{BROKEN_PATHS_MAX, PathFault};
use tokio::time::{sleep, timeout};
use traffic::orders::TrafficRequest;
use transport::traffic_tls::{TrafficTls, connect_tcp};
use transport::{Peer, StreamKind};

use super::MeshState;

const ROUND_PAUSE: Duration = Duration::from_secs(5);
/// One node that has not failed is probed in this number of rounds.
const ROUNDS_PER_TURN: u64 = 2;
/// With more other nodes than this, one turn for each would take over a minute anyway, so only the failures of clients
/// find a broken path in time. The turns are then rare, because a probe costs as much as a minute of gossip.
const FEW_NODES_MAX: usize = 6;
const ROUNDS_PER_RARE_TURN: u64 = 60;
/// Time limit of each step of a probe.
const STEP_WAIT: Duration = Duration::from_secs(3);

pub(super) async fn follow(inner: Arc<MeshState>) {
    // Each node begins after its own ID, so that the probes of all nodes are spread evenly.
    let mut turn = inner.node;
    for round in 1..=u64::MAX {
        // A single node needs no timer.
        let _ = inner.nodes.subscribe().wait_for(|known| !known.addresses.is_empty()).await;
        sleep(ROUND_PAUSE).await;
        let mut others = inner.nodes.borrow().addresses.clone();
        others.retain(|node, address| *node != inner.node && address.is_alive);
        let mut due: Vec<NodeId> = inner.broken_paths.borrow().keys().copied().collect();
        if let Some(first) = others.keys().next() {
            let suspects: Option<BTreeSet<NodeId>> =
                inner.agent.shared.traffic().ask(TrafficRequest::SuspectNodes).await;
            due.extend(suspects.into_iter().flatten());
            due.retain(|node| others.contains_key(node));
            due.truncate(BROKEN_PATHS_MAX);
            let rounds = if others.len() <= FEW_NODES_MAX { ROUNDS_PER_TURN } else { ROUNDS_PER_RARE_TURN };
            if round.is_multiple_of(rounds) {
                turn = *others.keys().find(|node| **node > turn).unwrap_or(first);
                due.push(turn);
            }
        }
        others.retain(|node, _| due.contains(node));
        let probes =
            others.iter().map(|(node, address)| probe(&inner, Peer { node: *node, addr: address.addr }));
        let faults = join_all(probes).await;
        let broken = others.keys().zip(faults).filter_map(|(node, fault)| Some((*node, fault?)));
        inner.broken_paths.send_replace(broken.take(BROKEN_PATHS_MAX).collect());
    }
}

pub(super) async fn probe(inner: &MeshState, peer: Peer) -> Option<PathFault> {
    let tls = TrafficTls::new(inner.nodes.borrow().identity.as_ref()?).ok()?;
    let over_tcp = async {
        let Ok(Ok(stream)) = timeout(STEP_WAIT, connect_tcp(peer.addr)).await else {
            return Some(PathFault::NoTcp);
        };
        match timeout(STEP_WAIT, tls.echo(stream, peer)).await {
            Ok(result) => result.err().map(|_| PathFault::NoTcp),
            Err(_) => Some(PathFault::LargePacketsLost),
        }
    };
    // QUIC finds the size of its packets itself, so a connection is sufficient.
    match tokio::join!(over_tcp, (inner.open)(peer, StreamKind::Mesh)) {
        (Some(PathFault::NoTcp), Err(_)) => Some(PathFault::Unreachable),
        (None, Err(_)) => Some(PathFault::NoUdp),
        (fault, _) => fault,
    }
}
