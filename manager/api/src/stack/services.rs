//! Plans the services of a stack. A service is only written if its spec differs from the current one. Pure.

use std::sync::Arc;

use control::problems::ServiceJudge;
use control::rollouts::is_at_rest;
use control::scaling::is_scaled;
use control::services::{has_same_program, is_up_to_date, keep_rotated_secrets, portable, used_version};
use model::engine_api::problem::ServiceState;
use model::engine_api::stack::{StackChange, UnsettledService};
use model::object::ports::PortConfig;
use model::object::project::has_other_shared_files;
use model::object::registry::registry_of;
use model::object::scaling::{replicas, set_scaled_replicas};
use model::object::stack::{DeploymentResult, STACK_IMAGE_LABEL};
use model::object::{Service, ServiceId, ServiceSpec, Task, TaskSpec};
use model::policy::stack::ROLLBACK_LABEL;
use store::addresses::NetworkAddress;
use store::{ObjectWrite, ProposedChange};

use super::draft::{StackDraft, stack_change};
use super::history::spec_changes;
use super::host_paths::only_adds_created_paths;
use super::members::check_member;
use super::problems::object_label;
use super::project;
use crate::http::error::ApiError;
use crate::service::handlers::keep_image_content;
use crate::service::rules::{self, RequestedSpec};

/// Text in the response for a service that gets new registry credentials. If a deployment changes nothing else, it
/// creates no revision: credentials can change with each deployment, and the stack keeps only a few revisions.
pub const AUTH_CHANGED: &str = "RegistryAuth changed";
const REPEATED: &str = "repeated after a failed deployment";

