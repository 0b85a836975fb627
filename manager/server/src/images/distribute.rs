//! Handles the request of a node for an image: tells other nodes to send the image, one after the other, until one of
//! them succeeds and the requesting node accepts what it has received.
//!
//! Nodes that have received an image become senders as well. Because each node sends only `IMAGE_SENDS_PER_NODE_MAX`
//! images at a time, N nodes receive an image in about log N rounds.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::error_chain::Report;
use model::limits::{
    ENGINE_PULLS_MAX, ENGINE_STREAM_OPEN_WAIT, IMAGE_MESSAGE_WAIT, IMAGE_SEND_FAILURES_MAX,
    IMAGE_SEND_TIME_MAX, IMAGE_SENDER_PAUSE, IMAGE_SENDS_PER_NODE_MAX, IMAGE_STALL_MAX,
};
use model::object::NodeId;
use model::object::image::ImageDigest;
use model::rate_limit::RateLimiter;
use model::time::Clock;
use model::wire::images::{ImageRequest, ImageResponse, ImageSendOrder, ImageSendResult};
use store::Tables;
use system::clock::SystemClock;
use system::frame::{MessageError, expect_message, read_message, write_message};
use system::permits::PermitPool;
use system::shutdown::BackgroundTasks;
use tokio::io::AsyncReadExt;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::debug;
use transport::{OpenStreamError, StreamKind, TransportStream};

use super::engines::{self, ContentCache, FoundImage};
use super::senders::{self, HolderState, ImageHolder, NextSender, next_sender};

/// Maximum size of a request for an image, which lists the layers that the node already has.
const IMAGE_REQUEST_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a node's response to an order to send an image.
const IMAGE_SEND_RESULT_BYTES_MAX: usize = 64 << 10;
/// Maximum number of requests for images that a manager handles at the same time. Most of these requests wait for a
/// transfer.
const IMAGE_REQUESTS_MAX: usize = 10_000;
/// Maximum number of requests for images from one node that a manager handles at the same time.
const IMAGE_REQUESTS_PER_NODE_MAX: usize = 16;
/// How long a request for an image waits in total while all nodes that have the image are busy.
const IMAGE_SENDER_WAIT_MAX: Duration = Duration::from_secs(900);
/// Maximum number of completed image transfers that a manager remembers. It uses them to find nodes that have an image
/// although they run no task with it.
const IMAGE_RECEIVERS_MAX: usize = 10_000;
/// Maximum number of rejected requests for images per minute that are written to the audit log for one node.
const IMAGE_REFUSALS_PER_MINUTE_MAX: u32 = 10;

/// Maximum number of nodes in `refusals`, the rate limiter for audit records of rejected requests.
const REFUSED_NODES_MAX: usize = 1_000;
/// Maximum number of characters that are kept of texts from nodes: reasons for a failure, and names of rejected images.
const REASON_CHARS_MAX: usize = 500;

/// The functions of a manager that the distribution of images uses.
pub(crate) trait ImageNodes: Send + Sync {
    /// Returns the ID of this manager's node.
    fn me(&self) -> NodeId;

    /// Returns the state that this manager has applied.
    fn tables(&self) -> Tables;

    /// Waits until this manager has applied all changes that were committed before the call. Returns `false` if this
    /// fails, for example because there is no leader.
    fn catch_up(&self) -> BoxFuture<'_, bool>;

    /// Opens a stream to a node, which can also be this manager's own node.
    fn open(&self, node: NodeId, kind: StreamKind)
    -> BoxFuture<'_, Result<TransportStream, OpenStreamError>>;

    fn background(&self) -> &BackgroundTasks;
}

/// Distributes images, and remembers which nodes are sending and have received them. All clones share this state, which
/// is only kept in memory. After a restart of the manager, a node that is still sending rejects further orders as busy.
#[derive(Clone)]
pub(crate) struct ImageDistributor {
    state: SharedState,
    /// Wakes waiting requests when a transfer has ended, successfully or not.
    upload_ended: Arc<Notify>,
    requests: Arc<PermitPool<NodeId>>,
    contents: Arc<ContentCache>,
}

/// The digest of an image's configuration identifies the image here.
struct DistributionState {
    /// The sending node of each transfer in progress, by the receiving node and the image.
    transfers: BTreeMap<(NodeId, ImageDigest), NodeId>,
    /// Nodes that have received an image, oldest first.
    received: VecDeque<(ImageDigest, NodeId)>,
    /// `swarm image push` orders nodes to request an image that none of their tasks needs. This is the number of such
    /// orders in progress, by node and image.
    fetches: BTreeMap<(NodeId, String), usize>,
    /// Limits the audit records of rejected requests.
    refusals: RateLimiter<NodeId>,
}

