//! Finds the external objects and the drivers that services use, and reports those that the cluster does not have.
//!
//! The caller queries the cluster. The manager also rejects missing objects, but cannot name the line of the file.

use model::engine_api::node::Node;

use super::problem::Problems;
use super::yaml_node::{SourcePosition, YamlNode};
use super::{LoadedStack, StackFileError, members};

/// What a stack uses, but does not create.
pub struct ExternalObjects {
    pub used: Vec<ExternalObject>,
    pub drivers: Vec<UsedDriver>,
    problems: Problems,
    strict: bool,
}

pub struct ExternalObject {
    /// Section of the file: `networks`, `secrets`, `configs` or `volumes`.
    pub section: &'static str,
    pub name: String,
    at: SourcePosition,
}

/// A volume driver or log driver that is a plugin of the Docker Engine.
pub struct UsedDriver {
    /// Type of the plugin: `Volume` or `Log`.
    kind: &'static str,
    name: String,
    at: SourcePosition,
}

impl ExternalObjects {
    pub(super) fn new(loaded: &LoadedStack) -> Self {
        let mut used = Vec::new();
        for section in ["networks", "secrets", "configs", "volumes"] {
            for (key, object) in members(&loaded.file, section) {
                let name = object.text_of("name").filter(|name| !name.is_empty()).unwrap_or(key);
                let is_of_node = section == "networks" && super::convert::NODE_NETWORKS.contains(&name);
                if object.text_of("external") == Some("true")
                    && !is_of_node
                    && members(&loaded.file, "services").any(|(_, service)| needs(service, section, key))
                {
                    used.push(ExternalObject { section, name: name.into(), at: object.key_at });
                }
            }
        }
        Self { used, drivers: drivers(loaded), problems: loaded.sources.clone(), strict: loaded.strict }
    }

    /// Reports objects that the cluster does not have. A volume only causes a warning, because the managers only know
    /// the volumes that tasks have used. A node that lists no plugins at all may have any driver.
    pub fn report(&self, missing: &[&ExternalObject], nodes: &[Node]) -> Result<Vec<String>, StackFileError> {
        let mut problems = self.problems.clone();
        for ExternalObject { section, name, at } in missing {
            let kind = section.trim_end_matches('s');
            if kind == "volume" {
                let text = format!(
                    "no task has used the external volume {name} yet, and a node without it creates an empty one. \
                     Select its node in `deploy.placement.constraints`"
                );
                problems.warning(*at, text);
            } else {
                let file = if kind == "network" { "" } else { " FILE" };
                let instead = format!("Run `swarm {kind} create {name}{file}`, or remove `external`");
                problems.error(*at, format!("the external {kind} {name} does not exist. {instead}"));
            }
        }
        for UsedDriver { kind, name, at } in &self.drivers {
            let lacks = |node: &Node| {
                let plugins = &node.description.engine.plugins;
                let mut names =
                    plugins.iter().filter(|plugin| plugin.kind == *kind).map(|plugin| &plugin.name);
                !plugins.is_empty() && !names.any(|own| own == name || *own == format!("{name}:latest"))
            };
            if nodes.iter().all(lacks) {
                let instead = "Install it with `docker plugin install`, or remove `driver`";
                problems
                    .error(*at, format!("no node has the {} driver {name}. {instead}", kind.to_lowercase()));
            }
        }
        problems.result(self.strict)
    }
}

fn drivers(loaded: &LoadedStack) -> Vec<UsedDriver> {
    let mut sections = Vec::new();
    for (_, service) in members(&loaded.file, "services") {
        let mounts = service.get("volumes").map_or(&[][..], YamlNode::items);
        let volumes =
            mounts.iter().filter_map(|mount| loaded.file.get("volumes")?.get(mount.text_of("source")?));
        sections.extend(volumes.map(|volume| ("Volume", volume)));
        sections.extend(service.get("logging").map(|logging| ("Log", logging)));
    }
    let driver = |(kind, section): (&'static str, &YamlNode)| {
        let node = section.get("driver")?;
        let name = node.as_text().filter(|name| !["", "local", "none"].contains(name))?;
        Some(UsedDriver { kind, name: name.into(), at: node.at })
    };
    sections.into_iter().filter_map(driver).collect()
}

/// Returns `true` if the service uses the object `key`. A service with constraints selects the node of a volume itself.
fn needs(service: &YamlNode, section: &str, key: &str) -> bool {
    let is_placed = service.get("deploy").and_then(|deploy| deploy.get("placement")?.get("constraints"));
    let listed = service.get(section);
    match (section, listed) {
        ("networks", Some(networks)) => networks.get(key).is_some(),
        ("networks", None) => key == "default" && service.get("network_mode").is_none(),
        ("volumes", _) if is_placed.is_some() => false,
        _ => listed.map_or(&[][..], YamlNode::items).iter().any(|item| item.text_of("source") == Some(key)),
    }
}
