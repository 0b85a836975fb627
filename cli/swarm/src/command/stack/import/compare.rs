//! Compares the containers of a project with the services of its Compose files. Pure.
//!
//! Docker Compose records neither the variables of the shell nor the profiles, and the files can have changed since the
//! containers started. A stack with other settings could start with empty data. Messages contain no values of variables,
//! because these can be secrets.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use model::engine_api::container::ContainerSpec;
use model::engine_api::service::ServiceSpec;
use model::engine_api::volume::VolumeCopySummary;

use super::privileges;
use super::project::{ProjectContainer, ProjectMount};
use crate::stack::{ConvertedStack, LoadedStack};

/// A service of the Compose files.
pub struct ImportedService {
    pub spec: ServiceSpec,
    /// Targets and sources of the bind mounts, as they are in the Compose files.
    binds: Vec<(String, String)>,
    pub is_built: bool,
    /// `true` if the service mounts something, or has an image that only this node may have.
    pub needs_node: bool,
    /// ID of the image that has the service's image name in the Docker Engine.
    pub image_id: Option<String>,
}

impl ImportedService {
    /// Returns the services of a stack by their names in the Compose files.
    pub fn all(stack: &str, loaded: &LoadedStack, converted: &ConvertedStack) -> BTreeMap<String, Self> {
        let services = loaded.file.get("services").and_then(|services| services.as_map());
        let services = services.into_iter().flatten().filter_map(|(key, service)| {
            let name = format!("{stack}_{}", crate::stack::service_key(key));
            let spec =
                converted.request.services.iter().find(|service| service.spec.name == name)?.spec.clone();
            let mounts = service.get("volumes").map(|mounts| mounts.items()).unwrap_or_default();
            let binds = mounts.iter().filter(|mount| mount.text_of("type") == Some("bind"));
            let binds = binds
                .filter_map(|bind| Some((bind.text_of("target")?.into(), bind.text_of("source")?.into())));
            let is_built = service.get("build").is_some();
            let needs_node = is_built || !mounts.is_empty();
            Some((key.clone(), Self { spec, binds: binds.collect(), is_built, needs_node, image_id: None }))
        });
        services.collect()
    }

    pub fn image(&self) -> &str {
        self.container().map_or("", |container| &container.image)
    }

    /// Returns `false` for jobs, and for services without replicas.
    pub fn runs_always(&self) -> bool {
        self.spec.mode.global.is_some() || self.replicas().is_some_and(|replicas| replicas > 0)
    }

    pub fn grace_seconds(&self) -> Option<i64> {
        Some(self.container()?.stop_grace_period? / 1_000_000_000)
    }

    /// Returns the settings that give the tasks access to their node.
    pub fn privileges(&self) -> BTreeSet<String> {
        privileges::of_service(&self.spec, self.binds.iter().map(|(_, source)| source.as_str()))
    }

    fn replicas(&self) -> Option<u64> {
        self.spec.mode.replicated.as_ref().map(|mode| mode.replicas.unwrap_or(1))
    }

    fn container(&self) -> Option<&ContainerSpec> {
        self.spec.task_template.container_spec.as_ref()
    }

    /// Returns how a task of this service would differ from the container.
    fn differences(&self, container: &ProjectContainer) -> Vec<String> {
        let Some(spec) = self.container() else { return Vec::new() };
        let mut found: Vec<String> =
            container.mounts.iter().filter_map(|mount| self.lost_data(mount)).collect();
        if self.image_id.as_ref().map_or(!self.is_built, |id| *id != container.image) {
            found.push(format!("the container runs another image than {}", spec.image));
        }
        for variable in &spec.env {
            let (name, value) =
                variable.split_once('=').map_or((&**variable, None), |(name, value)| (name, Some(value)));
            let mut current = container.config.env.iter().flatten();
            if current.find_map(|current| current.strip_prefix(name)?.strip_prefix('=')) != value {
                found.push(format!("the variable {name} has another value in the container"));
            }
        }
        if !spec.args.is_empty() && Some(&spec.args) != container.config.cmd.as_ref() {
            found.push("the container has another command".into());
        }
        let gained = &self.privileges() - &privileges::of_container(container);
        found.extend(gained.iter().map(|setting| format!("only the Compose files have `{setting}`")));
        let ports = || self.spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
        let bindings =
            container.host_config["PortBindings"].as_object().into_iter().flat_map(|ports| ports.values());
        for binding in bindings.filter_map(|bindings| bindings.as_array()).flatten() {
            let published = binding["HostPort"].as_str().and_then(|port| port.parse::<u16>().ok());
            let is_missing =
                |number: &u16| *number != 0 && !ports().any(|port| port.published_port == u32::from(*number));
            if let Some(number) = published.filter(is_missing) {
                found.push(format!("only the container publishes the port {number}"));
            }
        }
        found
    }

