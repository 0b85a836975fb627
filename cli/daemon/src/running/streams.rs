//! Connects the streams between nodes with the parts of this node.

use std::sync::Arc;
use std::time::Duration;

use agent::agent::AgentHandle;
use agent::lease::Leases;
use agent::mesh::Mesh;
use agent::runtime::docker::ImageExchange;
use agent::volume::VolumeExchange;
use api::TaskContainerServer;
use model::object::NodeRole;
use server::manager::OpenLocalStream;
use traffic::orders::MeshSender;
use transport::{
    IncomingStream, PeerIdentity, StreamKind, StreamOpener, Transport, TransportError, TransportStream,
};

use super::RunningNode;

/// Buffer size of a stream between a node and the manager that runs in the same daemon.
const LOCAL_STREAM_BYTES: usize = 64 << 10;
/// How long an incoming stream for a manager waits if the node is being promoted, and its manager has not started yet.
const MANAGER_START_WAIT: Duration = Duration::from_secs(2);

/// The parts of this node that serve streams about its tasks and images.
#[derive(Clone)]
struct TaskStreams {
    agent: AgentHandle,
    mesh: Mesh,
    containers: TaskContainerServer,
    images: Option<Arc<ImageExchange>>,
    volumes: Option<Arc<VolumeExchange>>,
}

impl TaskStreams {
    /// Serves a stream from another node, or from the manager on this node, until the stream ends. Immediately closes
    /// streams of kinds that are not listed here, and streams for images if this node does not offer the container
    /// runtime.
    async fn serve(self, kind: StreamKind, sender: MeshSender, stream: TransportStream) {
        match (kind, self.images) {
            (StreamKind::Logs, _) => self.agent.serve_logs(stream).await,
            (StreamKind::Engine, _) => self.containers.serve(stream).await,
            (StreamKind::Mesh, _) => self.mesh.serve(sender, stream).await,
            (StreamKind::ImageSend, Some(images)) => images.serve_order(stream).await,
            (StreamKind::ImageTransfer, Some(images)) => images.serve_transfer(sender.node, stream).await,
            (StreamKind::VolumeOrder | StreamKind::VolumeBackup | StreamKind::VolumeTransfer, _) => {
                match self.volumes {
                    Some(volumes) if kind != StreamKind::VolumeTransfer => volumes.serve_order(stream).await,
                    Some(volumes) => volumes.serve_transfer(sender.node, stream).await,
                    None => {}
                }
            }
            _ => {}
        }
    }
}

impl RunningNode {
    /// Returns a function that opens streams to managers. A stream to the manager on this node does not use the
    /// network.
    pub fn opener(self: &Arc<Self>) -> StreamOpener {
        let running = Arc::downgrade(self);
        Arc::new(move |peer, kind| {
            let running = running.upgrade();
            Box::pin(async move {
                let running = running.ok_or(TransportError::Closed)?;
                if peer.node != running.node {
                    return running.transport.open(peer, kind).await;
                }
                let Some(manager) = running.manager() else {
                    let reason = "this node is not a manager".into();
                    return Err(TransportError::Unreachable { node: peer.node, addr: peer.addr, reason });
                };
                let identity = running.identity();
                let from =
                    PeerIdentity { node: identity.node, role: identity.role, cluster: identity.cluster };
                let (near, far) = tokio::io::duplex(LOCAL_STREAM_BYTES);
                let incoming =
                    IncomingStream { from: Some(from), addr: peer.addr, kind, stream: duplex_stream(far) };
                running.tasks.spawn_until_stopped(async move { manager.serve(incoming).await });
                Ok(duplex_stream(near))
            })
        })
    }

    /// Returns the function with which the manager on this node opens streams to the other parts of the node.
    pub(super) fn local_opener(&self) -> OpenLocalStream {
        let streams = self.task_streams();
        let tasks = self.tasks.clone();
        let sender = MeshSender { node: self.node, is_manager: true };
        Arc::new(move |kind| {
            let (near, far) = tokio::io::duplex(LOCAL_STREAM_BYTES);
            tasks.spawn_until_stopped(streams.clone().serve(kind, sender, duplex_stream(far)));
            Box::pin(std::future::ready(Ok(duplex_stream(near))))
        })
    }

