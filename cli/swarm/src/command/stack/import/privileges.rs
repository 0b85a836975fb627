//! Lists the settings that give access to the node, in the same words for a service and for a container. Pure.
//!
//! An import runs with the role of an admin, and another user can have changed the files since the containers started.

use std::collections::BTreeSet;

use model::engine_api::service::ServiceSpec;
use model::object::sandbox::capability_name;
use serde_json::Value;

use super::project::ProjectContainer;

/// Returns the settings as in a Compose file, such as `cap_add: SYS_ADMIN`. `binds` are the mounted paths of the node.
pub fn of_service<'a>(spec: &ServiceSpec, binds: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let Some(container) = &spec.task_template.container_spec else { return BTreeSet::new() };
    let on_host = spec.task_template.networks.iter().any(|network| network.target == "host");
    let mut found = flags([container.privileged, container.host_pid, container.host_ipc, on_host]);
    found.extend(container.capability_add.iter().map(|name| capability(name)));
    found.extend(container.devices.iter().map(|device| format!("devices: {}", device.path_on_host)));
    found.extend(container.security_opt.iter().filter_map(|option| security_option(option)));
    found.extend(binds.map(bind));
    found
}

pub fn of_container(container: &ProjectContainer) -> BTreeSet<String> {
    let host = &container.host_config;
    let list = |name: &str| host[name].as_array().into_iter().flatten();
    let [pid, ipc, network] = ["PidMode", "IpcMode", "NetworkMode"].map(|mode| host[mode] == "host");
    let mut found = flags([host["Privileged"] == true, pid, ipc, network]);
    found.extend(list("CapAdd").filter_map(Value::as_str).map(capability));
    found.extend(
        list("Devices").filter_map(|device| Some(format!("devices: {}", device["PathOnHost"].as_str()?))),
    );
    found.extend(list("SecurityOpt").filter_map(Value::as_str).filter_map(security_option));
    found.extend(
        container.mounts.iter().filter(|mount| mount.kind == "bind").map(|mount| bind(&mount.source)),
    );
    found
}

fn flags(are_set: [bool; 4]) -> BTreeSet<String> {
    let texts = ["privileged: true", "pid: host", "ipc: host", "network_mode: host"];
    are_set.into_iter().zip(texts).filter(|(is_set, _)| *is_set).map(|(_, text)| text.into()).collect()
}

fn capability(name: &str) -> String {
    format!("cap_add: {}", capability_name(name))
}

/// Returns only the kind of the option, because Docker Compose replaces the name of a profile by its content.
fn security_option(option: &str) -> Option<String> {
    let kind = option.split([':', '=']).next().filter(|kind| *kind != "no-new-privileges")?;
    Some(format!("security_opt: {kind}"))
}

fn bind(source: &str) -> String {
    let path: std::path::PathBuf = std::path::Path::new(source).components().collect();
    format!("volumes: {}", path.display())
}
