//! Describes the failing tasks to which nodes send less traffic. Pure.
//!
//! Not here: the rule, which each node applies alone (`traffic::failing`).

use std::collections::{BTreeMap, BTreeSet};

use model::object::{NodeId, ServiceId};

use super::view::LoadView;

/// Further exclusions of a service are omitted.
const SENTENCES_MAX: usize = 20;

pub fn describe(view: &LoadView<'_>, service: ServiceId) -> Vec<String> {
    let Some(service) = view.tables.services.get(service) else { return Vec::new() };
    let mut reporters: BTreeMap<_, BTreeSet<NodeId>> = BTreeMap::new();
    for (node, exclusion) in view.windows.exclusions(view.now) {
        let task = view.tables.tasks.get(exclusion.task);
        if let Some(task) = task.filter(|task| task.service == service.id && task.should_run()) {
            reporters.entry((task.slot, exclusion)).or_default().insert(node);
        }
    }
    let sentences = reporters.iter().take(SENTENCES_MAX).map(|((slot, exclusion), nodes)| {
        let nodes = if nodes.len() == 1 { "1 node".into() } else { format!("{} nodes", nodes.len()) };
        format!("{}.{slot} receives less traffic from {nodes}: {exclusion}.", service.name())
    });
    sentences.collect()
}
