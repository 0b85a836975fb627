//! Writes changes of the task table to the journal, in as few disk writes as possible.
//!
//! After a failed write, the changes are kept and the write is retried. Until it succeeds, no new task starts, and the
//! status of such a task contains the reason.

use std::sync::Arc;

use model::object::task_error::TaskError;
use tracing::warn;

use super::{AgentState, JournalProgress};
use crate::task::disk::TaskJournal;
use crate::task::next_step::retry_pause;

/// Writes changes to the journal until the agent stops. Changes that occur during a write are batched into the next
/// write.
pub async fn write(shared: Arc<AgentState>, mut disk: TaskJournal) {
    let mut failures = 0;
    loop {
        // When the agent stops, the loop runs once more to write the last changes.
        let stopping = shared.tasks.is_stopping();
        let (number, records) = {
            let mut table = shared.table();
            // After a failed write, write the complete table. The changes of the failed write are no longer marked as
            // unwritten, so `take_unwritten` would omit them.
            if failures > 0 || disk.is_worth_replacing() { table.take_all() } else { table.take_unwritten() }
        };
        if !records.is_empty() || failures > 0 {
            let write = move || {
                let written = if failures > 0 || disk.is_worth_replacing() {
                    disk.replace(&records)
                } else {
                    disk.append(&records)
                };
                (disk, written)
            };
            let Ok((returned, written)) = tokio::task::spawn_blocking(write).await else {
                return warn!("task journal writer stopped"); // happens only while the process exits
            };
            disk = returned;
            if let Err(error) = written {
                failures += 1;
                let error = TaskError::from(&error);
                if failures == 1 {
                    warn!(%error, "cannot write the task journal, retrying");
                }
                shared.written.send_modify(|written| written.error = Some(error));
            } else {
                failures = 0;
            }
        }
        if failures == 0 {
            shared.written.send_replace(JournalProgress { number, error: None });
        }
        if stopping {
            return;
        }
        let retry = async {
            match failures {
                0 => std::future::pending().await,
                failures => tokio::time::sleep(retry_pause(failures)).await,
            }
        };
        tokio::select! {
            () = shared.unwritten.notified(), if failures == 0 => {}
            () = retry => {}
            () = shared.tasks.stopping() => {}
        }
    }
}
