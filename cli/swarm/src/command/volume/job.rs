//! Starts a move, clone, backup or restore of a volume, and shows its progress until it has ended.

use std::time::Duration;

use model::engine_api::volume::{
    VolumeJobStarted, VolumeJobStatus, VolumeOperation, VolumeOperationPhase, VolumeRequest,
};
use model::limits::{CONVERGE_BLOCKED_MAX, CONVERGE_STALLED_MAX};
use model::time::Clock;
use system::clock::SystemClock;

use super::PATH;
use crate::client::ApiClient;
use crate::exit::{CommandFailure, ExitReason};
use crate::load_view::rows::bytes;
use crate::output::note;
use crate::output::problem::printable;
use crate::polling::{StatePolling, unless_interrupted};
use crate::progress::show::{ProgressDisplay, ProgressLine};

/// Starts a job. `action` is `move`, `clone`, `backup` or `restore`.
pub async fn start(client: &ApiClient, action: &str, request: &VolumeRequest) -> anyhow::Result<String> {
    let started: VolumeJobStarted = client.post_for(&format!("{PATH}/{action}"), request).await?;
    Ok(started.id)
}

/// Waits until a move, backup or restore of volumes has ended, and their service runs again. Returns the names of the volumes.
pub async fn wait(client: &ApiClient, id: &str, quiet: bool) -> anyhow::Result<Vec<String>> {
    unless_interrupted(poll(client, id, quiet), "swarm volume ls").await?
}

async fn poll(client: &ApiClient, id: &str, quiet: bool) -> anyhow::Result<Vec<String>> {
    let mut display = ProgressDisplay::on_stderr();
    let mut known = VolumeJobStatus::default();
    let mut polling = StatePolling::new(None);
    let mut changed = SystemClock.monotonic();
    loop {
        let response = client.get::<VolumeJobStatus>(&format!("{PATH}/jobs/{id}")).await;
        let now = SystemClock.monotonic();
        match response {
            Ok(status) => {
                if (status.phase, status.sent_bytes) != (known.phase, known.sent_bytes) {
                    changed = now;
                }
                known = status;
                polling.note_response();
                if !quiet {
                    display.show(vec![ProgressLine::new(known.volumes.join(", "), describe(&known))]);
                }
                if let Some(end) = end(&known, now.since(changed)) {
                    for name in &known.kept {
                        note(&format!(
                            "The previous content is kept in the volume {name}. Delete it with `swarm volume rm {name}`."
                        ));
                    }
                    for task in &known.waiting {
                        note(&printable(&format!("{task}. `swarm doctor` shows how to continue.")));
                    }
                    return Ok(end.map(|()| known.volumes)?);
                }
            }
            Err(error) if polling.tolerates(&error) => {}
            Err(error) => return Err(error.into()),
        }
        polling.sleep(Duration::MAX).await;
    }
}

/// Describes what a job is doing.
pub fn describe(job: &VolumeJobStatus) -> String {
    use VolumeOperation::{Backup, Move, Restore};
    use VolumeOperationPhase::{Copying, Done, Failed, Finishing, Stopped, Stopping};

    let target = &job.target;
    let sent = bytes(job.sent_bytes);
    let total = bytes(job.total_bytes);
    match job.phase {
        Copying | Stopped if job.kind == Backup => format!("reading the data: {sent}"),
        Finishing if job.kind == Backup && job.total_bytes == 0 => {
            format!("compressing the data: {sent}")
        }
        Finishing if job.kind == Backup => format!("uploading to {target}: {sent} of {total}"),
        Copying if job.kind == Restore && job.total_bytes == 0 => "preparing".into(),
        Copying if job.kind == Restore => format!("downloading and checking the backup: {sent}"),
        Finishing if job.kind == Restore && job.sent_bytes == 0 => {
            "waiting up to 2 minutes for the temporary task to open its port".into()
        }
        Finishing if job.kind == Restore => format!("importing the dump: {sent}"),
        Stopped if job.kind == Restore => "replacing the data".into(),
        Done if job.kind == Restore && !job.starting.is_empty() => {
            format!("starting ({})", job.starting.join(", "))
        }
        Done if job.kind == Restore => format!("restored from {target}"),
        Copying if job.total_bytes == 0 => format!("copying to {target}"),
        Copying if job.sent_bytes >= job.total_bytes => {
            format!("copying changes to {target}: {sent}")
        }
        Copying => format!("copying to {target}: {sent} of {total}"),
        Stopping => "stopping the tasks".into(),
        Stopped => format!("copying the last changes to {target}"),
        Done if !job.starting.is_empty() => format!("starting on {target} ({})", job.starting.join(", ")),
        Done if job.kind == Move => format!("moved to {target}"),
        Done => format!("copied to {target}"),
        Finishing | Failed => job.phase.to_string(),
    }
}

