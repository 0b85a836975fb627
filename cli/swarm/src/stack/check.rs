//! Checks a merged file: reports keys and values that Swarm does not support, and references to missing objects.

use std::collections::{BTreeMap, BTreeSet};

use model::policy::data::is_data_label;

use super::keys::{self, KeyRule, Shape, Treatment};
use super::load::NOWHERE;
use super::members;
use super::problem::Problems;
use super::yaml_node::{YamlMap, YamlNode};

pub fn check(file: &YamlMap, problems: &mut Problems) {
    section(file, keys::FILE, problems);
    if members(file, "services").next().is_none() {
        let text = "the stack has no services. Add `services` to the Compose file, or activate a profile";
        problems.error(NOWHERE, text);
    }
    for (name, service) in members(file, "services") {
        check_service(name, service, problems);
        check_references(name, service, file, problems);
    }
    for (name, network) in members(file, "networks") {
        check_driver(name, network, problems);
    }
    for (name, volume) in members(file, "volumes") {
        check_volume_labels(name, volume, file, problems);
    }
    check_cycles(file, problems);
}

/// Reports labels for the protection of data that never reach the cluster, because only mounts contain them.
fn check_volume_labels(name: &str, volume: &YamlNode, file: &YamlMap, problems: &mut Problems) {
    let mut mounts =
        members(file, "services").filter_map(|(_, service)| service.get("volumes")).flat_map(YamlNode::items);
    let reason = if volume.text_of("external") == Some("true") {
        format!("the volume `{name}` is external: move the label to `deploy.labels` of its service")
    } else if !mounts.any(|mount| mount.text_of("source") == Some(name)) {
        format!("no service mounts the volume `{name}`")
    } else {
        return;
    };
    let labels = volume.get("labels").and_then(YamlNode::as_map).into_iter().flatten();
    for (label, node) in labels.filter(|(label, _)| is_data_label(label)) {
        problems.warning(node.key_at, format!("the label {label} has no effect, because {reason}"));
    }
}

/// Reports networks with a driver other than `overlay`. `bridge` only causes a warning, because it is the default of
/// Docker Compose and many files contain it.
fn check_driver(name: &str, network: &YamlNode, problems: &mut Problems) {
    let Some(driver) = network.get("driver") else { return };
    match driver.as_text() {
        Some("overlay") => {}
        Some("bridge") => {
            let text =
                format!("the network `{name}` gets the driver `overlay`, because it connects several nodes");
            problems.warning(driver.at, text);
        }
        _ => {
            let text =
                format!("the network `{name}` must have the driver `overlay` to connect several nodes");
            problems.error(driver.at, text);
        }
    }
}

/// Reports the keys that Swarm does not support, in a section and in its nested sections.
fn section(map: &YamlMap, rules: &[KeyRule], problems: &mut Problems) {
    for (key, node) in map {
        let Some(rule) = keys::rule(rules, key) else { continue };
        // An option that is `false` is not used, so it does not matter whether Swarm supports it.
        let is_off = matches!(rule.shape, Shape::Flag) && node.as_text() == Some("false");
        match rule.treatment {
            Treatment::Applied => {}
            Treatment::Ignored => continue,
            Treatment::Warning(_) | Treatment::Error(_) if is_off => {}
            Treatment::Warning(instead) => {
                problems.warning(node.key_at, format!("`{key}` has no effect: {instead}"));
            }
            Treatment::Error(instead) => {
                problems.error(node.key_at, format!("`{key}` is not supported: {instead}"));
            }
        }
        match rule.shape {
            Shape::Section(rules) | Shape::Shorthand(_, rules) => {
                node.as_map().into_iter().for_each(|map| section(map, rules, problems));
            }
            Shape::Named(rules) | Shape::Members(rules, _) => {
                let members = node.as_map().into_iter().flat_map(YamlMap::values);
                members.filter_map(YamlNode::as_map).for_each(|map| section(map, rules, problems));
            }
            Shape::Items(rule) => {
                let items = node.items().iter().filter_map(YamlNode::as_map);
                items.for_each(|map| section(map, rule.keys, problems));
            }
            Shape::Free
            | Shape::Text
            | Shape::Number
            | Shape::Numbers
            | Shape::Flag
            | Shape::Command
            | Shape::Texts
            | Shape::Pairs
            | Shape::Hosts => {}
        }
    }
}

/// The keys that select a namespace, with their values other than `service:NAME`.
const NAMESPACE_MODES: [(&str, &[&str]); 3] = [
    ("network_mode", &["host", "none", "bridge"]),
    ("pid", &["host"]),
    ("ipc", &["host", "private", "shareable"]),
];

