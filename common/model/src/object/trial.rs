//! The additions of a simulated next version, with which tests upgrade clusters: a kind of object and a message. Its
//! additional field is `TaskSpec::trial`. Pure.
//!
//! `swarm daemon --simulate-next-version` supports them. Without this option, the program treats them as unknown.

use serde::{Deserialize, Serialize};

use super::{ClusterId, ObjectMeta};

/// Object that the leader creates as soon as the cluster has the level of the simulated version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialRecord {
    pub id: ClusterId,
    pub meta: ObjectMeta,
}

/// Message that the simulated version sends in both directions at the start of a session. It is not a variant of the
/// session's messages, so that the receiver really does not know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialMessage {
    Trial { greeting: String },
}
