//! Displays what a request changes in a stack.

use std::io;

use model::engine_api::stack::{StackChange, StackResult};

use crate::output::{note, print, print_text};

/// What the client has found while it prepared a request.
#[derive(Default)]
pub struct Remarks {
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
}

impl Remarks {
    pub fn print_warnings(&self) {
        combined(&self.warnings).iter().for_each(|warning| note(&format!("warning: {warning}")));
    }
}

/// Prints each change as a line with the words of Docker's client, such as `Creating service shop_web`.
pub fn print_changes(stack: &str, result: &StackResult) -> io::Result<()> {
    match result.changes.is_empty() {
        true => print(&format!("Stack {stack} is up to date\n")),
        false => print_text(&result.changes.iter().map(completed_change).collect::<String>()),
    }?;
    print_remarks(result);
    Ok(())
}

/// Prints the changes of a dry run. If there are no changes, standard output stays empty, so that scripts can detect
/// this.
pub fn print_plan(stack: &str, result: &StackResult) -> io::Result<()> {
    if result.changes.is_empty() {
        note(&format!("Stack {stack} is up to date"));
    }
    print_text(&result.changes.iter().map(planned_change).collect::<String>())?;
    print_remarks(result);
    Ok(())
}

fn print_remarks(result: &StackResult) {
    combined(&result.notes).iter().for_each(|text| note(text));
    for warning in combined(&result.warnings) {
        note(&format!("warning: {warning}"));
    }
    if !result.leftover_services.is_empty() {
        let services = result.leftover_services.join(", ");
        note(&format!(
            "warning: not in the Compose file, but still running: {services}. Remove them with --prune"
        ));
    }
}

/// Joins messages that only differ in their subject, such as a service or a position in a file.
fn combined(messages: &[String]) -> Vec<String> {
    let mut groups: Vec<(Vec<&str>, &str)> = Vec::new();
    for message in messages {
        let (subject, text) = message.split_once(": ").unwrap_or(("", message));
        // Group messages by their first line only, because further lines quote the Compose file at each
        // message's position.
        match groups.iter_mut().find(|(_, other)| other.lines().next() == text.lines().next()) {
            Some((subjects, _)) if subjects.contains(&subject) => {}
            Some((subjects, _)) => subjects.push(subject.strip_prefix("service ").unwrap_or(subject)),
            None => groups.push((vec![subject], text)),
        }
    }
    let join = |(subjects, text): (Vec<&str>, &str)| match subjects[..] {
        [""] => text.into(),
        [subject] => format!("{subject}: {text}"),
        _ => format!("{}: {text}", subjects.join(", ").replacen("service ", "services ", 1)),
    };
    groups.into_iter().map(join).collect()
}

/// Shortens the digests of images to 12 digits, as `docker images` does.
pub fn with_short_digests(text: &str) -> String {
    let shorten = |part: &str| match part.split_at_checked(64) {
        Some((digest, rest)) if digest.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            format!("{}{rest}", &digest[..12])
        }
        _ => part.into(),
    };
    Vec::from_iter(text.split("@sha256:").map(shorten)).join("@sha256:")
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
        text.push_str(&format!("    {}\n", with_short_digests(field)));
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

    #[test]
    fn equal_warnings_are_combined() {
        let messages = [
            "service a: slow",
            "c.yaml:1:2: ignored\n1 | x",
            "plain",
            "service b: slow",
            "c.yaml:5:2: ignored\n5 | x",
            "plain",
        ];
        let expected = ["services a, b: slow", "c.yaml:1:2, c.yaml:5:2: ignored\n1 | x", "plain"];
        assert_eq!(combined(&messages.map(String::from)), expected);
    }
}
