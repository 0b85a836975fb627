//! Describes what the restore of a lost cluster brings back, and what it cannot bring back.

use model::engine_api::recovery::{ClusterRestorePlan, LostVolume};
use model::time::Clock;
use system::clock::SystemClock;

use crate::output::human;

pub(super) fn describe(plan: &ClusterRestorePlan) -> Vec<String> {
    let ago = |time: &str| human::ago(time, SystemClock.now()).to_lowercase();
    let mut lines = vec![
        format!("The cluster returns to its state of {} ({}).", ago(&plan.created_at), plan.backup),
        format!("Services: {}", plan.services.join(", ")),
        "Certificates and tokens that were revoked later are valid again. Check `swarm client-cert ls` afterwards.".into(),
    ];
    for volume in plan.volumes.iter().filter(|volume| !volume.backup.is_empty()) {
        lines.push(format!(
            "{} of {} returns to its backup of {} ({}).",
            volume.name,
            volume.hostname,
            ago(&volume.created_at),
            volume.backup
        ));
    }
    lines.extend(describe_missing(&plan.volumes));
    for volume in plan.volumes.iter().filter(|volume| !volume.newer_backup.is_empty()) {
        lines.push(format!(
            "Warning: {} is a newer backup of other data with the name {}. `swarm volume restore` can use it afterwards.",
            volume.newer_backup, volume.name
        ));
    }
    if !plan.unknown_volumes.is_empty() {
        lines.push(format!(
            "Warning: this state lacks volumes that have backups in the target: {}. A deployment would start them empty. \
             See `swarm help backups` to restore them.",
            plan.unknown_volumes.join(", ")
        ));
    }
    if !plan.anonymous_data.is_empty() {
        lines.push(format!(
            "Warning: volumes without a name have no backups. These tasks start without their data: {}.",
            plan.anonymous_data.join(", ")
        ));
    }
    for image in &plan.unresolved_images {
        lines.push(format!(
            "The target lacks the image {image}, because no manager had it. Unless a registry has it, load it on the new nodes."
        ));
    }
    for image in &plan.missing_images {
        lines.push(format!(
            "The target lacks the image {image}. Build it again with `swarm stack deploy --build`."
        ));
    }
    lines
}

pub(super) fn describe_missing(volumes: &[LostVolume]) -> Vec<String> {
    let describe = |LostVolume { name, hostname, .. }: &LostVolume| {
        format!(
            "{name} of {hostname} has no backup in this target. Its tasks wait until you restore it, or run `swarm volume release`."
        )
    };
    volumes.iter().filter(|volume| volume.backup.is_empty()).map(describe).collect()
}
