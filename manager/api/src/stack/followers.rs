//! Runs a job again, or restarts a service with `depends_on.restart`, if a deployment replaces one of its dependencies. Pure.
//!
//! Not here: how the new tasks wait for the dependency (`control::services::start::start_order`).

use model::object::ServiceSpec;
use model::policy::dependency::followed_dependencies;

use super::draft::StackDraft;

/// Returns the specs in their order, except that each one comes after the services that it follows.
pub fn in_planning_order(specs: &[ServiceSpec]) -> Vec<&ServiceSpec> {
    let mut remaining = Vec::from_iter(specs);
    let mut ordered = Vec::new();
    while !remaining.is_empty() {
        let is_free = |spec: &&ServiceSpec| {
            followed_names(spec).all(|name| remaining.iter().all(|other| other.name != name))
        };
        // A later check rejects a cycle.
        ordered.push(remaining.remove(remaining.iter().position(is_free).unwrap_or(0)));
    }
    ordered
}

impl StackDraft<'_> {
    /// Returns a service that `spec` follows, and that gets new tasks in this draft.
    pub fn replaced_dependency(&self, spec: &ServiceSpec) -> Option<String> {
        let changes = self.result.changes.iter().filter(|change| change.kind == "service");
        let replaced = changes.filter(|change| change.replaces_tasks || change.action == "create");
        followed_names(spec).find(|name| replaced.clone().any(|change| change.name == *name))
    }
}

fn followed_names(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    followed_dependencies(spec).flat_map(|dependency| dependency.full_names(&spec.labels))
}
