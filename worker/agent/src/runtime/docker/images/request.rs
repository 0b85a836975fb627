//! Requests an image of a task from the other nodes, through a manager.
//!
//! The manager orders one node after the other to send the image, until one of them succeeds. This node therefore keeps
//! the request open and waits for a transfer that starts with the ticket of the request. If a node sends anything other
//! than the image, the manager tries another node, and this node never accepts the image from the first one again.

#[cfg(test)]
mod tests;

use std::pin::pin;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use model::error_chain::Report;
use model::limits::{FRAME_BYTES_MAX, IMAGE_DIGESTS_MAX, IMAGE_MESSAGE_WAIT, IMAGE_SEND_FAILURES_MAX};
use model::object::NodeId;
use model::object::image::{ImageContent, ImageDigest, format_digest};
use model::random::{Random, SystemRandom};
use model::wire::images::{ImageRequest, ImageResponse, ImageTransferStart};
use system::frame::{MessageError, expect_message, write_message};
use system::tar::ArchiveError;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::{debug, warn};
use transport::{StreamKind, TransportStream};

use super::known::known_layers;
use super::load::{IncomingTransfer, load, name_image};
use super::reference::{FoundImage, PinnedImage, find_image};
use super::{ImageExchange, ImageProgress, ImagePurpose};
use crate::runtime::docker::engine::EngineCallError;

/// How long a node waits until another node sends a requested image. Managers wait up to 15 minutes for a node that can
/// send the image, and then respond with the reason.
const IMAGE_SENDER_PATIENCE: Duration = Duration::from_secs(1_200);

/// Why this node did not receive an image from another node.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("no node can send the image: {0}")]
    Unavailable(String),
    /// Other nodes may have the image, but no manager could name them.
    #[error("no manager responds: {0}")]
    NoManager(String),
    #[error("the transfer from {hostname} failed")]
    Transfer { hostname: String, source: ArchiveError },
    /// The archive contained the requested image, but the engine does not have the image after loading it.
    #[error("the engine did not load the archive of {hostname}: {reason}")]
    NotLoaded { hostname: String, reason: String },
    #[error("it is for {image}, but this node is {node}")]
    Platform { image: String, node: String },
    /// The engine of this node is unavailable, or could not load the image.
    #[error(transparent)]
    Engine(#[from] EngineCallError),
}

/// Why a manager did not complete a request.
enum RequestError {
    /// The manager is not available. Another manager can handle the request.
    Manager(String),
    Final(FetchError),
}

impl<E: Into<FetchError>> From<E> for RequestError {
    fn from(error: E) -> Self {
        RequestError::Final(error.into())
    }
}

/// Receives the incoming transfers with the ticket `ticket`. After this value is dropped, such transfers are rejected.
struct AwaitedTransfers<'a> {
    exchange: &'a ImageExchange,
    ticket: u64,
    transfers: mpsc::Receiver<IncomingTransfer>,
}

impl Drop for AwaitedTransfers<'_> {
    fn drop(&mut self) {
        self.exchange.awaited.lock().expect("no holder panics").remove(&self.ticket);
    }
}

impl ImageExchange {
    /// Provides an image that is pinned by a digest, such as `shop:1@sha256:…`, and returns the name under which the
    /// engine has it. Does not transfer an image that the engine already has.
    ///
    /// `manager` is the manager through which an admin pushes the image, or `None` if a task needs the image. Only a
    /// pushed image is tagged with its name. Otherwise, an operator could replace `alpine:latest` on all nodes by
    /// creating a service.
    pub async fn fetch(
        &self,
        image: &str,
        manager: Option<NodeId>,
        report: &(dyn Fn(ImageProgress) + Send + Sync),
    ) -> Result<String, FetchError> {
        let Some(pinned) = PinnedImage::parse(image) else {
            return Err(FetchError::Unavailable("its reference contains no digest".into()));
        };
        let lock = self.receiving.get(pinned.digest);
        let _turn = lock.lock().await;
        let (name, id) = match self.find(image, &[pinned.digest]).await? {
            Some(found) => (found.name, found.image.id.unwrap_or_default()),
            None => self.receive(image, &pinned, manager, report).await.map(|id| (id.clone(), id))?,
        };
        if manager.is_some() {
            self.records.add(&id, false, &[&pinned.name], ImagePurpose::LaterDeployment);
            if let Err(error) = name_image(&self.engine, &pinned, &name).await {
                warn!(image, error = %error, "could not tag received image");
            }
        }
        Ok(name)
    }

