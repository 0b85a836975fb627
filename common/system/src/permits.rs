//! Permits for concurrent operations, limited in total and per key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// A pool of permits. Each permit belongs to a key, for example the address of a client.
pub struct PermitPool<K: Ord> {
    /// Number of permits in use: in total, and for each key.
    taken: Mutex<(usize, BTreeMap<K, usize>)>,
    max: usize,
    per_key_max: usize,
}

/// A permit for one operation. Dropping it returns the permit to its pool.
pub struct PoolPermit<K: Ord + Clone> {
    pool: Arc<PermitPool<K>>,
    key: K,
    count: usize,
}

impl<K: Ord + Clone> PermitPool<K> {
    /// Creates a pool with `max` permits, of which each key can use at most `per_key_max`.
    pub fn new(max: usize, per_key_max: usize) -> Arc<Self> {
        Arc::new(Self { taken: Mutex::default(), max, per_key_max })
    }

    /// Returns the number of permits in use.
    pub fn in_use(&self) -> usize {
        self.taken.lock().expect("no holder panics").0
    }

    /// Returns a permit for `key`, or `None` if the key or the pool has no permit left.
    pub fn try_acquire(self: &Arc<Self>, key: &K) -> Option<PoolPermit<K>> {
        self.try_acquire_many(key, 1)
    }

    /// Like `try_acquire`, for `count` permits that are returned together. `count` must not be zero.
    pub fn try_acquire_many(self: &Arc<Self>, key: &K, count: usize) -> Option<PoolPermit<K>> {
        let mut taken = self.taken.lock().expect("no holder panics");
        let (all, by_key) = &mut *taken;
        let here = by_key.get(key).copied().unwrap_or(0);
        if *all + count > self.max || here + count > self.per_key_max {
            return None;
        }
        *all += count;
        by_key.insert(key.clone(), here + count);
        Some(PoolPermit { pool: self.clone(), key: key.clone(), count })
    }
}

impl<K: Ord + Clone> Drop for PoolPermit<K> {
    fn drop(&mut self) {
        let mut taken = self.pool.taken.lock().expect("no holder panics");
        taken.0 -= self.count;
        match taken.1.get_mut(&self.key) {
            Some(here) if *here > self.count => *here -= self.count,
            _ => drop(taken.1.remove(&self.key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_limited_in_total_and_per_key() {
        let pool = PermitPool::new(3, 2);
        let first = pool.try_acquire(&1).expect("a free permit");
        let _second = pool.try_acquire(&1).expect("a free permit");
        assert!(pool.try_acquire(&1).is_none());
        let _third = pool.try_acquire(&2).expect("a free permit");
        assert!(pool.try_acquire(&3).is_none());
        drop(first);
        assert_eq!(pool.in_use(), 2);
        assert!(pool.try_acquire(&3).is_some());
        assert!(pool.try_acquire(&1).is_some());
        assert_eq!(pool.in_use(), 2);
        assert_eq!(pool.taken.lock().unwrap().1.len(), 2);
    }
}