/// Permits a node to request an image that none of its tasks needs, until this value is dropped.
pub(crate) struct FetchPermit(SharedState, (NodeId, String));

type SharedState = Arc<Mutex<DistributionState>>;

/// A transfer in progress. It counts towards the limits of both nodes until this value is dropped.
struct Transfer {
    distributor: ImageDistributor,
    sender: NodeId,
    receiver: NodeId,
    image: ImageDigest,
}

/// A rejected request, for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RefusedImageRequest {
    pub image: String,
    pub reason: String,
}

impl Default for ImageDistributor {
    fn default() -> Self {
        let refusals = IMAGE_REFUSALS_PER_MINUTE_MAX;
        Self {
            state: Arc::new(Mutex::new(DistributionState {
                transfers: BTreeMap::new(),
                received: VecDeque::new(),
                fetches: BTreeMap::new(),
                refusals: RateLimiter::new(f64::from(refusals) / 60.0, refusals, REFUSED_NODES_MAX),
            })),
            upload_ended: Arc::default(),
            requests: PermitPool::new(IMAGE_REQUESTS_MAX, IMAGE_REQUESTS_PER_NODE_MAX),
            contents: Arc::default(),
        }
    }
}

impl ImageDistributor {
    /// Permits a node to request an image that none of its tasks needs, until the returned value is dropped.
    pub fn permit_fetch(&self, node: NodeId, image: &str) -> FetchPermit {
        let key = (node, image.to_owned());
        *self.state().fetches.entry(key.clone()).or_default() += 1;
        FetchPermit(self.state.clone(), key)
    }

    /// Handles the request on a stream from the node `from`. Returns the request if the audit log must record its
    /// rejection.
    pub async fn serve(
        &self,
        nodes: &dyn ImageNodes,
        from: NodeId,
        stream: &mut TransportStream,
    ) -> Result<Option<RefusedImageRequest>, MessageError> {
        let Some(_permit) = self.requests.try_acquire(&from) else {
            let reason = format!("the node already waits for {IMAGE_REQUESTS_PER_NODE_MAX} images");
            write_message(&mut stream.send, &ImageResponse::Unavailable { reason }).await?;
            return Ok(None);
        };
        let request = expect_message::<ImageRequest>(&mut stream.recv, IMAGE_REQUEST_BYTES_MAX);
        let Ok(request) = timeout(IMAGE_MESSAGE_WAIT, request).await else { return Ok(None) };
        let request = request?;
        let Some(may_receive) = self.may_receive(nodes, from, &request.image).await else {
            return Ok(None); // without a response, the node tries the next manager
        };
        if !may_receive {
            let reason = "the node has no task that needs this image".to_owned();
            write_message(&mut stream.send, &ImageResponse::Unavailable { reason: reason.clone() }).await?;
            let is_recorded = self.state().refusals.try_acquire(&from, SystemClock.monotonic());
            let image = request.image.chars().take(REASON_CHARS_MAX).collect();
            return Ok(is_recorded.then_some(RefusedImageRequest { image, reason }));
        }
        let tables = nodes.tables();
        let stored =
            senders::spec_with_image(&tables, from, &request.image).and_then(|task| task.image_content);
        let failure = match engines::find(nodes, &request.image, stored, &self.contents).await {
            Ok(found) => self.provide(nodes, from, request, &found, stream).await?,
            Err(error) => Some(format!("{error:#}")),
        };
        if let Some(reason) = failure {
            write_message(&mut stream.send, &ImageResponse::Unavailable { reason }).await?;
        }
        Ok(None)
    }

    /// Returns `true` if the node needs the image for a task or as a copy, or if an admin has ordered it to fetch the
    /// image. Returns `None` if this manager knows no such task, but its state may be outdated.
    async fn may_receive(&self, nodes: &dyn ImageNodes, node: NodeId, image: &str) -> Option<bool> {
        if self.state().fetches.contains_key(&(node, image.to_owned()))
            || senders::spec_with_image(&nodes.tables(), node, image).is_some()
        {
            return Some(true);
        }
        // The task can be so new that this manager does not know it yet.
        let is_current = nodes.catch_up().await;
        let is_needed = senders::spec_with_image(&nodes.tables(), node, image).is_some();
        (is_needed || is_current).then_some(is_needed)
    }

