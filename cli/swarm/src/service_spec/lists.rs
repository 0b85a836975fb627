//! Adds entries to the lists and maps of a spec, and removes entries.
//!
//! An added entry replaces the entry with the same key, for example the same name or target. Removing a missing entry
//! is not an error.

use std::collections::BTreeMap;

use crate::parse::environment;

/// Updates a map, such as the labels of a service. `removed` contains keys. Everything after a `=` is ignored, so that
/// both `a` and `a=1` remove the entry `a`.
pub fn update_map(map: &mut BTreeMap<String, String>, added: &[(String, String)], removed: &[String]) {
    for key in removed {
        map.remove(key.split_once('=').map_or(key.as_str(), |(key, _)| key));
    }
    map.extend(added.iter().cloned());
}

/// Updates a list in which each entry has a unique key, such as the target of a mount. `removed` contains keys. An
/// added entry replaces the entry with the same key.
pub fn update_keyed<T: Clone>(list: &mut Vec<T>, key: impl Fn(&T) -> &str, added: &[T], removed: &[String]) {
    list.retain(|entry| !removed.iter().any(|removed| removed == key(entry)));
    for new in added {
        list.retain(|entry| key(entry) != key(new));
        list.push(new.clone());
    }
}

/// Updates a list of unique strings. A new list keeps the order of the added strings. A list that already had entries
/// is sorted, because a different order of the same strings would replace the tasks.
pub fn update_strings(list: &mut Vec<String>, added: &[String], removed: &[String]) {
    if added.is_empty() && removed.is_empty() {
        return;
    }
    let is_edit = !list.is_empty();
    for new in added {
        if !list.contains(new) {
            list.push(new.clone());
        }
    }
    list.retain(|entry| !removed.contains(entry));
    if is_edit {
        list.sort();
    }
}

/// Updates environment variables of the form `NAME=VALUE` or `NAME`. `removed` contains names. A variable that gets a new
/// value keeps its position.
pub fn update_variables(variables: &mut Vec<String>, added: &[String], removed: &[String]) {
    variables.retain(|variable| !removed.iter().any(|name| name == environment::name(variable)));
    for added in environment::merge(added.iter().cloned()) {
        let same = |variable: &&mut String| environment::name(variable) == environment::name(&added);
        match variables.iter_mut().find(same) {
            Some(variable) => *variable = added,
            None => variables.push(added),
        }
    }
}

/// Updates lines of the hosts file, which have the form `ADDRESS NAME…`. `removed` contains entries of the form `NAME`,
/// for all addresses, or `NAME:ADDRESS`. A line without names is removed.
pub fn update_hosts(lines: &mut Vec<String>, added: &[String], removed: &[String]) {
    if added.is_empty() && removed.is_empty() {
        return;
    }
    let removed: Vec<(&str, &str)> =
        removed.iter().map(|entry| entry.split_once(':').unwrap_or((entry.as_str(), ""))).collect();
    let old = std::mem::take(lines);
    let kept = old.iter().filter_map(|line| {
        let mut words = line.split_whitespace();
        let address = words.next()?;
        let is_removed = |name: &str| {
            removed
                .iter()
                .any(|(removed_name, of)| *removed_name == name && (of.is_empty() || *of == address))
        };
        let names: Vec<&str> = words.filter(|name| !is_removed(name)).collect();
        (!names.is_empty()).then(|| format!("{address} {}", names.join(" ")))
    });
    for line in kept.chain(added.iter().cloned()) {
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
}