fn check_service(name: &str, service: &YamlNode, problems: &mut Problems) {
    if ["image", "build", "provider"].iter().all(|key| service.get(key).is_none()) {
        let text = format!("the service `{name}` has no image. Set `image`, or `build` to build it");
        problems.error(service.key_at, text);
    }
    for (name, node) in service.get("environment").and_then(YamlNode::as_map).into_iter().flatten() {
        if name.ends_with(' ') {
            let text = format!("the name of the variable `{name}` ends with a space. Write `KEY=VALUE`");
            problems.error(node.key_at, text);
        }
    }
    for (key, modes) in NAMESPACE_MODES {
        let Some(mode) = service.get(key) else { continue };
        let text = mode.as_text().unwrap_or_default();
        if !text.is_empty() && !text.starts_with("service:") && !modes.contains(&text) {
            problems.error(
                mode.at,
                format!("`{key}: {text}` is not supported: use `{}` or `service:NAME`", modes.join("`, `")),
            );
        }
    }
}

/// Reports references of a service to networks, volumes, secrets, configs and other services that the file does not
/// define.
fn check_references(name: &str, service: &YamlNode, file: &YamlMap, problems: &mut Problems) {
    let mut check = |kind: &str, referenced: &str, node: &YamlNode| {
        let exists = file.get(kind).is_some_and(|section| section.get(referenced).is_some());
        let is_default_network = kind == "networks" && referenced == "default";
        if !exists && !is_default_network {
            let inactive = if kind == "services" { ", or is in an inactive profile" } else { "" };
            let text = format!(
                "the service `{name}` uses `{referenced}`, which is not defined in `{kind}`{inactive}"
            );
            problems.error(node.key_at, text);
        }
    };
    for (network, node) in service.get("networks").and_then(YamlNode::as_map).into_iter().flatten() {
        check("networks", network, node);
    }
    for (dependency, node) in service.get("depends_on").and_then(YamlNode::as_map).into_iter().flatten() {
        if node.text_of("required") != Some("false") {
            check("services", dependency, node);
        }
    }
    for mode in NAMESPACE_MODES.iter().filter_map(|(key, _)| service.get(key)) {
        if let Some(main) = mode.as_text().and_then(|text| text.strip_prefix("service:")) {
            check("services", main, mode);
        }
    }
    for kind in ["secrets", "configs"] {
        for grant in service.get(kind).map_or(&[][..], YamlNode::items) {
            check(kind, grant.text_of("source").unwrap_or_default(), grant);
        }
    }
    for mount in service.get("volumes").map_or(&[][..], YamlNode::items) {
        if let (Some("volume"), Some(source)) = (mount.text_of("type"), mount.text_of("source")) {
            check("volumes", source, mount);
        }
    }
}

/// Reports services whose `depends_on` form a cycle, so that they wait for each other and never start. To find them,
/// repeatedly removes the services that depend on none of the remaining services.
fn check_cycles(file: &YamlMap, problems: &mut Problems) {
    let mut waiting: Vec<(&str, &YamlNode, &YamlMap)> = members(file, "services")
        .filter_map(|(name, service)| {
            let dependencies = service.get("depends_on")?;
            Some((name.as_str(), dependencies, dependencies.as_map()?))
        })
        .collect();
    loop {
        let names: BTreeSet<&str> = waiting.iter().map(|(name, ..)| *name).collect();
        let before = waiting.len();
        waiting.retain(|(_, _, dependencies)| dependencies.keys().any(|name| names.contains(name.as_str())));
        if waiting.len() == before {
            break;
        }
    }
    // Each remaining service depends on another remaining service, so following the dependencies leads into a cycle.
    let remaining: BTreeMap<&str, (&YamlNode, &YamlMap)> =
        waiting.into_iter().map(|(name, node, dependencies)| (name, (node, dependencies))).collect();
    let next =
        |name: &str| remaining[name].1.keys().map(String::as_str).find(|name| remaining.contains_key(name));
    let Some(first) = remaining.keys().next() else { return };
    let mut path = vec![*first];
    while let Some(name) = path.last().and_then(|name| next(name)) {
        let start = path.iter().position(|earlier| *earlier == name);
        path.push(name);
        if let Some(start) = start {
            let text = format!("services wait for each other: {}", path[start..].join(" -> "));
            return problems.error(remaining[name].0.key_at, text);
        }
    }
}