    /// Orders nodes to send the image, one after the other, until one of them succeeds. If none succeeds, returns the
    /// reasons. Returns `None` if the receiver has the image or has closed its request.
    async fn provide(
        &self,
        nodes: &dyn ImageNodes,
        receiver: NodeId,
        mut request: ImageRequest,
        image: &FoundImage,
        stream: &mut TransportStream,
    ) -> Result<Option<String>, MessageError> {
        let content = image.content;
        let excluded = request.excluded.iter().map(|node| (*node, HolderState::Failed));
        let mut attempts: BTreeMap<NodeId, HolderState> = excluded.collect();
        let mut reasons: Vec<String> = Vec::new();
        let mut waited = Duration::ZERO;
        let mut failures = 0;
        if let Some(node) = nodes.tables().nodes.get(receiver)
            && !senders::can_run(node, &image.os, &image.architecture)
        {
            let os = &image.os;
            let architecture = &image.architecture;
            return Ok(Some(format!("the image is for {os}/{architecture}, and cannot run on this node")));
        }
        // Stop after several failures, because the receiver is then probably the cause.
        while failures < IMAGE_SEND_FAILURES_MAX {
            let tables = nodes.tables();
            let transfer = match self.reserve(&tables, &request, image, receiver, &attempts) {
                Ok(transfer) => transfer,
                Err(NextSender::Wait) if waited < IMAGE_SENDER_WAIT_MAX => {
                    let began = SystemClock.monotonic();
                    let is_busy = attempts.values().any(|state| *state == HolderState::Busy);
                    tokio::select! {
                        () = sleep(IMAGE_SENDER_PAUSE) => {}
                        // Notifications only report transfers that this manager has started. A busy node sends images
                        // for other managers, so ask it again after the pause instead.
                        () = self.upload_ended.notified(), if !is_busy => {}
                        // The receiver sends nothing while it waits, so it has closed its request.
                        _ = stream.recv.read_u8() => return Ok(None),
                    }
                    waited += SystemClock.monotonic().since(began);
                    attempts.retain(|_, state| *state != HolderState::Busy);
                    continue;
                }
                Err(NextSender::Wait) => {
                    reasons.push("other transfers keep the nodes busy".into());
                    break;
                }
                Err(NextSender::NoneLeft | NextSender::Node(_)) => break,
            };
            let sender = transfer.sender;
            let name = tables.hostname_or_id(transfer.sender);
            let announcement = ImageResponse::Sending { node: sender, hostname: name.clone(), content };
            write_message(&mut stream.send, &announcement).await?;
            let order = ImageSendOrder {
                image: request.image.clone(),
                content,
                to: receiver,
                ticket: request.ticket,
                layers: request.layers.clone(),
            };
            let result = send_from(nodes, sender, &order).await;
            drop(transfer);
            debug!(node.id = %sender, receiver = %receiver, image = request.image, ?result, "image transfer ended");
            let state = match result {
                ImageSendResult::Sent { .. } => {
                    write_message(&mut stream.send, &ImageResponse::Sent).await?;
                    let repeated = read_message::<ImageRequest>(&mut stream.recv, IMAGE_REQUEST_BYTES_MAX);
                    let Ok(repeated) = timeout(IMAGE_STALL_MAX, repeated).await else { return Ok(None) };
                    let Some(repeated) = repeated? else {
                        self.add_receiver(content.config, receiver);
                        return Ok(None);
                    };
                    reasons.push(format!("the node could not use what {name} has sent"));
                    failures += 1;
                    // The receiver has repeated its request, because it could not use the data. If it now requests
                    // other layers, the same sender can still succeed.
                    let is_same = repeated.layers == request.layers || repeated.excluded.contains(&sender);
                    request.layers = repeated.layers;
                    if is_same { HolderState::Failed } else { HolderState::Rejected }
                }
                ImageSendResult::Busy => HolderState::Busy,
                ImageSendResult::Missing => {
                    self.state().received.retain(|received| *received != (content.config, sender));
                    reasons.push(format!("{name} no longer has the image"));
                    // If no manager has the image, other nodes may have removed it, too. Count the attempt as a
                    // failure, so that the receiver stops waiting and pulls the image from the registry instead.
                    failures += usize::from(image.managers.is_empty());
                    HolderState::Failed
                }
                ImageSendResult::Failed { reason } => {
                    let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
                    reasons.push(format!("{name} cannot send the image: {reason}"));
                    failures += 1;
                    HolderState::Failed
                }
            };
            attempts.insert(sender, state);
        }
        if reasons.is_empty() && !request.excluded.is_empty() {
            let tables = nodes.tables();
            let names: Vec<String> =
                request.excluded.iter().take(3).map(|node| tables.hostname_or_id(*node)).collect();
            reasons.push(format!("the node could not use what {} has sent earlier", names.join(", ")));
        } else if reasons.is_empty() {
            reasons.push("no node has this image".into());
        }
        Ok(Some(reasons.join("; ")))
    }

