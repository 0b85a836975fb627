//! The bodies and headers of messages in each format.

use model::object::ClusterId;
use model::object::notification::{Notification, NotificationEvent, NotificationFormat, NotificationItem};
use serde_json::json;

/// Maximum size of the items in a text. Discord rejects more than 2,000 characters, and ntfy turns more than 4,096 bytes into
/// an attachment.
const TEXT_BYTES_MAX: usize = 1_500;
/// Lengths to which the parts of an item are cut in a text.
const NAME_CHARS_MAX: usize = 80;
const SENTENCE_CHARS_MAX: usize = 300;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct WebhookContent {
    pub headers: Vec<(&'static str, String)>,
    pub body: String,
}

pub fn content(format: NotificationFormat, cluster: ClusterId, message: &Notification) -> WebhookContent {
    let as_json = |body: serde_json::Value| WebhookContent {
        headers: vec![("content-type", "application/json".into())],
        body: body.to_string(),
    };
    match format {
        NotificationFormat::Json => as_json(document(cluster, message)),
        NotificationFormat::Slack => {
            let text = plain_text(cluster, message, escaped_for_chat);
            as_json(json!({ "text": format!("*{}*\n{text}", escaped_for_chat(&message.title)) }))
        }
        NotificationFormat::Ntfy => {
            let (priority, tag) = match message.items.first().map(|item| item.event) {
                Some(NotificationEvent::Error) => ("high", "rotating_light"),
                Some(NotificationEvent::Warning) => ("default", "warning"),
                Some(NotificationEvent::Resolved) => ("default", "white_check_mark"),
                Some(NotificationEvent::Info) | None => ("default", "information_source"),
            };
            let title = message.title.replace(|letter: char| !matches!(letter, ' '..='~'), "?");
            let headers = vec![("title", title), ("priority", priority.into()), ("tags", tag.into())];
            WebhookContent { headers, body: plain_text(cluster, message, str::to_owned) }
        }
        NotificationFormat::Heartbeat => WebhookContent::default(),
    }
}

fn document(cluster: ClusterId, message: &Notification) -> serde_json::Value {
    let items = message.items.iter().map(|item| {
        json!({
            "Event": item.event.to_string(), "Kind": item.kind, "Object": item.object_kind, "Name": item.object_name,
            "Summary": item.summary, "Effect": item.effect, "Command": item.command,
        })
    });
    json!({
        "ID": message.id, "Cluster": cluster, "Time": message.at.to_rfc3339(), "Title": message.title,
        "Items": items.collect::<Vec<_>>(), "Omitted": message.omitted,
    })
}

/// Returns a title such as `Error: node n1, and 50 more`, or `None` without items.
pub(super) fn title(items: &[NotificationItem]) -> Option<String> {
    let (first, others) = items.split_first()?;
    Some(if others.is_empty() {
        heading(first)
    } else {
        format!("{}, and {} more", heading(first), others.len())
    })
}

fn heading(item: &NotificationItem) -> String {
    let event = match item.event {
        NotificationEvent::Error => "Error",
        NotificationEvent::Warning => "Warning",
        NotificationEvent::Resolved => "Resolved",
        NotificationEvent::Info => "Info",
    };
    format!("{event}: {} {}", item.object_kind, shortened(&item.object_name, NAME_CHARS_MAX))
}

fn plain_text(cluster: ClusterId, message: &Notification, escape: fn(&str) -> String) -> String {
    let mut text = String::new();
    let mut omitted = message.omitted + message.items.len() as u64;
    for item in &message.items {
        let paragraph = escape(&paragraph(item, message.items.len() > 1));
        if text.len() + paragraph.len() > TEXT_BYTES_MAX {
            break;
        }
        text.push_str(&paragraph);
        omitted -= 1;
    }
    if omitted > 0 {
        text.push_str(&format!("{omitted} more. `swarm doctor` lists the current problems.\n\n"));
    }
    format!("{text}Cluster {}, message {}", cluster.short(), message.id)
}

fn paragraph(item: &NotificationItem, with_heading: bool) -> String {
    let summary = shortened(&item.summary, SENTENCE_CHARS_MAX);
    let lines = [
        if with_heading { heading(item) } else { String::new() },
        if item.event == NotificationEvent::Resolved { format!("Was: {summary}") } else { summary },
        shortened(&item.effect, 2 * SENTENCE_CHARS_MAX),
        if item.command.is_empty() { String::new() } else { format!("Next: `{}`", item.command) },
    ];
    let lines: Vec<String> = lines.into_iter().filter(|line| !line.is_empty()).collect();
    format!("{}\n\n", lines.join("\n"))
}

/// Nodes and tasks choose parts of the texts. They must neither notify a whole channel nor hide the target of a link.
fn escaped_for_chat(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace("](", "] (");
    // The digest of an image can be part of a command, which users copy.
    text.replace('@', "@ ").replace("@ sha256:", "@sha256:")
}

pub(super) fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into(),
    }
}
