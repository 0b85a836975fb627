//! What a stack should contain: converts a request or a stored revision to the specs of its objects. Pure.

use std::collections::{BTreeMap, BTreeSet};

use control::boundary::ObjectReference;
use model::engine_api::convert::{network_spec_from_api, payload_spec_from_api, service_spec_from_api};
use model::engine_api::network::CreateRequest;
use model::engine_api::payload::PayloadSpec as ApiPayloadSpec;
use model::engine_api::stack::{StackDeployRequest, StackService};
use model::limits::PROPOSAL_CHANGES_MAX;
use model::object::network::NETWORK_DRIVER;
use model::object::payload::PayloadSpec;
use model::object::release::Release;
use model::object::sensitive::SensitiveBytes;
use model::object::stack::STACK_LABEL;
use model::object::stack_access::SharedKind;
use model::object::{NetworkSpec, PayloadKind, ServiceSpec, StackRevision};
use store::Tables;

use super::draft::too_large;
use super::host_paths::{self, FoundPaths};
use super::problems::{StackProblems, object_label};
use super::shared_folders;
use crate::access::references::refuse;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::lookup;
use crate::service::handlers::parse_registry_auth;
use crate::service::rules::{NODE_NETWORKS, check_name};

/// The desired objects of a stack. All of them have the label of the stack.
#[derive(Clone, Debug, Default)]
pub struct StackContent {
    pub networks: Vec<NetworkSpec>,
    /// Secrets, followed by configs. Empty in a rollback, which uses the secrets and configs that the cluster already
    /// stores.
    pub payloads: Vec<RequestedPayload>,
    /// Specs of the services. They refer to networks by name. References to secrets and configs can contain the name
    /// instead of the ID.
    pub services: Vec<ServiceSpec>,
    /// Errors of the objects that could not be converted from the request.
    pub problems: StackProblems,
    /// Texts for the user about the host paths of the services.
    pub notes: Vec<String>,
    pub release: Release,
}

#[derive(Clone, Debug)]
pub struct RequestedPayload {
    pub kind: PayloadKind,
    pub spec: PayloadSpec,
    pub data: SensitiveBytes,
}

impl StackContent {
    /// Explains how an operator gets the external objects that its `tables` lack. Does not reveal whether they exist.
    pub(super) fn check_external_objects(&self, tables: &Tables, stack: &str) -> Result<(), ApiError> {
        let mut missing = BTreeSet::new();
        for task in self.services.iter().map(|spec| &spec.task) {
            let networks = task.networks.iter().map(|network| network.target.as_str()).filter(|name| {
                !NODE_NETWORKS.contains(name)
                    && lookup::network(tables, name).is_err()
                    && self.networks.iter().all(|own| own.name != *name)
            });
            let files = task.container.references().filter(|(kind, file)| {
                tables.payload_by_name(*kind, &file.name).is_none()
                    && self.payloads.iter().all(|own| own.spec.name != file.name)
            });
            missing.extend(networks.map(|name| ObjectReference::of_cluster(SharedKind::Network, name)));
            missing.extend(files.map(|(kind, file)| ObjectReference::of_cluster(kind.into(), &file.name)));
        }
        refuse(Some(stack), &missing).map_err(|error| {
            ApiError::not_found(format!("external objects are missing or not shared: {}", error.message))
        })
    }

    /// Converts a request. Returns an error only if the whole request is invalid. Errors in single objects are stored
    /// in `problems`.
    pub fn from_request(stack: &str, request: StackDeployRequest) -> Result<Self, ApiError> {
        let StackDeployRequest { networks, secrets, configs, services, release, .. } = request;
        check_name(stack).map_err(|error| {
            ApiError::invalid(format!("invalid stack name {:?}: {error}", shortened(stack)))
        })?;
        let objects = networks.len() + secrets.len() + configs.len() + services.len();
        if objects > PROPOSAL_CHANGES_MAX {
            return Err(too_large(stack, "objects", objects, PROPOSAL_CHANGES_MAX));
        }
        let mut reader =
            ContentReader { stack, content: Self { release, ..Self::default() }, names: BTreeSet::new() };
        networks.into_iter().for_each(|network| reader.network(network));
        secrets.into_iter().for_each(|secret| reader.payload(PayloadKind::Secret, secret));
        configs.into_iter().for_each(|config| reader.payload(PayloadKind::Config, config));
        services.into_iter().for_each(|service| reader.service(service));
        Ok(reader.content)
    }

