//! Load of the whole machine, and the traffic of network interfaces.

use std::fs;
use std::path::{Path, PathBuf};

use super::processes::TICK_US;
use super::sample::{NetworkBytes, NetworkUsage, ResourceUsage};

/// Returns the processor time, the memory and the network traffic of this machine.
pub fn usage() -> ResourceUsage {
    let read = |file: &str| fs::read_to_string(file).ok();
    let is_physical = |name: &str| Path::new("/sys/class/net").join(name).join("device").exists();
    let network = read("/proc/self/net/dev").and_then(|text| {
        // Count only physical interfaces. Bridges and tunnels forward the same traffic, which would be counted again. A
        // container has no physical interfaces, so all of its interfaces are counted.
        interface_bytes(&text, is_physical).or_else(|| interface_bytes(&text, |_| true))
    });
    ResourceUsage {
        cpu_us: read("/proc/stat").and_then(|text| busy_us(&text)),
        memory_bytes: read("/proc/meminfo").and_then(|text| used_memory(&text)),
        network: network.map_or(NetworkUsage::Unknown, NetworkUsage::Own),
    }
}

/// Returns an identifier of the network namespace that a process uses. It is the same for all processes in this
/// namespace. `process` is a process ID, or `self`.
pub fn network_namespace(process: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{process}/ns/net")).ok()
}

/// Returns the traffic of all network interfaces that a process can use.
pub fn task_interfaces(pid: i32) -> Option<NetworkBytes> {
    let text = fs::read_to_string(format!("/proc/{pid}/net/dev")).ok()?;
    // A task without a network has only the loopback interface, and therefore no traffic.
    Some(interface_bytes(&text, |_| true).unwrap_or_default())
}

/// Returns the time in microseconds in which processors were busy, from the text of `/proc/stat`.
fn busy_us(text: &str) -> Option<u64> {
    let line = text.lines().next()?.strip_prefix("cpu ")?;
    let ticks: Vec<u64> = line.split_ascii_whitespace().map_while(|number| number.parse().ok()).collect();
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = ticks[..] else { return None };
    let busy = [user, nice, system, irq, softirq].into_iter().fold(0, u64::saturating_add);
    Some(busy.saturating_mul(TICK_US))
}

/// Returns the memory that is not available for new programs, in bytes, from the text of `/proc/meminfo`.
fn used_memory(text: &str) -> Option<u64> {
    let field = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()
    };
    field("MemTotal:")?.checked_sub(field("MemAvailable:")?)?.checked_mul(1024)
}

/// Sums the traffic of the interfaces for which `counts` returns `true`, except the loopback interface. Returns `None`
/// if there are none. `text` is the content of `/proc/net/dev`.
fn interface_bytes(text: &str, counts: impl Fn(&str) -> bool) -> Option<NetworkBytes> {
    let interfaces = text.lines().filter_map(|line| {
        let (name, numbers) = line.split_once(':')?;
        let numbers: Vec<u64> =
            numbers.split_ascii_whitespace().map_while(|text| text.parse().ok()).collect();
        let bytes = NetworkBytes { received: *numbers.first()?, sent: *numbers.get(8)? };
        Some((name.trim(), bytes))
    });
    let counted = interfaces.filter(|(name, _)| *name != "lo" && counts(name)).map(|(_, bytes)| bytes);
    counted.reduce(|sum, more| NetworkBytes {
        received: sum.received.saturating_add(more.received),
        sent: sum.sent.saturating_add(more.sent),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_kernel_are_parsed() {
        let stat = "cpu  1000 10 500 90000 700 5 15 3 0 0\ncpu0 500 5 250 45000 350 2 7 1 0 0\nintr 1\n";
        assert_eq!(busy_us(stat), Some(1_530 * TICK_US));
        let memory =
            "MemTotal:       24654292 kB\nMemFree:        20000000 kB\nMemAvailable:   22654292 kB\n";
        assert_eq!(used_memory(memory), Some(2_000_000 * 1024));
        for odd in ["", "cpu", "cpu  1 2 3", "MemTotal: 5 kB\n", "MemTotal: 5 kB\nMemAvailable: 6 kB\n"] {
            assert_eq!((busy_us(odd), used_memory(odd)), (None, None), "{odd}");
        }
    }

    #[test]
    fn traffic_is_the_sum_of_the_selected_interfaces() {
        let text = "\
Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:    3193      29    0    0    0     0          0         0     3193      29    0    0    0     0       0          0
  eth0: 215435410    7904    0    0    0     0          0         0   513209    5534    0    0    0     0       0          0
docker0:1000       0    0    0    0     0          0         0     2000       0    0    2    0     0       0          0
";
        let bytes = |received, sent| Some(NetworkBytes { received, sent });
        assert_eq!(interface_bytes(text, |name| name == "eth0"), bytes(215_435_410, 513_209));
        assert_eq!(interface_bytes(text, |_| true), bytes(215_436_410, 515_209));
        assert_eq!(interface_bytes(text, |_| false), None);
        assert_eq!(interface_bytes("eth0: 1 2 3\nrubbish", |_| true), None);
    }
}
