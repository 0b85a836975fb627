//! Targets for notifications, with what each of them has been sent.
//!
//! Not here: which messages a target gets, and their texts (`control::notifications`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::sensitive::Sensitive;
use super::words::words;
use super::{NotificationTargetId, ObjectMeta};
use crate::time::Timestamp;

/// A URL that receives messages. Its progress is stored, so that a new leader neither loses nor repeats a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationTarget {
    pub id: NotificationTargetId,
    pub meta: ObjectMeta,
    pub name: String,
    pub url: Sensitive,
    pub format: NotificationFormat,
    /// Key for the signatures of the format `Json`, in Base64. Empty for other formats.
    pub signing_key: Sensitive,
    /// `true` if the target also gets completed deployments, and rollouts that wait for a user.
    pub with_deployments: bool,
    /// Problems that were reported to this target, but not yet reported as resolved. The key is their kind and object.
    pub open_problems: BTreeMap<String, OpenProblem>,
    /// Keys and times of the newest deployments and rollouts that were reported to this target.
    pub announced: BTreeMap<String, Timestamp>,
    /// Messages that the target has not accepted yet, oldest first.
    pub queue: Vec<Notification>,
    /// Why the last delivery to this target has failed. `None` after a successful delivery.
    pub failure: Option<DeliveryFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationFormat {
    /// JSON with a signature according to the specification "Standard Webhooks".
    Json,
    Slack,
    Ntfy,
    /// The target gets no messages, but an empty request at regular intervals.
    Heartbeat,
}

/// The parts of a problem that the message about its end contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenProblem {
    pub kind: String,
    pub object_kind: String,
    pub object_name: String,
    pub summary: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    pub since: Timestamp,
    pub reason: String,
}

/// One message, which can combine many changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// ID of the notification, which stays the same if its delivery is repeated.
    pub id: String,
    pub at: Timestamp,
    pub title: String,
    /// The most important items first.
    pub items: Vec<NotificationItem>,
    /// Number of further items, for which the message has no room.
    pub omitted: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationItem {
    pub event: NotificationEvent,
    /// Type of the problem, such as `node-down`, or of the other event, such as `deployed`.
    pub kind: String,
    pub object_kind: String,
    pub object_name: String,
    pub summary: String,
    pub effect: String,
    pub command: String,
}

/// What an item reports, the most important variant first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NotificationEvent {
    Error,
    Warning,
    Resolved,
    Info,
}

impl NotificationTarget {
    /// Creates a target without a signing key, to which nothing has been sent.
    pub fn new(id: NotificationTargetId, name: String, url: Sensitive, format: NotificationFormat) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            name,
            url,
            format,
            signing_key: Sensitive::new(String::new()),
            with_deployments: false,
            open_problems: BTreeMap::new(),
            announced: BTreeMap::new(),
            queue: Vec::new(),
            failure: None,
        }
    }

    pub fn gets_messages(&self) -> bool {
        self.format != NotificationFormat::Heartbeat
    }
}

words!(
    NotificationFormat,
    "type of target",
    "json, slack, ntfy or heartbeat",
    Json = "json",
    Slack = "slack",
    Ntfy = "ntfy",
    Heartbeat = "heartbeat"
);
words!(
    NotificationEvent,
    "event",
    "error, warning, resolved or info",
    Error = "error",
    Warning = "warning",
    Resolved = "resolved",
    Info = "info"
);
