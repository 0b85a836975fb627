//! The maximum age of nodes, with a real program and real managers.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;

#[tokio::test]
async fn old_leader_is_replaced_by_the_program_of_another_manager() {
    // The volumes of other tests in a shared engine would count as data of these nodes.
    let nodes = options(3, 0).into_iter().map(|node| node.with_argument("--engine=none"));
    let cluster = TestCluster::with_slow_failure_detection(3, nodes.collect()).await.unwrap();
    let [old, other] = [&cluster.nodes[0], &cluster.nodes[1]];
    let program = other.folder().join("replace");
    fs::write(&program, "#!/bin/sh\necho \"$PPID $1 $3 $4\" >> \"$0.calls\"\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    // An election can interrupt any command.
    let expect_output = async |arguments: &[&str], text: &str| {
        let ran = cluster.wait_until(text, SOON, async || {
            let ran = run_swarm(other, arguments, "").await.unwrap();
            if ran.stdout.contains(text) || ran.stderr.contains(text) {
                Ok(())
            } else {
                Err(format!("{ran:?}"))
            }
        });
        ran.await.unwrap();
    };

    expect_output(&["update", "--node-max-age", "0s"], "use a duration").await;
    expect_output(&["update", "--node-replace-program", "replace"], "use the absolute path").await;
    expect_output(&["update", "--node-max-age", "1s"], "updated").await;
    expect_output(&["doctor", "--format", "json"], "--node-replace-program` is not set").await;

    expect_output(&["update", "--node-replace-program", program.to_str().unwrap()], "updated").await;
    expect_output(&["doctor", "--format", "json"], "the program has not removed the node").await;
    expect_output(&["node", "inspect", "--format", "{{.Spec.Availability}}", cluster.id(0)], "drain").await;
    for call in fs::read_to_string(program.with_extension("calls")).unwrap().lines() {
        let (caller, arguments) = call.split_once(' ').unwrap();
        assert_ne!(caller.parse().ok(), old.id(), "the program must not run on the old node");
        assert_eq!(arguments, format!("{} {} manager", cluster.id(0), old.addr().ip()));
    }
}
