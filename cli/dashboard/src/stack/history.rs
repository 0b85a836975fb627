//! The revisions of the stack, with the differences between them, and the commands that create new ones.

use askama::Template;
use model::engine_api::stack::StackRevision;
use model::object::node::is_safe_in_shell;

use super::StackPageData;
use crate::component::CommandLine;
use crate::page::PageContext;
use crate::part::{ListItems, Part};
use crate::text;

#[derive(Template)]
#[template(path = "stack/history.html")]
struct History {
    count: String,
    is_empty: bool,
    items: ListItems,
    /// Commands that compare a Compose file with the stack, and deploy it as a new revision. Empty if the name of the
    /// stack is not safe in a shell: the name comes from a label, which can contain any text.
    commands: Vec<CommandLine>,
}

#[derive(Template)]
#[template(path = "stack/revision.html")]
struct Revision<'a> {
    revision: &'a StackRevision,
    summary: String,
    age: String,
    changes: Vec<Change<'a>>,
    /// Command that restores the revision. `None` for the current revision, or if the name of the stack is not safe in
    /// a shell.
    command: Option<CommandLine>,
}

/// A difference between a revision and the previous one.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Change<'a> {
    Created(&'a str),
    Removed(&'a str),
    Changed(String),
}

pub fn part(data: &StackPageData, context: &PageContext) -> Part {
    let is_name = is_safe_in_shell(&data.name);
    let items = data.revisions.iter().map(|revision| {
        let line = format!("swarm stack rollback --to {} {}", revision.number, data.name);
        let item = Revision {
            revision,
            summary: if revision.failure.is_some() { "failed: " } else { "" }.to_owned() + &summary(revision),
            age: text::age(&revision.created_at, context.now),
            changes: revision.changes.iter().map(|text| change(text)).collect(),
            command: (is_name && !revision.current).then(|| CommandLine::new("Go back", line)),
        };
        Part::new(format!("revision-{}", revision.number), &item)
    });
    let command =
        |label, verb| CommandLine::new(label, format!("swarm stack {verb} -c compose.yaml {}", data.name));
    let template = History {
        count: text::count(data.revisions.len() as u64, "revision"),
        is_empty: data.revisions.is_empty(),
        items: ListItems,
        commands: if is_name {
            [command("Diff", "diff"), command("Deploy", "deploy")].into()
        } else {
            Vec::new()
        },
    };
    Part::list("history", &template, items.collect())
}

/// Describes a revision in one line, such as `service shop_web: Image web:1 → web:2, 1 more`.
fn summary(revision: &StackRevision) -> String {
    let restored = revision.restored.map(|number| format!("revision {number} restored"));
    let first = revision.changes.first().map(|change| brief(change));
    match (restored, first, revision.changes.len()) {
        (Some(restored), ..) => restored,
        _ if revision.release.commit.is_some() => revision.release.to_string(),
        (None, Some(first), 1) => first,
        (None, Some(first), changes) => format!("{first}, {} more", changes - 1),
        (None, None, _) => text::count(revision.services, "service"),
    }
}

/// Shortens a change so that it can be part of a sentence. If the change is long, omits the old and new values:
/// `service shop_web: Args changed`.
pub fn brief(change: &str) -> String {
    const CHARS_MAX: usize = 80;
    match change.split_once(": ") {
        Some((object, member)) if change.chars().count() > CHARS_MAX => {
            format!("{object}: {} changed", member.split(' ').next().unwrap_or_default())
        }
        _ => change.replace(" -> ", " → "),
    }
}

fn change(text: &str) -> Change<'_> {
    // A changed value can also end with `created` or `removed`, for example in `service web: Env A=1 -> A=created`.
    // Only texts about changed values contain `: `.
    let object = |suffix: &str| text.strip_suffix(suffix).filter(|object| !object.contains(": "));
    match (object(" created"), object(" removed")) {
        (Some(object), _) => Change::Created(object),
        (_, Some(object)) => Change::Removed(object),
        (None, None) => Change::Changed(text.replace(" -> ", " → ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_the_first_change() {
        let image = "service shop_web: Image web:1 -> web:2";
        let command = format!("service shop_web: Args sh -c a; b -> sh -c {}", "a".repeat(80));
        #[rustfmt::skip]
        let cases: [(Option<u64>, &[&str], &str); 5] = [
            (None,    &[],                             "3 services"),
            (None,    &[image],                        "service shop_web: Image web:1 → web:2"),
            (None,    &[image, "network shop_a removed"], "service shop_web: Image web:1 → web:2, 1 more"),
            (None,    &[&command],                     "service shop_web: Args changed"),
            (Some(4), &[image],                        "revision 4 restored"),
        ];
        for (restored, changes, expected) in cases {
            let changes = changes.iter().map(|change| (*change).to_owned()).collect();
            let revision = StackRevision { services: 3, restored, changes, ..StackRevision::default() };
            assert_eq!(summary(&revision), expected);
        }
    }

    #[test]
    fn created_and_removed_objects_are_marked() {
        #[rustfmt::skip]
        let cases = [
            ("service shop_api created",               Change::Created("service shop_api")),
            ("network shop_a removed",                 Change::Removed("network shop_a")),
            ("service shop_web: Env A=1 -> A=created", Change::Changed("service shop_web: Env A=1 → A=created".into())),
            ("service shop_web: Labels x removed",     Change::Changed("service shop_web: Labels x removed".into())),
            ("service shop_web: Args a; b -> a; c",    Change::Changed("service shop_web: Args a; b → a; c".into())),
        ];
        for (text, expected) in cases {
            assert_eq!(change(text), expected);
        }
    }
}
