//! The decisions of the leader, as functions of the stored state and the time.
//!
//! `control_loop` runs the topics. Each topic in the list below is one folder: its `topic.rs` says when to decide, its
//! `problems` what `swarm doctor` reports, and its other files contain the rules. `topic` is the interface between them.
//!
//! These folders serve the topics and the API:
//! - `placement`: which node runs a task. `images`: which images the nodes must keep.
//! - `boundary`: what the services of a stack may use, and what its operators may see.
//! - `load`: the load that nodes report to the leader. `problems`: collects the problems of all topics.
//! - `history`: the load, releases and problems of the last week.
//!
//! Not here: waiting and writing (`leader` of the crate `server`), and the I/O that decisions request (the crate `effects`).

pub mod boundary;
pub mod cluster_backups;
pub mod control_loop;
pub mod deployments;
pub mod domains;
pub mod entry;
pub mod evidence;
pub mod history;
pub mod images;
pub mod load;
pub mod maintenance;
pub mod nodes;
pub mod notifications;
pub mod placement;
pub mod problems;
pub mod roles;
pub mod rollouts;
pub mod root_ca;
pub mod scaling;
pub mod services;
pub mod topic;
pub mod upgrades;
pub mod volumes;

/// Lets effects read snapshots without depending on the rest of the store.
pub use store::Tables;

// Each pass of the control loop decides in this order. Nodes come first, so that the tasks of a lost node are replaced in the
// same pass. Topics that can wait come after the services.
topic::topics! {
    Nodes: nodes::topic::NodeControl,
    Entry: entry::topic::EntryControl,
    Roles: roles::topic::RoleControl,
    RootCa: root_ca::topic::RootCaControl,
    Upgrades: upgrades::topic::UpgradeControl,
    Services: services::topic::ServiceControl,
    Deployments: deployments::topic::DeploymentControl,
    Scaling: scaling::topic::ScalingControl,
    Rollouts: rollouts::topic::RolloutControl,
    Volumes: volumes::topic::VolumeJobControl,
    ClusterBackups: cluster_backups::topic::ClusterBackupControl,
    Domains: domains::topic::CertificateControl,
    Maintenance: maintenance::topic::MaintenanceControl,
    Evidence: evidence::topic::EvidenceControl,
    Notifications: notifications::topic::NotificationControl,
}
