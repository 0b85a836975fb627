//! Health checks over HTTP and TCP, which the daemon runs itself.

use std::time::Duration;

use harness::cluster::{TestCluster, options};
use harness::commands::run_swarm;
use harness::run;
use harness::services::{IMAGE, TEST_LABEL, TestRuntime};

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);

#[tokio::test]
async fn task_that_fails_its_http_health_check_is_stopped() {
    TestRuntime::Docker.prepare();
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 0)).await.unwrap();
    let swarm = async |line: &str, last: &[&str]| {
        let arguments = Vec::from_iter(line.split(' ').chain(last.iter().copied()));
        let output = run_swarm(&cluster.nodes[0], &arguments, "").await.unwrap();
        assert_eq!(output.code, Some(0), "{line}: {output:?}");
        output.stdout + &output.stderr
    };
    let create = format!(
        "service create --detach --name web --no-resolve-image --container-label {TEST_LABEL}={} --stop-signal KILL \
         --restart-condition none --health-http 80/ok --health-interval 100ms --health-start-period 1h {IMAGE} sh -c",
        run::label()
    );
    swarm(&create, &["touch /tmp/ok; exec httpd -f -h /tmp"]).await;
    cluster.wait_for_running("web", 1, LATER).await.unwrap();

    // The check can stop the task before the command has returned.
    run_swarm(&cluster.nodes[0], &["exec", "web", "rm", "/tmp/ok"], "").await.unwrap();
    let is_stopped = async || {
        let shown = swarm("service explain web", &[]).await;
        if shown.contains("GET /ok on port 80 returned status 404") { Ok(()) } else { Err(shown) }
    };
    cluster.wait_until("the task has failed its check", LATER, is_stopped).await.unwrap();

    // Another check replaces the task, although only a label changes.
    swarm("service update --detach --health-tcp 80 web", &[]).await;
    cluster.wait_for_running("web", 1, LATER).await.unwrap();
}
