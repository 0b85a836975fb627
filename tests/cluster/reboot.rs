//! `swarm node reboot` with real daemons. A stand-in replaces the command `reboot`, and the test restarts the daemon.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::run;
use harness::wait::wait_until;
use serde_json::json;

#[tokio::test]
async fn only_manager_reboots_once_and_a_failed_reboot_stops_the_others() {
    let folder = run::folder();
    let program = folder.join("reboot");
    fs::write(&program, "#!/bin/sh\necho $PPID >> \"$0.calls\"\ntest ! -e \"$0.fails\"\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let nodes = options(1, 1).into_iter().map(|node| {
        node.with_argument("--lab")
            .with_argument("--engine=none")
            .with_environment("SWARM_REBOOT_PROGRAM", program.to_str().unwrap())
    });
    let mut cluster = TestCluster::with_slow_failure_detection(1, nodes.collect()).await.unwrap();
    let [manager, worker] = [0, 1].map(|index| cluster.id(index).to_owned());
    let refused = run_swarm(&cluster.nodes[0], &["node", "reboot", "--all"], "").await.unwrap();
    assert!(refused.stderr.contains("belongs to a lab"), "{refused:?}");

    boot(&mut cluster, 1, "first").await;
    boot(&mut cluster, 0, "first").await;
    expect_output(&cluster, &["node", "update", "--availability", "pause", &manager], &manager).await;
    let request = json!({ "Nodes": [manager, worker] });
    let start = async || {
        let response =
            cluster.client(0).post("/swarm/x/reboot", &request).await.map_err(|error| error.to_string())?;
        // A conflict shows that an earlier attempt has succeeded.
        if response.is_ok() || response.status == 409 { Ok(()) } else { Err(response.message()) }
    };
    cluster.wait_until("both nodes have a boot ID", SOON, start).await.unwrap();
    let calls = || fs::read_to_string(program.with_extension("calls")).unwrap_or_default();
    let called = async || Some(calls()).filter(|calls| calls.ends_with('\n')).ok_or("no call".to_owned());
    wait_until("the manager reboots", SOON, called).await.unwrap();
    let daemons = [0, 1].map(|index| format!("{}\n", cluster.nodes[index].id().unwrap()));
    let availability = ["node", "inspect", "--format", "{{.Spec.Availability}} ", &manager, &worker];
    expect_output(&cluster, &availability, "drain \nactive").await;

    fs::write(program.with_extension("fails"), "").unwrap();
    boot(&mut cluster, 0, "second").await;
    expect_output(&cluster, &["node", "reboot"], "the command `reboot` has failed on the node: exit code 1")
        .await;
    assert_eq!(calls(), daemons.concat());
    expect_output(&cluster, &availability, "pause \nactive").await;
    expect_output(&cluster, &["doctor", "--format", "json"], "reboot-stopped").await;
    expect_output(&cluster, &["node", "reboot", "--cancel"], "No further node").await;
    expect_output(&cluster, &["node", "reboot"], "was cancelled").await;
}

async fn boot(cluster: &mut TestCluster, index: usize, id: &str) {
    let node = &mut cluster.nodes[index];
    fs::write(node.state_folder().with_extension("boot-id"), id).unwrap();
    node.stop_daemon().await.unwrap();
    node.launch().await.unwrap();
}

/// Repeats the command, because the manager may still be starting.
pub(super) async fn expect_output(cluster: &TestCluster, arguments: &[&str], text: &str) {
    let ran = cluster.wait_until(text, SOON, async || {
        let ran = run_swarm(&cluster.nodes[0], arguments, "").await.unwrap();
        if ran.stdout.contains(text) || ran.stderr.contains(text) { Ok(()) } else { Err(format!("{ran:?}")) }
    });
    ran.await.unwrap();
}
