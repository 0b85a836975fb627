//! Problems of managers and nodes. Each step injects faults into the same cluster and removes the earlier ones, so the
//! test also checks that a problem ends.

use std::collections::BTreeSet;

use harness::cluster::{SOON, TestCluster, options};
use harness::faketime::wall_clock;
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;

use super::doctor;

/// Waits until `swarm doctor` on a node reports exactly these problems: the name of the object, and the type.
async fn expect(cluster: &TestCluster, index: usize, expected: &[(&str, &str)]) {
    let expected: BTreeSet<(String, String)> =
        expected.iter().map(|(name, kind)| ((*name).into(), (*kind).into())).collect();
    let what = format!("the doctor reports {expected:?}");
    let found = cluster.wait_until(&what, SOON, async || {
        let found = doctor(cluster, index).await;
        let is_exact = found.keys().eq(&expected);
        if is_exact { Ok(found) } else { Err(format!("{found:#?}")) }
    });
    for (key, problem) in found.await.unwrap() {
        let since = Timestamp::from_rfc3339(problem["Since"].as_str().unwrap()).unwrap();
        let age = SystemClock.now().since(since);
        assert!(since <= SystemClock.now() && age < 2 * SOON, "{key:?} began at {since:?}");
    }
}

#[tokio::test]
async fn doctor_reports_exactly_the_injected_faults_of_nodes() {
    let clock = wall_clock();
    let mut options: Vec<_> = options(3, 2)
        .into_iter()
        .map(|options| {
            let argument = format!("--node-name={}", options.name);
            options.with_argument(&argument)
        })
        .collect();
    options[3] = options[3].clone().on_a_disk_of(24 << 20);
    options[4] = clock.apply_to(options[4].clone());
    let mut cluster = TestCluster::with_slow_failure_detection(3, options).await.unwrap();
    expect(&cluster, 0, &[]).await;

    // A node measures its disk when it starts, and then at an interval. The restart only saves time.
    clock.set(-600).unwrap();
    cluster.nodes[3].disk().unwrap().fill(1 << 20).unwrap();
    cluster.nodes[3].restart().await.unwrap();
    expect(&cluster, 0, &[("w1", "disk-nearly-full"), ("w2", "clock-skew")]).await;

    cluster.nodes[3].disk().unwrap().free().unwrap();
    cluster.nodes[3].restart().await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let (failed, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let failed_name = cluster.nodes[failed].name().to_owned();
    cluster.nodes[failed].kill();
    cluster.nodes[4].kill();
    let down = [(&*failed_name, "node-down"), ("w2", "node-down")];
    expect(&cluster, last, &[down[0], down[1], ("managers", "quorum-at-risk")]).await;

    // The last manager still reports the failed nodes, and also the former leader, which no leader can mark as down.
    cluster.nodes[leader].kill();
    let leader = (cluster.nodes[leader].name(), "node-down");
    expect(&cluster, last, &[leader, down[0], down[1], ("managers", "quorum-lost")]).await;
}
