//! Lets concurrent requests share a slow lookup, such as that of an image in the Docker Engine.
//!
//! This is not a cache: a request only uses a lookup that began after the request arrived. It therefore sees everything that
//! its client has done before, such as building the image again.

use std::sync::atomic::{AtomicU64, Ordering};

use system::keyed_locks::KeyedLocks;

pub(crate) struct SharedLookups<T> {
    /// Number of requests that have arrived.
    arrivals: AtomicU64,
    /// The last result for each key, and the value of `arrivals` when its lookup began.
    results: KeyedLocks<String, Option<(u64, T)>>,
}

impl<T: Clone> SharedLookups<T> {
    pub fn new() -> Self {
        Self { arrivals: AtomicU64::new(0), results: KeyedLocks::default() }
    }

    /// Returns the result of `lookup`, or of another lookup for the same key. Waits for at most one earlier lookup,
    /// unless its caller gives up.
    pub async fn get(&self, key: &str, lookup: impl Future<Output = T>) -> T {
        let arrival = self.arrivals.fetch_add(1, Ordering::SeqCst);
        let mut last = self.results.get(key.into()).lock_owned().await;
        match &*last {
            Some((arrived_before, result)) if arrival < *arrived_before => result.clone(),
            _ => {
                let arrived_before = self.arrivals.load(Ordering::SeqCst);
                last.insert((arrived_before, lookup.await)).1.clone()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_only_shares_a_lookup_that_began_after_its_arrival() {
        let (lookups, start) = (SharedLookups::new(), Instant::now());
        #[rustfmt::skip]
        let cases = [ // arrival, key, start of the lookup that the request gets; a lookup takes 10 ms
            (0,  "web", 0),
            (1,  "web", 10),
            (2,  "db",  2),
            (9,  "web", 10),
            (11, "web", 20),
            (50, "web", 50),
        ];
        let request = async |(arrival, key, expected): (u64, &str, u128)| {
            sleep(Duration::from_millis(arrival)).await;
            let lookup = async {
                let began = start.elapsed().as_millis();
                sleep(Duration::from_millis(10)).await;
                began
            };
            assert_eq!(lookups.get(key, lookup).await, expected, "request at {arrival} ms");
        };
        join_all(cases.map(request)).await;
    }
}
