//! A lock for each key, such as a task. Unused locks take no memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

#[derive(Debug)]
pub struct KeyedLocks<K, T = ()>(Mutex<BTreeMap<K, Weak<tokio::sync::Mutex<T>>>>);

impl<K, T> Default for KeyedLocks<K, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, T: Default> KeyedLocks<K, T> {
    /// Returns the lock of `key`. The lock and its value are deleted when no caller holds the lock or waits for it.
    pub fn get(&self, key: K) -> Arc<tokio::sync::Mutex<T>> {
        let mut locks = self.0.lock().expect("no holder panics");
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(key, Arc::downgrade(&lock));
        lock
    }

    /// Returns the number of keys in the table.
    pub fn count(&self) -> usize {
        self.0.lock().expect("no holder panics").len()
    }
}
