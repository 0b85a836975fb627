//! Applies the change that a client requests: reads the state, computes the changes, and writes them. If another write
//! conflicts, all steps are repeated.
//!
//! All handlers write to the store through `change`, which authorizes each write. `cargo tidy` rejects other ways.
//!
//! The leader first uses its local state, without confirming with a majority that the state is current. A successful
//! write proves that it was. If the write is rejected, or if the local state does not permit the request, the changes
//! are computed again from a confirmed state.

use std::collections::BTreeSet;
use std::sync::Arc;

use control::boundary::StackView;
use model::object::AccessRole;
use model::object::project_blobs::{BlobDigest, blobs_of_config};
use model::object::stack_access::StackScope;
use store::{ObjectWrite, ProposedChange, Rejection, Tables};

use crate::access::caller::ApiCaller;
use crate::access::proposal::{Proposer, admit};
use crate::host::{ClusterControl, ControlError};
use crate::http::error::ApiError;

/// Maximum number of attempts to write an API change that conflicts with a concurrent change of other objects. A
/// conflict with the version that the client sent is not retried. Stacks that are deployed at the same time select the
/// same free subnet, so that only one of them succeeds with each attempt.
const API_CONFLICT_ATTEMPTS_MAX: usize = 32;

/// Changes the cluster state. `compute_changes` computes the changes to write from the current state. It also returns a
/// value for the caller, which this function returns when the changes are written. If `compute_changes` returns no
/// changes, nothing is written. For a limited caller, it only receives the objects that this caller may see.
///
/// If an object has changed between reading and writing, `compute_changes` is called again. To avoid overwriting the
/// change of another client, `compute_changes` must compare the version that its client has read with the version in
/// the state.
pub(crate) async fn change<T>(
    control: &dyn ClusterControl,
    caller: &ApiCaller,
    mut compute_changes: impl FnMut(&Tables) -> Result<(Vec<ProposedChange>, T), ApiError>,
) -> Result<T, ApiError> {
    let control = control.unlimited().unwrap_or(control);
    let role = caller.role().unwrap_or(AccessRole::Viewer);
    let mut proposer = Proposer { role, stacks: StackScope::NONE, author: caller.author().await };
    let mut admitted_changes = |tables: &Tables| {
        proposer.stacks = caller.stacks(tables);
        let (mut changes, result) = match &proposer.stacks {
            StackScope::Cluster => compute_changes(tables)?,
            stacks => compute_changes(&StackView::new(tables, role, stacks).tables_for_writing())?,
        };
        for change in &mut changes {
            if let ProposedChange::Cluster(ObjectWrite::Update { value, .. }) = change {
                Arc::make_mut(value).changed_by_client_at = control.now();
            }
        }
        admit(&proposer, tables, &mut changes)?;
        Ok::<_, ApiError>((changes, result))
    };
    if let Some((tables, lead)) = control.tables_if_leader()
        && let Ok((changes, result)) = admitted_changes(&tables)
        && !changes.is_empty()
    {
        check_blobs(control, &tables, &changes).await?;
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
        let tables = control.read().await?;
        let (changes, result) = admitted_changes(&tables)?;
        if changes.is_empty() {
            return Ok(result);
        }
        check_blobs(control, &tables, &changes).await?;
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

/// Returns an error unless a majority of the managers stores the new blobs of each config. They then keep the blobs long
/// enough for the proposal to be committed. A config with missing blobs would make every backup incomplete.
async fn check_blobs(
    control: &dyn ClusterControl,
    tables: &Tables,
    changes: &[ProposedChange],
) -> Result<(), ApiError> {
    let configs = changes.iter().filter_map(|change| match change {
        ProposedChange::Payload(write) => {
            let next = write.value()?;
            let blobs = Some(blobs_of_config(next)).filter(|blobs| !blobs.is_empty())?;
            let stored =
                tables.payloads.get(next.id).map(|stored| blobs_of_config(stored)).unwrap_or_default();
            Some((&next.spec.name, &blobs - &stored))
        }
        _ => None,
    });
    let configs: Vec<_> = configs.collect();
    let all: BTreeSet<BlobDigest> = configs.iter().flat_map(|(_, blobs)| blobs).copied().collect();
    if all.is_empty() {
        return Ok(());
    }
    let copies = control.keep_blobs(&all).await;
    match configs.iter().find(|(_, blobs)| !blobs.iter().all(|digest| copies.has_majority(digest))) {
        None => Ok(()),
        Some((name, _)) => Err(ApiError::unavailable(format!(
            "the large project files of config {name} are not stored on a majority of the managers. Check the \
             managers with `swarm doctor`, and deploy again"
        ))),
    }
}
