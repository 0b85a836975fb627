//! The advice for data in an anonymous volume whose path gets a named volume (G2).

use std::path::Path;
use std::time::Duration;

use harness::wait::wait_until;

use super::machines::Machines;

const LATER: Duration = Duration::from_secs(180);
const DEPLOY: &str = "stack deploy --resolve-image never -c - shop";

/// The program writes its last row while it stops.
const FILE: &str = r#"
services:
  db:
    image: "shell:1"
    command: [sh, -c, "trap 'echo last >>/app/data/rows; exit' TERM; echo first >>/app/data/rows; sleep 100000 & wait"]
    volumes: [MOUNTS]
    deploy: {placement: {constraints: [node.role == manager]}}
volumes: {data: {}}
"#;

#[tokio::test]
#[ignore = "long"]
async fn mount_of_the_parent_folder_is_corrected_without_losing_a_row() {
    let machines = Machines::start().await;
    machines.import(1, "shell:1", Path::new("/bin/true"), "", "[]").await;
    machines.swarm(DEPLOY, &FILE.replace("MOUNTS", "'data:/app', /app/data")).await.unwrap();
    let corrected = FILE.replace("MOUNTS", "'data:/app/data'");
    machines.swarm(&format!("{DEPLOY} --detach"), &corrected).await.unwrap();

    let waits = async || {
        let errors = machines.swarm("service ps --no-trunc --format {{.Error}} shop_db", "").await.unwrap();
        if errors.contains("docker run") { Ok(errors) } else { Err(errors) }
    };
    let advice = wait_until("the task waits", LATER, waits).await.unwrap();
    let commands = Vec::from_iter(advice.split('`').skip(1).step_by(2));
    machines.swarm(commands[0].strip_prefix("swarm ").unwrap(), "").await.unwrap();
    let copy = commands[1].replace("busybox", "shell:1");
    machines.engines[0].docker().run_successfully(&Vec::from_iter(copy.split(' ').skip(1))).await.unwrap();

    machines.swarm(DEPLOY, &corrected).await.unwrap();
    assert_eq!(machines.swarm("exec shop_db cat /app/data/rows", "").await.unwrap(), "first\nlast\nfirst\n");
}
