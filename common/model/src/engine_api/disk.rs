//! `GET /swarm/x/disks`, an extension to Docker's API: what uses the disk space of each node.

use super::document::document;

document! {
    /// Sizes are in bytes.
    pub struct NodeDiskUsage {
        always:
        pub hostname: String,

        when_set:
        /// Size of the disk. If the node and its engine use different disks, this is the one with less free space.
        pub size: u64,
        pub free: u64,
        pub images: u64,
        /// Files that containers have written outside of their volumes.
        pub containers: u64,
        pub logs: u64,
        pub volumes: u64,
        pub build_cache: u64,
        /// Images that neither a container nor the cluster needs, and unused parts of the build cache.
        pub reclaimable: u64,
        /// Why values are missing.
        pub error: String,
    }
}