    /// Receives an image from another node, and returns its ID in the engine of this node.
    async fn receive(
        &self,
        image: &str,
        pinned: &PinnedImage,
        manager: Option<NodeId>,
        report: &(dyn Fn(ImageProgress) + Send + Sync),
    ) -> Result<String, FetchError> {
        let layers = known_layers(&self.engine, &pinned.name).await.unwrap_or_else(|error| {
            warn!(image, error = %error, "cannot find known layers, requesting all layers");
            Vec::new()
        });
        let request =
            ImageRequest { image: image.into(), ticket: 0, layers, excluded: self.excluded(pinned) };
        let (content, id) = self.request(request, pinned, manager, report).await?;
        let mut ids = self.ids.lock().expect("no holder panics");
        for digest in [pinned.digest, content.config, content.id()] {
            if ids.len() >= IMAGE_DIGESTS_MAX {
                ids.pop_first();
            }
            ids.insert(digest, id.clone());
        }
        Ok(id)
    }

    /// Finds an image in the engine of this node by its reference, or by one of the digests that identify it. Returns
    /// `None` if the engine does not have the image.
    pub(super) async fn find(
        &self,
        image: &str,
        digests: &[ImageDigest],
    ) -> Result<Option<FoundImage>, EngineCallError> {
        let translated: Vec<String> = {
            let ids = self.ids.lock().expect("no holder panics");
            digests.iter().filter_map(|digest| ids.get(digest).cloned()).collect()
        };
        let names = [image.to_owned()].into_iter().chain(digests.iter().map(format_digest)).chain(translated);
        for name in names {
            if let Some(image) = find_image(&self.engine, &name).await? {
                return Ok(Some(FoundImage { name, image }));
            }
        }
        Ok(None)
    }

    /// Returns the nodes that have sent an unusable archive of the image.
    fn excluded(&self, image: &PinnedImage) -> Vec<NodeId> {
        let excluded = self.excluded.lock().expect("no holder panics");
        excluded.iter().filter(|(digest, _)| *digest == image.digest).map(|(_, node)| *node).collect()
    }

    fn exclude(&self, image: &PinnedImage, sender: NodeId) {
        let mut excluded = self.excluded.lock().expect("no holder panics");
        if excluded.len() >= IMAGE_DIGESTS_MAX {
            excluded.pop_first();
        }
        excluded.insert((image.digest, sender));
    }

    /// Requests the image through the first manager that is available, and waits until the image is loaded. Returns its
    /// content, and its ID in the engine of this node.
    async fn request(
        &self,
        request: ImageRequest,
        pinned: &PinnedImage,
        first: Option<NodeId>,
        report: &(dyn Fn(ImageProgress) + Send + Sync),
    ) -> Result<(ImageContent, String), FetchError> {
        let Some(nodes) = self.nodes.get() else {
            return Err(FetchError::NoManager("this node is still starting".into()));
        };
        report(ImageProgress::Waiting);
        let mut managers = (nodes.managers)();
        managers.sort_by_key(|manager| Some(manager.node) != first);
        let purpose = if first.is_some() { ImagePurpose::LaterDeployment } else { ImagePurpose::StoredSpec };
        let mut reason = "no manager is known".to_owned();
        for manager in managers {
            let opened = timeout(IMAGE_MESSAGE_WAIT, (nodes.open)(manager, StreamKind::ImageRequest)).await;
            let requested = match opened {
                Ok(Ok(stream)) => self.request_on(stream, request.clone(), (pinned, purpose), report).await,
                Ok(Err(error)) => Err(RequestError::Manager(Report(&error).to_string())),
                Err(_) => Err(RequestError::Manager(format!("{} did not respond", manager.addr))),
            };
            match requested {
                Ok(loaded) => return Ok(loaded),
                Err(RequestError::Final(error)) => return Err(error),
                Err(RequestError::Manager(error)) => reason = error,
            }
        }
        Err(FetchError::NoManager(reason))
    }

