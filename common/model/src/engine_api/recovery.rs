//! An extension to Docker's API: the restore of a lost cluster from a backup target.

use super::document::document;
use super::volume::BackupTargetSpec;

document! {
    /// Body of `POST /swarm/x/restore/plan` and `POST /swarm/x/restore/target`.
    pub struct ClusterRestoreRequest {
        always:
        /// A bucket, or a folder of the node that receives the request, with the key for backups of the cluster.
        pub source: BackupTargetSpec,

        when_set:
        /// Name of the backup of the cluster, if it is not the newest one.
        pub backup: String,
        pub listen_addr: String,
        pub advertise_addr: String,
    }

    /// What a restore will do. `GET /swarm/x/recovery` returns what remains to be done.
    pub struct ClusterRestorePlan {
        always:
        /// Name of the backup target in the cluster.
        pub target: String,
        pub services: Vec<String>,
        /// IDs of the nodes that the restore removes.
        pub lost_nodes: Vec<String>,
        pub volumes: Vec<LostVolume>,

        when_set:
        /// Name of the backup of the cluster. Empty after the restore has begun, like the members below.
        pub backup: String,
        pub created_at: String,
        /// Images without a registry that the target lacks.
        pub missing_images: Vec<String>,
        /// Images that neither a manager nor a registry had when they were deployed, so that no backup contains them.
        pub unresolved_images: Vec<String>,
        /// Slots such as `shop_db.1` that start without the data in their anonymous volumes.
        pub anonymous_data: Vec<String>,
        /// Volumes that have backups in the target, but that the backup of the cluster does not know.
        pub unknown_volumes: Vec<String>,
    }

    /// The data of a volume or folder on a lost node.
    pub struct LostVolume {
        always:
        pub name: String,
        /// ID of the lost node.
        pub node: String,
        pub hostname: String,

        when_set:
        /// Name of the backup to restore. Empty if the target has none that can be restored.
        pub backup: String,
        pub created_at: String,
        /// A newer backup of other data with the same name, such as after a `volume release` that the cluster's backup lacks.
        pub newer_backup: String,
        /// ID of the restore in progress.
        pub job: String,
        /// `true` if the volume belongs to a stack of operators.
        pub is_sandboxed: bool,
    }
}
