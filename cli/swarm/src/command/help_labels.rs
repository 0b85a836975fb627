//! `swarm help labels`: generates the reference of all labels from their table. Pure.

use model::object::{AccessRole, FeatureLevel};
use model::policy::table::{Label, LabelledObject, SECTIONS};

const INTRODUCTION: &str = "\
# Labels

Labels that start with `swarm.` configure the features that Docker's API has no fields for. They also work with the
`docker` command. Set the labels of a service with `--label`, or in `deploy.labels` of a Compose file.

A label with the suffix `.PORT` only applies to this port. The label of a volume overrides that of its service.
";

pub fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (heading, labels) in SECTIONS {
        page.push_str(&format!("\n## {heading}\n"));
        page.extend(labels.iter().map(entry));
    }
    page
}

fn entry(label: &Label) -> String {
    let Label { name, objects, role, level, values, help, .. } = label;
    let suffix = if label.has_port_suffix() { "[.PORT]" } else { "" };
    let objects: Vec<&str> = objects.iter().copied().map(object_name).collect();
    let mut scope = objects.join(", ");
    if *role > AccessRole::Operator {
        scope.push_str(&format!("; needs the role {role}"));
    }
    if *level > FeatureLevel::FIRST {
        scope.push_str(&format!("; needs feature level {level}"));
    }
    format!("\n`{name}{suffix}` ({scope})\n    Effect: {help}.\n    Values: {values}\n")
}

fn object_name(object: LabelledObject) -> &'static str {
    match object {
        LabelledObject::Service => "service",
        LabelledObject::Volume => "volume",
        LabelledObject::Node => "node",
        LabelledObject::Network => "network",
        LabelledObject::Cluster => "cluster",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_shows_the_suffix_the_objects_and_the_role() {
        let page = markdown();
        assert!(page.contains("`swarm.balance[.PORT]` (service)\n"));
        assert!(page.contains("`swarm.copy` (service, volume)\n"));
        assert!(page.contains("`swarm.access` (node; needs the role admin)\n"));
        assert_eq!(page.matches("Effect:").count(), model::policy::table::all().count());
    }
}
