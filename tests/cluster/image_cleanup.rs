//! Nodes remove the images that the cluster no longer needs, and keep those for rollbacks on two nodes.
//!
//! Not here: the rules (`images` of the manager's state, and `images::retention` of the worker).

use std::collections::BTreeSet;
use std::time::Duration;

use harness::cluster::{TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::{TestEngine, start_engines};
use harness::run;
use harness::services::IMAGE;

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);

const STACK: &str =
    "services: {web: {build: ., command: sleep 100000, stop_signal: SIGKILL, deploy: {replicas: 0}}}";

async fn docker(engine: &TestEngine, line: &str) -> String {
    engine.docker().run_successfully(&Vec::from_iter(line.split(' '))).await.unwrap()
}

/// Waits until the images that the filter selects include all of `present`, and none of `absent`.
async fn expect(
    cluster: &TestCluster,
    engine: &TestEngine,
    filter: &str,
    present: &[&String],
    absent: &[&String],
) {
    let has_them = async || {
        let listed = docker(engine, &format!("images --no-trunc --quiet {filter}")).await;
        let ids = BTreeSet::from_iter(listed.lines());
        let has = |id: &&String| ids.contains(id.as_str());
        if present.iter().all(has) && !absent.iter().any(has) { Ok(()) } else { Err(listed.clone()) }
    };
    let what = format!("`images {filter}` lists {present:?}, but not {absent:?}");
    cluster.wait_until(&what, LATER, has_them).await.unwrap();
}

#[tokio::test]
async fn images_for_rollbacks_survive_a_prune_and_others_are_removed() {
    let mut nodes = options(1, 1);
    let engines = start_engines(&mut nodes).await;
    let (manager, worker) = (&engines[0], &engines[1]);
    let cluster = TestCluster::with_slow_failure_detection(1, nodes).await.unwrap();
    let swarm = async |line: &str| {
        let output = run_swarm(&cluster.nodes[0], &Vec::from_iter(line.split(' ')), "").await.unwrap();
        assert_eq!(output.code, Some(0), "swarm {line}: {output:?}");
        output.stdout
    };
    let folder = run::folder();
    std::fs::write(folder.join("stack.yaml"), STACK).unwrap();
    let write = |version: &str| {
        std::fs::write(folder.join("Dockerfile"), format!("FROM {IMAGE}\nENV VERSION={version}\n")).unwrap();
    };
    let deploy = async |version: &str| {
        write(version);
        swarm(&format!("stack deploy --build --detach -c {}/stack.yaml shop", folder.display())).await;
        docker(manager, "inspect -f {{.Id}} shop-web").await
    };

    // A user builds an image, deploys it, and takes its name away.
    write("user");
    docker(manager, &format!("build --tag mine {}", folder.display())).await;
    let of_user = docker(manager, "inspect -f {{.Id}} mine").await;
    swarm("service create --detach --name mine --replicas 0 --no-resolve-image mine").await;
    docker(manager, &format!("tag {IMAGE} mine")).await;
    // The cache returns the user's image for this build.
    assert_eq!(deploy("user").await, of_user);
    let (first, second, third) = (deploy("1").await, deploy("2").await, deploy("3").await);

    // The worker gets copies although it has no task.
    expect(&cluster, manager, "swarm-keep", &[&of_user, &first, &second], &[]).await;
    expect(&cluster, worker, "swarm-keep", &[&of_user, &first, &second, &third], &[]).await;
    docker(manager, "image prune --force").await;
    expect(&cluster, manager, "--all", &[&of_user, &first, &second, &third], &[]).await;

    // The manager loses an image, and a rollback gets it from the worker.
    docker(manager, &format!("rmi {first}")).await;
    docker(manager, &format!("tag {second} release:2")).await;
    swarm("stack rollback --detach --to 2 shop").await;
    swarm("service update --detach --replicas 1 --constraint-add node.role==manager shop_web").await;
    cluster.wait_for_running("shop_web", 1, LATER).await.unwrap();
    let container = docker(manager, &format!("ps --quiet --filter ancestor={first}")).await;
    let logs = docker(manager, &format!("inspect -f {{{{.HostConfig.LogConfig}}}} {container}")).await;
    assert!(logs.contains("max-size:10m"), "{logs}");
    let usage = swarm("node df --format {{.Images}}").await;
    assert!(usage.lines().count() == 2 && usage.lines().all(|size| size.ends_with("iB")), "{usage}");

    // Only images of Swarm without a name of a user are removed.
    swarm("service rm mine").await;
    swarm("stack rm shop").await;
    expect(&cluster, worker, "--all", &[], &[&of_user, &first, &second, &third]).await;
    expect(&cluster, manager, "swarm-keep", &[], &[&of_user, &first, &second]).await;
    expect(&cluster, manager, "--all", &[&of_user, &second, &third], &[&first]).await;
}
