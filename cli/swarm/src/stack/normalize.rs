//! Converts the values of a file into the types and long forms of `keys`, and reports unknown keys.
//!
//! Variables always expand to strings, so this step also converts strings into numbers and booleans. Paths become
//! absolute, because files from several directories are merged later.

use std::path::{Component, Path, PathBuf};

use super::keys::{self, KeyRule, Shape};
use super::problem::Problems;
use super::short_form;
use super::yaml_node::{OnMerge, YamlMap, YamlNode, YamlValue};

/// Maximum number of entries in a list such as `ports`, after ranges have been expanded.
const ITEMS_MAX: usize = 20_000;

/// Converts all values of a file to their long forms, and relative paths to absolute ones. Relative paths start at
/// `folder`.
pub fn normalize(file: &mut YamlMap, folder: &Path, home: Option<&str>, problems: &mut Problems) {
    section(file, keys::FILE, problems);
    let resolve = |node: Option<&mut YamlNode>| {
        if let Some(node) = node
            && let YamlValue::Text(path) = &mut node.value
        {
            *path = absolute(folder, home, path);
        }
    };
    for service in members(file, "services") {
        for item in service.get_mut("env_file").map_or(&mut [][..], YamlNode::items_mut) {
            resolve(item.as_map_mut().and_then(|file| file.get_mut("path")));
        }
        for item in service.get_mut("label_file").map_or(&mut [][..], YamlNode::items_mut) {
            resolve(Some(item));
        }
        for option in service.get_mut("security_opt").map_or(&mut [][..], YamlNode::items_mut) {
            resolve_profile(option, &resolve);
        }
        for mount in service.get_mut("volumes").map_or(&mut [][..], YamlNode::items_mut) {
            if mount.text_of("type") == Some("bind") {
                resolve(mount.as_map_mut().and_then(|mount| mount.get_mut("source")));
            }
        }
        resolve(
            service.get_mut("extends").and_then(YamlNode::as_map_mut).and_then(|map| map.get_mut("file")),
        );
        let Some(build) = service.get_mut("build").and_then(YamlNode::as_map_mut) else { continue };
        let is_local = |node: &&mut YamlNode| !node.as_text().is_some_and(is_remote_context);
        resolve(build.get_mut("context").filter(is_local));
        let others = build.get_mut("additional_contexts").and_then(YamlNode::as_map_mut);
        for context in others.into_iter().flat_map(|others| others.values_mut()) {
            resolve(Some(context).filter(is_local));
        }
    }
    for kind in ["secrets", "configs"] {
        for payload in members(file, kind) {
            resolve(payload.get_mut("file"));
        }
    }
}

/// Returns `true` if a build context is not a directory on this machine, for example if it is a Git repository.
pub fn is_remote_context(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@") || context.starts_with("service:")
}

/// Makes the path in the security option `seccomp=PATH` absolute.
fn resolve_profile(option: &mut YamlNode, resolve: &dyn Fn(Option<&mut YamlNode>)) {
    let Some(("seccomp", profile)) = option.as_text().and_then(|text| text.split_once(['=', ':'])) else {
        return;
    };
    if !["unconfined", "builtin"].contains(&profile) {
        let mut path = YamlNode::text(option.at, profile);
        resolve(Some(&mut path));
        option.value = YamlValue::Text(format!("seccomp={}", path.as_text().unwrap_or_default()));
    }
}

fn members<'a>(file: &'a mut YamlMap, kind: &str) -> impl Iterator<Item = &'a mut YamlMap> + use<'a> {
    let members = file.get_mut(kind).and_then(YamlNode::as_map_mut);
    members.into_iter().flat_map(|members| members.values_mut()).filter_map(YamlNode::as_map_mut)
}

