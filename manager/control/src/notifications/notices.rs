//! Events that are not problems: completed deployments, and rollouts that wait for a user.
//!
//! Deployments that fail are problems of their services.

use std::cmp::Reverse;

use model::object::notification::{NotificationEvent, NotificationItem};
use model::object::service::UpdateState;
use model::object::stack::DeploymentResult;
use model::object::{Service, StackRevision};
use model::time::Timestamp;
use store::Tables;

use crate::rollouts::waits_for_user;

/// Number of the newest notices that are considered. Older ones are not sent.
pub(super) const NOTICES_MAX: usize = 100;

#[derive(Clone, Debug)]
pub struct Notice {
    /// Identifies the event, so that it is only sent once.
    pub key: String,
    pub at: Timestamp,
    pub item: NotificationItem,
}

/// Returns the newest notices, or none if no target gets them.
pub fn find(tables: &Tables) -> Vec<Notice> {
    if !tables.notification_targets.iter().any(|target| target.with_deployments) {
        return Vec::new();
    }
    let mut revisions: Vec<&StackRevision> =
        tables.stack_revisions.iter().map(|revision| &**revision).collect();
    revisions.sort_by_key(|revision| Reverse(revision.meta.created_at));
    let stacks = revisions.iter().take(NOTICES_MAX).filter_map(|revision| deployed(revision));
    let services = tables.services.iter().filter(|service| !service.removed);
    let services = services.filter_map(|service| waiting(service).or_else(|| updated(service, &revisions)));
    let mut notices: Vec<Notice> = stacks.chain(services).collect();
    notices.sort_by_key(|notice| Reverse(notice.at));
    notices.truncate(NOTICES_MAX);
    notices
}

fn deployed(revision: &StackRevision) -> Option<Notice> {
    if revision.result != DeploymentResult::Succeeded {
        return None;
    }
    let StackRevision { stack, number, author, restored, release, .. } = revision;
    let author = &release.person_with(author);
    let summary = match restored {
        Some(earlier) => format!("Rolled back to revision {earlier}{}", by(author)),
        None => format!("Revision {number} was deployed{}", by(author)),
    };
    let item = NotificationItem {
        effect: release.to_string(),
        ..item("deployed", "stack", stack, summary, format!("swarm stack history {stack}"))
    };
    Some(Notice { key: format!("deployed/{}", revision.id), at: revision.meta.created_at, item })
}

/// Returns a notice about an update that does not belong to the deployment of a stack.
fn updated(service: &Service, revisions: &[&StackRevision]) -> Option<Notice> {
    let update = service.update.as_ref().filter(|update| update.state == UpdateState::Completed)?;
    // The spec that the update has introduced. Later ones, such as those of scaling, have not replaced tasks.
    let version = service.versions().filter(|version| version.at <= update.started_at);
    let version = version.max_by_key(|version| version.at)?;
    let mut deployed = revisions.iter().take(NOTICES_MAX).flat_map(|revision| &revision.deployed);
    if deployed.any(|deployed| (deployed.service, deployed.number) == (service.id, version.number)) {
        return None;
    }
    let name = service.name();
    let at = update.started_at;
    let summary = format!("Updated to version {}{}", version.number, by(&version.author));
    let item = item("updated", "service", name, summary, format!("swarm service history {name}"));
    Some(Notice { key: format!("updated/{}/{}", service.id, at.0), at, item })
}

fn waiting(service: &Service) -> Option<Notice> {
    let name = service.name();
    let status = waits_for_user(service)?;
    let summary = format!("The rollout waits for a user: {}", status.message);
    let item = NotificationItem {
        effect: format!("`swarm rollout abort {name}` withdraws the new version."),
        ..item("rollout-waiting", "service", name, summary, format!("swarm rollout promote {name}"))
    };
    Some(Notice { key: format!("rollout-waiting/{}/{}", service.id, status.since.0), at: status.since, item })
}

fn by(author: &str) -> String {
    if author.is_empty() { String::new() } else { format!(" by {author}") }
}

fn item(kind: &str, object_kind: &str, name: &str, summary: String, command: String) -> NotificationItem {
    NotificationItem {
        event: NotificationEvent::Info,
        kind: kind.into(),
        object_kind: object_kind.into(),
        object_name: name.into(),
        summary,
        effect: String::new(),
        command,
    }
}
