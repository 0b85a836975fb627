//! Services are scaled, updated and given secrets with the commands of the README. Their tasks are processes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::mesh_load::MeshLoad;
use harness::services::{TestTask, summary};

use crate::{PEER, swarm};

const CREATE: &str = "service create --quiet --name web --runtime process --update-monitor 200ms";

pub async fn scaling_spreads_tasks_and_keeps_those_that_run() {
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 2)).await.unwrap();
    let ids = |tasks: &[TestTask]| tasks.iter().map(|task| task.id.clone()).collect::<BTreeSet<_>>();
    swarm(&cluster.nodes[0], &format!("{CREATE} sleep 100000")).await;
    let mut before = ids(&cluster.wait_for_running("web", 1, SOON).await.unwrap());
    for replicas in [48, 6] {
        swarm(&cluster.nodes[0], &format!("service scale web={replicas}")).await;
        let tasks = cluster.wait_for_running("web", replicas, SOON).await.unwrap();
        assert_eq!(
            ids(&tasks).intersection(&before).count(),
            before.len().min(replicas),
            "tasks were replaced"
        );
        for node in 0..3 {
            let on_node = tasks.iter().filter(|task| task.node == cluster.id(node));
            assert_eq!(on_node.count(), replicas / 3, "{}", summary(&tasks));
        }
        before = ids(&tasks);
    }
}

pub async fn rolling_update_loses_no_request() {
    const PORT: u16 = 28_705;
    const TARGET: u16 = 28_706;
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 2)).await.unwrap();
    let create = format!("{CREATE} --replicas 3 --publish {PORT}:{TARGET} --env VERSION=1");
    let target = TARGET.to_string();
    // The path of the program can contain spaces.
    let arguments: Vec<&str> = create.split(' ').chain([PEER, "serve", &target]).collect();
    let created = run_swarm(&cluster.nodes[0], &arguments, "").await.unwrap();
    assert_eq!(created.code, Some(0), "{created:?}");
    cluster.wait_for_ready("web", 3, SOON).await.unwrap();

    let addresses: Vec<_> =
        cluster.nodes.iter().map(|node| SocketAddr::new(node.addr().ip(), PORT)).collect();
    let load = MeshLoad::start(Command::new(PEER), (3, 3), &addresses);
    swarm(&cluster.nodes[0], "service update --quiet --env-add VERSION=2 web").await;
    let results = load.finish().await.unwrap();
    results.expect_no_failure();
    assert!(results.answers.len() > 3, "old and new tasks must have responded: {results:?}");
    let tasks = cluster.wait_for_running("web", 3, SOON).await.unwrap();
    assert!(tasks.iter().all(|task| task.env == ["VERSION=2"]), "{tasks:?}");
}

pub async fn secret_reaches_its_task_and_no_other_file() {
    const VALUE: &str = "hunter2-is-the-password";
    // Only root can mount a tmpfs for secrets.
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let mut nodes = options(1, 2);
    for node in &mut nodes {
        node.secrets_folder = Some(memory.path().join(&node.name));
    }
    let cluster = TestCluster::with_slow_failure_detection(1, nodes).await.unwrap();
    let created = run_swarm(&cluster.nodes[0], &["secret", "create", "key", "-"], VALUE).await.unwrap();
    assert_eq!(created.code, Some(0), "{created:?}");
    swarm(&cluster.nodes[0], &format!("{CREATE} --secret key --constraint node.role==worker sleep 100000"))
        .await;
    let read = ["exec", "web", "sh", "-c", "cat $SWARM_SECRETS_DIR/key"];
    assert_eq!(run_swarm(&cluster.nodes[0], &read, "").await.unwrap().stdout, VALUE);

    let mut search = Command::new("grep");
    search.args(["-rl", VALUE]).arg(memory.path()).args(cluster.nodes.iter().map(|node| node.folder()));
    let files = String::from_utf8(search.output().unwrap().stdout).unwrap();
    let task = cluster.wait_for_running("web", 1, SOON).await.unwrap().remove(0);
    let folder = cluster.nodes[cluster.index_of(&task.node).unwrap()].secrets_folder();
    assert_eq!(files.trim(), folder.join(task.id).join("secrets/key").to_string_lossy());
}
