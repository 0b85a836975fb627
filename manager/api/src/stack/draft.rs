//! Collects the changes to the objects of a stack. Each change is computed from the state after all earlier ones, so
//! that a service can use a network that the same request creates. Pure.

use std::collections::BTreeSet;
use std::fmt::Display;

use model::engine_api::stack::{StackChange, StackResult};
use model::limits::{PROPOSAL_BYTES_MAX, PROPOSAL_CHANGES_MAX};
use model::object::{AccessRole, PayloadId, ServiceId, StackRevision};
use model::random::Random;
use model::time::Timestamp;
use model::wire::codec::encoded_bytes;
use store::{ProposedChange, Tables};

use super::problems::{StackProblems, object_label};
use crate::access::settings::check_settings;
use crate::http::error::ApiError;
use crate::payload::rotation::ENVELOPE_BYTES;

/// The role and name of the caller, the current time, and the random numbers for new IDs.
pub struct PlanContext<'a> {
    pub role: AccessRole,
    /// Name of the caller, for the history of the stack and its services.
    pub author: &'a str,
    pub now: Timestamp,
    pub random: &'a mut dyn Random,
}

pub struct StackDraft<'a> {
    pub stack: &'a str,
    pub context: PlanContext<'a>,
    /// The response only contains the values that this role may see.
    pub reader: AccessRole,
    /// The tables without the changes of this draft, as they are in the store.
    pub before: &'a Tables,
    /// A copy of the tables, to which all changes of this draft are applied.
    pub after: Tables,
    pub changes: Vec<ProposedChange>,
    /// The revision that a rollback restores.
    pub restored: Option<&'a StackRevision>,
    /// Secrets and configs of which services keep their version: the request contains a value that a rotation has replaced,
    /// or omits the unchanged content of a data folder.
    pub kept_payloads: BTreeSet<PayloadId>,
    /// Unchanged services of the request whose last deployment has not succeeded.
    pub still_awaited: Vec<ServiceId>,
    pub problems: StackProblems,
    /// The response to the client, which describes the changes of this draft.
    pub result: StackResult,
}

impl<'a> StackDraft<'a> {
    pub fn new(tables: &'a Tables, stack: &'a str, context: PlanContext<'a>) -> Self {
        Self {
            stack,
            reader: context.role,
            context,
            before: tables,
            after: tables.clone(),
            changes: Vec::new(),
            restored: None,
            kept_payloads: BTreeSet::new(),
            still_awaited: Vec::new(),
            problems: StackProblems::default(),
            result: StackResult::default(),
        }
    }

    /// Adds a change. Returns an error if the caller's role does not permit the change. `about` describes the change in
    /// the response.
    pub fn push(&mut self, mut change: ProposedChange, about: StackChange) -> Result<(), ApiError> {
        // Check the permissions against the stored objects, because `after` may already contain parts of this change.
        check_settings(self.context.role, self.before, &mut change)?;
        change.preview(&mut self.after);
        self.changes.push(change);
        self.result.changes.push(about);
        Ok(())
    }

    /// Returns `true` if this is the first change of an operator, which moves the tasks of the stack into the sandbox.
    pub fn enters_sandbox(&self) -> bool {
        self.context.role < AccessRole::Admin && !self.before.stack_access().is_sandboxed(Some(self.stack))
    }

    /// If `planned` is an error, adds it to the problems, with the kind and name of the object.
    pub fn note(&mut self, kind: impl Display, name: &str, planned: Result<(), ApiError>) {
        self.problems.catch(&object_label(kind, name), planned);
    }

    pub fn warn(&mut self, kind: impl Display, name: &str, warning: &str) {
        self.result.warnings.push(format!("{}: {warning}", object_label(kind, name)));
    }

    /// If the changes do not fit into one proposal, removes the last of them and returns `true`. The caller must plan
    /// the removed changes again for another proposal.
    pub fn truncate(&mut self) -> bool {
        let mut bytes = ENVELOPE_BYTES;
        let mut fits = |change: &ProposedChange| {
            bytes += encoded_bytes(change);
            bytes <= PROPOSAL_BYTES_MAX
        };
        let count = self.changes.iter().take(PROPOSAL_CHANGES_MAX).take_while(|change| fits(change)).count();
        let is_truncated = count < self.changes.len();
        self.changes.truncate(count);
        self.result.changes.truncate(count);
        is_truncated
    }

    /// Returns an error if the changes do not fit into one proposal.
    pub fn check_size(&self) -> Result<(), ApiError> {
        let count = self.changes.len();
        let bytes = encoded_bytes(&self.changes) + ENVELOPE_BYTES;
        if count > PROPOSAL_CHANGES_MAX {
            return Err(too_large(self.stack, "changes", count, PROPOSAL_CHANGES_MAX));
        }
        if bytes > PROPOSAL_BYTES_MAX {
            return Err(too_large(self.stack, "bytes", bytes, PROPOSAL_BYTES_MAX));
        }
        Ok(())
    }
}

/// Returns the error for a request with too many objects, changes or bytes (`unit`).
pub fn too_large(stack: &str, unit: &str, amount: usize, most: usize) -> ApiError {
    ApiError::invalid(format!(
        "stack {stack} cannot be changed in one step: {amount} {unit}, at most {most} are allowed. Split the stack, or change its objects one after the other"
    ))
}

/// Describes the change of an object for the response.
pub fn stack_change(kind: impl Display, name: &str, id: impl Display, action: &str) -> StackChange {
    StackChange {
        kind: kind.to_string(),
        name: name.into(),
        id: id.to_string(),
        action: action.into(),
        ..StackChange::default()
    }
}
