//! Decides which notifications are sent, and what they contain. This folder is pure.
//!
//! - `watch`: when a problem counts as begun or ended. `notices`: deployments, and rollouts that wait for a user.
//! - `queue`: combines the changes into a message for each target. `text`: the formats of messages.
//! - `quorum`: the messages that a manager sends by itself if there is no leader.
//!
//! Not here: HTTP (`effects::webhook`).

pub mod notices;
mod problems;
mod queue;
pub mod quorum;
#[cfg(test)]
mod tests;
pub mod text;
pub(crate) mod topic;
mod watch;

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::notification::{Notification, NotificationEvent, NotificationItem, OpenProblem};
use model::time::Timestamp;

/// Maximum number of items in a message. Further ones are only counted.
const MESSAGE_ITEMS_MAX: usize = 20;

/// Combines items into a message. Returns `None` without items.
fn message(id: String, at: Timestamp, mut items: Vec<NotificationItem>) -> Option<Notification> {
    // A node comes before services, because it is often the cause of their problems.
    items.sort_by_key(|item| (item.event, !matches!(&*item.object_kind, "cluster" | "node")));
    let title = text::title(&items)?;
    let omitted = items.len().saturating_sub(MESSAGE_ITEMS_MAX) as u64;
    items.truncate(MESSAGE_ITEMS_MAX);
    Some(Notification { id, at, title, items, omitted })
}

/// Returns the message of `swarm notify test`.
pub fn sample(id: String, at: Timestamp) -> Notification {
    let item = NotificationItem {
        event: NotificationEvent::Info,
        kind: "test".into(),
        object_kind: "cluster".into(),
        object_name: "notifications".into(),
        summary: "This is a test".into(),
        effect: "The cluster sends a message like this when a problem begins or ends.".into(),
        command: "swarm doctor".into(),
    };
    message(id, at, vec![item]).expect("there is an item")
}

/// The output of health checks and commands is omitted, because it can contain secrets.
fn begun(problem: &Problem) -> NotificationItem {
    NotificationItem {
        event: match problem.severity {
            ProblemSeverity::Error => NotificationEvent::Error,
            ProblemSeverity::Warning => NotificationEvent::Warning,
        },
        kind: problem.kind.clone(),
        object_kind: problem.object.kind.clone(),
        object_name: problem.object.name.clone(),
        summary: problem.summary.clone(),
        effect: problem.effect.clone(),
        command: problem.command.line.clone(),
    }
}

fn ended(problem: OpenProblem) -> NotificationItem {
    let OpenProblem { kind, object_kind, object_name, summary } = problem;
    let (effect, command) = Default::default();
    NotificationItem {
        event: NotificationEvent::Resolved,
        kind,
        object_kind,
        object_name,
        summary,
        effect,
        command,
    }
}

fn opened(problem: &Problem) -> OpenProblem {
    /// A target stores many open problems, so their texts are short.
    const CHARS_MAX: usize = 160;
    OpenProblem {
        kind: problem.kind.clone(),
        object_kind: problem.object.kind.clone(),
        object_name: text::shortened(&problem.object.name, CHARS_MAX),
        summary: text::shortened(&problem.summary, CHARS_MAX),
    }
}
