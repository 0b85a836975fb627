//! Requests the first task of a service that was scaled to zero, while connections wait for it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use model::object::ServiceId;
use tokio::time::Instant;

use super::TrafficState;
use super::orders::{self, DaemonRequest};

/// Time between two requests for the same service. They are repeated, because the leader may not have received them.
const WAKE_PERIOD: Duration = Duration::from_millis(400);

/// Time of the last request for each service, within `WAKE_PERIOD`.
#[derive(Default)]
pub(crate) struct RecentWakes(Mutex<BTreeMap<ServiceId, Instant>>);

impl RecentWakes {
    fn try_add(&self, service: ServiceId) -> bool {
        let mut recent = self.0.lock().expect("no holder panics");
        recent.retain(|_, at| at.elapsed() < WAKE_PERIOD);
        let is_new = !recent.contains_key(&service);
        recent.entry(service).or_insert_with(Instant::now);
        is_new
    }
}

impl TrafficState {
    /// Requests a task of a service that can be scaled to zero, and returns how long connections wait for it. Returns
    /// `None` for other services.
    pub async fn wake(&self, service: ServiceId) -> Option<Duration> {
        let time = self.table.borrow().service(service)?.service.policy.wake_time?;
        if let Some(relay) = self.daemon.relay().filter(|_| self.wakes.try_add(service)) {
            let _ = orders::ask::<()>(&relay, &DaemonRequest::Wake(service), WAKE_PERIOD).await;
        }
        Some(time)
    }
}
