//! Writes a loaded file as YAML that Docker, Docker Compose and Swarm can read.

use super::yaml_node::{YamlMap, YamlNode, YamlValue};

/// Returns the file as YAML. `escape` writes `$` as `$$`, so that loading the output does not replace variables again.
pub fn to_yaml(file: &YamlMap, escape: bool) -> String {
    let mut text = String::new();
    let file = &with_short_dependencies(file);
    // Like Docker Compose, writes the name first.
    let is_name = |key: &&String| *key == "name";
    for key in file.keys().filter(is_name).chain(file.keys().filter(|key| !is_name(key))) {
        entry(&mut text, key, &file[key], 0, escape);
    }
    text
}

/// Returns the file with `depends_on` as a list of names, unless a dependency has other settings than the default.
/// Docker's stacks do not support mappings there.
fn with_short_dependencies(file: &YamlMap) -> YamlMap {
    let mut file = file.clone();
    let services = file.get_mut("services").and_then(YamlNode::as_map_mut);
    for service in services.into_iter().flat_map(|services| services.values_mut()) {
        let dependencies = service.as_map_mut().and_then(|service| service.get_mut("depends_on"));
        let Some(node) = dependencies else { continue };
        let Some(members) = node.as_map().filter(|members| members.values().all(is_default)) else {
            continue;
        };
        let names = members.iter().map(|(name, member)| YamlNode::text(member.at, name));
        node.value = YamlValue::List(names.collect());
    }
    file
}

fn is_default(dependency: &YamlNode) -> bool {
    let only_condition = dependency.as_map().is_some_and(|map| map.len() == 1);
    only_condition && dependency.text_of("condition") == Some("service_started")
}

fn entry(text: &mut String, key: &str, node: &YamlNode, indent: usize, escape: bool) {
    text.push_str(&format!("{:indent$}{}:", "", scalar(key, false)));
    value(text, node, indent, escape);
}

/// Writes a value after its key or after the `-` of a list.
fn value(text: &mut String, node: &YamlNode, indent: usize, escape: bool) {
    match &node.value {
        YamlValue::Null => text.push('\n'),
        YamlValue::Flag(_) | YamlValue::Number(_) => {
            text.push_str(&format!(" {}\n", node.as_text().unwrap_or_default()));
        }
        YamlValue::Text(value) => text.push_str(&format!(" {}\n", scalar(value, escape))),
        YamlValue::List(items) if items.is_empty() => text.push_str(" []\n"),
        YamlValue::Map(map) if map.is_empty() => text.push_str(" {}\n"),
        YamlValue::List(items) => {
            text.push('\n');
            for item in items {
                text.push_str(&format!("{:indent$}  -", ""));
                match &item.value {
                    // The first key is written on the line of the `-`, without indentation.
                    YamlValue::Map(map) if !map.is_empty() => {
                        let start = text.len();
                        map.iter().for_each(|(key, node)| entry(text, key, node, indent + 4, escape));
                        text.replace_range(start..start + indent + 3, "");
                    }
                    _ => value(text, item, indent + 2, escape),
                }
            }
        }
        YamlValue::Map(map) => {
            text.push('\n');
            map.iter().for_each(|(key, node)| entry(text, key, node, indent + 2, escape));
        }
    }
}

/// Returns a string in quotes, unless all YAML parsers read it as a string without quotes.
fn scalar(text: &str, escape: bool) -> String {
    let text = if escape { text.replace('$', "$$") } else { text.to_owned() };
    let is_word = |c: char| c.is_ascii_alphanumeric() || "-_./$@=,+".contains(c);
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || "/_$".contains(first))
        && text.split([' ', ':']).all(|word| !word.is_empty() && word.chars().all(is_word));
    // Older parsers read these words as booleans or null.
    let is_reserved =
        ["true", "false", "yes", "no", "on", "off", "y", "n", "null"].contains(&text.to_lowercase().as_str());
    if is_plain && !is_reserved { text } else { quoted(&text) }
}

/// Returns a string in quotes. Uses JSON, because each JSON string is also a valid YAML string.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
