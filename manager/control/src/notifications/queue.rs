//! Adds messages to the queue of a target: the difference between what it was sent and what is true now.
//!
//! The message and the record of its items are one write, so each item is in exactly one message.

use model::object::notification::{NotificationItem, NotificationTarget, OpenProblem};
use model::time::{Monotonic, Timestamp};
use store::Tables;

use super::notices::{NOTICES_MAX, Notice};
use super::watch::ProblemWatch;
use super::{begun, ended, message, opened};

/// Maximum number of messages that wait for a target. Further changes wait, and are then combined into one message.
const QUEUE_MAX: usize = 20;
/// Maximum number of open problems of a target. Further problems wait until others have ended.
const OPEN_PROBLEMS_MAX: usize = 1_000;

/// What the leader has observed.
pub struct NotificationView<'a> {
    pub tables: &'a Tables,
    /// `None` while the list of problems has not settled.
    pub problems: Option<&'a ProblemWatch>,
    pub notices: &'a [Notice],
    pub now: Monotonic,
    pub wall: Timestamp,
}

/// Adds a message with the ID `id` to the queue, if there is anything new for this target.
pub fn enqueue(target: &mut NotificationTarget, view: &NotificationView<'_>, id: String) {
    if !target.gets_messages() || target.queue.len() >= QUEUE_MAX {
        return;
    }
    let mut items = view.problems.map(|watch| record_problems(target, watch, view)).unwrap_or_default();
    if target.with_deployments {
        items.extend(record_notices(target, view.notices));
    }
    target.queue.extend(message(id, view.wall, items));
}

fn record_problems(
    target: &mut NotificationTarget,
    watch: &ProblemWatch,
    view: &NotificationView<'_>,
) -> Vec<NotificationItem> {
    let has_ended =
        |key: &str, problem: &OpenProblem| watch.has_ended(key) && !is_hidden(view.tables, key, problem);
    let (over, open) = std::mem::take(&mut target.open_problems)
        .into_iter()
        .partition(|(key, problem)| has_ended(key, problem));
    target.open_problems = open;
    let mut items: Vec<NotificationItem> = over.into_values().map(ended).collect();
    // A target does not get the problem about its own failed deliveries.
    let own_id = target.id.to_string();
    for (key, problem) in watch
        .begun(view.now)
        .filter(|(_, problem)| problem.object.id != own_id && !problem.known && !problem.quiet)
    {
        if !target.open_problems.contains_key(key) && target.open_problems.len() < OPEN_PROBLEMS_MAX {
            target.open_problems.insert(key.clone(), opened(problem));
            items.push(begun(problem));
        }
    }
    items
}

/// Returns `true` for a problem of a node that is not ready. Such a node reports no problems, so its full disk, for example,
/// would otherwise count as resolved.
fn is_hidden(tables: &Tables, key: &str, problem: &OpenProblem) -> bool {
    let id =
        key.split_once('/').and_then(|(_, id)| id.parse().ok()).filter(|_| problem.object_kind == "node");
    id.is_some_and(|id| tables.nodes.get(id).is_some() && !tables.is_ready(id))
}

fn record_notices(target: &mut NotificationTarget, notices: &[Notice]) -> Vec<NotificationItem> {
    let mut items = Vec::new();
    for notice in notices.iter().rev().filter(|notice| notice.at >= target.meta.created_at) {
        if target.announced.insert(notice.key.clone(), notice.at).is_none() {
            items.push(notice.item.clone());
        }
    }
    // A notice can leave `notices` and return later. Its key stays for a while, so that it is not sent twice.
    while target.announced.len() > 2 * NOTICES_MAX {
        let candidates =
            target.announced.iter().filter(|(key, _)| notices.iter().all(|notice| notice.key != **key));
        let Some(oldest) = candidates.min_by_key(|(_, at)| **at).map(|(key, _)| key.clone()) else { break };
        target.announced.remove(&oldest);
    }
    items
}
