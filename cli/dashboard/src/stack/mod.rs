//! Page of a stack: the state of its services, and its revisions.

mod history;
mod services;
#[cfg(test)]
mod tests;

use model::engine_api::overview::ClusterOverview;
use model::engine_api::stack::{RevisionState, StackRevision};
use model::object::AccessRole;
use model::object::node::is_safe_in_shell;
use model::time::Timestamp;

use crate::component::Action;
use crate::heading::Heading;
use crate::name::Name;
use crate::page::{Crumb, Page, PageContext, Row};
use crate::part::Part;
use crate::{action, no_leader, text};

/// Data from the API for the page of a stack.
#[derive(Clone, Debug, Default)]
pub struct StackPageData {
    pub name: String,
    /// Overview of the cluster. Its list of services contains only the services of this stack.
    pub overview: ClusterOverview,
    /// Revisions of the stack, newest first. Empty if Docker's client has deployed the stack.
    pub revisions: Vec<StackRevision>,
}

pub fn page(data: &StackPageData, context: &PageContext) -> Page {
    let mut rows: Vec<Row> = no_leader::row(&data.overview.problems).into_iter().collect();
    rows.push(Row::Full(heading(data, context)));
    rows.extend(action::part(rollback(data, context).into_iter().collect()).map(Row::Full));
    rows.push(Row::Halves(services::part(data), history::part(data, context)));
    let crumb = Crumb { text: data.name.clone(), link: None };
    Page { title: data.name.clone(), crumbs: vec![crumb], rows }
}

fn heading(data: &StackPageData, context: &PageContext) -> Part {
    let (mark, state) = services::summary(data);
    let (running, desired) = data.overview.services.iter().fold((0, 0), |(running, desired), service| {
        (running + service.running_tasks, desired + service.desired_tasks)
    });
    let current = data.revisions.iter().find(|revision| revision.current);
    let revision =
        current.map(|revision| format!("revision {}{}", revision.number, age(revision, context.now)));
    let tasks = format!("{running} of {} running", text::count(desired, "task"));
    let commit = current.and_then(|revision| revision.release.commit.as_ref()).map(ToString::to_string);
    let details = [Some(tasks), revision, commit].into_iter().flatten().collect();
    Heading { hue: None, name: Name::new(&*data.name), mark, state, details }.part()
}

/// Returns the age of a revision as the end of a sentence, such as `, 2 h ago`.
fn age(revision: &StackRevision, now: Timestamp) -> String {
    match text::age(&revision.created_at, now) {
        age if age.is_empty() => age,
        age => format!(", {age} ago"),
    }
}

/// Returns the button that runs `swarm stack rollback`, which restores the previous revision of the stack. Returns
/// `None` if there is no previous revision, if the user's role does not permit a rollback, or if the name of the stack
/// is not safe in a shell.
fn rollback(data: &StackPageData, context: &PageContext) -> Option<Action> {
    const CHANGES_MAX: usize = 3;
    let (current, earlier) = data.revisions.split_first()?;
    let previous = earlier
        .iter()
        .find(|revision| matches!(revision.state, RevisionState::Succeeded | RevisionState::Waiting))?;
    if context.role < AccessRole::Operator || !is_safe_in_shell(&data.name) {
        return None;
    }
    let mut changes: Vec<String> =
        current.changes.iter().take(CHANGES_MAX).map(|change| history::brief(change)).collect();
    if current.changes.len() > CHANGES_MAX {
        changes.push(format!("{} more", current.changes.len() - CHANGES_MAX));
    }
    let changes = changes.join("; ");
    let reverted = if changes.is_empty() { String::new() } else { format!(" Reverts: {changes}.") };
    Some(Action {
        key: 'b',
        title: "Roll back".into(),
        line: format!("swarm stack rollback {}", data.name),
        effect: format!("Restores revision {}{}.{reverted}", previous.number, age(previous, context.now)),
        number: None,
    })
}
