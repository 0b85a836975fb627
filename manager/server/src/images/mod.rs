//! Distributes images between nodes without a registry.
//!
//! A node that needs an image sends an `ImageRequest` to any manager. The manager tells a node that has the image to
//! send it. The image itself never passes through the manager.
//!
//! - `distribute`: handles the request of a node.
//! - `senders`: which nodes may receive an image, which nodes have it, and which one sends it next.
//! - `engines`: finds the ID of an image in the engines of the managers.
//! - `plan`: tells a node which images it must keep.

mod distribute;
mod engines;
mod plan;
mod senders;

pub(crate) use distribute::{ImageDistributor, ImageNodes, RefusedImageRequest};
pub(crate) use plan::serve_plan;
