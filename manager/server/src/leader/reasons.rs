//! Logs the reasons of the decisions of the control loop.

use control::root_ca::rotation::RotationStep;
use control::topic::ControlReason;
use control::volumes::StoredJob;
use model::object::volume_job::{VolumeJobKind, VolumeJobPhase};
use tracing::{debug, info, warn};

/// Returns `true` if `log` would report a completed change, and must therefore wait until the write has succeeded.
pub fn reports_completed_write(reason: &ControlReason) -> bool {
    matches!(reason, ControlReason::Rotation { .. } | ControlReason::Upgrade)
}

pub fn log(reason: ControlReason) {
    match reason {
        ControlReason::NodeState(why) => info!(node.id = %why.node, change = why.text, "node state decided"),
        ControlReason::RoleDelayed(why) => {
            info!(node.id = %why.node, reason = why.text, "role change delayed")
        }
        ControlReason::Rotation { step, left } => match step {
            RotationStep::RequestRenewal(nodes) => {
                info!(nodes = nodes.len(), left, "requested certificate renewal for root CA rotation");
            }
            RotationStep::Finish { missing } => info!(missing, "root CA rotation completed"),
            RotationStep::DropIntermediates => info!("removed intermediate certificates"),
        },
        ControlReason::Upgrade => info!("finishing the upgrade of the cluster"),
        ControlReason::Service(why) => info!(%why, "decided"),
        ControlReason::ReplaceProgramCalled(node) => info!(node.id = %node, "called the replace program"),
        ControlReason::EntryMoved(node) => info!(node.id = ?node, "entry node selected"),
        ControlReason::Maintenance { node, phase, obstacle } => {
            info!(node.id = %node, ?phase, obstacle, "maintenance decided")
        }
        ControlReason::VolumeJobEnded(stored) => log_volume_job(&stored),
        ControlReason::OrderEnded { domain, result } => match result {
            Ok(expires_at) => info!(domain, %expires_at, "stored a certificate"),
            Err(failure) => warn!(domain, error = failure.reason, "certificate order failed"),
        },
    }
}

fn log_volume_job(StoredJob { job, copies, .. }: &StoredJob) {
    let volumes: Vec<&str> = copies.iter().map(|copy| copy.data.name()).collect();
    match (&job.phase, &job.kind) {
        (VolumeJobPhase::Failed { reason }, VolumeJobKind::Restore(_)) => {
            warn!(?volumes, reason, "restore failed")
        }
        (VolumeJobPhase::Done, VolumeJobKind::Restore(job)) => {
            info!(?volumes, job.backup, "backup restored")
        }
        (VolumeJobPhase::Failed { reason }, kind) => warn!(?volumes, ?kind, reason, "volume job failed"),
        (VolumeJobPhase::Done, VolumeJobKind::Standby) => debug!(?volumes, "standby copy updated"),
        (VolumeJobPhase::Done, kind) => info!(node.id = %job.target, ?volumes, ?kind, "volumes copied"),
        (
            VolumeJobPhase::Copying
            | VolumeJobPhase::Stopping
            | VolumeJobPhase::Stopped
            | VolumeJobPhase::Finishing,
            _,
        ) => {}
    }
}
