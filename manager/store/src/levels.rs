//! Rules of the store for feature levels: which changes the cluster's level permits, and when the level may rise.
//!
//! Pure. Not here: when the leader raises the level (`control::upgrades`).

use model::object::{Cluster, Feature, FeatureLevel, Node, NodeState};

use super::{ProposedChange, Rejection, Tables};

impl ProposedChange {
    /// Returns the newest feature that a manager must know to apply this change.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            ProposedChange::Service(write) => {
                write.value()?.versions().filter_map(|version| version.spec.feature()).max()
            }
            ProposedChange::StackRevision(write) => {
                write.value()?.services.iter().filter_map(|spec| spec.feature()).max()
            }
            ProposedChange::TrialRecord(_) => Some(Feature::TRIAL),
            ProposedChange::Cluster(write) => write.value()?.spec.labels.policy().feature(),
            ProposedChange::Node(write) => write.value()?.spec.labels.policy().feature(),
            ProposedChange::Network(write) => write.value()?.spec.labels.policy().feature(),
            ProposedChange::Task(_)
            | ProposedChange::Payload(_)
            | ProposedChange::Attachment(_)
            | ProposedChange::VolumeCopy(_)
            | ProposedChange::VolumeJob(_)
            | ProposedChange::Doubt(_)
            | ProposedChange::NotificationTarget(_)
            | ProposedChange::Maintenance(_)
            | ProposedChange::ManagedCertificate(_) => None,
        }
    }
}

/// Rejects changes that need a higher level than the cluster has.
///
/// The proposer must call this function. A rejection by `apply` would be too late, because an older manager stops when it
/// reads the entry. The level never falls, so the result is also safe if `tables` is outdated.
pub fn check_features(tables: &Tables, changes: &[ProposedChange]) -> Result<(), Rejection> {
    let level = tables.level();
    match changes.iter().filter_map(ProposedChange::feature).max() {
        Some(Feature { level: needed, name }) if needed > level => Err(Rejection::Level {
            reason: format!(
                "{name} needs feature level {needed}, but the cluster has level {level}. `swarm upgrade --status` shows how to \
                 raise the level"
            ),
        }),
        _ => Ok(()),
    }
}

/// Returns why a manager prevents the cluster from rising to `level`, or `None` if it does not. A manager without a
/// session always prevents it, because its program may have been replaced by an older one.
pub fn objection(manager: &Node, level: FeatureLevel) -> Option<String> {
    match manager.status.state {
        _ if manager.level_max() < level => Some(format!("only supports level {}", manager.level_max())),
        NodeState::Ready => None,
        NodeState::Unknown => Some("has no session with the leader".into()),
        state @ (NodeState::Down | NodeState::Disconnected) => Some(format!("is {state}")),
    }
}

/// Rejects a write that lowers the cluster's level, or that raises it although a manager prevents this.
pub(crate) fn check_level_change(
    tables: &Tables,
    before: &Cluster,
    after: &Cluster,
) -> Result<(), Rejection> {
    let reason = match after.level.cmp(&before.level) {
        std::cmp::Ordering::Equal => None,
        std::cmp::Ordering::Less => Some("the feature level of a cluster cannot be lowered".into()),
        std::cmp::Ordering::Greater => tables.managers().find_map(|manager| {
            let name = manager.hostname_or_id();
            let reason = objection(manager, after.level)?;
            Some(format!("cannot raise the feature level to {}: manager {name} {reason}", after.level))
        }),
    };
    reason.map_or(Ok(()), |reason| Err(Rejection::Level { reason }))
}
