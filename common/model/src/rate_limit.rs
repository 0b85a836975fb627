//! Limits the rate of requests or failures per caller. This module does not read a clock: callers pass the current
//! time.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use crate::time::Monotonic;

/// Token bucket of one key. It is refilled over time, up to the burst size.
#[derive(Clone, Copy, Debug)]
struct TokenBucket {
    /// Tokens in the bucket at the time `at`.
    left: f64,
    /// Time at which a token was last taken.
    at: Monotonic,
}

/// Rate limiter with one token bucket per key. The number of buckets is limited: full buckets are evicted first, then
/// the bucket that was unused for the longest time.
#[derive(Debug)]
pub struct RateLimiter<K> {
    /// Number of tokens that each bucket regains per second.
    per_second: f64,
    /// Maximum number of tokens in a bucket.
    burst: f64,
    keys_max: usize,
    buckets: BTreeMap<K, TokenBucket>,
}

impl<K: Ord + Clone> RateLimiter<K> {
    pub fn new(per_second: f64, burst: u32, keys_max: usize) -> Self {
        Self { per_second, burst: burst.into(), keys_max, buckets: BTreeMap::new() }
    }

    /// Takes a token from the bucket of `key`. Returns `false` if the bucket is empty.
    pub fn try_acquire(&mut self, key: &K, now: Monotonic) -> bool {
        let left = self.left(key, now);
        if left < 1.0 {
            return false;
        }
        if !self.buckets.contains_key(key) && self.buckets.len() >= self.keys_max {
            self.evict(now);
        }
        self.buckets.insert(key.clone(), TokenBucket { left: left - 1.0, at: now });
        true
    }

    /// Returns `true` if the bucket of `key` has a token. Does not take the token.
    pub fn has_capacity(&self, key: &K, now: Monotonic) -> bool {
        self.left(key, now) >= 1.0
    }

    /// Returns the number of tokens that are left for `key`.
    fn left(&self, key: &K, now: Monotonic) -> f64 {
        self.buckets.get(key).map_or(self.burst, |bucket| self.filled(bucket, now))
    }

    /// Returns the number of tokens in a bucket after it was refilled until `now`.
    fn filled(&self, bucket: &TokenBucket, now: Monotonic) -> f64 {
        (bucket.left + now.since(bucket.at).as_secs_f64() * self.per_second).min(self.burst)
    }

    /// Evicts all buckets that are full again. If no bucket is full, evicts the one that was unused for the longest
    /// time.
    fn evict(&mut self, now: Monotonic) {
        let per_second = self.per_second;
        let burst = self.burst;
        let full_after =
            |bucket: &TokenBucket| Duration::from_secs_f64((burst - bucket.left).max(0.0) / per_second);
        self.buckets.retain(|_, bucket| now.since(bucket.at) < full_after(bucket));
        if self.buckets.len() >= self.keys_max {
            let oldest = self.buckets.iter().min_by_key(|(_, bucket)| bucket.at).map(|(key, _)| key.clone());
            oldest.and_then(|key| self.buckets.remove(&key));
        }
    }
}

/// Rate limit for one action whose cost is a duration. The action runs without a pause until it has used up `burst`.
#[derive(Debug)]
pub struct Pace {
    burst: Duration,
    /// Each action moves this time forward by its cost.
    used_until: Monotonic,
}

impl Pace {
    pub fn new(burst: Duration) -> Self {
        Self { burst, used_until: Monotonic::default() }
    }

    pub fn record(&mut self, cost: Duration, now: Monotonic) {
        // An action that has ignored its pause must not extend later pauses.
        self.used_until = self.used_until.clamp(now, now.plus(self.burst)).plus(cost);
    }

    /// Returns how long the next action must wait.
    pub fn pause(&self, now: Monotonic) -> Duration {
        self.used_until.since(now).saturating_sub(self.burst)
    }
}

/// Returns the address under which limits per client are counted: the IPv4 address, or the /64 network of an IPv6
/// address. One machine can use every address of its /64 network, so counting single addresses would be ineffective.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn burst_is_followed_by_pauses_and_returns_after_a_quiet_time() {
        let mut pace = Pace::new(Duration::from_secs(2));
        for start in [0, 60] {
            let mut now = at(start);
            let times = [(); 5].map(|()| {
                now = now.plus(pace.pause(now));
                pace.record(Duration::from_secs(1), now);
                now.0.as_secs() - start
            });
            assert_eq!(times, [0, 0, 0, 1, 2]);
        }
    }

    #[test]
    fn burst_is_followed_by_sustained_rate() {
        let mut pace = RateLimiter::new(2.0, 5, 10);
        let taken = |pace: &mut RateLimiter<u8>, key, seconds| {
            (0..100).filter(|_| pace.try_acquire(&key, at(seconds))).count()
        };
        assert_eq!(taken(&mut pace, 1, 0), 5);
        assert!(!pace.has_capacity(&1, at(0)) && pace.has_capacity(&2, at(0)));
        assert_eq!(taken(&mut pace, 1, 1), 2);
        assert_eq!(taken(&mut pace, 2, 1), 5, "keys have separate buckets");
        assert_eq!(taken(&mut pace, 1, 1_000), 5, "a bucket never exceeds the burst size");
    }

    #[test]
    fn the_addresses_of_one_ipv6_network_count_as_one_client() {
        #[rustfmt::skip]
        let cases = [ // address, counted as
            ("192.0.2.1",           "192.0.2.1"),
            ("::ffff:192.0.2.1",    "192.0.2.1"),
            ("2001:db8:1:2:3::4",   "2001:db8:1:2::"),
            ("2001:db8:1:2:ffff::", "2001:db8:1:2::"),
        ];
        for (address, expected) in cases {
            let address: IpAddr = address.parse().expect("a valid address");
            assert_eq!(client_network(address).to_string(), expected, "{address}");
        }
    }

    #[test]
    fn number_of_buckets_is_limited() {
        let mut pace = RateLimiter::new(1.0, 3, 4);
        for key in 0..100u32 {
            assert!(pace.try_acquire(&key, at(0)));
            assert!(pace.buckets.len() <= 4);
        }
        pace.try_acquire(&100, at(1_000));
        assert_eq!(pace.buckets.len(), 1, "full buckets are evicted");
    }
}
