//! Plans the networks, secrets and configs of a stack. Pure.

use model::engine_api::stack::StackChange;
use model::object::payload::PayloadSpec;
use model::object::{Network, NetworkId, NetworkSpec, Payload, PayloadId, PayloadKind};
use store::{ObjectWrite, ProposedChange};

use super::content::RequestedPayload;
use super::draft::{StackDraft, stack_change};
use super::members::check_member;
use super::problems::object_label;
use super::project;
use crate::http::error::ApiError;
use crate::network::rules as network_rules;
use crate::payload::{rotation, rules as payload_rules};

impl StackDraft<'_> {
    /// Adds the change that creates a network, or that updates its labels.
    pub fn network(&mut self, spec: &NetworkSpec) -> Result<(), ApiError> {
        let name = &spec.name;
        for warning in network_rules::warnings(spec) {
            self.warn("network", name, &warning);
        }
        if let Some(network) = self.after.network_by_name(name).cloned() {
            check_member(&object_label("network", name), &network.spec.labels, self.stack)?;
            return self.update_network(&network, spec);
        }
        let id = NetworkId::generate(self.context.random);
        let change = network_rules::create(&self.after, id, spec.clone())?;
        self.push(change, stack_change("network", name, id, "create"))
    }

    /// Updates the labels of an existing network. Its other settings cannot change, so different ones only cause a
    /// warning.
    fn update_network(&mut self, network: &Network, wanted: &NetworkSpec) -> Result<(), ApiError> {
        let name = &network.spec.name;
        let mut next = network.clone();
        next.spec.labels.clone_from(&wanted.labels);
        if next.spec != *wanted {
            self.warn(
                "network",
                name,
                "the new settings are ignored, because only the labels of a network can be changed. Remove the stack and deploy it again to apply them",
            );
        }
        if next == *network {
            return Ok(());
        }
        network_rules::check_labels(&next.spec)?;
        let fields = vec!["Labels changed".into()];
        let about = StackChange { fields, ..stack_change("network", name, network.id, "update") };
        self.push(ProposedChange::Network(ObjectWrite::update(next)), about)
    }

    /// Adds the change that creates a secret or config, or that updates its data and labels.
    pub fn payload(&mut self, requested: &RequestedPayload) -> Result<(), ApiError> {
        let RequestedPayload { kind, spec, data } = requested;
        let name = &spec.name;
        let Some(payload) = self.after.payload_by_name(*kind, name).cloned() else {
            let id = PayloadId::generate(self.context.random);
            let content = (spec.clone(), Some(data.clone()));
            let change = payload_rules::create(&self.after, id, *kind, content, self.context.now)?;
            return self.push(change, stack_change(kind, name, id, "create"));
        };
        check_member(&object_label(kind, name), &payload.spec.labels, self.stack)?;
        let next = match (payload.is_retired(data), kind) {
            (true, PayloadKind::Secret) => {
                let warning = "keeps its value, because `swarm secret rotate` has replaced the one in the file. Update the file";
                self.warn(kind, name, warning);
                self.kept_payloads.insert(payload.id);
                Payload {
                    spec: PayloadSpec { labels: spec.labels.clone(), ..payload.spec.clone() },
                    ..Payload::clone(&payload)
                }
            }
            (is_retired, _) => {
                let next = self.next_payload(&payload, requested)?;
                if is_retired && next.newest().number != payload.newest().number {
                    self.warn(kind, name, "the file replaces the value that `swarm config rotate` has set");
                }
                next
            }
        };
        if next == *payload {
            return Ok(());
        }
        let mut fields = Vec::new();
        let old = payload.newest().number;
        let new = next.newest().number;
        if old != new {
            fields.push(format!("Version {old} -> {new}"));
            fields.extend(project::file_changes(&next, payload.newest(), next.newest()));
        }
        if payload.spec.labels != next.spec.labels {
            fields.push("Labels changed".into());
        }
        let about = StackChange { fields, ..stack_change(kind, name, payload.id, "update") };
        self.push(ProposedChange::Payload(ObjectWrite::update(next)), about)
    }

    /// Returns the stored secret or config `payload`, updated to the requested labels and data.
    fn next_payload(&self, payload: &Payload, requested: &RequestedPayload) -> Result<Payload, ApiError> {
        let RequestedPayload { kind, spec, data } = requested;
        payload_rules::check(*kind, spec, data)?;
        if (&spec.driver, &spec.templating) != (&payload.spec.driver, &payload.spec.templating) {
            return Err(ApiError::invalid(
                "the driver and the template format cannot be changed. Use another name",
            ));
        }
        let mut next = match &spec.driver {
            Some(_) => payload.clone(),
            None => rotation::with_new_version(&self.after, payload, data, self.context.now)?,
        };
        next.spec.labels.clone_from(&spec.labels);
        Ok(next)
    }
}
