//! Logs of removed tasks, with real daemons and process tasks.

use harness::cluster::{SOON, TestCluster};
use harness::commands::run_swarm;
use harness::wait::wait_until;

#[tokio::test]
async fn log_outlives_its_task_on_a_node_without_tasks() {
    let cluster = TestCluster::new(1, 1).await.unwrap();
    let swarm = async |line: &str, last: &[&str]| {
        let arguments = Vec::from_iter(line.split(' ').chain(last.iter().copied()));
        let output = run_swarm(&cluster.nodes[0], &arguments, "").await.unwrap();
        output.stdout + &output.stderr
    };
    let has_line = async || {
        let log = swarm("service logs web", &[]).await;
        let is_complete = log.starts_with("web.1.") && log.matches("| payment failed").count() == 1;
        if is_complete { Ok(()) } else { Err(log) }
    };
    let create = "service create --name=web --runtime=process --constraint=node.role==worker sh -c";
    swarm(create, &["echo payment failed; exec sleep 999"]).await;
    wait_until("the line of the running task", SOON, &has_line).await.unwrap();
    swarm("service scale web=0", &[]).await;
    let has_no_task = async || {
        let tasks = swarm("service ps web", &[]).await;
        if tasks.contains("web.1") { Err(tasks) } else { Ok(()) }
    };
    wait_until("the removal of the task", SOON, has_no_task).await.unwrap();
    wait_until("the line of the removed task", SOON, &has_line).await.unwrap();
    for (options, is_shown) in [("--until=1h", false), ("--tail=1", false), ("--tail=1 --until=0s", true)] {
        let log = swarm(&format!("service logs {options} web"), &[]).await;
        assert_eq!(log.contains("payment failed"), is_shown, "{options}: {log}");
    }
}