    /// Lets the volume exchange open transfers to other nodes, and to this node for a clone.
    pub(super) fn connect_volumes(&self) {
        let Some(volumes) = &self.volumes else { return };
        let me = self.node;
        let own = Arc::downgrade(volumes);
        let tasks = self.tasks.clone();
        let transport = self.transport.clone();
        let gossip = self.gossip.clone();
        volumes.connect(Arc::new(move |node| {
            let own = own.upgrade();
            let transport = transport.clone();
            let member = gossip.member(node);
            let tasks = tasks.clone();
            Box::pin(async move {
                if let Some(own) = own.filter(|_| node == me) {
                    let (near, far) = tokio::io::duplex(LOCAL_STREAM_BYTES);
                    tasks
                        .spawn_until_stopped(async move { own.serve_transfer(me, duplex_stream(far)).await });
                    return Ok(duplex_stream(near));
                }
                let peer = member.ok_or(TransportError::Closed)?.id.peer();
                transport.open(peer, StreamKind::VolumeTransfer).await
            })
        }));
    }

    pub(super) fn start_leases(self: &Arc<Self>) {
        let running = Arc::downgrade(self);
        let leader = move || {
            let running = running.upgrade()?;
            let leader = running.session.borrow().leader?;
            running.managers().into_iter().find(|manager| manager.node == leader)
        };
        let folder = self.setup.folder.path().join("leases");
        self.agent.start_leases(Leases { folder, open: self.opener(), leader: Box::new(leader) });
    }

    fn task_streams(&self) -> TaskStreams {
        TaskStreams {
            agent: self.agent.clone(),
            mesh: self.mesh.clone(),
            containers: self.containers.clone(),
            images: self.images.clone(),
            volumes: self.volumes.clone(),
        }
    }

    /// Forwards an incoming stream to the part of this node that serves it. While this node is being promoted, a stream
    /// for the manager waits up to `MANAGER_START_WAIT`, so that the leader does not have to retry. On a worker, such a
    /// stream is closed immediately, and the peer tries another node.
    pub(super) fn route(&self, incoming: IncomingStream) {
        match incoming.kind {
            StreamKind::Logs
            | StreamKind::Engine
            | StreamKind::ImageSend
            | StreamKind::ImageTransfer
            | StreamKind::VolumeBackup
            | StreamKind::VolumeOrder
            | StreamKind::VolumeTransfer
            | StreamKind::Mesh => {
                let Some(from) = incoming.from else { return };
                let sender = MeshSender { node: from.node, is_manager: self.is_manager(&from) };
                let needs_manager = !matches!(
                    incoming.kind,
                    StreamKind::Mesh | StreamKind::ImageTransfer | StreamKind::VolumeTransfer
                );
                if sender.is_manager || !needs_manager {
                    let serving = self.task_streams().serve(incoming.kind, sender, incoming.stream);
                    self.tasks.spawn_until_stopped(serving);
                }
            }
            StreamKind::Api => {
                // If the queue is full, the stream is closed, and the other node reports an error to its user.
                let _ = self.setup.api_streams.try_send(incoming);
            }
            StreamKind::WayBack => self.serve_way_back(incoming),
            _ => self.route_to_manager(incoming),
        }
    }

    fn route_to_manager(&self, incoming: IncomingStream) {
        let mut manager = self.manager.subscribe();
        let becoming = self.identity.borrow().role == NodeRole::Manager;
        self.tasks.spawn_until_stopped(async move {
            let patience = if becoming { MANAGER_START_WAIT } else { Duration::ZERO };
            let started = tokio::time::timeout(patience, manager.wait_for(Option::is_some)).await;
            let Ok(Ok(Some(manager))) = started.map(|started| started.map(|manager| manager.clone())) else {
                return;
            };
            manager.serve(incoming).await;
        });
    }

    /// Returns `true` if another node is currently a manager. The certificate is not sufficient: a demoted manager
    /// keeps its manager certificate for a short time, but must not access tasks any more. Therefore, the node must
    /// also be in the list of current managers.
    fn is_manager(&self, peer: &PeerIdentity) -> bool {
        let file = self.file.lock().expect("no holder panics");
        peer.role == NodeRole::Manager && file.managers.iter().any(|known| known.node == peer.node)
    }
}

/// Combines both directions of one end of an in-process connection into a stream.
fn duplex_stream(io: tokio::io::DuplexStream) -> TransportStream {
    let (recv, send) = tokio::io::split(io);
    TransportStream { send: Box::new(send), recv: Box::new(recv) }
}