    /// Describes the data of a mount if tasks would not find it at the same path.
    fn lost_data(&self, mount: &ProjectMount) -> Option<String> {
        let ProjectMount { name, source, destination, .. } = mount;
        let is_target = |target: &str| Path::new(target) == Path::new(destination);
        match mount.kind.as_str() {
            "volume" => {
                let is_kept =
                    self.container()?.mounts.iter().any(|own| is_target(&own.target) && own.source == *name);
                (!is_kept).then(|| {
                    format!(
                        "the data in {destination} would be missing. To keep it, mount a volume with `name: {name}` there"
                    )
                })
            }
            // Read-only mounts contain no data of the service, and include the secrets and configs.
            "bind" if mount.is_writable => {
                let is_kept = self
                    .binds
                    .iter()
                    .any(|(target, own)| is_target(target) && Path::new(own) == Path::new(source));
                (!is_kept).then(|| {
                    format!("the data in {destination} would be missing. To keep it, mount {source} there")
                })
            }
            _ => None,
        }
    }
}

pub struct ImportComparison<'a> {
    pub containers: &'a [ProjectContainer],
    pub services: &'a BTreeMap<String, ImportedService>,
    /// Data of tasks that the cluster has recorded.
    pub copies: &'a [VolumeCopySummary],
    /// ID of the node with the containers.
    pub node: &'a str,
}

impl ImportComparison<'_> {
    /// Returns a sorted message for each difference.
    pub fn differences(&self) -> Vec<String> {
        let mut found: Vec<String> = self.copies.iter().filter_map(|copy| self.other_data(copy)).collect();
        for container in self.containers {
            let key = container.service();
            let texts = match self.services.get(key) {
                Some(service) => service.differences(container),
                None => vec!["the service is not in the Compose files, or its profile is not active".into()],
            };
            found.extend(texts.iter().map(|text| format!("{key}: {text}")));
        }
        for (key, service) in self.services {
            let own = || self.containers.iter().filter(|container| container.service() == key);
            if own().next().is_none() && !service.privileges().is_empty() {
                found.push(format!(
                    "{key}: the service has access to the node, and no container to compare this with"
                ));
            }
            let running = own().filter(|container| container.is_running()).count() as u64;
            match service.replicas() {
                Some(replicas) if replicas != running => {
                    found.push(format!(
                        "{key}: the number of replicas is {replicas}, but {running} containers are running"
                    ));
                }
                Some(0) if service.needs_node && own().next().is_some() => {
                    found.push(format!(
                        "{key}: without a task, the cluster does not record that its data is on this node"
                    ));
                }
                _ => {}
            }
        }
        found.sort();
        found.dedup();
        found
    }

    /// Describes a recorded copy if tasks would use it instead of the data of the containers.
    fn other_data(&self, copy: &VolumeCopySummary) -> Option<String> {
        let VolumeCopySummary { kind, name, hostname, node_id, .. } = copy;
        let mut mounts = self.containers.iter().flat_map(|container| &container.mounts);
        let is_mounted =
            mounts.any(|mount| mount.name == *name || mount.is_writable && mount.source == *name);
        let is_own = |slot: &String| {
            let name = slot.rsplit_once('.').map(|(name, _)| name);
            self.services.values().any(|service| Some(service.spec.name.as_str()) == name)
        };
        let is_here = node_id == self.node;
        if is_mounted && is_here && copy.outdated {
            Some(format!("the {kind} {name} is outdated on this node. See `swarm volume recover --help`"))
        } else if !copy.outdated && if is_mounted { !is_here } else { copy.used_by.iter().any(is_own) } {
            Some(format!(
                "tasks have left other data in the {kind} {name} on {hostname}. See `swarm volume rm --help`"
            ))
        } else {
            None
        }
    }
}
