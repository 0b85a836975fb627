//! Accepts links from the traffic processes of other nodes, and serves their streams.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use model::limits::MESH_ACCEPT_PAUSE;
use model::rate_limit::client_network;
use model::time::Clock;
use system::clock::SystemClock;
use system::permits::PermitPool;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tracing::debug;
use transport::mux::{MuxLane, MuxRole};
use transport::traffic_tls::{LinkPurpose, RequestedLink};

use super::limits::TrafficLimit;
use super::links::HANDSHAKE_TIME_MAX;
use super::{TrafficState, serve};
use crate::orders::MeshSender;

/// Maximum number of unfinished handshakes, in total and from one network. Further connections are closed.
const HANDSHAKES_MAX: usize = 1024;
const HANDSHAKES_PER_SOURCE_MAX: usize = 64;
/// Maximum number of links with one node. Further links from this node are closed.
const LINKS_PER_NODE_MAX: usize = 128;
/// How long a retired link still serves new streams, which the peer has opened before it knew about the retirement.
const RETIRED_ACCEPT_TIME: Duration = Duration::from_secs(5);

pub async fn accept(inner: Arc<TrafficState>, listener: TcpListener) {
    let handshakes = PermitPool::new(HANDSHAKES_MAX, HANDSHAKES_PER_SOURCE_MAX);
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            sleep(MESH_ACCEPT_PAUSE).await;
            continue;
        };
        let permit = handshakes.try_acquire(&client_network(from.ip().to_canonical()));
        let permit = inner.drops.count_refusal(TrafficLimit::NodeHandshakes, permit);
        let (Some(permit), Some(tls), state) = (permit, inner.links.tls(), inner.clone()) else { continue };
        inner.tasks.spawn_until_stopped(async move {
            let requested = timeout(HANDSHAKE_TIME_MAX, tls.accept(stream)).await;
            drop(permit);
            if let Err(error) = async { serve_link(&state, requested??).await }.await {
                debug!(%from, %error, "link from another node failed");
            }
        });
    }
}

async fn serve_link(inner: &Arc<TrafficState>, requested: RequestedLink) -> io::Result<()> {
    let node = requested.from.node;
    let denied = || io::Error::from(io::ErrorKind::PermissionDenied);
    let key = match requested.purpose {
        LinkPurpose::Probe if inner.links.permits(node) => return requested.confirm().await.map(drop),
        LinkPurpose::Echo if inner.links.permits(node) => {
            return timeout(HANDSHAKE_TIME_MAX, requested.echo()).await?;
        }
        LinkPurpose::Probe | LinkPurpose::Echo => return Err(denied()),
        LinkPurpose::Bulk(number) => {
            let link = inner.links.find((node, number)).ok_or_else(denied)?;
            return link.mux.run(MuxLane::Bulk, requested.confirm().await?).await;
        }
        LinkPurpose::Main(number) => (node, number),
    };
    let link = inner.links.add(key, MuxRole::Server, LINKS_PER_NODE_MAX).ok_or_else(denied)?;
    if inner.retired_at.get().is_some() {
        link.outdated.cancel();
    }
    let valid_for = requested.from.not_after.since(SystemClock.now());
    let serving = async {
        while let Some(stream) = link.mux.accept().await {
            // A traffic process never acts as a manager, whatever the role of its node is.
            let state = inner.clone();
            let from = MeshSender { node, is_manager: false };
            inner.tasks.spawn_until_stopped(async move { serve::serve(&state, from, stream).await });
        }
    };
    let outdated = async {
        let _ = timeout(valid_for, link.outdated.cancelled()).await;
        link.outdated.cancel();
        sleep(RETIRED_ACCEPT_TIME).await;
    };
    let accepting = async {
        tokio::select! {
            () = serving => {}
            () = outdated => while link.mux.accept().await.is_some() {},
        }
    };
    tokio::join!(inner.links.run(key, &link, requested.confirm().await), accepting);
    Ok(())
}
