//! Containers of users on networks of their engine and of the cluster at the same time.

use harness::commands::{eventually, row};

use super::{installed, write_file};
use crate::stacks::machines::Machines;

/// Shell script that prints the page of a host. Only `nslookup` resolves names in a static busybox.
const PAGE: &str =
    r#"sh -c 'to=$(nslookup -type=A $0 | sed -n "s/^Address: //p"); timeout 8 wget -qO- "http://$to"'"#;
/// Shell script that serves its argument as a page.
const SERVE: &str = "sh -c 'mkdir -p /www; echo $0 >/www/index.html; exec httpd -f -h /www'";

const PROJECT: &str = r#"
services:
  app:
    image: $image
    command: sh -c 'nslookup -type=A near >/first-lookup; mkdir -p /www; echo app >/www/index.html; exec httpd -f -h /www'
    stop_signal: KILL
    ports: ["8080:80"]
    networks: [default, proxy]
  db:
    image: $image
    command: sh -c 'mkdir -p /www; echo local-db >/www/index.html; exec httpd -f -h /www'
    stop_signal: KILL
networks:
  proxy: {external: true}
"#;

#[tokio::test]
async fn a_project_uses_its_own_network_and_one_of_the_cluster() {
    let compose = installed("bin/docker-compose");
    let mut machines = Machines::start().await;
    let file = write_file("compose.yaml", &PROJECT.replace("$image", harness::services::IMAGE));
    let [manager, worker] = [0, 1].map(|node| {
        let mut shell = machines.session(node);
        let host = machines.cluster.nodes[node].socket();
        shell.set(
            "compose",
            &format!(
                "DOCKER_HOST=unix://{} {} -p web -f {}",
                host.display(),
                compose.display(),
                file.display()
            ),
        );
        shell.set("create", "service create -q --no-resolve-image --update-monitor 100ms --stop-signal KILL");
        shell.set("page", PAGE);
        shell.set("serve", SERVE);
        shell
    });
    manager
        .table([
            row("docker network create -d overlay --attachable proxy", 0, "*"),
            row("docker network create -d overlay --attachable other", 0, "*"),
            row("swarm $create --name near --network proxy --constraint node.hostname==node3 $image $serve near", 0, "*"),
            row("swarm $create --name db --network proxy --constraint node.hostname==node3 $image $serve cluster-db", 0, "*"),
            row("swarm $create --name far --network other --constraint node.hostname==node2 $image $serve far", 0, "*"),
        ])
        .await;
    worker
        .table([
            row("sh $compose up -d", 0, "*"),
            eventually("docker exec web-app-1 $page near", 0, "near"),
            row("docker exec web-app-1 cat /first-lookup", 0, "*Name: near*"),
            eventually("docker exec web-app-1 $page db", 0, "local-db"),
            eventually("docker exec web-db-1 $page app", 0, "app"),
            row(
                "docker inspect -f '{{range $n, $_ := .NetworkSettings.Networks}}{{$n}} {{end}}' web-app-1",
                0,
                "proxy web_default",
            ),
            row("sh $compose up -d", 0, "*web-app-1 Running*"),
            // Neither the other containers of the project nor other networks of the cluster become reachable.
            row("docker exec web-db-1 $page near", 1, "*"),
            row("docker exec web-app-1 $page far", 1, "*"),
        ])
        .await;
    assert_eq!(
        machines.shell(0, &format!("curl -s --noproxy '*' -m 20 {}:8080", machines.hosts.addr(1).ip())).await,
        "app\n"
    );
    manager
        .table([
            eventually("docker exec near.1 $page app", 0, "app"),
            row("docker exec far.1 $page app", 1, "*"),
        ])
        .await;

    worker
        .table([
            row("docker network connect --alias second other web-app-1", 0, ""),
            eventually("docker exec web-app-1 $page far", 0, "far"),
            eventually("docker exec web-app-1 $page near", 0, "near"),
            row("docker network disconnect proxy web-app-1", 0, ""),
            eventually("docker exec web-app-1 $page near", 1, "*"),
            row("docker network disconnect proxy web-app-1", 1, "*is not connected to network proxy"),
            row("docker network connect missing web-app-1", 1, "*network missing not found"),
            // This container is created on a cluster network, and joins a network of the engine later.
            row("docker run -d --name tool --network proxy --dns 192.0.2.1 $image $serve tool", 0, "*"),
            row("docker inspect -f '{{.HostConfig.Dns}}' tool", 0, "[192.0.2.1]"),
            row("docker network connect web_default tool", 0, ""),
            eventually("docker exec tool $page near", 0, "near"),
            eventually("docker exec tool $page db", 0, "local-db"),
            row("docker network connect other tool", 0, ""),
            eventually("docker exec tool $page far", 0, "far"),
        ])
        .await;
    machines.cluster.nodes[1].kill_daemon();
    machines.cluster.nodes[1].launch().await.unwrap();
    worker
        .table([
            row("docker restart web-app-1", 0, "*"),
            eventually("docker exec web-app-1 $page far", 0, "far"),
            eventually("docker exec web-app-1 $page db", 0, "local-db"),
        ])
        .await;
    manager
        .table([
            eventually("docker exec far.1 $page second", 0, "app"),
            eventually("docker exec near.1 $page tool", 0, "tool"),
        ])
        .await;
    worker
        .table([
            row("docker network disconnect other web-app-1", 0, ""),
            eventually("docker exec web-app-1 $page db", 0, "local-db"),
            row("docker rm -f tool", 0, "*"),
            row("sh $compose down", 0, "*"),
        ])
        .await;
    manager
        .table([
            row("docker network connect other near.1", 1, "*"),
            row("docker service rm near db far", 0, "*"),
            eventually("docker network rm proxy", 0, "*"),
            eventually("docker network rm other", 0, "*"),
        ])
        .await;
}
