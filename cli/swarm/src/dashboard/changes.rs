//! Follows the event stream of the daemon: keeps the latest events, and notifies all open pages about changes.

use std::time::Duration;

use dashboard::events::EventHistory;
use model::engine_api::event::Event;
use model::limits::EVENT_BYTES_MAX;
use system::shutdown::BackgroundTasks;
use tokio::sync::watch;

use crate::client::{ApiClient, ClientError};
use crate::parse::moment;

/// Pause before a new attempt after the event stream has ended.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The latest events. Each change notifies the open pages.
#[derive(Clone)]
pub struct ClusterChanges(watch::Receiver<EventHistory>);

impl ClusterChanges {
    /// Starts a background task that follows the event stream of the daemon.
    pub fn watch(client: ApiClient, tasks: &BackgroundTasks) -> Self {
        let (events, receiver) = watch::channel(EventHistory::default());
        tasks.spawn_until_stopped(async move {
            loop {
                // Ignores errors. If the daemon cannot be reached, the requests of the pages also fail, and the pages
                // report this.
                let _ = follow(&client, &events).await;
                events.send_modify(|_| {});
                tokio::time::sleep(RECONNECT_PAUSE).await;
            }
        });
        Self(receiver)
    }

    /// Waits until the cluster may have changed since the last call: new events have arrived, or the event stream was
    /// interrupted.
    pub async fn wait(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await; // the program is ending
        }
    }

    /// Returns the latest events. The history is locked until the caller drops the result, so new events have to wait.
    pub fn events(&self) -> watch::Ref<'_, EventHistory> {
        self.0.borrow()
    }
}

/// Adds events to the history until the stream ends. The first stream starts with all past events that the daemon still
/// has.
async fn follow(client: &ApiClient, events: &watch::Sender<EventHistory>) -> Result<(), ClientError> {
    let since = moment::seconds(events.borrow().last_time());
    let mut stream = client.stream(&format!("/swarm/x/events?since={since}")).await?;
    events.send_modify(|_| {});
    let mut received: Vec<u8> = Vec::new();
    while let Some(chunk) = stream.chunk().await? {
        received.extend_from_slice(&chunk);
        let Some(end) = received.iter().rposition(|byte| *byte == b'\n') else {
            if received.len() > EVENT_BYTES_MAX {
                return Ok(()); // too long to be an event
            }
            continue;
        };
        let lines: Vec<u8> = received.drain(..=end).collect();
        let parsed = lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        let new: Vec<Event> = parsed.collect();
        events.send_modify(|history| new.iter().for_each(|event| history.add(event)));
    }
    Ok(())
}
