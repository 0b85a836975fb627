//! Applies the change that a client requests: reads the state, computes the changes, and writes them. If another write
//! conflicts, all steps are repeated.
//!
//! The leader first uses its local state, without confirming with a majority that the state is current. A successful
//! write proves that it was. If the write is rejected, or if the local state does not permit the request, the changes
//! are computed again from a confirmed state.

use cluster_state::store::{ProposedChange, Rejection, Tables};

use crate::host::{ClusterControl, ControlError};
use crate::http::error::ApiError;

/// Maximum number of attempts to write an API change that conflicts with a concurrent change of other objects. A
/// conflict with the version that the client sent is not retried. Stacks that are deployed at the same time select the
/// same free subnet, so that only one of them succeeds with each attempt.
const API_CONFLICT_ATTEMPTS_MAX: usize = 32;

/// Changes the cluster state. `compute_changes` computes the changes to write from the current state. It also returns a
/// value for the caller, which this function returns when the changes are written. If `compute_changes` returns no
/// changes, nothing is written.
///
/// If an object has changed between reading and writing, `compute_changes` is called again. To avoid overwriting the
/// change of another client, `compute_changes` must compare the version that its client has read with the version in
/// the state.
pub(crate) async fn change<T>(
    control: &dyn ClusterControl,
    mut compute_changes: impl FnMut(&Tables) -> Result<(Vec<ProposedChange>, T), ApiError>,
) -> Result<T, ApiError> {
    if let Some((tables, lead)) = control.tables_if_leader()
        && let Ok((changes, result)) = compute_changes(&tables)
        && !changes.is_empty()
    {
        match control.propose_in_term(lead, changes).await {
            Ok(Some(_)) => return Ok(result),
            // An object has changed, or another manager is the leader now. Try again with a state that a majority has
            // confirmed.
            Ok(None) | Err(ControlError::Rejected(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let mut attempts = 1;
    loop {
        let (changes, result) = compute_changes(&control.read().await?)?;
        if changes.is_empty() {
            return Ok(result);
        }
        match control.propose(changes).await {
            Ok(_) => return Ok(result),
            Err(ControlError::Rejected(Rejection::Conflict { .. }))
                if attempts < API_CONFLICT_ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
