//! Removes stray tasks: tasks that exist in a runtime, but that the agent does not know. They remain after the journal
//! was lost, or after an interrupted removal.

use std::sync::Arc;

use model::backoff::Backoff;
use model::limits::{LOOK_TIME_MAX, REMOVE_TIME_MAX, STEP_RETRY_MAX, STEP_RETRY_MIN};
use tracing::info;

use super::AgentState;
use crate::runtime::TaskRuntime;
use crate::task::slots::with_temporary_permit;

/// Removes tasks that exist in a runtime but that the agent does not know. Starts each time a complete set of
/// assignments has been applied.
pub async fn remove(shared: Arc<AgentState>, runtime: Arc<dyn TaskRuntime>) {
    let mut whole_sets = shared.whole_sets.subscribe();
    let slots = shared.slots(runtime.kind());
    while whole_sets.changed().await.is_ok() {
        let mut backoff = Backoff::new(STEP_RETRY_MIN, STEP_RETRY_MAX);
        loop {
            let present = tokio::time::timeout(LOOK_TIME_MAX, runtime.existing_tasks()).await;
            let mut is_done = false;
            if let Ok(Ok(present)) = present {
                is_done = true;
                for task in present {
                    // Skip tasks that the agent knows. All others can be removed safely: task IDs are never reused, so
                    // an unknown task cannot be assigned later.
                    if shared.table().entries.contains_key(&task) {
                        continue;
                    }
                    let removing = tokio::time::timeout(REMOVE_TIME_MAX, runtime.remove(task));
                    match with_temporary_permit(&slots.stop, removing).await {
                        Ok(Ok(())) => info!(task.id = %task, "removed an unassigned task"),
                        Ok(Err(_)) | Err(_) => is_done = false,
                    }
                }
            }
            if is_done {
                break;
            }
            tokio::time::sleep(shared.with_jitter(backoff.next_pause())).await;
        }
    }
}
