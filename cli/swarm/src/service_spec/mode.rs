//! Mode of a service, and its number of tasks.

use model::engine_api::service::Mode;

/// Returns `true` if the tasks of the service run to completion.
pub fn is_job(mode: &Mode) -> bool {
    mode.replicated_job.is_some() || mode.global_job.is_some()
}

/// Returns `true` if the service has one task on each suitable node: a global service or a global job.
pub fn is_global(mode: &Mode) -> bool {
    mode.global.is_some() || mode.global_job.is_some()
}

/// Sets the number of tasks of a replicated service, or the number of completions of a replicated job. Returns `false`
/// if the service has another mode.
#[must_use]
pub fn set_replicas(mode: &mut Mode, count: u64) -> bool {
    if let Some(replicated) = &mut mode.replicated {
        replicated.replicas = Some(count);
    } else if let Some(job) = &mut mode.replicated_job {
        job.total_completions = Some(count);
    } else {
        return false;
    }
    true
}
