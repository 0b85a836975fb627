//! Tests of the real `docker` client's network commands on the API's socket.

use super::client::TestApi;
use super::docker::{docker_stdout, run_docker};
use super::fake::{FakeCluster, FakeHost};

fn rows(table: &str) -> Vec<Vec<&str>> {
    table.lines().map(|line| line.split_whitespace().collect()).collect()
}

#[tokio::test]
#[ignore = "needs Docker"]
async fn docker_network_commands() {
    let cluster = FakeCluster::new();
    let api = TestApi::new(FakeHost::manager(&cluster));
    #[rustfmt::skip]
    let create = [
        "network", "create", "-d", "overlay", "--attachable", "--label", "a=1", "--opt", "encrypted",
        "--subnet", "10.20.0.0/16", "--ip-range", "10.20.4.0/24", "--gateway", "10.20.0.9", "--aux-address", "r=10.20.4.1",
        "front",
    ];
    let id = docker_stdout(&api, &create).await.trim().to_owned();
    let other = docker_stdout(&api, &["network", "create", "--driver=overlay", "--internal", "back"]).await;
    let ls = docker_stdout(&api, &["network", "ls"]).await;
    #[rustfmt::skip]
    let expected = [
        vec!["NETWORK", "ID", "NAME", "DRIVER", "SCOPE"],
        vec![&other[..12], "back", "overlay", "swarm"],
        vec![&id[..12], "front", "overlay", "swarm"],
    ];
    assert_eq!(rows(&ls), expected);
    let quiet = ["network", "ls", "-q", "--no-trunc", "--filter", "label=a", "--filter", "driver=overlay"];
    assert_eq!(docker_stdout(&api, &quiet).await.trim(), id);

    let format = "{{.Name}} {{.Id}} {{.Scope}} {{.Attachable}} {{(index .IPAM.Config 0).IPRange}} {{index .Labels \"a\"}}";
    let inspected = docker_stdout(&api, &["network", "inspect", "-f", format, "front"]).await;
    assert_eq!(inspected, format!("front {id} swarm true 10.20.4.0/24 1\n"));
    let verbose =
        docker_stdout(&api, &["network", "inspect", "--verbose", "-f", "{{.Internal}}", "back"]).await;
    assert_eq!(verbose, "true\n");

    let service = ["service", "create", "-d", "--name", "web", "--network", "name=front,alias=www", "nginx"];
    docker_stdout(&api, &service).await;
    assert_eq!(cluster.service("web").spec().task.networks[0].target, id);
    assert_eq!(cluster.service("web").spec().task.networks[0].aliases, ["www"]);
    let in_use = run_docker(&api, &["network", "rm", "front"]).await;
    assert!(in_use.err.contains("network front is in use by service web"), "{}", in_use.err);
    docker_stdout(
        &api,
        &["service", "update", "-d", "--network-rm", "front", "--network-add", "back", "web"],
    )
    .await;
    assert_eq!(cluster.service("web").spec().task.networks[0].target, other.trim());
    assert_eq!(docker_stdout(&api, &["network", "rm", "front"]).await, "front\n");
    let gone = run_docker(&api, &["network", "inspect", "front"]).await;
    assert!(gone.err.contains("network front not found"), "{}", gone.err);
    let twice = run_docker(&api, &["network", "create", "-d", "overlay", "back"]).await;
    assert!(twice.err.contains("network with name back already exists"), "{}", twice.err);
}
