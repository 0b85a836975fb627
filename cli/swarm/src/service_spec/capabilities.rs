//! Linux capabilities that the containers of a service have in addition to, or without, the default ones.

use std::collections::BTreeSet;

use model::engine_api::container::ContainerSpec;

use crate::parse::service_value::capability;

/// Updates the lists of added and dropped capabilities of a container.
///
/// Adding a dropped capability restores its default, so the capability is then in neither list. The same applies to
/// dropping an added capability. If `added` and `dropped` contain the same capability, its entry in `dropped` is
/// ignored. `ALL` replaces all other entries of its list. `RESET` in `added` first clears the container's list of added
/// capabilities. `RESET` in `dropped` does the same for the dropped ones.
pub fn update_capabilities(container: &mut ContainerSpec, added: &[String], dropped: &[String]) {
    if added.is_empty() && dropped.is_empty() {
        return;
    }
    let normalized =
        |names: &[String]| -> BTreeSet<String> { names.iter().map(|name| capability(name)).collect() };
    let mut added = normalized(added);
    let mut dropped = normalized(dropped);
    let mut is_added = normalized(&container.capability_add);
    let mut is_dropped = normalized(&container.capability_drop);
    if added.remove("RESET") {
        is_added.clear();
    }
    if dropped.remove("RESET") {
        is_dropped.clear();
    }
    for name in dropped.difference(&added) {
        if !is_added.remove(name) {
            is_dropped.insert(name.clone());
        }
    }
    for name in added {
        if !is_dropped.remove(&name) {
            is_added.insert(name);
        }
    }
    let listed = |names: BTreeSet<String>| {
        if names.contains("ALL") { vec!["ALL".to_owned()] } else { names.into_iter().collect() }
    };
    container.capability_add = listed(is_added);
    container.capability_drop = listed(is_dropped);
}
