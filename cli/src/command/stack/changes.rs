//! Displays what a request changes in a stack.

use std::io;

use model::engine_api::stack::{StackChange, StackResult};

use crate::output::{note, print, print_text};

/// Prints each change as a line with the words of Docker's client, such as `Creating service shop_web`.
pub fn print_changes(stack: &str, result: &StackResult) -> io::Result<()> {
    print_warnings(result);
    match result.changes.is_empty() {
        true => print(&format!("Stack {stack} is up to date\n")),
        false => print_text(&result.changes.iter().map(completed_change).collect::<String>()),
    }
}

/// Prints the changes of a dry run. If there are no changes, standard output stays empty, so that scripts can detect
/// this.
pub fn print_plan(stack: &str, result: &StackResult) -> io::Result<()> {
    print_warnings(result);
    if result.changes.is_empty() {
        note(&format!("Stack {stack} is up to date"));
    }
    print_text(&result.changes.iter().map(planned_change).collect::<String>())
}

pub fn print_warnings(result: &StackResult) {
    result.notes.iter().for_each(|text| note(text));
    for warning in &result.warnings {
        note(&format!("warning: {warning}"));
    }
    if !result.leftover_services.is_empty() {
        let services = result.leftover_services.join(", ");
        note(&format!(
            "warning: not in the Compose file, but still running: {services}. Remove them with --prune"
        ));
    }
}

fn completed_change(change: &StackChange) -> String {
    let verb = match change.action.as_str() {
        "create" => "Creating",
        "remove" => "Removing",
        _ => "Updating",
    };
    format!("{verb} {} {}\n", change.kind, change.name)
}

fn planned_change(change: &StackChange) -> String {
    let tasks = if change.replaces_tasks { " (replaces its tasks)" } else { "" };
    let mut text = format!("{} {} {}{tasks}\n", change.action, change.kind, change.name);
    for field in &change.fields {
        text.push_str(&format!("    {field}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_listed_with_their_effect() {
        let change = |action: &str, fields: &[&str]| StackChange {
            kind: "service".into(),
            name: "shop_web".into(),
            action: action.into(),
            fields: fields.iter().map(|field| (*field).to_owned()).collect(),
            replaces_tasks: !fields.is_empty(),
            ..StackChange::default()
        };
        #[rustfmt::skip]
        let cases = [
            (change("create", &[]), "Creating service shop_web\n", "create service shop_web\n"),
            (change("remove", &[]), "Removing service shop_web\n", "remove service shop_web\n"),
            (change("update", &["Image nginx:1 -> nginx:2", "Replicas 1 -> 2"]), "Updating service shop_web\n",
             "update service shop_web (replaces its tasks)\n    Image nginx:1 -> nginx:2\n    Replicas 1 -> 2\n"),
        ];
        for (change, completed, planned) in cases {
            assert_eq!(
                (completed_change(&change).as_str(), planned_change(&change).as_str()),
                (completed, planned)
            );
        }
    }
}
