//! Tests process tasks on cluster networks: the kernel can identify their processes, and the node knows the address of
//! each task.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::runtime::{TaskRuntime, TaskSetup};
use model::object::NetworkId;
use model::object::container::HealthCheck;
use model::object::service::NetworkAttachment;

use crate::world::{ProcessTestNode, eventually, processes, shell};

fn on_a_network(line: &str) -> TaskSetup {
    let mut setup = shell(line);
    let attachment = NetworkAttachment { target: NetworkId(5).to_string(), ..NetworkAttachment::default() };
    Arc::make_mut(&mut setup.spec).networks.push(attachment);
    setup
}

fn group(world: &ProcessTestNode, setup: &TaskSetup) -> PathBuf {
    world.runtime.group(setup.task).expect("root can create control groups of version 2")
}

fn members(group: &std::path::Path) -> Vec<i32> {
    let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

fn known(world: &ProcessTestNode, setup: &TaskSetup) -> Vec<IpAddr> {
    let all = world.names.all().into_iter();
    all.filter(|(_, task)| *task == setup.task).map(|(address, _)| address).collect()
}

#[tokio::test]
#[ignore = "needs root and cgroup v2"]
async fn control_group_contains_all_processes_of_task() {
    let mut world = ProcessTestNode::new();
    let mut web = on_a_network("setsid sleep 1000 & sleep 1001 & echo ready; exec sleep 1002");
    Arc::make_mut(&mut web.spec).container.health = Some(HealthCheck {
        // The health check keeps running, so that the test can inspect its process.
        test: vec!["CMD-SHELL".into(), "echo $$ > check; exec sleep 1003".into()],
        interval: Duration::from_millis(20),
        timeout: Duration::from_secs(1000),
        ..HealthCheck::default()
    });
    let other = shell("exec sleep 1000");
    let told = world.work(&web).join("check");
    for setup in [&web, &other] {
        world.start(setup).await;
    }
    world.ready(&web).await;
    world.look(&web).await; // starts the watcher, which runs health checks
    eventually("the health check runs", || fs::read_to_string(&told).is_ok_and(|text| text.ends_with('\n')))
        .await;

    let address = world.runtime.addresses(web.task).await.unwrap().addresses[0];
    assert_eq!(known(&world, &web), [address]);
    assert_eq!((known(&world, &other), world.runtime.group(other.task)), (Vec::new(), None));

    let group = group(&world, &web);
    let mut inside = members(&group);
    let mut all = processes(&web);
    inside.sort_unstable();
    all.sort_unstable();
    assert_eq!(inside, all);
    assert_eq!(inside.len(), 4, "three processes of the task and one of its health check");
    let check = fs::read_to_string(&told).unwrap().trim().parse().unwrap();
    assert!(inside.contains(&check));
    let command = ["/bin/sh", "-c", "grep ^0:: /proc/self/cgroup"].map(String::from);
    let result = world.runtime.exec(web.task, &command, Duration::from_secs(30)).await.unwrap();
    assert!(result.output.trim().ends_with(&format!("/{}", web.task)), "{}", result.output);

    // A restarted daemon finds the group and the address again.
    world.restart().await;
    assert_eq!(world.runtime.group(web.task), Some(group.clone()));
    assert_eq!(known(&world, &web), [address]);
    world.stop(&web).await;
    world.exit(&web).await;
    assert_eq!((world.runtime.group(web.task), known(&world, &web)), (None, Vec::new()));
    world.runtime.remove(web.task).await.unwrap();
    assert!(!group.exists());
    world.end().await;
}

#[tokio::test]
#[ignore = "needs root and cgroup v2"]
async fn removing_running_task_leaves_no_group() {
    let world = ProcessTestNode::new();
    let web = on_a_network("exec sleep 1000");
    world.start(&web).await;
    let group = group(&world, &web);
    world.runtime.remove(web.task).await.unwrap();
    assert_eq!(known(&world, &web), [] as [IpAddr; 0]);
    assert!(!group.exists());
    world.end().await;
}

#[tokio::test]
async fn task_runs_without_control_group() {
    let world = ProcessTestNode::new();
    let web = on_a_network("echo $SWARM_DNS; exec sleep 1000");
    world.prepare(&web).await.unwrap();
    // Replace the groups in the record with groups that cannot be created on this machine.
    let path = world.folder(&web).join("setup");
    let (format, content) = system::disk::load(&path, "process-setup").unwrap().unwrap();
    let mut record: serde_json::Value = serde_json::from_slice(&content).unwrap();
    record["groups"] = serde_json::json!([{ "folder": "/nowhere/t", "settings": [] }]);
    record["program"]["apart"] = "/nowhere/t/cgroup.procs".into();
    system::disk::save(&path, "process-setup", format, record.to_string().as_bytes()).unwrap();
    world.start(&web).await;
    let address = known(&world, &web)[0];
    let log = world.folder(&web).join("log/00000001");
    let expected = format!("{address}:1053\n");
    eventually("the task knows the address of its DNS server", || {
        fs::read(&log).is_ok_and(|log| String::from_utf8_lossy(&log).contains(&expected))
    })
    .await;
    assert_eq!(world.runtime.group(web.task), None);
    world.end().await;
}
