//! Sends notifications about a lost quorum, which no leader can send.
//!
//! The progress is in a file, because admins often restart managers to get the quorum back.

use std::path::PathBuf;
use std::time::Duration;

use api::ClusterControl;
use control::notifications::quorum::{QuorumAlarm, QuorumView};
use effects::webhook;
use futures_util::future::join_all;
use model::error_chain::Report;
use model::object::NotificationTargetId;
use model::object::notification::Notification;
use model::wire::codec;
use store::Tables;
use system::disk;
use tracing::warn;

use super::ManagerHandle;

const CHECK_PERIOD: Duration = Duration::from_secs(5);
const FILE_KIND: &str = "alarm";
const FILE_FORMAT: u32 = 1;

impl ManagerHandle {
    pub(super) async fn report_lost_quorum(self, file: PathBuf) {
        let stored = disk::load(&file, FILE_KIND).ok().flatten();
        let mut alarm: Option<QuorumAlarm> = stored.and_then(|(_, bytes)| codec::decode(&bytes).ok());
        let mut has_targets = self.has_notification_targets.subscribe();
        while has_targets.wait_for(|has_targets| *has_targets).await.is_ok() {
            tokio::time::sleep(CHECK_PERIOD).await;
            // Only a successful read ends the alarm, because a restarted manager can still regard a
            // failed manager as the leader.
            let has_leader = self.leader().is_some() && (alarm.is_none() || self.read().await.is_ok());
            let before = alarm.clone();
            let tables = self.local_tables();
            let due = self.due_messages(&tables, has_leader, &mut alarm);
            let requests = due.iter().map(async |(id, message)| {
                let target = tables.notification_targets.get(*id)?;
                let result = webhook::send(&self, target, Some(message)).await;
                if let Err(error) = &result {
                    warn!(name = target.name, %error, "notification failed");
                }
                let is_repeated = result.is_err_and(|error| error.is_retryable());
                (!is_repeated).then_some(*id)
            });
            for target in join_all(requests).await.into_iter().flatten() {
                alarm.iter_mut().for_each(|alarm| alarm.delivered(target));
            }
            if alarm != before {
                save(file.clone(), alarm.clone()).await;
            }
        }
    }

    /// Raises or ends the alarm, and returns the messages to send.
    fn due_messages(
        &self,
        tables: &Tables,
        has_leader: bool,
        alarm: &mut Option<QuorumAlarm>,
    ) -> Vec<(NotificationTargetId, Notification)> {
        let view = QuorumView {
            tables,
            me: self.forward.me,
            has_leader,
            is_reachable: &|node| self.reachable(node),
            now: self.now(),
        };
        alarm.take_if(|alarm| alarm.is_over(&view));
        if alarm.is_none() && !view.has_leader {
            *alarm = QuorumAlarm::raise(&view, &self.problems());
        }
        let targets = tables.notification_targets.iter();
        targets.filter_map(|target| Some((target.id, alarm.as_ref()?.due(&view, target)?))).collect()
    }
}

async fn save(file: PathBuf, alarm: Option<QuorumAlarm>) {
    let saving = tokio::task::spawn_blocking(move || match alarm {
        Some(alarm) => disk::save(&file, FILE_KIND, FILE_FORMAT, &codec::encode(&alarm)),
        None => disk::remove(&file),
    });
    if let Ok(Err(error)) = saving.await {
        warn!(error = %Report(&error), "cannot store the alarm about the quorum");
    }
}
