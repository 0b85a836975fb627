//! Converts a loaded Compose file to the request that deploys the stack.
//!
//! The caller reads the files of secrets, configs and security profiles. For files that Docker accepts, the request
//! contains the same specs that `docker stack deploy` sends. Settings that Docker's stacks do not support use the
//! extensions of the API, or the equivalent settings of services.
//!
//! `section` reads values of the file, and `service` converts a service. Each other module converts one part of it:
//! `container`, `build`, `security`, `mounts`, `resources`, `policy` (restarts and updates), `ports`, `networks`,
//! `addresses`, `payloads` (secrets and configs), `dependencies`, `group` and `pre_start`.

mod addresses;
mod build;
mod container;
mod dependencies;
mod group;
mod mounts;
mod networks;
mod payloads;
mod policy;
mod ports;
mod pre_start;
mod resources;
mod security;
mod service;
#[cfg(test)]
mod tests;
mod value;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::anyhow;
use model::engine_api::stack::StackDeployRequest;
use model::object::stack::STACK_LABEL;

use super::yaml_node::{YamlNode, YamlValue};
use super::{ExternalObjects, LoadedStack, Project, StackFileError, Variables};
pub use build::ImageBuild;
pub(super) use networks::NODE_NETWORKS;
use value::StackValue;

/// Maximum length of the names of services and networks. Secrets and configs can have one character more.
const NAME_CHARACTERS_MAX: usize = 63;

/// The request that deploys a stack, and the warnings of the conversion.
pub struct ConvertedStack {
    pub request: StackDeployRequest,
    /// Images of services that have a `build` section.
    pub builds: Vec<ImageBuild>,
    pub project: Project,
    pub external: ExternalObjects,
    pub warnings: Vec<String>,
}

/// Function that returns the content of a file, or `None` if the file does not exist.
type ReadBytes<'a> = &'a dyn Fn(&Path) -> anyhow::Result<Option<Vec<u8>>>;

/// Converts a loaded Compose file to the request that deploys it as the stack `name`.
pub fn to_request(
    stack: &LoadedStack,
    name: &str,
    read: ReadBytes<'_>,
) -> Result<ConvertedStack, StackFileError> {
    let problems = RefCell::new(stack.sources.clone());
    let file = YamlNode::new(super::load::NOWHERE, YamlValue::Map(stack.file.clone()));
    let file = StackValue::new(Some(&file), &problems);
    check_stack_name(name, file);
    let context =
        StackContext { name, file, variables: &stack.variables, read, aliases: networks::link_aliases(file) };
    let request = StackDeployRequest {
        networks: networks::networks(&context),
        secrets: payloads::payloads(&context, "secrets"),
        configs: payloads::payloads(&context, "configs"),
        services: service::services(&context),
        ..StackDeployRequest::default()
    };
    let builds = build::builds(&context);
    let warnings = problems.borrow().result(stack.strict)?;
    let project = Project::new(stack, name);
    let external = ExternalObjects::new(stack);
    Ok(ConvertedStack { request, builds, project, external, warnings })
}

/// Reports an invalid name of a stack. Docker accepts almost any stack name here, but later rejects the names of the
/// services, because they start with the stack name.
fn check_stack_name(name: &str, file: StackValue<'_>) {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if !is_valid {
        let rule = "Use letters, digits, - and _, and start with a letter or a digit";
        file.error("", format!("invalid stack name `{name}`. {rule}"));
    }
}

/// The stack that is converted, with everything that its services can refer to, such as networks and variables.
struct StackContext<'a> {
    name: &'a str,
    file: StackValue<'a>,
    variables: &'a Variables,
    read: ReadBytes<'a>,
    aliases: networks::LinkAliases<'a>,
}

impl StackContext<'_> {
    /// Returns the name that a network, volume, secret or config has in the cluster: its `name` in the file, or else
    /// its key with the name of the stack as a prefix, such as `shop_data`. The key of an external object gets no
    /// prefix.
    fn full_name(&self, kind: &str, key: &str) -> String {
        let object = self.file.section(kind).section(key);
        match object.text("name") {
            name if !name.is_empty() => name,
            _ if object.flag("external") == Some(true) => key.to_owned(),
            // The cluster does not permit dots in the names of networks.
            _ if kind == "networks" => self.scoped(&key.replace('.', "-")),
            _ => self.scoped(key),
        }
    }

    /// Reads a file that the Compose file refers to. The loader has made its path absolute.
    fn file_content(&self, path: &str) -> anyhow::Result<Vec<u8>> {
        match (self.read)(Path::new(path)) {
            Ok(Some(content)) => Ok(content),
            Ok(None) => Err(anyhow!("{path} does not exist")),
            Err(error) => Err(error.context(format!("cannot read {path}"))),
        }
    }

    /// Returns the name that a service has in the cluster, such as `shop_web` for the service `web` of the stack
    /// `shop`.
    fn service_name(&self, key: &str) -> String {
        self.scoped(&service_key(key))
    }

    fn scoped(&self, key: &str) -> String {
        format!("{}_{key}", self.name)
    }

    /// Reports a name that the cluster would reject. `kind` is the section that defines the object, for example
    /// `secrets`.
    fn check_name(&self, kind: &str, name: &str, object: StackValue<'_>) {
        let is_payload = matches!(kind, "secrets" | "configs");
        let length_max = NAME_CHARACTERS_MAX + usize::from(is_payload);
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c) || is_payload && c == '.';
        let length = name.chars().count();
        if length > length_max {
            let text = format!(
                "the name `{name}` has {length} characters, but at most {length_max} are possible. Use a shorter \
                 name for the stack or for this object"
            );
            object.error("name", text);
        } else if !name.chars().all(is_valid) || !name.ends_with(|last: char| last.is_ascii_alphanumeric()) {
            let text = format!(
                "invalid name `{name}`. Use letters, digits, - and _, and end with a letter or a digit"
            );
            object.error("name", text);
        }
    }

    /// Returns the labels of an object, together with the label that assigns it to the stack.
    fn labels(&self, object: StackValue<'_>) -> BTreeMap<String, String> {
        let mut labels = object.pairs("labels");
        labels.insert(STACK_LABEL.to_owned(), self.name.to_owned());
        labels
    }
}

/// Replaces the dots in the key of a service with `-`, so that the key can be a part of the service's name. Docker
/// Compose permits dots in these keys, but the cluster does not permit them in names. The network alias of the service
/// keeps the dots.
pub fn service_key(key: &str) -> String {
    key.replace('.', "-")
}
