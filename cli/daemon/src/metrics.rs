//! Metrics page of this daemon for Prometheus.
//!
//! Most values are counted in the modules where the events occur. This module adds the state of the node and of gossip,
//! and puts all metrics in order.
//!
//! - `process`: values of the process from the kernel. `serve`: the metrics page on its own port.

pub mod process;
pub mod serve;

use std::time::Duration;

use agent::runtime::docker::write_image_metrics;
use api::LocalState;
use model::engine_api::system::LocalNodeState;
use model::member_state::MemberState;
use model::metrics::{MetricsPage, escape_label_value};
use transport::Transport;

use super::running::RunningNode;
use super::{build, crash, log};

/// Returns the metrics page. `running` is the node if it is in a cluster, and `None` otherwise.
pub async fn page(state: &LocalState, running: Option<&RunningNode>) -> String {
    let mut page = MetricsPage::default();
    write_daemon(&mut page, state);
    process::write(&mut page);
    api::metrics::write(&mut page);
    if let Some(running) = running {
        write_node(&mut page, running);
        write_gossip(&mut page, running);
        running.agent.metrics(&mut page);
        write_image_metrics(&mut page);
        if let Some(manager) = running.manager() {
            manager.metrics(&mut page);
        }
        running.mesh.metrics(&mut page).await;
    }
    page.into_text()
}

fn write_daemon(page: &mut MetricsPage, state: &LocalState) {
    page.family("swarm_build_info", "gauge", "Version and build of the daemon");
    let labels =
        format!("version=\"{}\",build=\"{}\"", env!("CARGO_PKG_VERSION"), escape_label_value(build::id()));
    page.sample("swarm_build_info", &labels, 1);
    let state = state.to_api().to_string();
    let all = LocalNodeState::ALL.map(|state| state.to_string());
    page.count_by_label("swarm_node_state", "Current state of this node", "state", all, [state]);
    page.family("swarm_log_problems_total", "counter", "Number of log lines about problems, by level");
    for (level, count) in log::problems() {
        page.sample("swarm_log_problems_total", &format!("level=\"{level}\""), count);
    }
    page.counter("swarm_panics_total", "Number of panics in this daemon", crash::panics());
}

fn write_node(page: &mut MetricsPage, running: &RunningNode) {
    let identity = running.identity();
    page.family("swarm_node_info", "gauge", "ID, host name and role of this node");
    let hostname = running.about.borrow().description.hostname.clone();
    let labels = format!(
        "node_id=\"{}\",hostname=\"{}\",role=\"{}\"",
        running.node,
        escape_label_value(&hostname),
        identity.role
    );
    page.sample("swarm_node_info", &labels, 1);
    let in_session = running.session.borrow().leader.is_some();
    page.gauge(
        "swarm_node_in_session",
        "1 while this node has a session with the leader",
        u8::from(in_session),
    );
    page.gauge(
        "swarm_node_certificate_expiry_timestamp_seconds",
        "Expiry of this node's certificate, which is normally renewed long before",
        identity.not_after.0 / 1_000_000_000,
    );
}

fn write_gossip(page: &mut MetricsPage, running: &RunningNode) {
    let members = running.gossip.members();
    let all = MemberState::ALL.map(|state| state.to_string());
    let states = members.iter().map(|member| member.state.to_string());
    let help = "Number of other nodes, by gossip state";
    page.count_by_label("swarm_gossip_members", help, "state", all, states);
    let counters = running.gossip.counters();
    let help = "Number of times that this node suspected another node of having failed";
    page.counter("swarm_gossip_suspicions_total", help, counters.suspicions);
    page.counter("swarm_gossip_received_total", "Number of received gossip datagrams", counters.received);
    page.counter("swarm_gossip_malformed_total", "Number of malformed gossip datagrams", counters.malformed);
    page.counter(
        "swarm_gossip_stalls_total",
        "Number of times that gossip ran late on this node",
        counters.stalls,
    );
    let times = members.iter().filter_map(|member| running.transport.round_trip(member.id.node));
    let (median, longest) = median_and_max(times.collect());
    let help = "Median round-trip time to connected nodes";
    page.gauge("swarm_peer_round_trip_median_seconds", help, median.as_secs_f64());
    page.gauge(
        "swarm_peer_round_trip_max_seconds",
        "Maximum round-trip time to connected nodes",
        longest.as_secs_f64(),
    );
}

/// Returns the median and the maximum of `times`, or zero if `times` is empty.
fn median_and_max(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort_unstable();
    let at = |index: usize| times.get(index).copied().unwrap_or_default();
    (at(times.len() / 2), at(times.len().saturating_sub(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_and_max_of_round_trip_times() {
        let seconds = |all: &[u64]| all.iter().copied().map(Duration::from_secs).collect::<Vec<_>>();
        for (times, expected) in
            [(&[][..], [0, 0]), (&[7], [7, 7]), (&[9, 1, 2], [2, 9]), (&[3, 2, 1, 9], [3, 9])]
        {
            let (median, longest) = median_and_max(seconds(times));
            assert_eq!(vec![median, longest], seconds(&expected), "{times:?}");
        }
    }
}