/// Returns the absolute form of a path, without `.` and `..`. A relative path starts at `folder`, and `home` replaces a
/// `~` at the start. Windows paths such as `C:\data` stay as they are.
pub fn absolute(folder: &Path, home: Option<&str>, path: &str) -> String {
    if let [drive, b':', b'\\' | b'/', ..] = path.as_bytes()
        && drive.is_ascii_alphabetic()
    {
        return path.to_owned();
    }
    let path = match (path.strip_prefix('~'), home) {
        (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => format!("{home}{rest}"),
        _ => path.to_owned(),
    };
    let mut normal = PathBuf::new();
    for component in folder.join(path).components() {
        match component {
            Component::ParentDir => drop(normal.pop()),
            Component::CurDir => {}
            other => normal.push(other),
        }
    }
    normal.to_string_lossy().into_owned()
}

fn section(map: &mut YamlMap, rules: &[KeyRule], problems: &mut Problems) {
    if keys::rule(rules, "external").is_some() {
        expand_external(map);
    }
    // An empty value has the same meaning as a missing key. Values with the tag `!reset` or `!override` are kept,
    // because they change the value of an earlier file.
    map.retain(|_, node| !node.is_null() || node.on_merge != OnMerge::Combine);
    for (key, node) in map {
        match keys::rule(rules, key) {
            _ if node.on_merge == OnMerge::Reset => {}
            Some(rule) => value(key, node, rule.shape, problems),
            None if key.starts_with("x-") => {}
            None => {
                let instead = match keys::closest(rules, key) {
                    Some(known) => format!("Did you mean `{known}`?"),
                    None => format!("Remove it, or rename it to `x-{key}` to have it ignored"),
                };
                problems.error(node.key_at, format!("unknown key `{key}`. {instead}"));
            }
        }
    }
}

/// Converts the deprecated form `external: {name: NAME}` into `external: true` and `name: NAME`.
fn expand_external(map: &mut YamlMap) {
    let Some(external) = map.get_mut("external") else { return };
    let Some(name) = external.as_map_mut().and_then(|external| external.remove("name")) else { return };
    external.value = YamlValue::Flag(true);
    map.insert("name".into(), name);
}

fn value(key: &str, node: &mut YamlNode, shape: Shape, problems: &mut Problems) {
    let found = node.kind();
    let result = match shape {
        Shape::Free => Ok(()),
        Shape::Text => text(node),
        Shape::Number => number(node),
        Shape::Numbers => numbers(node),
        Shape::Flag => flag(node),
        Shape::Command => {
            if matches!(node.value, YamlValue::List(_)) {
                texts(node)
            } else {
                text(node)
            }
        }
        Shape::Texts => texts(node),
        Shape::Pairs => pairs(node, problems),
        Shape::Hosts => hosts(node),
        Shape::Section(rules) => match node.as_map_mut() {
            Some(map) => {
                section(map, rules, problems);
                Ok(())
            }
            None => Err("a mapping"),
        },
        Shape::Shorthand(main, rules) => {
            if let Some(text) = node.as_text() {
                let main = (main, YamlNode::text(node.at, text));
                node.value = YamlNode::map(node.at, [main]).value;
            }
            match node.as_map_mut() {
                Some(map) if !rules.is_empty() => {
                    section(map, rules, problems);
                    Ok(())
                }
                Some(_) => Ok(()),
                None => Err("a string or a mapping"),
            }
        }
        Shape::Named(rules) => named(node, rules, problems).ok_or("a mapping"),
        Shape::Members(rules, default) => {
            list_to_members(node, default);
            named(node, rules, problems).ok_or("a mapping or a list of names")
        }
        Shape::Items(rule) => items(key, node, rule, problems).ok_or("a list"),
    };
    if let Err(expected) = result {
        problems.error(node.at, format!("`{key}` must be {expected}, but is {found}"));
    }
}

fn text(node: &mut YamlNode) -> Result<(), &'static str> {
    node.value = YamlValue::Text(node.as_text().ok_or("a string")?.to_owned());
    Ok(())
}

fn number(node: &mut YamlNode) -> Result<(), &'static str> {
    if let YamlValue::Text(text) = &node.value {
        let text = text.trim();
        let digits = text.strip_prefix("0o").unwrap_or(text);
        if digits.parse::<f64>().is_ok_and(f64::is_finite) {
            node.value = YamlValue::Number(text.to_owned());
        }
    }
    if matches!(node.value, YamlValue::Number(_)) { Ok(()) } else { Err("a number") }
}

fn numbers(node: &mut YamlNode) -> Result<(), &'static str> {
    match &mut node.value {
        YamlValue::Map(map) => map.values_mut().try_for_each(numbers),
        _ => number(node).map_err(|_| "a number or a mapping with numbers"),
    }
}

fn flag(node: &mut YamlNode) -> Result<(), &'static str> {
    let flag = match node.as_text().map(str::to_lowercase).as_deref() {
        Some("true" | "yes" | "on" | "y") => true,
        Some("false" | "no" | "off" | "n") => false,
        _ => return Err("`true` or `false`"),
    };
    node.value = YamlValue::Flag(flag);
    Ok(())
}

