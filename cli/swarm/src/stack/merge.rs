//! Merges values of several files, and of services with the services that they extend, by the rules of Compose.
//!
//! In general, a later scalar replaces the earlier one, mappings are merged, and lists are concatenated. The shape of a
//! key in `keys` defines the exceptions.

use std::collections::{BTreeMap, BTreeSet};

use super::keys::{self, KeyRule, Shape};
use super::yaml_node::{OnMerge, YamlMap, YamlNode, YamlValue};

/// Merges the section `later` into `earlier`. `rules` determines how the values of each key are merged.
pub fn merge(earlier: &mut YamlMap, later: YamlMap, rules: &[KeyRule]) {
    let shape = |key: &str| keys::rule(rules, key).map_or(Shape::Free, |rule| rule.shape);
    merge_entries(earlier, later, &shape);
}

fn merge_entries(earlier: &mut YamlMap, later: YamlMap, shape: &dyn Fn(&str) -> Shape) {
    for (key, node) in later {
        let merged = match earlier.remove(&key) {
            Some(earlier) if node.on_merge == OnMerge::Combine => {
                // The merged value keeps the tag of the earlier value, because it can be merged again: a service in
                // compose.override.yaml is first merged with the service that it extends, and then with compose.yaml.
                // `!reset` becomes `!override`, because the key now has a value.
                let on_merge = match earlier.on_merge {
                    OnMerge::Combine => OnMerge::Combine,
                    OnMerge::Reset | OnMerge::Replace => OnMerge::Replace,
                };
                let separate = key == "logging" && has_other_driver(&earlier, &node);
                let node = if separate { node } else { combine(earlier, node, shape(&key)) };
                YamlNode { on_merge, ..node }
            }
            _ => node,
        };
        earlier.insert(key, merged);
    }
}

/// Returns `true` if the two files select different logging drivers. The options of one driver are invalid for the
/// other.
fn has_other_driver(earlier: &YamlNode, later: &YamlNode) -> bool {
    let drivers = (earlier.text_of("driver"), later.text_of("driver"));
    matches!(drivers, (Some(earlier), Some(later)) if earlier != later)
}

fn combine(earlier: YamlNode, later: YamlNode, shape: Shape) -> YamlNode {
    if later.is_null() {
        return earlier;
    }
    // A merged mapping keeps the source position (file and line) of the earlier one. Services are later sorted by this
    // position, so they stay in the order of the first file.
    let are_maps = earlier.as_map().is_some() && later.as_map().is_some();
    let (at, key_at) = if are_maps { (earlier.at, earlier.key_at) } else { (later.at, later.key_at) };
    let value = match (earlier.value, later.value) {
        (YamlValue::Map(mut earlier), YamlValue::Map(later)) => {
            match shape {
                Shape::Section(rules) | Shape::Shorthand(_, rules) => merge(&mut earlier, later, rules),
                Shape::Named(rules) | Shape::Members(rules, _) => {
                    merge_entries(&mut earlier, later, &|_| Shape::Section(rules));
                }
                Shape::Pairs => earlier.extend(later),
                Shape::Free
                | Shape::Text
                | Shape::Number
                | Shape::Numbers
                | Shape::Flag
                | Shape::Command
                | Shape::Texts
                | Shape::Hosts
                | Shape::Items(_) => merge_entries(&mut earlier, later, &|_| Shape::Free),
            }
            YamlValue::Map(earlier)
        }
        (YamlValue::List(earlier), YamlValue::List(later)) => YamlValue::List(match shape {
            Shape::Command => later,
            Shape::Items(rule) => merge_items(earlier, later, rule.identity),
            _ => concatenate(earlier, later),
        }),
        (_, later) => later,
    };
    YamlNode { at, key_at, on_merge: OnMerge::Combine, value }
}

/// Merges two lists. An item replaces the earlier item that has the same values for the keys in `identity`. Other items
/// are appended.
fn merge_items(earlier: Vec<YamlNode>, later: Vec<YamlNode>, identity: &[&str]) -> Vec<YamlNode> {
    let mut indexes = BTreeMap::new();
    let mut merged: Vec<YamlNode> = Vec::new();
    for item in earlier.into_iter().chain(later) {
        let identity: Vec<Option<String>> =
            identity.iter().map(|key| item.text_of(key).map(str::to_owned)).collect();
        let index = *indexes.entry(identity).or_insert(merged.len());
        match merged.get_mut(index) {
            Some(same) => *same = item,
            None => merged.push(item),
        }
    }
    merged
}

/// Concatenates two lists. Omits strings of the later list that are also in the earlier one.
fn concatenate(mut earlier: Vec<YamlNode>, later: Vec<YamlNode>) -> Vec<YamlNode> {
    let texts: BTreeSet<String> =
        earlier.iter().filter_map(|item| item.as_text().map(str::to_owned)).collect();
    earlier.extend(later.into_iter().filter(|item| item.as_text().is_none_or(|text| !texts.contains(text))));
    earlier
}

/// Removes values with the tag `!reset` after all files have been merged.
pub fn remove_resets(map: &mut YamlMap) {
    map.retain(|_, node| node.on_merge != OnMerge::Reset);
    for node in map.values_mut() {
        if let Some(map) = node.as_map_mut() {
            remove_resets(map);
        }
    }
}