    async fn request_on(
        &self,
        mut stream: TransportStream,
        mut request: ImageRequest,
        (pinned, purpose): (&PinnedImage, ImagePurpose),
        report: &(dyn Fn(ImageProgress) + Send + Sync),
    ) -> Result<(ImageContent, String), RequestError> {
        let mut awaited = self.await_transfers();
        request.ticket = awaited.ticket;
        let lost = |error: MessageError| RequestError::Manager(Report(&error).to_string());
        write_message(&mut stream.send, &request).await.map_err(lost)?;
        let mut responses = pin!(read_responses(stream.recv).peekable());
        // The transfer that the manager has announced.
        let mut offer: Option<(ImageContent, NodeId, String)> = None;
        let mut arrived = None;
        let mut failure = None;
        let mut is_sent = false;
        let mut attempts = 1;
        loop {
            if let Some((content, node, hostname)) = &offer
                && let Some(transfer) =
                    arrived.take_if(|transfer: &mut IncomingTransfer| transfer.from == *node)
            {
                // Stop loading when the manager reports that the sender has failed, even if the sender keeps the
                // transfer open.
                let given_up = async {
                    use ImageResponse::{Sending, Unavailable};
                    let next = responses.as_mut().peek().await;
                    if !matches!(next, Some(Ok(Sending { .. } | Unavailable { .. }))) {
                        std::future::pending::<()>().await;
                    }
                };
                let loaded = tokio::select! {
                    biased;
                    loaded = load(&self.engine, transfer, content, hostname, report) => loaded,
                    () = given_up, if !is_sent => {
                        Err(FetchError::Unavailable(format!("{hostname} aborted the transfer")))
                    }
                };
                match loaded {
                    Ok(id) => {
                        let digests =
                            [pinned.digest, content.config, content.id()].map(|it| format_digest(&it));
                        self.records.add(&id, true, &digests.each_ref().map(String::as_str), purpose);
                        return Ok((*content, id));
                    }
                    Err(FetchError::Engine(error)) if is_caused_here(&error) => return Err(error.into()),
                    // The sender may have caused this error. Continue, because the manager can still name another
                    // sender.
                    Err(error) => {
                        if is_unusable(&error, &request.layers) {
                            self.exclude(pinned, *node);
                            request.excluded = self.excluded(pinned);
                        }
                        failure = Some(error);
                    }
                }
                offer = None;
            }
            let patience = match &offer {
                _ if !is_sent => IMAGE_SENDER_PATIENCE,
                Some(_) => IMAGE_MESSAGE_WAIT,
                None => Duration::ZERO, // the image was sent, but could not be used
            };
            let event = timeout(patience, async {
                tokio::select! {
                    biased;
                    Some(transfer) = awaited.transfers.recv() => {
                        arrived = Some(transfer);
                        None
                    }
                    response = responses.next(), if !is_sent => response,
                }
            });
            match event.await {
                Ok(None) => {}
                Ok(Some(Ok(ImageResponse::Sending { node, hostname, content }))) => {
                    // The engine may have the image without the digest in the reference.
                    let digests = [content.config, content.id()];
                    if let Some(found) = self.find(&request.image, &digests).await? {
                        return Ok((content, found.name));
                    }
                    offer = Some((content, node, hostname));
                }
                // The transfer uses another connection than this response. It can arrive later, so continue to wait for
                // it.
                Ok(Some(Ok(ImageResponse::Sent))) if offer.is_some() => is_sent = true,
                Ok(Some(Ok(ImageResponse::Unavailable { reason }))) => {
                    return Err(failure.unwrap_or(FetchError::Unavailable(reason)).into());
                }
                Ok(Some(Err(error))) => return Err(lost(error)),
                ended @ (Ok(Some(Ok(ImageResponse::Sent))) | Err(_)) => {
                    let reason = format!("no transfer started within {patience:?}");
                    let error = failure.take().unwrap_or(FetchError::Unavailable(reason));
                    if ended.is_err() && !is_sent || attempts == IMAGE_SEND_FAILURES_MAX {
                        return Err(error.into());
                    }
                    warn!(image = request.image, error = %Report(&error), "image was not received, requesting it again");
                    attempts += 1;
                    offer = None;
                    is_sent = false;
                    failure = Some(error);
                    request.layers.clear(); // the missing layers can be the cause
                    write_message(&mut stream.send, &request).await.map_err(lost)?;
                }
            }
        }
    }

