//! Objects in the store of the cluster. Each object has a spec (what the user wants), the observed state and a version.
//!
//! `engine_api` contains the same objects in Docker's JSON format, and converts between both.

pub mod attachment;
pub mod backup_name;
pub mod backup_target;
pub mod cidr;
pub mod client;
pub mod cluster;
pub mod container;
pub mod container_networks;
pub mod data_stamp;
pub mod doubt;
pub mod entry;
pub mod group;
pub mod http;
pub mod id;
pub mod image;
pub mod job_run;
pub mod last_output;
pub mod lease;
pub mod level;
pub mod lifecycle;
pub mod maintenance;
pub mod mount_groups;
pub mod name_pattern;
pub mod network;
pub mod node;
mod node_reason;
pub mod notification;
pub mod payload;
pub mod payload_template;
pub mod placement;
pub mod ports;
pub mod project;
pub mod project_archive;
pub mod project_blobs;
pub mod registry;
pub mod release;
pub mod replica_data;
pub mod resources;
pub mod rollout;
pub mod route_check;
pub mod sandbox;
pub mod scaling;
pub mod schedule;
pub mod sensitive;
pub mod service;
pub mod stack;
pub mod stack_access;
pub mod task;
pub mod task_error;
pub mod task_socket;
pub mod task_state;
pub mod template;
pub mod time_zone;
pub mod trial;
mod update_status;
pub mod version;
pub mod volume;
pub mod volume_job;
pub mod words;
pub mod writers;

pub use attachment::Attachment;
pub use cidr::Cidr;
pub use client::{AccessRole, ClientRecord, ClientSerial};
pub use cluster::{Cluster, ClusterSpec, LivenessPreset};
pub use http::ManagedCertificate;
pub use id::{
    CertificateId, ClusterId, DoubtId, MaintenanceId, NetworkId, NodeId, NotificationTargetId, PayloadId,
    ServiceId, StackRevisionId, TaskId, VolumeCopyId, VolumeJobId,
};
pub use level::{Feature, FeatureLevel};
pub use maintenance::Maintenance;
pub use network::{Network, NetworkSpec};
pub use node::{Node, NodeAvailability, NodeDescription, NodeRole, NodeSpec, NodeState};
pub use node_reason::NodeStateReason;
pub use notification::NotificationTarget;
pub use payload::{Payload, PayloadKind};
pub use service::{Service, ServiceMode, ServiceSpec, TaskSpec};
pub use stack::StackRevision;
pub use task::{Task, TaskSlot, TaskStatus};
pub use task_state::TaskState;
pub use trial::TrialRecord;
pub use version::{ObjectMeta, Version};
pub use volume::{LocalData, VolumeCopy};
pub use volume_job::VolumeJob;
pub use words::{UnknownWord, closest_word, similar_name};

use serde::{Deserialize, Serialize};

/// Kinds of objects in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ObjectKind {
    Cluster,
    Node,
    Service,
    Task,
    Payload,
    Network,
    StackRevision,
    Attachment,
    VolumeCopy,
    VolumeJob,
    ManagedCertificate,
    NotificationTarget,
    Maintenance,
    TrialRecord,
    Doubt,
}

impl std::fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            ObjectKind::Cluster => "cluster",
            ObjectKind::Node => "node",
            ObjectKind::Service => "service",
            ObjectKind::Task => "task",
            ObjectKind::Payload => "secret or config",
            ObjectKind::Network => "network",
            ObjectKind::StackRevision => "stack revision",
            ObjectKind::Attachment => "attachment",
            ObjectKind::VolumeCopy => "volume copy",
            ObjectKind::VolumeJob => "volume job",
            ObjectKind::ManagedCertificate => "certificate",
            ObjectKind::NotificationTarget => "notification target",
            ObjectKind::Maintenance => "maintenance",
            ObjectKind::TrialRecord => "trial record",
            ObjectKind::Doubt => "doubt",
        })
    }
}
