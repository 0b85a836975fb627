//! Provides the images of tasks: from this node, from other nodes, or from a registry.
//!
//! ```text
//! pull ── request ──▶ manager ──▶ send (on another node)
//!            │                      │ archive with the missing layers
//!            └──▶ load ◀────────────┘
//! pull ── registry
//! ```
//!
//! - `pull`: selects the source of an image. Tasks that need the same image share one transfer.
//! - `registry`: pulls an image from its registry.
//! - `request`: requests an image from other nodes. `load`: loads what they send into the engine.
//! - `send`: sends an image of this node to another node. `upload`: loads the image of an operator.
//! - `reference`: image references, and the names under which the engine knows an image. `known`: the layers that the
//!   engine already has.
//! - `archive`: decides which parts of an image archive are sent and accepted. `layers`: names of layers in archives.
//!   `check`, `unpacked`: compare a received archive with the requested image. `copy`: applies these rules to a stream.
//! - `cleanup`: protects the images that the cluster needs, and removes others. `retention`: its rules. `records`: which
//!   images Swarm has fetched or built.
//!
//! Engines with different image stores have different IDs for the same image. Nodes therefore identify an image by its
//! `ImageContent`, and remember under which ID their own engine has the image.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use model::limits::IMAGE_SENDS_PER_NODE_MAX;
use model::object::NodeId;
use model::object::image::{ImageDigest, parse_digest};
use model::time::Monotonic;
use system::keyed_locks::KeyedLocks;
use system::permits::PermitPool;
use tokio::sync::{Semaphore, mpsc};
use transport::{Peer, PeerLookup, StreamOpener};

pub use self::cleanup::{DiskLevel, ImageCleaner};
pub use self::load::write_metrics;
pub use self::pull::ImagePuller;
use self::records::{ImagePurpose, ImageRecords};
pub use self::reference::LocalImage;
use self::reference::find_image;
pub use self::request::FetchError;
use super::engine::{EngineCallError, EngineClient};
pub use request::DISK_FULL;

/// Maximum number of incoming image transfers on a node whose first message has not arrived yet. Further transfers are
/// closed.
const IMAGE_ARRIVALS_MAX: usize = 64;
/// Maximum number of image transfers from one sender to a node whose first message has not arrived yet. Further
/// transfers are closed.
const IMAGE_ARRIVALS_PER_NODE_MAX: usize = 4;

mod archive;
mod check;
mod cleanup;
mod copy;
mod known;
mod layers;
mod load;
mod pull;
mod records;
mod reference;
mod registry;
mod request;
mod retention;
mod send;
#[cfg(test)]
mod test_archive;
mod unpacked;
mod upload;
mod upload_config;

/// Exchanges images with other nodes, without a registry.
pub struct ImageExchange {
    engine: Arc<EngineClient>,
    /// Set as soon as this node can open streams to other nodes.
    nodes: OnceLock<ImageNodes>,
    /// Image requests of this node that wait for a transfer from another node. The key is the ticket of the request.
    awaited: Mutex<BTreeMap<u64, mpsc::Sender<load::IncomingTransfer>>>,
    /// IDs of images from other nodes in the engine of this node, by the digests that identify the same image elsewhere:
    /// those of its configuration, its manifest and its registry.
    ids: Mutex<BTreeMap<ImageDigest, String>>,
    /// Nodes that have sent an unusable archive of an image, by the digest in the reference of the image. They are not
    /// asked again.
    excluded: Mutex<BTreeSet<(ImageDigest, NodeId)>>,
    /// Images for which the disk of this node had too little free space, with the time and the error.
    disk_full: Mutex<BTreeMap<String, (Monotonic, EngineCallError)>>,
    /// Limits the number of incoming transfers that have not sent their ticket yet.
    arriving: Arc<PermitPool<NodeId>>,
    uploads: Semaphore,
    /// Held while this node receives an image, which a task and the cleanup can need at the same time.
    receiving: KeyedLocks<ImageDigest>,
    records: ImageRecords,
}

/// Access to the other nodes of the cluster.
pub struct ImageNodes {
    pub open: StreamOpener,
    /// Returns the managers from which this node can request images, the leader first.
    pub managers: Arc<dyn Fn() -> Vec<Peer> + Send + Sync>,
    pub find: PeerLookup,
}

/// Progress of the transfer of an image to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageProgress {
    /// No node sends the image yet.
    Waiting,
    Receiving {
        hostname: String,
        received_bytes: u64,
        /// Size of the image, including layers that are not sent because this node already has them.
        image_bytes: u64,
    },
    /// The engine unpacks the image.
    Loading,
}

impl fmt::Display for ImageProgress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImageProgress::Waiting => formatter.write_str("waiting for a node that has the image"),
            ImageProgress::Receiving { hostname, received_bytes, image_bytes } => {
                let megabytes = |bytes: u64| bytes.div_ceil(1_000_000);
                let received = megabytes(*received_bytes);
                let all = megabytes(*image_bytes);
                write!(formatter, "receiving {} of {all} MB from {hostname}", received.min(all))
            }
            ImageProgress::Loading => formatter.write_str("unpacking"),
        }
    }
}

impl ImageExchange {
    pub(super) fn new(engine: Arc<EngineClient>, records: Option<PathBuf>) -> Self {
        Self {
            engine,
            nodes: OnceLock::new(),
            awaited: Mutex::default(),
            ids: Mutex::default(),
            excluded: Mutex::default(),
            disk_full: Mutex::default(),
            arriving: PermitPool::new(IMAGE_ARRIVALS_MAX, IMAGE_ARRIVALS_PER_NODE_MAX),
            uploads: Semaphore::new(IMAGE_SENDS_PER_NODE_MAX),
            receiving: KeyedLocks::default(),
            records: ImageRecords::load(records),
        }
    }

    /// Records that Swarm has built the image `id` with these names. This node removes it later if it was new.
    pub fn record_build(&self, id: &str, is_new: bool, names: &[&str]) {
        self.records.add(id, is_new, names, ImagePurpose::LaterDeployment);
    }

    /// Waits until Swarm has fetched or built an image on this node. Only one task may wait.
    pub async fn wait_for_new_image(&self) {
        self.records.added.notified().await;
    }

    /// Returns `None` until this node can open streams to other nodes.
    pub(super) fn cluster_nodes(&self) -> Option<&ImageNodes> {
        self.nodes.get()
    }

    /// Selects the name with which a container of the image `found` is created. `written` is the image in the spec of the
    /// task. `docker ps` then shows this name and not an ID.
    pub(super) async fn local_image(
        &self,
        written: &str,
        found: String,
    ) -> Result<LocalImage, EngineCallError> {
        if parse_digest(&found).is_none() {
            return Ok(LocalImage { name: found, id: None });
        }
        let name = written.split('@').next().unwrap_or_default();
        let named = if name.is_empty() { None } else { find_image(&self.engine, name).await? };
        let id = find_image(&self.engine, &found).await?.and_then(|image| image.id);
        if named.is_some_and(|image| image.id == id) {
            Ok(LocalImage { name: name.into(), id })
        } else {
            Ok(LocalImage { name: found, id: None })
        }
    }

    /// Connects the exchange to the cluster. Before that, this node cannot receive images from other nodes. Later calls
    /// have no effect.
    pub fn connect(&self, nodes: ImageNodes) {
        let _ = self.nodes.set(nodes);
    }
}
