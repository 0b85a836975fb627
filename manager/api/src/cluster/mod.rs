//! Endpoints of the cluster itself: membership, settings, nodes, backups, client certificates, load and status.

pub(crate) mod backup;
pub(crate) mod backup_blobs;
pub(crate) mod client_certs;
pub(crate) mod disks;
pub(crate) mod domains;
pub(crate) mod entry;
pub(crate) mod load;
pub(crate) mod membership;
pub(crate) mod nodes;
pub(crate) mod notifications;
pub(crate) mod program;
pub(crate) mod reboot;
pub(crate) mod registries;
pub(crate) mod requests;
pub mod rules;
pub(crate) mod status;
pub(crate) mod system;
pub(crate) mod upgrade;
