//! Checks what a deployment does to existing data: second writers, split groups, and data that is left behind. Pure.
//!
//! A second writer appears if a service or a project's folder is renamed. Only services of the same Compose file have
//! declared that they share data.

use std::collections::BTreeMap;

use control::placement;
use control::volumes::CopyUser;
use model::object::writers::repository;
use model::object::{Service, ServiceSpec, VolumeCopy};
use store::Tables;
use store::indexes::NameReference;

use super::draft::StackDraft;
use super::project::check_changes_are_kept;
use crate::http::error::ApiError;
use crate::service::rules::writers;

impl StackDraft<'_> {
    /// Returns an error if the service begins to write to the data of a leftover service, or of a service outside of the
    /// stack that runs the same server.
    pub fn check_writers(&self, spec: &ServiceSpec) -> Result<(), ApiError> {
        let Some(service) = self.after.service_by_name(&spec.name) else { return Ok(()) };
        let added = writers::added_data(self.before, service);
        for name in &self.result.leftover_services {
            let Some(leftover) = self.before.service_by_name(name) else { continue };
            if let Some(data) = writers::overlapping(&added, leftover).next() {
                return Err(ApiError::conflict(format!(
                    "cannot write to the {data}, because {name} also writes to it, and is no longer in the Compose \
                     file. If you have renamed the service, deploy with --prune"
                )));
            }
        }
        writers::check(&self.after, service.spec(), &added)
    }

    /// Returns an error if a new service replaces one with the same image whose tasks have changed project files.
    pub fn check_renamed_changes(&self, spec: &ServiceSpec) -> Result<(), ApiError> {
        if self.before.service_by_name(&spec.name).is_some() {
            return Ok(());
        }
        let is_pruned = |old: &Service| self.after.services.get(old.id).is_none_or(|now| now.removed);
        let pruned =
            self.before.services_referring_to(NameReference::Stack, self.stack).filter(|old| is_pruned(old));
        pruned.filter(|old| repository(old.spec()) == repository(spec)).try_for_each(|old| {
            let mut renamed = ServiceSpec::clone(old.spec());
            renamed.task.container.mounts.clear();
            check_changes_are_kept(self.before, &renamed)
        })
    }

    /// Adds a warning for each volume that the deployment takes away from its last service. A service that was renamed, or
    /// whose volume was renamed, starts without this data.
    pub fn warn_about_unused_data(&mut self) {
        let is_used = |tables: &Tables, copy: &VolumeCopy| {
            let mut services = tables.services.iter().filter(|service| !service.removed);
            services.any(|service| {
                let mut slots = copy.users.values().flatten();
                slots.any(|slot| CopyUser { service, spec: service.spec(), slot: *slot }.uses(&copy.data))
            })
        };
        let prefix = format!("{}_", self.stack);
        let current = self.before.volume_copies.iter().filter(|copy| !copy.is_outdated);
        for copy in current.filter(|copy| copy.users.keys().any(|name| name.starts_with(&prefix))) {
            if is_used(self.before, copy) && !is_used(&self.after, copy) {
                self.result.warnings.push(format!(
                    "no service uses the {} any more. Its data stays on {}, and a service with another volume does \
                     not get it",
                    copy.data, copy.hostname
                ));
            }
        }
    }

    /// Reports the services that would have to share data although they have data on different nodes.
    pub fn check_groups(&mut self, specs: &[ServiceSpec]) {
        let split = |tables: &Tables| -> BTreeMap<String, String> {
            let services = specs.iter().filter_map(|spec| tables.service_by_name(&spec.name));
            let split = placement::split_groups(tables, services.map(|service| &**service));
            split.into_iter().map(|(service, reason)| (service.name().into(), reason)).collect()
        };
        let before = split(self.before);
        if let Some((name, reason)) =
            split(&self.after).into_iter().find(|(name, _)| !before.contains_key(name))
        {
            let text = format!(
                "services that share data must run on one node: {reason}. Use `swarm volume move` before the deployment"
            );
            self.note("service", &name, Err(ApiError::conflict(text)));
        }
    }
}
