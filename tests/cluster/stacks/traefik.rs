//! Deploys the example for Docker Swarm from Traefik's documentation with the real Traefik, on three machines.

use std::collections::BTreeSet;
use std::path::Path;

use harness::cluster::SOON;
use harness::wait::wait_until;
use harness::{require, run};

use super::machines::{Machines, NODES};

#[tokio::test]
#[ignore = "long"]
async fn example_of_traefik_reaches_all_replicas() {
    let traefik = require::program("traefik");
    let machines = Machines::start().await;
    machines.import(1, "traefik:v3.4", &traefik, "", r#"["server"]"#).await;
    let (peer, whoami) = (env!("CARGO_BIN_EXE_mesh-peer"), "VERSION=replica-$(hostname) server serve 80");
    machines.import(NODES, "traefik/whoami", Path::new(peer), "", whoami).await;

    let folder = run::folder();
    let certificate = rcgen::generate_simple_self_signed(["*.swarm.localhost".to_owned()]).unwrap();
    for (name, content) in [
        ("compose.yaml", include_str!("traefik.yaml")),
        (
            "dynamic/tls.yaml",
            "tls: {certificates: [{certFile: /certs/local.crt, keyFile: /certs/local.key}]}",
        ),
        ("certs/local.crt", &certificate.cert.pem()),
        ("certs/local.key", &certificate.signing_key.serialize_pem()),
    ] {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).and_then(|()| std::fs::write(path, content)).unwrap();
    }
    let (folder, manager) = (folder.display(), machines.hosts.addr(0).ip());
    let deploy = format!("stack deploy --detach --grant viewer -c {folder}/compose.yaml traefik");
    machines.swarm(&deploy, "").await.unwrap();
    machines.swarm("service scale --detach traefik_whoami=3", "").await.unwrap();

    // The client is on another machine, and only trusts the certificate of the project.
    let curl =
        format!("curl -sS --noproxy '*' -m 10 --cacert {folder}/certs/local.crt --connect-to ::{manager}:");
    let mut replicas = BTreeSet::new();
    let reaches_all = async || {
        let response = machines.shell(1, &format!("{curl} https://whoami.swarm.localhost")).await;
        replicas.extend(response.split_once("replica-").map(|(_, replica)| replica.to_owned()));
        if replicas.len() == 3 { Ok(()) } else { Err(format!("{replicas:?} {response}")) }
    };
    if let Err(error) = wait_until("all replicas respond", SOON, reaches_all).await {
        let (tasks, logs) = ("stack ps --no-trunc traefik", "service logs --tail 20 traefik_traefik");
        panic!("{error:#}\n{:?}\n{:?}", machines.swarm(tasks, "").await, machines.swarm(logs, "").await);
    }
    let tasks = machines.cluster.wait_for_running("traefik_whoami", 3, SOON).await.unwrap();
    assert_eq!(BTreeSet::from_iter(tasks.iter().map(|task| &task.node)).len(), NODES);
    for (request, status) in [
        ("http://whoami.swarm.localhost", "301"),
        ("https://other.swarm.localhost", "404"),
        ("https://dashboard.swarm.localhost/api/overview", "401"),
        ("https://dashboard.swarm.localhost/api/overview -u admin:test", "200"),
    ] {
        let script = format!("{curl} -o /dev/null -w '%{{http_code}}' {request}");
        assert_eq!(machines.shell(1, &script).await, status, "{request}");
    }
}
