//! Converts `depends_on` to the service label that delays the first start of a service.

use std::collections::BTreeSet;

use model::policy::dependency::{AFTER_LABEL, DependencyCondition, RESTART_SUFFIX};

use super::value::StackValue;
use super::{StackContext, service_key};

/// Returns the label with the services that `service` waits for, such as `db:healthy,migrate:completed`. It also
/// contains the dependencies in `deploy.labels`. The names need no stack prefix, because the manager first looks for
/// them in the same stack.
pub fn label(stack: &StackContext<'_>, service: StackValue<'_>) -> Option<(String, String)> {
    let services = stack.file.section("services");
    let own = service.section("deploy").pairs("labels").remove(AFTER_LABEL);
    let mut entries = Vec::from_iter(own);
    for (key, dependency) in service.section("depends_on").members() {
        // Skips services that do not exist. The loader accepts them only if the dependency is optional.
        if services.get(key).is_some()
            && let Some(condition) = condition(dependency)
        {
            let restart = if dependency.flag("restart") == Some(true) { RESTART_SUFFIX } else { "" };
            entries.push(format!("{}:{condition}{restart}", service_key(key)));
        }
    }
    entries.sort();
    (!entries.is_empty()).then(|| (AFTER_LABEL.to_owned(), entries.join(",")))
}

fn condition(dependency: StackValue<'_>) -> Option<DependencyCondition> {
    if dependency.get("condition").is_none() {
        return Some(DependencyCondition::Started);
    }
    dependency.parsed("condition", |condition| match condition {
        "service_started" => Ok(DependencyCondition::Started),
        "service_healthy" => Ok(DependencyCondition::Healthy),
        "service_completed_successfully" => Ok(DependencyCondition::Completed),
        _ => Err("use `service_started`, `service_healthy` or `service_completed_successfully`"),
    })
}

/// Returns the services that must complete before other services start.
pub fn awaited_completions<'a>(services: &[(&'a str, StackValue<'a>)]) -> BTreeSet<&'a str> {
    let dependencies = services.iter().flat_map(|(_, service)| service.section("depends_on").members());
    dependencies
        .filter(|(_, dependency)| dependency.text("condition") == "service_completed_successfully")
        .map(|(key, _)| key)
        .collect()
}