impl StackDraft<'_> {
    /// Adds the change that creates a service, or that updates it if its spec is different.
    pub fn service(&mut self, mut spec: ServiceSpec) -> Result<(), ApiError> {
        let name = spec.name.clone();
        let current = self.before.service_by_name(&name).cloned();
        if let Some(current) = &current {
            check_member(&object_label("service", &name), &current.spec().labels, self.stack)?;
            if self.restored.is_some() && self.is_compatible_migration(current) {
                self.result
                    .notes
                    .push(format!("job {name} keeps its version, because of its label {ROLLBACK_LABEL}"));
                return Ok(());
            }
            keep_settings(&mut spec, current.spec());
            if self.enters_sandbox() && current.job.is_none() {
                spec.task.force_update = spec.task.force_update.wrapping_add(1);
                self.result.notes.push(format!(
                    "service {name} restarts once, because the stack moves into the sandbox of operators"
                ));
            }
            if self.restored.is_some() {
                project::keep_volumes(&mut spec, current.spec());
            }
        }
        let before = current.as_ref().map(|current| &current.spec().task);
        self.set_references(&mut spec.task, before);
        match &current {
            Some(current) => project::keep_writable_folders(&self.after, &mut spec, current.spec()),
            None => project::adopt_changed_folders(&self.after, &mut spec),
        }
        project::check_changes_are_kept(self.before, &spec)?;
        for secret in keep_rotated_secrets(&self.after, &mut spec.task, before) {
            self.warn(
                "service",
                &name,
                &format!("keeps the value of the secret {secret}, because it was rotated"),
            );
        }
        let checks = [
            rules::check(&self.after, &spec),
            rules::resolve_references(&self.after, &mut spec.task, before),
        ];
        if checks.iter().any(Result::is_err) {
            checks.into_iter().for_each(|check| self.note("service", &name, check));
            return Ok(());
        }
        for warning in rules::warnings(self.before, &spec) {
            self.warn("service", &name, &warning);
        }
        if let Some(dependency) = self.replaced_dependency(&spec)
            && current.as_ref().is_some_and(|current| has_same_program(current.spec(), &spec))
        {
            spec.task.force_update = spec.task.force_update.wrapping_add(1);
            self.result
                .notes
                .push(format!("service {name} starts again, because it depends on {dependency}"));
        }
        match current {
            Some(current) if **current.spec() == spec || only_adds_created_paths(current.spec(), &spec) => {
                self.keep_service(&current)
            }
            Some(current) => self.update_service(&current, spec),
            None => {
                let id = ServiceId::generate(self.context.random);
                let change = rules::create(&self.after, id, spec, self.context.now)?;
                self.warn_about_scaling(&name, &change);
                self.push(change, stack_change("service", &name, id, "create"))
            }
        }
    }

    /// Returns `true` for a completed job after which the old version still works. Its own old version can fail on the new schema.
    fn is_compatible_migration(&self, job: &Service) -> bool {
        job.job.is_some()
            && job.schedule.is_none()
            && job.spec().policy().stack.is_rollback_safe
            && ServiceJudge::new(self.before, self.context.now, true).verdict(job).state.has_converged(true)
    }

    /// Plans a service whose spec does not change. If a failed deployment has left it incomplete, tries it again.
    fn keep_service(&mut self, current: &Service) -> Result<(), ApiError> {
        let newest = self
            .before
            .revisions_of_stack(self.stack)
            .pop()
            .filter(|newest| newest.awaited.contains(&current.id));
        let failure = newest.and_then(|newest| newest.result.failure());
        let state = ServiceJudge::new(self.before, self.context.now, true).verdict(current).state;
        let has_converged = state.has_converged(current.job.is_some());
        let is_broken =
            matches!(state, ServiceState::Failing | ServiceState::Degraded | ServiceState::Paused);
        if current.is_halted || failure.is_some() && is_broken {
            let mut spec = ServiceSpec::clone(current.spec());
            // A failed service gets new tasks, because its existing tasks may be waiting for a long restart delay.
            let has_failed =
                !current.is_halted || failure.is_some_and(|failure| failure.service == current.id);
            spec.task.force_update =
                spec.task.force_update.wrapping_add((has_failed && current.job.is_none()).into());
            let released = Service { is_halted: false, update: None, ..current.clone() };
            let next = rules::update(
                &self.after,
                &released,
                None,
                RequestedSpec::New(Arc::new(spec)),
                self.context.now,
            )?;
            let about = stack_change("service", current.name(), current.id, "update");
            let fields = vec![REPEATED.into()];
            return self.push(next, StackChange { fields, replaces_tasks: true, ..about });
        }
        self.still_awaited.extend(newest.map(|_| current.id));
        if !has_converged {
            let id = current.id.to_string();
            let name = current.name().into();
            self.result.unsettled_services.push(UnsettledService {
                id,
                name,
                awaited: newest.is_some_and(|newest| newest.result != DeploymentResult::Overridden),
            });
        }
        Ok(())
    }

    fn update_service(&mut self, current: &Service, mut spec: ServiceSpec) -> Result<(), ApiError> {
        let mut fields =
            spec_changes(&portable(&self.after, current.spec()), &portable(&self.after, &spec), self.reader);
        fields.extend(project::known_file_changes(self.before, current.spec(), &spec));
        self.ask_about_labels(current.spec(), &spec);
        let mut same = spec.clone();
        same.task.registry_auth.clone_from(&current.spec().task.registry_auth);
        let has_new_content = same != **current.spec() || current.is_halted;
        if current.is_halted && fields.is_empty() {
            fields.push(REPEATED.into());
        }
        // An unfinished deployment has already replaced the shared files, so old tasks can have loaded the wrong version.
        let has_spec = |task: &Arc<Task>| {
            task.should_run() && current.spec_at(task.spec).is_some_and(|old| has_same_program(old, &spec))
        };
        if has_other_shared_files(&spec.task.container, &current.spec().task.container)
            && self.before.tasks_of_service(current.id).any(has_spec)
        {
            spec.task.force_update = spec.task.force_update.wrapping_add(1);
        }
        // A service that was autoscaled to zero starts one task, so that the deployment tests the new version.
        if is_scaled(current) && replicas(&spec) == Some(0) && !has_same_program(current.spec(), &spec) {
            set_scaled_replicas(&mut spec, Some(1));
        }
        if spec.task.registry_auth != same.task.registry_auth {
            fields.push(AUTH_CHANGED.into());
        }
        let next = if has_new_content {
            let ports = published_in(&current.ports, &spec);
            let released = Service {
                ports,
                virtual_ips: kept_virtual_ips(current, &spec),
                is_halted: false,
                ..current.clone()
            };
            // A rollback has no steps, so it would promote a canary that the restored revision also contains.
            let keeps_rollout = is_at_rest(current) && has_same_program(current.spec(), &spec);
            let wanted = match self.restored.filter(|_| !keeps_rollout) {
                Some(_) => RequestedSpec::Restore(Arc::new(spec)),
                None => RequestedSpec::New(Arc::new(spec)),
            };
            rules::update(&self.after, &released, None, wanted, self.context.now)?
        } else {
            self.with_credentials(current, spec)?
        };
        let about = StackChange {
            fields,
            replaces_tasks: has_new_content && self.replaces_tasks(current, &next),
            ..stack_change("service", current.name(), current.id, "update")
        };
        self.warn_about_scaling(current.name(), &next);
        self.result.notes.extend(rules::order_note(self.before, &next).filter(|_| about.replaces_tasks));
        self.result.notes.extend(rules::interruption_warning(self.before, &next));
        self.push(next, about)
    }

    fn warn_about_scaling(&mut self, service: &str, change: &ProposedChange) {
        if let Some(warning) = rules::scaling_warning(self.before, change) {
            self.warn("service", service, &warning);
        }
    }

    /// Replaces only the registry credentials of a service. Unlike an update, this does not run a job again, continue a
    /// paused update, or change the spec that a rollback returns to.
    fn with_credentials(&self, current: &Service, spec: ServiceSpec) -> Result<ProposedChange, ApiError> {
        let mut next = current.clone();
        next.replace_spec(Arc::new(spec), self.context.now);
        next.previous = current.previous;
        next.current.worked = current.current.worked;
        rules::remove_unused_specs(self.before, &mut next)?;
        Ok(ProposedChange::Service(ObjectWrite::update(next)))
    }

    /// Returns `true` if the update replaces running tasks, or runs a job again.
    fn replaces_tasks(&self, current: &Service, next: &ProposedChange) -> bool {
        let ProposedChange::Service(ObjectWrite::Update { value: next, .. }) = next else { return false };
        if next.schedule.is_some() {
            return false;
        }
        let mut tasks = self.before.tasks_of_service(current.id).filter(|task| task.should_run());
        current.job.is_some()
            || tasks.any(|task| {
                let node = task.node.and_then(|node| self.before.nodes.get(node)).map(|node| &**node);
                is_up_to_date(current, task, node) && !is_up_to_date(next, task, node)
            })
    }

    /// Prepares the existing services in `after`, because the new specs are checked against them one by one. Applies
    /// the new labels, which define the start order, and releases ports and fixed addresses that are no longer
    /// requested. Otherwise, a new spec could conflict with an old setting that the same request changes, for example
    /// if a port moves to another service.
    pub fn resolve_conflicts(&mut self, specs: &[ServiceSpec]) {
        for spec in specs {
            let Some(current) = self.after.service_by_name(&spec.name) else { continue };
            let mut released = Service::clone(current);
            released.ports = published_in(&released.ports, spec);
            released.virtual_ips = kept_virtual_ips(current, spec);
            let next = Arc::make_mut(&mut released.current.spec);
            next.labels.clone_from(&spec.labels);
            if let Some(endpoint) = &mut next.endpoint {
                endpoint.ports = published_in(&endpoint.ports, spec);
            }
            ProposedChange::Service(ObjectWrite::update(released)).preview(&mut self.after);
        }
    }

    /// Sets the IDs and versions of secrets and configs. A reference without a version uses the newest one, so that the
    /// service is updated if the data has changed. References to objects with errors are removed, because they would
    /// only cause more errors.
    fn set_references(&self, task: &mut TaskSpec, current: Option<&TaskSpec>) {
        let is_valid = |kind: &str, name: &str| !self.problems.concern(&object_label(kind, name));
        task.networks.retain(|network| is_valid("network", &network.target));
        task.container.secrets.retain(|secret| is_valid("secret", &secret.name));
        task.container.configs.retain(|config| is_valid("config", &config.name));
        for (kind, reference) in task.container.references_mut() {
            let is_by_name = reference.id == reference.name;
            let payload = if is_by_name {
                self.after.payload_by_name(kind, &reference.name)
            } else {
                reference.payload().and_then(|id| self.after.payloads.get(id))
            };
            let Some(payload) = payload else { continue };
            if is_by_name {
                reference.id = payload.id.to_string();
                reference.name.clone_from(&payload.spec.name);
            }
            if reference.version == 0 && reference.refresh.is_none() {
                let kept = current.filter(|_| self.kept_payloads.contains(&payload.id));
                let kept = kept.and_then(|current| used_version(current, payload.id));
                reference.version = kept.unwrap_or(payload.newest().number);
            }
        }
    }
}

