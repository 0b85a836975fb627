//! Everything that effects can do with their manager. No method writes to the store.

use control::Tables;
use control::cluster_backups::ClusterBackupOutcome;
use futures_util::future::BoxFuture;
use model::engine_api::problem::Problem;
use model::object::NodeId;
use model::time::Timestamp;
use transport::{OpenStreamError, TransportStream};
use volume_io::VolumeNodes;

pub trait EffectHost: VolumeNodes + 'static {
    /// Returns a snapshot of the state that this manager has applied.
    fn local_tables(&self) -> Tables;

    /// Returns the current time as it is stored in objects.
    fn now(&self) -> Timestamp;

    /// Returns the problems that `swarm doctor` shows.
    fn problems(&self) -> Vec<Problem>;

    /// Writes a backup of the cluster to the target with this name.
    fn back_up_cluster<'a>(&'a self, target: &'a str) -> BoxFuture<'a, ClusterBackupOutcome>;

    /// Opens a stream on which a node accepts one connection to one of its tasks.
    fn open_mesh(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>>;
}
