//! Selects the services of the active profiles, and copies variables of the environment into services.

use std::path::Path;

use super::interpolate::Variables;
use super::keys::{self, KeyRule, Shape, Treatment};
use super::yaml_node::{YamlMap, YamlNode, YamlValue};

/// Removes the services whose profiles are not active. Services without profiles are always active.
pub fn select_profiles(file: &mut YamlMap, profiles: &[String], variables: &Variables) {
    let others = variables.get("COMPOSE_PROFILES").map_or("", String::as_str).split(',').map(str::trim);
    let active: Vec<&str> = profiles.iter().map(String::as_str).chain(others).collect();
    let Some(services) = file.get_mut("services").and_then(YamlNode::as_map_mut) else { return };
    services.retain(|_, service| {
        let profiles = service.as_map_mut().and_then(|service| service.remove("profiles"));
        let is_active = |profile: &YamlNode| profile.as_text().is_some_and(|name| active.contains(&name));
        profiles.is_none_or(|profiles| {
            profiles.items().is_empty() || active.contains(&"*") || profiles.items().iter().any(is_active)
        })
    });
}

/// Sets the build context to the directory of the Compose file if a `build` section has no context.
pub fn set_build_contexts(file: &mut YamlMap, folder: &Path) {
    let services = file.get_mut("services").and_then(YamlNode::as_map_mut);
    for service in services.into_iter().flat_map(|services| services.values_mut()) {
        let Some(build) = service.as_map_mut().and_then(|service| service.get_mut("build")) else { continue };
        let context = YamlNode::text(build.at, folder.to_string_lossy());
        if let Some(build) = build.as_map_mut() {
            build.entry("context".into()).or_insert(context);
        }
    }
}

/// Copies the values of variables that the file only names, such as `environment: [TZ]`, from `variables`: the
/// environment and `.env`. If a variable is not set there, containers do not have it, even if their image sets it.
pub fn copy_environment(file: &mut YamlMap, variables: &Variables) {
    let services = file.get_mut("services").and_then(YamlNode::as_map_mut);
    for service in services.into_iter().flat_map(|services| services.values_mut()) {
        let service = service.as_map_mut().and_then(|service| service.get_mut("environment"));
        for (key, node) in service.and_then(YamlNode::as_map_mut).into_iter().flatten() {
            if let Some(value) = variables.get(key).filter(|_| node.is_null()) {
                node.value = YamlValue::Text(value.clone());
            }
        }
    }
}

/// Replaces `container:NAME` with `service:`, if a service of the file has this `container_name` or this name.
pub fn refer_to_services(file: &mut YamlMap) {
    let Some(services) = file.get_mut("services").and_then(YamlNode::as_map_mut) else { return };
    let original = services.clone();
    let service_of = |name: &str| {
        let named = original.iter().find(|(_, service)| service.text_of("container_name") == Some(name));
        named
            .or_else(|| original.iter().find(|(key, _)| *key == name))
            .map(|(key, _)| format!("service:{key}"))
    };
    let settings = services.values_mut().filter_map(YamlNode::as_map_mut).flatten();
    for (_, node) in settings.filter(|(key, _)| ["network_mode", "pid", "ipc"].contains(&key.as_str())) {
        if let Some(service) = node.as_text().and_then(|text| service_of(text.strip_prefix("container:")?)) {
            node.value = YamlValue::Text(service);
        }
    }
}

/// Removes the keys that Swarm ignores without a warning. Docker rejects some of them, for example `develop`, and must
/// be able to read the output of `swarm stack config`.
pub fn remove_ignored(map: &mut YamlMap, rules: &[KeyRule]) {
    map.retain(|key, _| keys::rule(rules, key).is_none_or(|rule| rule.treatment != Treatment::Ignored));
    for (key, node) in map {
        match keys::rule(rules, key).map(|rule| rule.shape) {
            Some(Shape::Section(rules)) => {
                node.as_map_mut().into_iter().for_each(|map| remove_ignored(map, rules));
            }
            Some(Shape::Named(rules)) => {
                let members = node.as_map_mut().into_iter().flat_map(|members| members.values_mut());
                members.filter_map(YamlNode::as_map_mut).for_each(|map| remove_ignored(map, rules));
            }
            Some(Shape::Items(rule)) => {
                let items = node.items_mut().iter_mut().filter_map(YamlNode::as_map_mut);
                items.for_each(|map| remove_ignored(map, rule.keys));
            }
            _ => {}
        }
    }
}
