//! Computes the routes by domain once for all sessions.

use std::sync::{Arc, Mutex};

use model::object::sensitive::SensitiveBytes;
use model::wire::codec::encode;
use model::wire::http::HttpTable;
use store::ClusterStore;

/// The encoded table, and `true` while it is up to date. Clones share their state.
#[derive(Clone, Default)]
pub struct RouteCache(Arc<Mutex<(Option<Arc<SensitiveBytes>>, bool)>>);

impl RouteCache {
    /// Must be called after each change of the store that affects routes.
    pub fn invalidate(&self) {
        self.0.lock().expect("no holder panics").1 = false;
    }

    /// Returns `None` while there are no routes. An unchanged table keeps its pointer.
    pub fn get(&self, store: &ClusterStore) -> Option<Arc<SensitiveBytes>> {
        let (table, is_current) = &mut *self.0.lock().expect("no holder panics");
        if !std::mem::replace(is_current, true) {
            let next =
                Some(control::domains::table(&store.snapshot())).filter(|next| *next != HttpTable::default());
            let next = next.map(|next| SensitiveBytes::new(encode(&next)));
            if table.as_deref() != next.as_ref() {
                *table = next.map(Arc::new);
            }
        }
        table.clone()
    }
}
