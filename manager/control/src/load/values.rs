//! Values that can be added and averaged: the load of a task, a node or a service. Pure.

use model::engine_api::load::Load;
use model::limits::LOAD_PERIOD;
use model::wire::load::LoadSample;

/// Load at one point in time, or the mean of an interval. `NaN` stands for a value that could not be measured, because
/// an `Option` would need twice the memory.
#[derive(Clone, Copy, Debug)]
pub struct LoadValues {
    cpus: f32,
    memory_bytes: f32,
    received_rate: f32,
    sent_rate: f32,
    open_connections: f32,
    new_rate: f32,
    failed_rate: f32,
    /// The mean time to first byte is `first_byte_ms / response_rate`. `response_rate` is its weight: the new
    /// connections per second, or 0 if no response was measured. `first_byte_ms` is the time in milliseconds multiplied
    /// by this weight. Unlike means, both fields can be added up over several tasks.
    response_rate: f32,
    first_byte_ms: f32,
}

impl LoadValues {
    /// Load without any measurement. Adding it to another load changes nothing.
    pub const NONE: Self = Self {
        cpus: f32::NAN,
        memory_bytes: f32::NAN,
        received_rate: f32::NAN,
        sent_rate: f32::NAN,
        open_connections: 0.0,
        new_rate: 0.0,
        failed_rate: 0.0,
        response_rate: 0.0,
        first_byte_ms: 0.0,
    };

    pub fn of(sample: &LoadSample) -> Self {
        let value = |value: Option<u32>| value.map_or(f32::NAN, |value| value as f32);
        let rate = |count: u32| count as f32 / LOAD_PERIOD.as_secs_f32();
        // The connection of a response can be older than the interval, so that there are no new connections. Such a
        // response counts like one new connection.
        let response_rate = sample.first_byte_us.map_or(0.0, |_| rate(sample.new_connections.max(1)));
        Self {
            cpus: value(sample.cpu_millis) / 1e3,
            memory_bytes: value(sample.memory_kib) * 1024.0,
            received_rate: value(sample.received_rate),
            sent_rate: value(sample.sent_rate),
            open_connections: sample.open_connections as f32,
            new_rate: rate(sample.new_connections),
            failed_rate: rate(sample.failed_connections),
            response_rate,
            first_byte_ms: response_rate * sample.first_byte_us.unwrap_or_default() as f32 / 1e3,
        }
    }

    pub fn plus(&self, other: &Self) -> Self {
        self.merge(other, |one, other| one + other)
    }

    /// Returns the mean of `count` values. `last` is the last value, and `self` is the mean of the values before it.
    pub fn mean_with(&self, last: &Self, count: u32) -> Self {
        self.merge(last, |mean, last| mean + (last - mean) / count as f32)
    }

    /// Combines each pair of values. If one of them is unknown, the result is the other one.
    fn merge(&self, other: &Self, join: impl Fn(f32, f32) -> f32) -> Self {
        let join = |one: f32, other: f32| match (one.is_nan(), other.is_nan()) {
            (true, _) => other,
            (false, true) => one,
            (false, false) => join(one, other),
        };
        Self {
            cpus: join(self.cpus, other.cpus),
            memory_bytes: join(self.memory_bytes, other.memory_bytes),
            received_rate: join(self.received_rate, other.received_rate),
            sent_rate: join(self.sent_rate, other.sent_rate),
            open_connections: join(self.open_connections, other.open_connections),
            new_rate: join(self.new_rate, other.new_rate),
            failed_rate: join(self.failed_rate, other.failed_rate),
            response_rate: join(self.response_rate, other.response_rate),
            first_byte_ms: join(self.first_byte_ms, other.first_byte_ms),
        }
    }

    pub fn to_api(self) -> Load {
        let known = |value: f32| (!value.is_nan()).then_some(value);
        let whole = |value: f32| known(value).map(|value| value.round() as u64);
        Load {
            cpus: known(self.cpus).map(|value| rounded(value, 1e3)),
            memory_bytes: whole(self.memory_bytes),
            received_bytes_per_second: whole(self.received_rate),
            sent_bytes_per_second: whole(self.sent_rate),
            open_connections: self.open_connections.round() as u64,
            new_connections_per_second: rounded(self.new_rate, 1e2),
            failed_connections_per_second: rounded(self.failed_rate, 1e2),
            first_byte_ms: (self.response_rate > 0.0)
                .then(|| rounded(self.first_byte_ms / self.response_rate, 1e3)),
        }
    }
}

/// Rounds to a multiple of `1 / parts`, so that the JSON contains no meaningless digits.
fn rounded(value: f32, parts: f64) -> f64 {
    (f64::from(value) * parts).round() / parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_of_tasks_ignores_unknown_values_and_weights_the_time_to_first_byte() {
        let busy = LoadSample {
            cpu_millis: Some(1_500),
            memory_kib: Some(2_048),
            received_rate: Some(10),
            sent_rate: None,
            open_connections: 3,
            new_connections: 15,
            failed_connections: 1,
            first_byte_us: Some(2_000),
        };
        let other = LoadSample { new_connections: 5, first_byte_us: Some(10_000), ..LoadSample::default() };
        let silent = LoadSample { new_connections: 100, ..LoadSample::default() };
        let sum = [busy, other, silent]
            .iter()
            .fold(LoadValues::NONE, |sum, sample| sum.plus(&LoadValues::of(sample)));
        let expected = Load {
            cpus: Some(1.5),
            memory_bytes: Some(2 << 20),
            received_bytes_per_second: Some(10),
            sent_bytes_per_second: None,
            open_connections: 3,
            new_connections_per_second: 24.0,
            failed_connections_per_second: 0.2,
            first_byte_ms: Some(4.0),
        };
        assert_eq!(sum.to_api(), expected);
        assert_eq!(LoadValues::NONE.to_api(), Load::default());
    }
}
