//! The replicas of a service that is scaled automatically, and the last decision about them. Pure.
//!
//! The managers own the number of replicas of such a service. They change it in the current spec, without a new version,
//! so that scaling neither appears in the history nor changes the target of a rollback.
//!
//! Not here: the labels (`policy::scaling`), and the decisions (`scaling` in `manager/control`).

use serde::{Deserialize, Serialize};

use super::{ServiceMode, ServiceSpec};
use crate::policy::scaling::ReplicaRange;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// What the managers have last decided about a service that is scaled automatically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalingStatus {
    /// Time of the last change of the replicas.
    pub at: Timestamp,
    /// The last change with the numbers behind it, such as `scaled from 2 to 4: …`.
    pub decision: String,
    /// Since when and why the query of the service has no result.
    #[serde(default, skip_serializing_if = "is_default")]
    pub query_failure: Option<(Timestamp, String)>,
}

/// Returns the number of replicas of a replicated service.
pub fn replicas(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => None,
    }
}

/// Gives a spec with automatic scaling the number of replicas in its range that is closest to `wanted`. A member of a
/// group gets `wanted`, because the managers own its number of replicas, too.
pub fn set_scaled_replicas(spec: &mut ServiceSpec, wanted: Option<u64>) {
    if let Some((range, wanted)) = ReplicaRange::of(spec).zip(wanted) {
        spec.mode = ServiceMode::Replicated { replicas: range.limit(wanted) };
    } else if let Some(wanted) =
        wanted.filter(|_| spec.policy().group.is_member() && replicas(spec).is_some())
    {
        spec.mode = ServiceMode::Replicated { replicas: wanted };
    }
}