    /// Selects the node that sends the image to `receiver`, and reserves the transfer. If no node can send it now, the
    /// error is the decision of `next_sender`. The error is `Wait` if `receiver` is already receiving this image, or
    /// the maximum number of images.
    fn reserve(
        &self,
        tables: &Tables,
        request: &ImageRequest,
        image: &FoundImage,
        receiver: NodeId,
        attempts: &BTreeMap<NodeId, HolderState>,
    ) -> Result<Transfer, NextSender> {
        let mut nodes: BTreeSet<NodeId> = senders::nodes_with_task(tables, &request.image);
        nodes.extend(&image.managers);
        nodes.extend(senders::keeping_workers(tables, &request.image));
        let mut state = self.state();
        let of_receiver = state.transfers.range((receiver, [0; 32])..=(receiver, [u8::MAX; 32]));
        if state.transfers.contains_key(&(receiver, image.content.config))
            || of_receiver.count() >= ENGINE_PULLS_MAX
        {
            return Err(NextSender::Wait);
        }
        nodes.extend(
            state.received.iter().filter(|(id, _)| *id == image.content.config).map(|(_, node)| *node),
        );
        nodes.retain(|node| senders::is_reachable(tables, *node));
        let mut uploads: BTreeMap<NodeId, usize> = BTreeMap::new();
        for sender in state.transfers.values() {
            *uploads.entry(*sender).or_default() += 1;
        }
        let holders: Vec<ImageHolder> = nodes
            .into_iter()
            .map(|node| ImageHolder {
                node,
                uploads: uploads.get(&node).copied().unwrap_or_default(),
                state: attempts.get(&node).copied().unwrap_or(HolderState::Untried),
            })
            .collect();
        match next_sender(&holders, receiver) {
            NextSender::Node(sender) => {
                state.transfers.insert((receiver, image.content.config), sender);
                Ok(Transfer { distributor: self.clone(), sender, receiver, image: image.content.config })
            }
            other => Err(other),
        }
    }

    fn add_receiver(&self, id: ImageDigest, node: NodeId) {
        let mut state = self.state();
        state.received.retain(|received| *received != (id, node));
        state.received.push_back((id, node));
        if state.received.len() > IMAGE_RECEIVERS_MAX {
            state.received.pop_front();
        }
        drop(state);
        // The node can now send the image to others. Wake only as many waiting requests as it can serve, because each
        // of them searches the tables.
        for _ in 0..IMAGE_SENDS_PER_NODE_MAX {
            self.upload_ended.notify_one();
        }
    }

    fn state(&self) -> MutexGuard<'_, DistributionState> {
        self.state.lock().expect("no holder panics")
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.distributor.state().transfers.remove(&(self.receiver, self.image));
        self.distributor.upload_ended.notify_one();
    }
}

impl Drop for FetchPermit {
    fn drop(&mut self) {
        let Self(state, key) = self;
        let fetches = &mut state.lock().expect("no holder panics").fetches;
        match fetches.get_mut(key) {
            Some(orders) if *orders > 1 => *orders -= 1,
            _ => drop(fetches.remove(key)),
        }
    }
}

/// Tells a node to send an image, and waits for the result.
async fn send_from(nodes: &dyn ImageNodes, sender: NodeId, order: &ImageSendOrder) -> ImageSendResult {
    let failed = |reason: String| ImageSendResult::Failed { reason };
    let opened = timeout(ENGINE_STREAM_OPEN_WAIT, nodes.open(sender, StreamKind::ImageSend)).await;
    let mut stream = match opened.unwrap_or(Err(OpenStreamError::Timeout)) {
        Ok(stream) => stream,
        Err(error) => return failed(error.to_string()),
    };
    let exchange = async {
        write_message(&mut stream.send, order).await?;
        expect_message(&mut stream.recv, IMAGE_SEND_RESULT_BYTES_MAX).await
    };
    match timeout(IMAGE_SEND_TIME_MAX, exchange).await {
        Ok(Ok(result)) => result,
        Ok(Err(error)) => failed(Report(&error).to_string()),
        Err(_) => failed(format!("the transfer took longer than {} s", IMAGE_SEND_TIME_MAX.as_secs())),
    }
}
