//! Finds the objects that belong to a stack. Pure.
//!
//! Labels decide which objects belong to a stack, so that Docker's clients can deploy and change the same stacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::stack::{STACK_LABEL, StackPayload};
use model::object::{Network, Payload, Service};
use store::Tables;
use store::indexes::NameReference;

use crate::http::error::ApiError;
use crate::http::request::shortened;

/// The objects with the label of a stack, sorted by name.
pub struct StackMembers {
    pub networks: Vec<Arc<Network>>,
    /// Secrets, followed by configs.
    pub payloads: Vec<Arc<Payload>>,
    pub services: Vec<Arc<Service>>,
}

impl StackMembers {
    pub fn of(tables: &Tables, stack: &str) -> Self {
        let networks = tables.networks.iter().filter(|network| is_member(&network.spec.labels, stack));
        let payloads = tables.payloads.iter().filter(|payload| is_member(&payload.spec.labels, stack));
        let services = tables.services_referring_to(NameReference::Stack, stack);
        let services = services.filter(|service| is_member(&service.spec().labels, stack));
        let mut members = Self {
            networks: networks.cloned().collect(),
            payloads: payloads.cloned().collect(),
            services: services.cloned().collect(),
        };
        members.networks.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
        members
            .payloads
            .sort_by(|one, other| (one.kind, &one.spec.name).cmp(&(other.kind, &other.spec.name)));
        members.services.sort_by(|one, other| one.name().cmp(other.name()));
        members
    }

    pub fn is_empty(&self) -> bool {
        self.networks.is_empty() && self.payloads.is_empty() && self.services.is_empty()
    }

    /// Returns the secrets and configs of the stack in the form that revisions store: kind, name and version.
    pub fn stored_payloads(&self) -> Vec<StackPayload> {
        self.payloads.iter().map(|payload| self.stored_payload(payload)).collect()
    }

    /// Returns a secret or config with the version that the stack's services use. If they use several versions, returns
    /// the newest of them. If they use none, returns the newest version in the store.
    fn stored_payload(&self, payload: &Payload) -> StackPayload {
        let references = self.services.iter().flat_map(|service| service.spec().task.container.references());
        let held = references
            .filter(|(_, reference)| reference.payload() == Some(payload.id) && reference.refresh.is_none());
        let version = held.map(|(_, reference)| reference.version).max();
        StackPayload {
            kind: payload.kind,
            name: payload.spec.name.clone(),
            version: version.unwrap_or(payload.newest().number),
        }
    }
}

fn is_member(labels: &BTreeMap<String, String>, stack: &str) -> bool {
    labels.get(STACK_LABEL).is_some_and(|label| label == stack)
}

/// Returns an error if an existing object does not belong to the stack. `labels` are the labels of this object, whose
/// name is also in the request.
pub fn check_member(object: &str, labels: &BTreeMap<String, String>, stack: &str) -> Result<(), ApiError> {
    if is_member(labels, stack) {
        return Ok(());
    }
    let message = format!(
        "{object} exists but does not belong to stack {stack}. Remove it, or use another name in the stack"
    );
    Err(ApiError::invalid(message).with_subject(object))
}

/// Returns the error for a stack without objects and revisions, with the text of Docker's client.
pub fn not_found(stack: &str) -> ApiError {
    ApiError::not_found(format!("Nothing found in stack: {}", shortened(stack)))
}
