//! Messages that distribute images between nodes without a registry.
//!
//! ```text
//! node that needs an image ── ImageRequest ──▶ manager ── ImageSendOrder ──▶ node that has the image
//!                          ◀──────────── ImageTransferStart, archive of the image ──────────┘
//! ```
//!
//! The manager checks that the node has a task with this image. The ticket proves to the receiving node that a manager
//! has ordered the transfer. The receiving node then compares the archive with the content that the manager has sent.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::object::image::{ImageContent, ImageDigest};
use crate::object::{ClusterId, NodeId};

/// Maximum size of an `ImagePlanRequest`, which is sufficient for about 10,000 images. Managers do not respond to a larger
/// request, so its node removes no images.
pub const IMAGE_PLAN_REQUEST_BYTES_MAX: usize = 2 << 20;

/// Request from a node to a manager for an image that one of the node's tasks needs, or that an admin is copying to the
/// node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRequest {
    /// Image reference from the spec of the task or from the request of the admin, such as `shop:1@sha256:…`.
    pub image: String,
    /// Random number. The node only accepts a transfer that starts with this number.
    pub ticket: u64,
    /// Layers that the engine of the node already has. They are not sent.
    pub layers: Vec<ImageDigest>,
    /// Nodes that must not send the image, because they have already sent an unusable archive of it to this node.
    pub excluded: Vec<NodeId>,
}

/// Messages from the manager to the requesting node: `Sending` for each node that the manager tries, and finally `Sent`
/// or `Unavailable`.
///
/// After `Sent`, the requesting node closes the stream as soon as its engine has the image. If the requesting node
/// cannot use the received archive, it sends its request again on the same stream, and the manager tries another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageResponse {
    /// The manager has ordered `node` to send an image with this content. The requesting node ignores transfers from
    /// other nodes.
    Sending { node: NodeId, hostname: String, content: ImageContent },
    /// The image was sent completely.
    Sent,
    /// No node can provide the image, or the requesting node has no task that needs it. The node can try a registry.
    Unavailable { reason: String },
}

/// Order from a manager to a node to send an image to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSendOrder {
    /// Image reference from the request. The engine of the node can know the image by this reference, or by one of the
    /// digests in `content`.
    pub image: String,
    pub content: ImageContent,
    pub to: NodeId,
    pub ticket: u64,
    /// Layers that the receiver already has.
    pub layers: Vec<ImageDigest>,
}

/// Result of an `ImageSendOrder`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageSendResult {
    Sent {
        bytes: u64,
    },
    /// The node already sends the maximum number of images. The manager can try again later, or try another node.
    Busy,
    /// The node that received the order does not have the image.
    Missing,
    Failed {
        reason: String,
    },
}

/// First message of a transfer. The archive follows, in the format of `docker save`, until the end of the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageTransferStart {
    pub ticket: u64,
    /// Size of the image in the engine of the sender, for the progress display. Includes layers that are not sent, so
    /// the transfer can be complete before this size is reached.
    pub image_bytes: u64,
    /// Operating system of the image, such as `linux`. `architecture` is its CPU architecture, such as `amd64`.
    pub os: String,
    pub architecture: String,
}

/// Asks a manager which images of a node the cluster needs. A manager whose state may be outdated does not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImagePlanRequest {
    /// The `image_key` of each ID, name and digest of the node's images.
    pub keys: BTreeSet<String>,
}

/// Which images a node must keep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImagePlan {
    pub history: StoreHistory,
    /// The image keys from the node's request that a stored service spec or stack revision still refers to.
    pub needed: BTreeSet<String>,
    /// References of the images of which the node must have a copy, even without a task.
    pub copies: Vec<String>,
    /// Time until the next request, unless the node gets a new image or has little free space.
    pub pause: Duration,
}

/// Changes if the managers may have forgotten deployments: after a restore, and in another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHistory {
    pub cluster: ClusterId,
    pub restored_by: u64,
}
