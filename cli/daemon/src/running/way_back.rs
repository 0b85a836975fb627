//! Tests whether a manager can connect to a node that has just joined. Joining only proves the other direction.

use std::time::Duration;

use model::limits::JOIN_FRAME_BYTES_MAX;
use model::wire::evidence::{PathFault, WayBack};
use system::frame::{expect_message, write_message};
use tokio::time::{Instant, sleep, timeout};
use transport::{IncomingStream, StreamKind, Transport};

use super::RunningNode;

/// A manager repeats its probe for this time, because the new node may still be opening its TCP port.
const RETRY_TIME: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RESPONSE_WAIT: Duration = Duration::from_secs(12);

impl RunningNode {
    /// Returns a warning for the user if the test fails. If no manager responds, the regular probes find the fault later.
    pub async fn test_way_back(&self) -> Option<String> {
        let manager = self.managers().into_iter().find(|manager| manager.node != self.node)?;
        let mut stream = self.transport.open(manager, StreamKind::WayBack).await.ok()?;
        let response = timeout(RESPONSE_WAIT, expect_message(&mut stream.recv, JOIN_FRAME_BYTES_MAX));
        let WayBack { fault, seen_from } = response.await.ok()?.ok()?;
        let fault = fault?;
        let address = self.file().advertise;
        let port = address.port();
        let advice = if fault == PathFault::Unreachable && seen_from != address.ip() {
            format!(
                "The packets of this node arrive from {seen_from}, so it seems to be behind NAT. Connections to its tasks \
                 fail. Forward TCP and UDP port {port} to this machine, run `swarm leave`, and join again with \
                 `--advertise-addr {seen_from}`. A VPN between all nodes also helps."
            )
        } else {
            fault.advice(port)
        };
        Some(format!(
            "connections from the manager at {} to this node at {address} fail. {advice}",
            manager.addr
        ))
    }

    /// Probes the address that gossip has for the sender, so that the request cannot name another machine.
    pub(super) fn serve_way_back(&self, mut incoming: IncomingStream) {
        let Some(from) = incoming.from else { return };
        let gossip = self.gossip.clone();
        let mesh = self.mesh.clone();
        self.tasks.spawn_until_stopped(async move {
            let began_at = Instant::now();
            let mut fault = None;
            while began_at.elapsed() < RETRY_TIME {
                if let Some(member) = gossip.member(from.node) {
                    fault = mesh.probe(member.id.peer()).await;
                    if fault.is_none() {
                        break;
                    }
                }
                sleep(RETRY_PAUSE).await;
            }
            let result = WayBack { fault, seen_from: incoming.addr.ip().to_canonical() };
            let _ = write_message(&mut incoming.stream.send, &result).await; // the node may have stopped waiting
        });
    }
}