    /// Restricts the services to the nodes that have their host paths, and to one node if they share such a path.
    pub fn place_at_host_paths(&mut self, tables: &Tables, stack: &str, found: Option<&FoundPaths>) {
        let whole_stack = object_label("stack", stack);
        self.problems.catch(&whole_stack, shared_folders::label_mounts(tables, stack, &mut self.services));
        for spec in &mut self.services {
            let object = object_label("service", &spec.name);
            let notes = self.problems.catch(&object, host_paths::place(tables, spec, found));
            self.notes.extend(notes.into_iter().flatten().map(|note| format!("{object} {note}")));
        }
        self.problems.catch(&whole_stack, host_paths::place_together(tables, &mut self.services));
    }

    /// Returns the content that a rollback to `revision` restores. Removes the registry credentials of existing
    /// services, because they may have expired. `keep_settings` then copies the service's current credentials if the
    /// image is in the same registry.
    pub fn from_revision(tables: &Tables, revision: &StackRevision, person: &str) -> Self {
        let mut services: Vec<ServiceSpec> = revision.services.iter().map(|spec| (**spec).clone()).collect();
        for spec in &mut services {
            if tables.service_by_name(&spec.name).is_some() {
                spec.task.registry_auth = None;
            }
        }
        let release = Release { person: person.into(), ..revision.release.clone() };
        Self { networks: revision.networks.clone(), services, release, ..Self::default() }
    }
}

/// Converts the objects of a request one after the other.
struct ContentReader<'a> {
    stack: &'a str,
    content: StackContent,
    /// Kinds and names of the objects that the request has contained so far. They are in lower case, because names that
    /// differ only in their case count as equal.
    names: BTreeSet<String>,
}

impl ContentReader<'_> {
    fn network(&mut self, request: CreateRequest) {
        let object = object_label("network", &request.name);
        let spec = match request.driver.as_str() {
            "" | NETWORK_DRIVER => network_spec_from_api(request).map_err(ApiError::from),
            driver => Err(ApiError::not_implemented(format!(
                "driver {:?} is not supported for a network of the cluster: use {NETWORK_DRIVER}",
                shortened(driver)
            ))),
        };
        if let Some(mut spec) = self.accept(&object, spec) {
            self.add_label(&mut spec.labels);
            self.content.networks.push(spec);
        }
    }

    fn payload(&mut self, kind: PayloadKind, request: ApiPayloadSpec) {
        let object = object_label(kind, &request.name);
        let converted = payload_spec_from_api(kind, request).map_err(ApiError::from);
        if let Some((mut spec, data)) = self.accept(&object, converted) {
            self.add_label(&mut spec.labels);
            let data = data.unwrap_or_else(|| SensitiveBytes::new(Vec::new()));
            self.content.payloads.push(RequestedPayload { kind, spec, data });
        }
    }

    fn service(&mut self, StackService { mut spec, registry_auth }: StackService) {
        let object = object_label("service", &spec.name);
        if let Some(container) = &mut spec.task_template.container_spec {
            // Docker's format requires the ID of each secret and config, but the request can contain only the name. Use
            // the name as a temporary ID, which `StackDraft::set_references` replaces.
            let secrets = container.secrets.iter_mut();
            let secrets = secrets.map(|reference| (&mut reference.secret_id, &reference.secret_name));
            let configs = container.configs.iter_mut();
            let configs = configs.map(|reference| (&mut reference.config_id, &reference.config_name));
            secrets.chain(configs).filter(|(id, _)| id.is_empty()).for_each(|(id, name)| id.clone_from(name));
        }
        let auth = registry_auth.map(|auth| parse_registry_auth(auth.reveal())).transpose();
        let converted = service_spec_from_api(spec).map_err(ApiError::from);
        let converted = converted.and_then(|spec| Ok((spec, auth?.flatten())));
        if let Some((mut spec, auth)) = self.accept(&object, converted) {
            self.add_label(&mut spec.labels);
            spec.task.registry_auth = auth;
            self.content.services.push(spec);
        }
    }

    /// Returns the converted object. If the conversion has failed, or if the request contains another object with this
    /// name, adds the error to `problems` and returns `None`.
    fn accept<T>(&mut self, object: &str, converted: Result<T, ApiError>) -> Option<T> {
        let is_new = self.names.insert(object.to_lowercase());
        let twice = || ApiError::invalid("the request contains several objects with this name");
        let converted = converted.and_then(|value| if is_new { Ok(value) } else { Err(twice()) });
        self.content.problems.catch(object, converted)
    }

    fn add_label(&self, labels: &mut BTreeMap<String, String>) {
        labels.insert(STACK_LABEL.into(), self.stack.into());
    }
}