fn texts(node: &mut YamlNode) -> Result<(), &'static str> {
    const EXPECTED: &str = "a string or a list of strings";
    if let YamlValue::List(items) = &mut node.value {
        return items.iter_mut().try_for_each(text).map_err(|_| EXPECTED);
    }
    text(node).map_err(|_| EXPECTED)?;
    // Converts an empty string to an empty list, because it can come from a variable without a value, such as
    // `dns: ${DNS:-}`.
    let items =
        if node.as_text() == Some("") { vec![] } else { vec![YamlNode::new(node.at, node.value.clone())] };
    node.value = YamlValue::List(items);
    Ok(())
}

fn pairs(node: &mut YamlNode, problems: &mut Problems) -> Result<(), &'static str> {
    const EXPECTED: &str = "a mapping of strings or a list of `KEY=VALUE`";
    match &mut node.value {
        YamlValue::Map(map) => {
            for (key, node) in map.iter_mut().filter(|(_, node)| !node.is_null()) {
                value(key, node, Shape::Text, problems);
            }
            Ok(())
        }
        YamlValue::List(items) => {
            let mut map = YamlMap::new();
            for item in items {
                let pair = item.as_text().ok_or(EXPECTED)?;
                let (key, value) = match pair.split_once('=') {
                    Some((key, value)) => (key, YamlValue::Text(value.to_owned())),
                    None => (pair, YamlValue::Null),
                };
                map.insert(key.to_owned(), YamlNode::new(item.at, value));
            }
            node.value = YamlValue::Map(map);
            Ok(())
        }
        _ => Err(EXPECTED),
    }
}

/// Converts host entries into a list of `HOST:ADDRESS`, because a host can have several addresses. Docker's stacks do not
/// support the form `HOST=ADDRESS`.
fn hosts(node: &mut YamlNode) -> Result<(), &'static str> {
    const EXPECTED: &str = "a mapping from hosts to addresses or a list of `HOST:ADDRESS`";
    let mut entries = Vec::new();
    match &node.value {
        YamlValue::Map(map) => {
            for (host, addresses) in map {
                let addresses = match &addresses.value {
                    YamlValue::List(addresses) => addresses.iter().collect(),
                    _ => vec![addresses],
                };
                for address in addresses {
                    let text = format!("{host}:{}", address.as_text().ok_or(EXPECTED)?);
                    entries.push(YamlNode::text(address.at, text));
                }
            }
        }
        YamlValue::List(items) => {
            for item in items {
                let (host, address) =
                    item.as_text().and_then(|text| text.split_once(['=', ':'])).ok_or(EXPECTED)?;
                entries.push(YamlNode::text(item.at, format!("{host}:{address}")));
            }
        }
        _ => return Err(EXPECTED),
    }
    node.value = YamlValue::List(entries);
    Ok(())
}

/// Normalizes the values of a mapping such as `services`, whose keys are names. Returns `None` if `node` is not a
/// mapping.
fn named(node: &mut YamlNode, rules: &'static [KeyRule], problems: &mut Problems) -> Option<()> {
    for (name, member) in node.as_map_mut()? {
        if !member.is_null() {
            value(name, member, Shape::Section(rules), problems);
        }
    }
    Some(())
}

fn list_to_members(node: &mut YamlNode, default: Option<(&str, &str)>) {
    let YamlValue::List(items) = &node.value else { return };
    let mut map = YamlMap::new();
    for item in items {
        let Some(name) = item.as_text() else { return };
        let member = match default {
            Some((key, value)) => YamlNode::map(item.at, [(key, YamlNode::text(item.at, value))]),
            None => YamlNode::new(item.at, YamlValue::Null),
        };
        map.insert(name.to_owned(), member);
    }
    node.value = YamlValue::Map(map);
}

/// Expands the short forms of a list. Returns `None` if the value is neither a list nor a short form.
fn items(key: &str, node: &mut YamlNode, rule: &keys::ItemRule, problems: &mut Problems) -> Option<()> {
    let items = match &mut node.value {
        YamlValue::List(items) => std::mem::take(items),
        _ => vec![YamlNode::text(node.at, node.as_text()?)],
    };
    let mut expanded = Vec::with_capacity(items.len());
    for mut item in items.into_iter().flat_map(short_form::published_range) {
        match item.as_text().map(|text| (rule.expand)(item.at, text, problems)) {
            Some(Ok(items)) => expanded.extend(items),
            Some(Err(error)) => problems.error(item.at, format!("{error:#}")),
            None => {
                value(key, &mut item, Shape::Section(rule.keys), problems);
                expanded.push(item);
            }
        }
        if expanded.len() > ITEMS_MAX {
            problems.error(node.at, format!("`{key}` has more than {ITEMS_MAX} entries"));
            break;
        }
    }
    node.value = YamlValue::List(expanded);
    Some(())
}