/// Copies settings from the current spec that the request does not contain, such as registry credentials.
fn keep_settings(spec: &mut ServiceSpec, current: &ServiceSpec) {
    spec.task.force_update = current.task.force_update;
    set_scaled_replicas(spec, replicas(current));
    // Keep the registry credentials only if the new image is in the same registry. Another registry must not receive
    // them.
    let registry = |spec: &ServiceSpec| registry_of(&spec.task.container.image).to_owned();
    if spec.task.registry_auth.is_none() && registry(spec) == registry(current) {
        spec.task.registry_auth.clone_from(&current.task.registry_auth);
    }
    // Keep the digest to which the image was pinned when it was deployed. Otherwise, each deployment by a client that
    // does not query the registry would replace all tasks.
    let image = &spec.task.container.image;
    let current_image = &current.task.container.image;
    let pinned = current_image.split_once('@').map(|(name, _)| name);
    let is_same = |name: &str| name.trim_end_matches(":latest") == image.trim_end_matches(":latest");
    if current.labels.get(STACK_IMAGE_LABEL).is_some_and(|name| is_same(name)) && pinned.is_some_and(is_same)
    {
        spec.task.container.image.clone_from(current_image);
        spec.task.image_content = current.task.image_content;
        // Keep the platforms as well. The earlier client got them from the registry together with the digest.
        if spec.task.placement.platforms.is_empty() {
            spec.task.placement.platforms.clone_from(&current.task.placement.platforms);
        }
    }
    keep_image_content(&mut spec.task, &current.task);
}

/// Returns the virtual IPs of a service, without the fixed addresses that its new spec no longer requests.
fn kept_virtual_ips(service: &Service, spec: &ServiceSpec) -> Vec<NetworkAddress> {
    let before = &service.spec().policy().fixed_addresses;
    let after = &spec.policy().fixed_addresses;
    let is_kept = |(_, address): &NetworkAddress| !before.contains(address) || after.contains(address);
    service.virtual_ips.iter().copied().filter(is_kept).collect()
}

/// Returns the entries of `ports` that the service still publishes with its new spec. If the new spec contains no port
/// number, the service keeps the number that it already has.
fn published_in(ports: &[PortConfig], spec: &ServiceSpec) -> Vec<PortConfig> {
    let is_same = |port: &PortConfig, wanted: &PortConfig| {
        let is_same_number = match wanted.published {
            0 => port.target == wanted.target,
            number => port.published == number,
        };
        port.protocol == wanted.protocol && is_same_number
    };
    let wanted = || spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let is_kept = |port: &&PortConfig| wanted().any(|wanted| is_same(port, wanted));
    ports.iter().filter(is_kept).cloned().collect()
}
