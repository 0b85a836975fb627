//! Copies the mounts that `volumes_from` refers to, so that all rules about shared files and data apply to them.

use super::problem::Problems;
use super::yaml_node::{YamlMap, YamlNode, YamlValue};

/// Returns the service in an entry such as `files:ro`, and `true` if the mounts are read-only.
pub fn parse(entry: &str) -> (&str, bool) {
    match entry.rsplit_once(':') {
        Some((name, mode @ ("ro" | "rw"))) => (name, mode == "ro"),
        Some(_) | None => (entry, false),
    }
}

/// Adds the mounts to `volumes`. As in Docker, a mount of the service itself has precedence.
pub fn copy_mounts(file: &mut YamlMap, problems: &mut Problems) {
    let Some(services) = file.get_mut("services").and_then(YamlNode::as_map_mut) else { return };
    let original = services.clone();
    for service in services.values_mut().filter_map(YamlNode::as_map_mut) {
        let Some(entries) = service.get("volumes_from") else { continue };
        let mut mounts = service.get("volumes").map_or(&[][..], YamlNode::items).to_vec();
        for mount in entries.items().iter().flat_map(|entry| mounts_of(&original, entry, problems)) {
            if mounts.iter().all(|own| own.get("target") != mount.get("target")) {
                mounts.push(mount);
            }
        }
        service.insert("volumes".into(), YamlNode::new(entries.at, YamlValue::List(mounts)));
    }
}

fn mounts_of(services: &YamlMap, entry: &YamlNode, problems: &mut Problems) -> Vec<YamlNode> {
    let (name, is_read_only) = parse(entry.as_text().unwrap_or_default());
    let Some(other) = services.get(name) else {
        problems
            .error(entry.at, format!("`volumes_from` names `{name}`, which is not defined in `services`"));
        return Vec::new();
    };
    let mut mounts = other.get("volumes").map_or(&[][..], YamlNode::items).to_vec();
    mounts.retain(|mount| mount.text_of("type") != Some("tmpfs"));
    let is_anonymous = |mount: &YamlNode| mount.text_of("source").is_none_or(str::is_empty);
    if mounts.is_empty() || mounts.iter().any(is_anonymous) || other.get("volumes_from").is_some() {
        let text =
            format!("`volumes_from` only shares named volumes and paths: list them in `volumes` of `{name}`");
        problems.error(entry.at, text);
    }
    for mount in mounts.iter_mut().filter_map(YamlNode::as_map_mut).filter(|_| is_read_only) {
        mount.insert("read_only".into(), YamlNode::new(entry.at, YamlValue::Flag(true)));
    }
    mounts
}
