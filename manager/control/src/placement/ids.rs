//! Hash function for maps with IDs as keys.

use std::hash::{BuildHasherDefault, Hasher};

pub type ById = BuildHasherDefault<IdHasher>;

/// Hashes an ID with a few multiplications. Managers generate IDs at random, so an attacker cannot choose IDs that
/// collide. The iteration order of a map with this hash function must never affect a decision.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdHasher(u64);

/// Multiplier of the hash function. It is odd and has evenly distributed bits, derived from the golden ratio.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, value: u64) {
        let product = u128::from(self.0 ^ value) * u128::from(SPREAD);
        self.0 = (product >> 64) as u64 ^ product as u64;
    }

    fn write_u128(&mut self, value: u128) {
        self.write_u64((value >> 64) as u64);
        self.write_u64(value as u64);
    }
}
