//! Keeps a deployment from silently undoing what commands have changed since an earlier one. Pure.

use model::object::ServiceSpec;
use store::Tables;

use super::draft::StackDraft;
use super::problems::object_label;

impl StackDraft<'_> {
    /// Adds a question for each label that the new spec removes or changes, although a command has set it.
    pub fn ask_about_labels(&mut self, current: &ServiceSpec, next: &ServiceSpec) {
        for (key, value) in labels_of_commands(self.before, self.stack, current) {
            let effect = match next.labels.get(key) {
                None => "removed",
                Some(new) if new != value => "changed",
                Some(_) => continue,
            };
            self.result.questions.push(format!(
                "{}: the label {key}={value} is {effect}, although a command has set it. To keep it, add it to \
                 deploy.labels in the Compose file",
                object_label("service", &current.name)
            ));
        }
    }
}

/// Returns the labels that commands have set: those whose value is in no revision of the stack. A service without any
/// revision was deployed by another client, such as `docker`. The origin of its labels is unknown, so the result is empty.
fn labels_of_commands<'a>(
    tables: &Tables,
    stack: &str,
    spec: &'a ServiceSpec,
) -> Vec<(&'a String, &'a String)> {
    let revisions = tables.revisions_of_stack(stack).into_iter();
    let deployed: Vec<_> = revisions
        .flat_map(|revision| &revision.services)
        .filter(|deployed| deployed.name == spec.name)
        .collect();
    let labels =
        spec.labels.iter().filter(|(key, _)| !deployed.is_empty() && !key.starts_with("com.docker."));
    labels
        .filter(|(key, value)| deployed.iter().all(|deployed| deployed.labels.get(*key) != Some(value)))
        .collect()
}
