//! The real Traefik reads the cluster through a mounted `docker.sock`.

use std::collections::BTreeSet;

use harness::cluster::SOON;
use harness::commands::row;
use harness::require;
use harness::services::IMAGE;
use harness::wait::wait_until;

use super::write_file;
use crate::stacks::machines::Machines;

const PROXY: &str = "
version: '3.8'
services:
  traefik:
    image: traefik
    command: [--entrypoints.web.address=:80, --providers.$provider.exposedbydefault=false, --providers.$provider.network=proxy]
    ports: ['80:80']
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']
    networks: [proxy]
    deploy: {placement: {constraints: [node.role == manager]}}
networks:
  proxy: {external: true}
";
/// The provider `swarm` reads the labels of services, and the provider `docker` those of containers.
const APPLICATION: &str = "
version: '3.8'
services:
  web:
    image: $image
    command: sh -c 'mkdir /www; echo replica-$$HOSTNAME >/www/index.html; exec httpd -f -h /www'
    networks: [proxy]
    labels: &labels
      traefik.enable: 'true'
      traefik.http.routers.web.rule: Host(`web.test`)
      traefik.http.services.web.loadbalancer.server.port: '80'
    deploy: {replicas: 2, labels: *labels, placement: {constraints: [node.role == worker]}}
networks:
  proxy: {external: true}
";

/// Deploys Traefik with the command `deploy`, and then an application on the workers.
async fn reaches_tasks_on_other_nodes(provider: &str, deploy: &str) {
    let machines = Machines::start().await;
    machines.import(1, "traefik", &require::program("traefik"), "", r#"["server"]"#).await;
    let mut shell = machines.session(0);
    shell.set("proxy", write_file("proxy.yaml", &PROXY.replace("$provider", provider)).to_str().unwrap());
    shell.set("application", write_file("web.yaml", &APPLICATION.replace("$image", IMAGE)).to_str().unwrap());
    shell.table([row("docker network create -d overlay proxy", 0, "*")]).await;
    let deployed =
        shell.run(&format!("{deploy} --detach --resolve-image never -c $proxy edge")).await.unwrap();
    assert_eq!(deployed.code, Some(0), "{deployed:?}");

    let curl = format!("curl -sS --noproxy '*' -m 10 -H 'Host: web.test' {}", machines.hosts.addr(0).ip());
    let responds = async || {
        Some(machines.shell(1, &curl).await).filter(|page| page.contains("404")).ok_or(String::new())
    };
    wait_until("Traefik responds", SOON, responds).await.unwrap();
    shell.table([row("docker stack deploy --detach -c $application shop", 0, "*")]).await;
    let mut replicas = BTreeSet::new();
    let reaches_both = async || {
        let response = machines.shell(1, &curl).await;
        replicas.extend(response.strip_prefix("replica-").map(str::to_owned));
        if replicas.len() == 2 { Ok(()) } else { Err(format!("{replicas:?} {response}")) }
    };
    if let Err(error) = wait_until("both replicas respond", SOON, reaches_both).await {
        panic!("{error:#}\n{:?}", machines.swarm("service logs --tail 20 edge_traefik", "").await);
    }
}

#[tokio::test]
#[ignore = "long"]
async fn provider_swarm_works_after_docker_stack_deploy() {
    reaches_tasks_on_other_nodes("swarm", "docker stack deploy").await;
}

#[tokio::test]
async fn provider_docker_works_as_a_viewer() {
    reaches_tasks_on_other_nodes("docker", "swarm stack deploy --grant viewer").await;
}
