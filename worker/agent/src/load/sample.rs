//! Computes the load of an interval from the counters at its beginning and at its end. Pure.

use std::time::Duration;

use model::wire::load::LoadSample;
use traffic::load::TaskTraffic;

/// Resource usage of a task or of the node at one moment: the processor time and network traffic so far, and the memory
/// in use now. A value is `None` if it could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// Used processor time in microseconds.
    pub cpu_us: Option<u64>,
    /// Memory that is in use now.
    pub memory_bytes: Option<u64>,
    pub network: NetworkUsage,
}

/// How the network traffic of a task is measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NetworkUsage {
    #[default]
    Unknown,
    /// The task has its own network interfaces.
    Own(NetworkBytes),
    /// The task uses the network of its node. Only its traffic through the routing mesh is known.
    SharedWithNode,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkBytes {
    pub received: u64,
    pub sent: u64,
}

/// Returns the load of an interval of the length `passed`. `before` is `None` in the first interval. `traffic` contains
/// the connections and bytes that were counted in the interval, and the number of connections that were open at its
/// end.
pub fn load_sample(
    before: Option<&ResourceUsage>,
    now: &ResourceUsage,
    traffic: &TaskTraffic,
    passed: Duration,
) -> LoadSample {
    let rate = |before: u64, now: u64| per_second(now.checked_sub(before)?, passed);
    let (received_rate, sent_rate) = match (before.map(|before| before.network), now.network) {
        (Some(NetworkUsage::Own(before)), NetworkUsage::Own(now)) => {
            (rate(before.received, now.received), rate(before.sent, now.sent))
        }
        (Some(NetworkUsage::SharedWithNode), NetworkUsage::SharedWithNode) => {
            (per_second(traffic.bytes_to_task, passed), per_second(traffic.bytes_from_task, passed))
        }
        _ => (None, None),
    };
    let cpu = before.and_then(|before| before.cpu_us).zip(now.cpu_us);
    LoadSample {
        // Division by 1,000 converts microseconds of processor time to milliseconds. Milliseconds per second are
        // thousandths of a processor.
        cpu_millis: cpu
            .and_then(|(before, now)| per_second(now.checked_sub(before)?.div_ceil(1_000), passed)),
        memory_kib: now.memory_bytes.map(|bytes| saturate(bytes / 1024)),
        received_rate,
        sent_rate,
        open_connections: saturate(traffic.open),
        new_connections: saturate(traffic.accepted),
        failed_connections: saturate(traffic.refused),
        first_byte_us: traffic.response_us.checked_div(traffic.responses).map(saturate),
    }
}

fn per_second(amount: u64, passed: Duration) -> Option<u32> {
    let ms = u64::try_from(passed.as_millis()).ok()?;
    amount.saturating_mul(1_000).checked_div(ms).map(saturate)
}

fn saturate(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(5);

    fn usage(cpu_us: u64, received: u64) -> ResourceUsage {
        let network = NetworkUsage::Own(NetworkBytes { received, sent: 7 });
        ResourceUsage { cpu_us: Some(cpu_us), memory_bytes: Some(4 << 20), network }
    }

    #[test]
    fn rates_need_two_measurements_and_counters_that_grow() {
        let none = ResourceUsage::default();
        #[rustfmt::skip]
        let cases = [ // before, now, processor, received bytes per second
            (None,                        usage(9_000_000, 100),    None,        None),
            (Some(usage(1_000_000, 100)), usage(8_500_000, 50_100), Some(1_500), Some(10_000)),
            (Some(usage(1_000_000, 100)), usage(1_000_000, 100),    Some(0),     Some(0)),
            (Some(usage(1_000_000, 100)), usage(900_000, 200),      None,        Some(20)),
            (Some(usage(1_000_000, 100)), usage(6_000_000, 99),     Some(1_000), None),
            (Some(none),                  usage(6_000_000, 99),     None,        None),
            (Some(usage(0, 0)),           usage(u64::MAX, u64::MAX), Some(u32::MAX), Some(u32::MAX)),
        ];
        for (before, now, cpu, received) in cases {
            let sample = load_sample(before.as_ref(), &now, &TaskTraffic::default(), PERIOD);
            assert_eq!((sample.cpu_millis, sample.received_rate), (cpu, received), "{before:?} {now:?}");
            assert_eq!(sample.memory_kib, Some(4 << 10));
        }
        let unknown = load_sample(Some(&usage(1, 1)), &none, &TaskTraffic::default(), PERIOD);
        assert_eq!(unknown, LoadSample::default());
        let at_once = load_sample(Some(&usage(1, 1)), &usage(2, 2), &TaskTraffic::default(), Duration::ZERO);
        assert_eq!((at_once.cpu_millis, at_once.received_rate), (None, None));
    }

    #[test]
    fn a_task_in_the_network_of_its_node_has_the_traffic_of_the_mesh() {
        let shared = ResourceUsage { network: NetworkUsage::SharedWithNode, ..ResourceUsage::default() };
        let traffic = TaskTraffic {
            open: 2,
            accepted: 4,
            refused: 1,
            bytes_to_task: 5_000,
            bytes_from_task: 50_000,
            responses: 3,
            response_us: 900,
        };
        let sample = load_sample(Some(&shared), &shared, &traffic, PERIOD);
        let expected = LoadSample {
            received_rate: Some(1_000),
            sent_rate: Some(10_000),
            open_connections: 2,
            new_connections: 4,
            failed_connections: 1,
            first_byte_us: Some(300),
            ..LoadSample::default()
        };
        assert_eq!(sample, expected);
    }
}
