//! Keeps an open page up to date: sends the changed parts and new log lines to the browser as server-sent events.

use std::time::Duration;

use bytes::Bytes;
use dashboard::page::{Page, PageContext};
use dashboard::part::{self, PartUpdate};
use model::limits::DASHBOARD_REFRESH_PERIOD;
use model::time::Timestamp;
use serde::Serialize;
use tokio::sync::{Notify, mpsc};

use super::pages::{PageAddress, describe};
use super::{Dashboard, logs};

/// Minimum pause between two updates of the dashboard. Changes during the pause are displayed together.
const DASHBOARD_REFRESH_PAUSE: Duration = Duration::from_millis(500);

/// A message to the script of the page.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LiveMessage {
    /// New title and time of the page, and the parts that have changed.
    Update { title: String, time: String, parts: Vec<PartUpdate> },
    /// The data of the page cannot be requested, for example because the daemon does not respond. The page keeps
    /// displaying the last data that it has received.
    Lost { reason: String },
    /// New log lines.
    Log { html: String },
}

impl LiveMessage {
    /// Returns an update with the parts that differ from `shown`, the previous version of the page. Without a previous
    /// version, the update contains the whole page.
    pub fn update(shown: Option<&Page>, page: &Page, context: &PageContext) -> Self {
        let mut parts = match shown {
            Some(shown) => part::updates(shown, page),
            None => vec![part::whole_page(page)],
        };
        parts.iter_mut().for_each(|part| part.html = context.options.add_to_html(&part.html));
        Self::Update { title: page.full_title(context), time: context.now.to_rfc3339(), parts }
    }

    /// Returns the message as a server-sent event.
    pub fn to_event(&self, dashboard: &Dashboard) -> Bytes {
        #[derive(Serialize)]
        struct Event<'a> {
            server: &'a str,
            #[serde(flatten)]
            message: &'a LiveMessage,
        }
        let event = Event { server: &dashboard.server_id, message: self };
        let json = serde_json::to_string(&event).expect("the message has only string keys");
        format!("data: {json}\n\n").into()
    }
}

/// Sends updates of a page to the browser until the future is dropped. `after` is the time of the last log line that
/// the browser has already received.
pub async fn send_updates(
    dashboard: &Dashboard,
    address: &PageAddress,
    after: Option<Timestamp>,
    events: &mpsc::Sender<Bytes>,
) {
    let sent = Notify::new();
    let logs = async {
        if let PageAddress::Service(name, _, period) = address {
            sent.notified().await; // the browser can insert log lines only after it has received the page
            match period {
                None => logs::send_logs(dashboard, name, after, events).await,
                Some(period) if after.is_none() => logs::send_period(dashboard, name, *period, events).await,
                Some(_) => {} // the browser has connected again, and already has the lines
            }
        }
    };
    tokio::join!(send_pages(dashboard, address, &sent, events), logs);
}

/// Sends the content of a page to the browser, and then each change. Notifies `sent` after it has sent the page, so
/// that log lines can follow.
async fn send_pages(
    dashboard: &Dashboard,
    address: &PageAddress,
    sent: &Notify,
    events: &mpsc::Sender<Bytes>,
) {
    let mut changes = dashboard.changes.clone();
    let mut shown: Option<Page> = None;
    loop {
        let result = dashboard.page(address).await;
        let is_complete = result.is_ok();
        let message = match result {
            Ok((page, context)) => {
                let message = LiveMessage::update(shown.as_ref(), &page, &context);
                shown = Some(page);
                message
            }
            Err(error) => LiveMessage::Lost { reason: describe(&error) },
        };
        if events.send(message.to_event(dashboard)).await.is_ok() && is_complete {
            sent.notify_one();
        }
        tokio::time::sleep(DASHBOARD_REFRESH_PAUSE).await;
        let _ = tokio::time::timeout(DASHBOARD_REFRESH_PERIOD, changes.wait()).await;
    }
}
