//! Metrics of this process from the kernel, with the standard names that other programs use, too.

use std::fs;
use std::sync::OnceLock;

use model::metrics::MetricsPage;
use model::time::{Clock, Timestamp};
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeVal;
use system::clock::SystemClock;

static STARTED: OnceLock<Timestamp> = OnceLock::new();

/// Records the start time of this process. The daemon calls this function first.
pub fn started() {
    STARTED.get_or_init(|| SystemClock.now());
}

/// Adds the metrics of this process to `page`. Omits values that the kernel does not provide.
pub fn write(page: &mut MetricsPage) {
    if let Some(started) = STARTED.get() {
        let seconds = started.0 / 1_000_000_000;
        page.gauge(
            "process_start_time_seconds",
            "Start time of the process since unix epoch in seconds",
            seconds,
        );
    }
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let seconds = |time: TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
        let used = seconds(usage.user_time()) + seconds(usage.system_time());
        page.counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds", used);
    }
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    #[rustfmt::skip]
    let memory = [
        ("process_resident_memory_bytes", "Resident memory size in bytes", "VmRSS:"),
        ("process_virtual_memory_bytes",  "Virtual memory size in bytes",  "VmSize:"),
    ];
    for (name, help, key) in memory {
        if let Some(kibibytes) = number_of(&status, key) {
            page.gauge(name, help, kibibytes * 1024);
        }
    }
    if let Some(threads) = number_of(&status, "Threads:") {
        page.gauge("process_threads", "Number of threads in the process", threads);
    }
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        page.gauge("process_open_fds", "Number of open file descriptors", open.count());
    }
    if let Ok((limit, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
        page.gauge("process_max_fds", "Maximum number of open file descriptors", limit);
    }
}

/// Returns the number in the line of `/proc/self/status` that begins with `key`.
fn number_of(status: &str, key: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_by_their_key() {
        let status = "Name:\tVmRSS: 7\nVmSize:\t  2048 kB\nVmRSS:\t  1024 kB\nThreads:\tmany\n";
        assert_eq!(number_of(status, "VmRSS:"), Some(1024));
        assert_eq!(number_of(status, "Threads:"), None);
        assert_eq!(number_of("", "VmRSS:"), None);
    }
}
