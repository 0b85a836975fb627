//! Computes the routes by domain once for all sessions.
//!
//! Each computation reads all services. While the routes of a large cluster keep changing, one computation therefore
//! covers many changes.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use model::rate_limit::Pace;
use model::time::Monotonic;
use model::wire::http::HttpTable;
use store::ClusterStore;

/// Each domain and each service extends the pause after a computation by about 40 times the time that it takes.
const PAUSE_PER_DOMAIN: Duration = Duration::from_micros(300);
const PAUSE_PER_SERVICE: Duration = Duration::from_micros(10);
/// Pauses only begin when their sum exceeds this time, so single changes and small clusters never wait.
const BURST: Duration = Duration::from_secs(2);

/// Clones share their state.
#[derive(Clone, Default)]
pub struct RouteCache(Arc<Mutex<CachedRoutes>>);

struct CachedRoutes {
    table: Arc<HttpTable>,
    is_current: bool,
    pace: Pace,
}

impl Default for CachedRoutes {
    fn default() -> Self {
        Self { table: Arc::default(), is_current: false, pace: Pace::new(BURST) }
    }
}

impl RouteCache {
    /// Must be called after each change of the store that affects routes.
    pub fn invalidate(&self) {
        self.lock().is_current = false;
    }

    /// Must be called when the leader changes, so that no node gets the table of an earlier term.
    pub fn clear(&self) {
        *self.lock() = CachedRoutes::default();
    }

    /// Returns the table and, if it is outdated, the time after which to call again. An unchanged table keeps its pointer.
    pub fn get(&self, store: &ClusterStore, now: Monotonic) -> (Arc<HttpTable>, Option<Duration>) {
        let cached = &mut *self.lock();
        let pause = cached.pace.pause(now);
        if !cached.is_current && pause.is_zero() {
            cached.is_current = true;
            let tables = store.snapshot();
            let next = control::domains::table(&tables);
            let cost = PAUSE_PER_DOMAIN * next.domains.len() as u32
                + PAUSE_PER_SERVICE * tables.services.len() as u32;
            cached.pace.record(cost, now);
            // A table that is derived from the previous one lets each session find the changes without reading all domains.
            if *cached.table != next {
                let mut derived = HttpTable::clone(&cached.table);
                for part in next.parts_since(Some(&cached.table)) {
                    derived.apply(part);
                }
                cached.table = Arc::new(derived);
            }
        }
        (cached.table.clone(), (!cached.is_current).then_some(pause))
    }

    fn lock(&self) -> MutexGuard<'_, CachedRoutes> {
        self.0.lock().expect("no holder panics")
    }
}

#[cfg(test)]
mod tests {
    use model::object::{Service, ServiceId, ServiceSpec};
    use model::time::Timestamp;
    use store::{ObjectWrite, Proposal, ProposedChange};

    use super::*;

    #[test]
    fn only_frequent_changes_wait_and_a_new_leader_never_does() {
        let store = ClusterStore::new();
        let create = |id: u128| {
            let spec = ServiceSpec { name: format!("s{id}"), ..ServiceSpec::default() };
            ProposedChange::Service(ObjectWrite::create(Service::new(ServiceId(id), spec, Timestamp(0))))
        };
        store
            .apply(1, Proposal { id: 1, at: Timestamp(0), changes: (1..=100).map(create).collect() })
            .unwrap();
        let cache = RouteCache::default();
        let change = |now| {
            cache.invalidate();
            cache.get(&store, now).1
        };
        let now = Monotonic::default();
        let (number, pause) = (0..10_000).find_map(|number| Some((number, change(now)?))).unwrap();
        assert!(number > 1_000, "change {number} has waited");
        assert_eq!(change(now.plus(pause)), None);
        cache.clear();
        assert_eq!(change(now), None);
    }
}
