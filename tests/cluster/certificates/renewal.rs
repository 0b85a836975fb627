//! Renewal of certificates that are valid for one hour, while a test moves the clocks of all nodes.

use harness::cluster::{SOON, TestCluster, options};
use harness::faketime::{WallClock, wall_clock};
use harness::node::NodeOptions;
use model::engine_api::swarm::InitRequest;

use crate::wall_clock::{HOUR, MINUTE, RENEWED, count_log_lines, identity_of, load, wait_for_writes};

/// Starts a cluster whose certificates are valid for one hour. All nodes use the same clock.
async fn cluster_with_short_certificates(clock: &WallClock, managers: usize, workers: usize) -> TestCluster {
    let nodes =
        options(managers, workers).into_iter().map(|node: NodeOptions| clock.apply_to(node)).collect();
    let mut cluster = TestCluster::of_new_daemons(nodes).await.unwrap();
    let (listen_addr, advertise_addr) = cluster.nodes[0].listen_and_advertise();
    let mut request = InitRequest { listen_addr, advertise_addr, ..InitRequest::default() };
    request.spec.liveness = "wan".into(); // so that no node is marked down on a busy machine
    request.spec.ca_config.node_cert_expiry = HOUR * 1_000_000_000;
    cluster.init_with(0, &request).await.unwrap();
    for index in 1..managers + workers {
        cluster.join(index, if index < managers { "manager" } else { "worker" }).await.unwrap();
    }
    cluster.all_ready(SOON).await.unwrap();
    cluster
}

#[tokio::test]
async fn certificates_are_renewed_in_time_without_interruptions() {
    let clock = wall_clock();
    let mut cluster = cluster_with_short_certificates(&clock, 3, 1).await;
    let load = load(&cluster, 3, 22);
    let term = cluster.client(0).raft().await.unwrap().term;
    // On a busy machine, the first node can wait so long for its election that it renews its certificate right after it.
    let renewed_at_start = count_log_lines(&cluster, &[RENEWED]);
    // After each jump, all certificates are due for renewal but have not expired. After the second jump, the
    // certificates from the start of the cluster have expired.
    for minutes in [51, 102] {
        let before: Vec<_> = (0..4).map(|index| identity_of(&cluster, index).not_after).collect();
        clock.set(minutes * MINUTE).unwrap();
        for (index, before) in before.into_iter().enumerate() {
            let what = format!("{} has a new certificate", cluster.nodes[index].name());
            let renewed = async || {
                let after = identity_of(&cluster, index).not_after;
                if after > before { Ok(()) } else { Err(format!("valid until {after}")) }
            };
            cluster.wait_until(&what, SOON, renewed).await.unwrap();
        }
        wait_for_writes(&cluster, &load, 50).await;
    }
    // A connection is closed if a certificate expires before the nodes have authenticated each other again. They must
    // reconnect before a node is marked down.
    assert_eq!(
        count_log_lines(&cluster, &["node state decided", "-> down"]),
        0,
        "no node should be marked down"
    );
    assert_eq!(cluster.client(0).raft().await.unwrap().term, term, "the leader should not change");
    assert_eq!(
        count_log_lines(&cluster, &[RENEWED]) - renewed_at_start,
        8,
        "each node should have renewed its certificate twice"
    );
    // All nodes can restart with their new certificates.
    for index in 0..4 {
        cluster.nodes[index].kill();
        cluster.nodes[index].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    let leader = cluster.leader(SOON).await.unwrap();
    let report = load.finish(&cluster.client(leader)).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
}
