//! Keeps rollbacks from bringing back the value of a secret that a rotation has replaced. That value may have leaked. Pure.

use model::object::{PayloadId, PayloadKind, TaskSpec};
use store::Tables;

/// Makes an earlier spec use the current version of each secret whose earlier version is retired. `current` is the spec
/// that the service has now. Returns the names of these secrets.
pub fn keep_rotated_secrets(
    tables: &Tables,
    earlier: &mut TaskSpec,
    current: Option<&TaskSpec>,
) -> Vec<String> {
    let mut names = Vec::new();
    for (kind, reference) in earlier.container.references_mut() {
        let Some(payload) = reference.payload().and_then(|id| tables.payloads.get(id)) else { continue };
        let is_retired = payload.version(reference.version).is_some_and(|old| payload.is_retired(&old.data));
        let kept =
            current.and_then(|current| used_version(current, payload.id)).unwrap_or(payload.newest().number);
        if kind == PayloadKind::Secret
            && reference.refresh.is_none()
            && is_retired
            && reference.version != kept
        {
            reference.version = kept;
            names.push(payload.spec.name.clone());
        }
    }
    names
}

/// Returns the version of a secret or config that a spec uses. After a failed rotation, it is not the newest one.
pub fn used_version(spec: &TaskSpec, payload: PayloadId) -> Option<u64> {
    let mut references = spec.container.references().map(|(_, reference)| reference);
    let found =
        references.find(|reference| reference.payload() == Some(payload) && reference.refresh.is_none());
    found.map(|reference| reference.version)
}