    fn await_transfers(&self) -> AwaitedTransfers<'_> {
        let ticket = SystemRandom.next_u64();
        let (sender, transfers) = mpsc::channel(1);
        self.awaited.lock().expect("no holder panics").insert(ticket, sender);
        AwaitedTransfers { exchange: self, ticket, transfers }
    }

    /// Accepts the transfer of an image that this node has requested. All other transfers are closed.
    pub async fn serve_transfer(&self, from: NodeId, mut stream: TransportStream) {
        let Some(permit) = self.arriving.try_acquire(&from) else { return };
        let start = expect_message::<ImageTransferStart>(&mut stream.recv, FRAME_BYTES_MAX);
        let Ok(Ok(start)) = timeout(IMAGE_MESSAGE_WAIT, start).await else { return };
        drop(permit);
        let awaited = self.awaited.lock().expect("no holder panics").get(&start.ticket).cloned();
        let accepted =
            awaited.is_some_and(|awaited| awaited.try_send(IncomingTransfer { from, start, stream }).is_ok());
        if !accepted {
            debug!(node.id = %from, "unexpected image transfer rejected");
        }
    }
}

/// Returns `true` if another transfer from the same node would fail, too: it has sent something other than the image, or
/// the engine could not load the complete archive. `omitted` are the layers that the archive did not have to contain.
fn is_unusable(error: &FetchError, omitted: &[ImageDigest]) -> bool {
    match error {
        FetchError::Transfer { source, .. } => matches!(source, ArchiveError::Invalid(_)),
        FetchError::NotLoaded { .. } | FetchError::Engine(_) => omitted.is_empty(),
        FetchError::Unavailable(_) | FetchError::NoManager(_) | FetchError::Platform { .. } => false,
    }
}

/// Returns `true` if the error is caused by this node and not by the sender: the engine is unavailable, or the disk is
/// full. Other senders would then fail, too.
fn is_caused_here(error: &EngineCallError) -> bool {
    match error {
        EngineCallError::Unavailable(_) => true,
        EngineCallError::Refused { message, .. } => message.contains(DISK_FULL),
    }
}

/// Part of the engine's error message if the disk has no space for an image.
pub const DISK_FULL: &str = "no space left on device";

/// Returns the responses of a manager as a stream. If the connection closes, the stream returns an error, because the
/// manager must send a result first.
fn read_responses(
    recv: Box<dyn AsyncRead + Send + Sync + Unpin>,
) -> BoxStream<'static, Result<ImageResponse, MessageError>> {
    let read = async |mut recv| Some((expect_message(&mut recv, FRAME_BYTES_MAX).await, recv));
    stream::unfold(recv, read).boxed()
}
