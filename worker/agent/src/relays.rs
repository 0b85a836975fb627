//! Requests of the daemon to its traffic processes.
//!
//! Not here: the requests of a traffic process (`mesh::relay`).

use std::time::Duration;

use futures_util::future::join_all;
use model::object::TaskId;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;
use traffic::orders::{self, MeshSender, TrafficRequest};
use transport::TransportStream;
use transport::mux::Mux;

/// How long the daemon waits for a response of the traffic process, or for a traffic process that is starting.
const TRAFFIC_ANSWER_WAIT: Duration = Duration::from_secs(3);

/// The relays to the traffic processes of this node. The last one belongs to the process that has the listeners. `None`
/// on a node without a mesh.
#[derive(Default)]
pub struct TrafficRelays(watch::Sender<Option<Vec<Mux>>>);

impl TrafficRelays {
    pub(crate) fn set(&self, relays: Option<Vec<Mux>>) {
        self.0.send_replace(relays);
    }

    /// Closes the relay of the current traffic process, which the supervisor then replaces.
    pub(crate) fn close_current(&self) {
        self.0.borrow().iter().flatten().last().inspect(|relay| relay.close());
    }

    /// Rejects new connections to the task, and waits until all open ones have ended or the time is up. Returns the
    /// number of connections that are still open.
    pub async fn drain(&self, task: TaskId, time: Duration, has_substitute: bool) -> usize {
        let relays = self.connected().await;
        let request = TrafficRequest::Drain { task, time, has_substitute };
        let wait = time.saturating_add(TRAFFIC_ANSWER_WAIT);
        let open = join_all(relays.iter().map(|relay| orders::ask(relay, &request, wait))).await;
        open.into_iter().flatten().fold(0, usize::saturating_add)
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: TrafficRequest) -> Option<T> {
        self.ask_within(request, TRAFFIC_ANSWER_WAIT).await
    }

    pub(crate) async fn ask_within<T: DeserializeOwned>(
        &self,
        request: TrafficRequest,
        wait: Duration,
    ) -> Option<T> {
        orders::ask(self.connected().await.last()?, &request, wait).await
    }

    /// Lets the traffic process serve a mesh stream that the daemon has received.
    pub(crate) async fn serve(&self, from: MeshSender, stream: TransportStream) -> Option<()> {
        let local = orders::begin(self.connected().await.last()?, &TrafficRequest::Serve(from)).await?;
        join_streams(stream, local).await;
        Some(())
    }

    /// Returns the relays. First waits for a traffic process that is being started or adopted.
    async fn connected(&self) -> Vec<Mux> {
        let is_running = |relays: &Vec<Mux>| relays.last().is_some_and(|relay| !relay.is_closed());
        let mut relays = self.0.subscribe();
        let _ =
            timeout(TRAFFIC_ANSWER_WAIT, relays.wait_for(|relays| relays.as_ref().is_none_or(is_running)))
                .await;
        relays.borrow().clone().unwrap_or_default()
    }
}

/// Copies data in both directions. After an error, both streams are dropped, which resets them.
pub(crate) async fn join_streams(mut one: TransportStream, mut other: TransportStream) {
    async fn copy(
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
    ) -> std::io::Result<()> {
        tokio::io::copy(from, to).await?;
        to.shutdown().await
    }
    let _ = tokio::try_join!(copy(&mut one.recv, &mut other.send), copy(&mut other.recv, &mut one.send));
}
