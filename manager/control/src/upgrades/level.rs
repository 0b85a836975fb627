//! The progress of an upgrade: which feature level comes next, which managers prevent it, and when the leader raises it.
//!
//! Not here: the rules that the store enforces for every write (`store::levels`).

use std::time::Duration;

use model::engine_api::upgrade::{UpgradeBlocker, UpgradeStatus};
use model::object::{Cluster, Feature, FeatureLevel, NodeId, ObjectMeta, TrialRecord};
use model::time::Timestamp;
use store::levels::objection;
use store::{ObjectWrite, ProposedChange, Tables};

/// Time after the last change of the managers or their versions in which users can still return to the older version.
pub const FINISH_DELAY: Duration = Duration::from_secs(24 * 3600);

/// Returns the change that the leader makes by itself, if one is due.
///
/// `reported` returns the highest level that a node has reported in its current session. The stored descriptions alone
/// are not sufficient: all managers can have been downgraded while no leader could record it.
pub fn decide_upgrade(
    tables: &Tables,
    now: Timestamp,
    reported: &dyn Fn(NodeId) -> Option<FeatureLevel>,
) -> Option<ProposedChange> {
    let cluster = tables.cluster()?;
    if cluster.level >= Feature::TRIAL.level && tables.trial_records.is_empty() {
        let record = TrialRecord { id: cluster.id, meta: ObjectMeta::default() };
        return Some(ProposedChange::TrialRecord(ObjectWrite::create(record)));
    }
    let level = common_level(tables).filter(|_| now >= finish_at(tables))?;
    let mut managers = tables.managers();
    let agree =
        managers.all(|manager| objection(manager, level).is_none() && reported(manager.id) >= Some(level));
    agree.then(|| raise(cluster, level))
}

/// Returns the change that raises the cluster's level.
pub fn raise(cluster: &Cluster, level: FeatureLevel) -> ProposedChange {
    ProposedChange::Cluster(ObjectWrite::update(Cluster { level, ..cluster.clone() }))
}

pub fn upgrade_status(tables: &Tables) -> UpgradeStatus {
    let level = tables.level();
    let has_begun = tables.nodes.iter().any(|node| node.level_max() > level);
    let next = common_level(tables).or(has_begun.then_some(FeatureLevel(level.0.saturating_add(1))));
    let blockers = tables.managers().filter_map(|manager| {
        let reason = objection(manager, next?)?;
        Some(UpgradeBlocker { id: manager.id.to_string(), hostname: manager.hostname_or_id(), reason })
    });
    let mut blockers: Vec<UpgradeBlocker> = blockers.collect();
    blockers.sort_by(|a, b| a.hostname.cmp(&b.hostname));
    let is_due = next.is_some() && blockers.is_empty();
    let wanted = next.filter(|_| is_due).unwrap_or(level);
    let workers = tables.nodes.iter().filter(|node| node.manager.is_none());
    let described = workers.filter_map(|node| node.description.as_ref());
    UpgradeStatus {
        level: level.0,
        next_level: next.map(|next| next.0),
        blockers,
        finish_at: if is_due { finish_at(tables).to_rfc3339() } else { String::new() },
        outdated_workers: described.filter(|description| description.level_max < wanted).count() as u64,
    }
}

/// Returns the highest level that all managers support, if it is higher than the cluster's level.
fn common_level(tables: &Tables) -> Option<FeatureLevel> {
    tables.managers().map(|manager| manager.level_max()).min().filter(|level| *level > tables.level())
}

fn finish_at(tables: &Tables) -> Timestamp {
    let versions = tables.managers().map(|manager| manager.status.version_since);
    let members = tables.cluster().map(|cluster| cluster.managers_changed_at);
    versions.chain(members).max().unwrap_or_default().plus(FINISH_DELAY)
}

#[cfg(test)]
mod tests;