/// Returns the result of the wait, or `None` if it must continue. `unchanged` is the time since the last progress.
fn end(job: &VolumeJobStatus, unchanged: Duration) -> Option<Result<(), CommandFailure>> {
    let volumes = job.volumes.join(", ");
    let target = &job.target;
    let (reason, text) = match job.phase {
        VolumeOperationPhase::Done if job.starting.is_empty() => return Some(Ok(())),
        VolumeOperationPhase::Failed
            if matches!(job.kind, VolumeOperation::Backup | VolumeOperation::Restore) =>
        {
            let output = if job.output.is_empty() { "" } else { "\nOutput of the command: " };
            let text = format!(
                "the {} of {volumes} has failed.\n{}{output}{}",
                job.kind,
                job.error,
                printable(&job.output)
            );
            (ExitReason::Failed, text)
        }
        VolumeOperationPhase::Failed => {
            let text = format!(
                "cannot {} {volumes} to {target}.\n{}\nThe data is unchanged on its node.",
                job.kind, job.error
            );
            (ExitReason::Failed, text)
        }
        VolumeOperationPhase::Done
            if unchanged >= if job.blocked { CONVERGE_BLOCKED_MAX } else { CONVERGE_STALLED_MAX } =>
        {
            let tasks = job.starting.join("\n  ");
            let done = if job.kind == VolumeOperation::Restore {
                "was restored".into()
            } else {
                format!("has moved to {target}")
            };
            (ExitReason::Failed, format!("{volumes} {done}, but not all tasks are running:\n  {tasks}"))
        }
        _ if unchanged >= CONVERGE_STALLED_MAX => {
            (ExitReason::TimedOut, "the operation makes no progress, and continues in the background".into())
        }
        _ => return None,
    };
    Some(Err(CommandFailure::new(reason, text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_only_succeeds_when_its_tasks_are_running() {
        #[rustfmt::skip]
        let cases = [ // phase, number of starting tasks, one is blocked, seconds without progress, success
            (VolumeOperationPhase::Copying, 0, false, 899, None),
            (VolumeOperationPhase::Copying, 0, false, 900, Some(false)),
            (VolumeOperationPhase::Failed,  0, false, 0,   Some(false)),
            (VolumeOperationPhase::Done,    1, false, 60,  None),
            (VolumeOperationPhase::Done,    1, true,  59,  None),
            (VolumeOperationPhase::Done,    1, true,  60,  Some(false)),
            (VolumeOperationPhase::Done,    0, false, 0,   Some(true)),
        ];
        for (phase, starting, blocked, seconds, expected) in cases {
            let starting = vec!["db.1: preparing".into(); starting];
            let job = VolumeJobStatus { phase, starting, blocked, ..VolumeJobStatus::default() };
            assert_eq!(
                end(&job, Duration::from_secs(seconds)).map(|end| end.is_ok()),
                expected,
                "{job:?} {seconds}"
            );
        }
    }
}
