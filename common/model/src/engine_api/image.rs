//! `/images` and `/distribution` of Docker's API, and the extension `/swarm/x/images`: images of all nodes.

use serde::{Deserialize, Serialize};

use super::document::document;

/// Media type of an image's configuration, whose digest is the ID of the image. It describes an image without a registry.
pub const CONFIGURATION_TYPE: &str = "application/vnd.docker.container.image.v1+json";

document! {
    /// An image on one node, from the responses of its Docker Engine to `GET /images/json` and `GET
    /// /images/{name}/json`. Contains only the members that the cluster needs.
    pub struct EngineImage {
        when_set:
        /// `sha256:` and the digest of the image's configuration. In the containerd image store, the digest of the
        /// image's manifest.
        pub id: String,
        /// Names with their tags, such as `shop:1`. Before version 1.43 of Docker's API, an image without a name has
        /// the entry `<none>:<none>`.
        pub repo_tags: Vec<String>,
        /// Names with the digests of the image in registries, such as `nginx@sha256:…`.
        pub repo_digests: Vec<String>,
        /// Size of the files in all layers. In the containerd image store, some versions of the engine only count the
        /// compressed layers.
        pub size: u64,
        pub os: String,
        pub architecture: String,
        /// Refers to the manifest or index of the image. Only images in the containerd image store have a descriptor.
        pub descriptor: Option<ImageDescriptor>,
        pub graph_driver: Option<StorageDriver>,
        /// Manifests of an image in the containerd image store, since version 1.48 of Docker's API.
        pub manifests: Vec<EngineImageManifest>,
    }

    /// The variant of an image for one platform.
    pub struct EngineImageManifest {
        when_set:
        pub size: EngineImageSize,
    }

    pub struct EngineImageSize {
        when_set:
        /// Size of the compressed layers and, if the image is unpacked, of its files.
        pub total: u64,
    }

    /// An entry of the Docker Engine's response to `DELETE /images/{name}`: a removed name, or the ID of a deleted
    /// image or layer. Exactly one member is set.
    pub struct RemovedImagePart {
        when_set:
        pub untagged: String,
        pub deleted: String,
    }

    /// Response to `GET /swarm/x/images`.
    pub struct ClusterImages {
        always:
        /// Images of all nodes except those in `unavailable`, sorted by name.
        pub images: Vec<ClusterImage>,
        /// Nodes whose images are missing from the list.
        pub unavailable: Vec<UnavailableNode>,
    }

    /// An image that at least one node has.
    pub struct ClusterImage {
        always:
        pub id: String,
        /// Names with tags that the image has on at least one node.
        pub names: Vec<String>,
        pub size: u64,
        /// Hostnames of the nodes that have the image.
        pub nodes: Vec<String>,
    }

    pub struct UnavailableNode {
        always:
        pub hostname: String,
        pub reason: String,
    }

    /// Result for one node in the response to `DELETE /swarm/x/images/{name}`.
    pub struct ImageRemoval {
        always:
        pub hostname: String,
        /// `true` if the image or its requested name was removed from this node. The node deletes the layers that no
        /// other image uses.
        pub removed: bool,

        when_set:
        /// Why the image was not removed, for example because a container uses it, or because the node is down.
        pub reason: String,
    }

    /// A line of the response to `POST /swarm/x/images/push`.
    pub struct ImagePushEvent {
        always:
        /// Hostname of the node that receives the image.
        pub hostname: String,
        pub state: ImagePushState,

        when_set:
        /// Hostname of the node that sends the image.
        pub from: String,
        /// Bytes that were received so far.
        pub received_bytes: u64,
        /// Size of the image. Layers that the node already has are not sent, so fewer bytes may be received.
        pub image_bytes: u64,
        /// Why the node did not receive the image.
        pub error: String,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImagePushState {
    /// The node waits until another node can send the image.
    #[default]
    Waiting,
    Receiving,
    /// The node has the image. No further lines follow for this node.
    Complete,
    /// The node did not receive the image. No further lines follow for this node.
    Failed,
}

impl ImagePushState {
    pub fn is_final(self) -> bool {
        matches!(self, Self::Complete | Self::Failed)
    }
}

/// Response to `GET /distribution/{image}/json`: the digest to which clients pin an image.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageDistribution {
    pub descriptor: ImageDescriptor,
    pub platforms: Vec<ImagePlatform>,
}

/// OCI content descriptor. The names of its members start with a lowercase letter, even in Docker's API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageDescriptor {
    pub media_type: String,
    pub digest: String,
    pub size: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImagePlatform {
    pub architecture: String,
    pub os: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StorageDriver {
    pub name: String,
}

/// Returns `true` if a storage driver belongs to the containerd image store. Since Docker 28, the images of this store can
/// also be recognized by their descriptor.
pub fn is_snapshotter(driver: &str) -> bool {
    ["overlayfs", "native", "stargz", "nydus", "soci"].contains(&driver)
}
