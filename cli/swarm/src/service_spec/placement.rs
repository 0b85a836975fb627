//! Changes on which nodes the tasks of a service run: constraints, preferences and reserved generic resources.

use model::engine_api::task::{GenericResource, Preference, Spread, TaskSpec};

use super::lists::update_strings;
use super::setting_error;

pub fn update_constraints(template: &mut TaskSpec, added: &[String], removed: &[String]) {
    if !added.is_empty() || !removed.is_empty() {
        update_strings(&mut template.placement.get_or_insert_default().constraints, added, removed);
    }
}

/// Updates the labels over which the tasks are spread, for example `node.labels.rack`. The first label takes precedence,
/// so the order is preserved.
pub fn update_preferences(template: &mut TaskSpec, added: &[String], removed: &[String]) {
    if added.is_empty() && removed.is_empty() {
        return;
    }
    let preferences = &mut template.placement.get_or_insert_default().preferences;
    preferences.retain(|preference| match &preference.spread {
        Some(spread) => !removed.contains(&spread.spread_descriptor),
        None => true,
    });
    preferences.extend(
        added.iter().map(|over| Preference { spread: Some(Spread { spread_descriptor: over.clone() }) }),
    );
}

/// Updates the generic resources that each task reserves. `removed` contains kinds, such as `gpu`. As in Docker,
/// removing a missing kind is an error.
pub fn update_generic_resources(
    template: &mut TaskSpec,
    added: &[GenericResource],
    removed: &[String],
) -> anyhow::Result<()> {
    if added.is_empty() && removed.is_empty() {
        return Ok(());
    }
    let reservations = template.resources.get_or_insert_default().reservations.get_or_insert_default();
    let resources = &mut reservations.generic_resources;
    for new in added {
        // An added amount (`gpu=2`) replaces the previous amount of the same kind. An added name (`gpu=a`) does not
        // replace other names of this kind.
        let amount = amount_kind(new);
        resources.retain(|known| known != new && (amount.is_none() || amount_kind(known) != amount));
        resources.push(new.clone());
    }
    for kind in removed {
        let count = resources.len();
        resources.retain(|known| amount_kind(known) != Some(kind) && name_kind(known) != Some(kind));
        if resources.len() == count {
            return Err(setting_error(format!("could not find generic-resource `{kind}` to remove it")));
        }
    }
    Ok(())
}

fn amount_kind(resource: &GenericResource) -> Option<&String> {
    resource.discrete_resource_spec.as_ref().map(|resource| &resource.kind)
}

fn name_kind(resource: &GenericResource) -> Option<&String> {
    resource.named_resource_spec.as_ref().map(|resource| &resource.kind)
}
