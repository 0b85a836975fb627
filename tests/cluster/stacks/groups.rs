//! Groups of real containers on machines with separate engines.

use std::path::Path;
use std::time::Duration;

use harness::require;
use harness::wait::wait_until;

use super::machines::{Machines, NODES};

const LATER: Duration = Duration::from_secs(180);
const DEPLOY: &str = "stack deploy --detach --resolve-image never -c - shop";
const NGINX: &str = "/usr/sbin/nginx";
const REDIS: &str = "/usr/bin/redis-server";

/// nginx sends an inline command to Redis, and treats the response as HTTP/0.9. `site` serves the files of a sidecar.
const SERVERS: &str = r#"
x-nginx: &nginx
  image: nginx:1
  command: [sh, -c, 'mkdir -p /var/lib/nginx; printf %s "$$CONFIG" >/tmp/conf; exec server -e stderr -c /tmp/conf']
  environment:
    CONFIG: >
      daemon off; user app; pid /tmp/pid; events {}
      http { access_log off; server { listen 80; root /www;
        location /count { proxy_method "INCR hits\r\nQUIT\r\n"; proxy_pass http://127.0.0.1:6379; } } }
services:
  web: {<<: *nginx, ports: ["8080:80"]}
  cache:
    image: redis:1
    command: [server, --bind, 127.0.0.1, --save, ""]
    healthcheck: {test: [CMD, nc, 127.0.0.1, "6379", -e, "true"], interval: 1s, start_period: 120s}
    deploy: {labels: {swarm.with: web}}
  site: {<<: *nginx, ports: ["8081:80"], volumes: ["pages:/www"]}
  editor:
    image: nginx:1
    command: [sh, -c, "while :; do echo news >>/www/index.html; sleep 1; done"]
    volumes_from: [site]
    stop_signal: KILL
volumes: {pages: {}}
"#;

/// The address 192.0.2.1 stands for the tunnel. It only exists in the network namespace of `vpn`.
const VPN: &str = r#"
x-app: &app
  image: shell:1
  network_mode: service:vpn
  depends_on: {vpn: {condition: service_healthy}}
  stop_signal: KILL
services:
  vpn:
    image: shell:1
    command: [sh, -c, "ip address add 192.0.2.1/32 dev lo; echo tunnel >/dev/shm/state; exec httpd -f -p 192.0.2.1:99 -h /etc"]
    healthcheck: {test: [CMD, nc, 192.0.2.1, "99", -e, "true"], interval: 1s, start_period: 120s}
    cap_add: [NET_ADMIN]
    ports: ["8081-8083:81-83"]
    stop_signal: KILL
    deploy: {restart_policy: {delay: 0s}}
  one: {<<: *app, command: [sh, -c, "wget -q -P /tmp 192.0.2.1:99/hostname && exec httpd -f -p 81 -h /tmp"]}
  two: {<<: *app, command: [httpd, -f, -p, "82", -h, /dev/shm], ipc: "service:vpn"}
  three: {<<: *app, command: [sh, -c, "tr -d '\\0' </proc/1/cmdline >/tmp/first; exec httpd -f -p 83 -h /tmp"], pid: "service:vpn"}
"#;

#[tokio::test]
async fn nginx_works_with_redis_and_with_a_sidecar() {
    require::programs(&[NGINX, REDIS]);
    let machines = Machines::start().await;
    machines.import(NODES, "nginx:1", Path::new(NGINX), "app", "[]").await;
    machines.import(NODES, "redis:1", Path::new(REDIS), "", "[]").await;
    machines.swarm(DEPLOY, SERVERS).await.unwrap();
    wait_for_page(&machines, "8080/count", "+OK").await;
    wait_for_page(&machines, "8081/", "news\nnews\nnews").await;
    machines.cluster.wait_for_ready("shop_web", 1, LATER).await.unwrap();
    machines.cluster.wait_for_ready("shop_cache", 1, LATER).await.unwrap();
    let table = machines.swarm("service ps shop_web", "").await.unwrap();
    assert!(table.contains("GROUP") && table.contains("2/2"), "{table}");

    let changes = async {
        machines.swarm("service update --detach --force shop_cache", "").await.unwrap();
        machines.cluster.wait_for_update_state("shop_cache", &["completed"], LATER).await.unwrap();
        machines.swarm("service scale --detach shop_web=2", "").await.unwrap();
        machines.cluster.wait_for_ready("shop_web", 2, LATER).await.unwrap();
    };
    let requests = async {
        loop {
            let response = page(&machines, "8080/count").await;
            assert!(response.contains("+OK"), "{response}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = changes => {}
        () = requests => {}
    }
    let error = machines.swarm("service scale shop_cache=3", "").await.unwrap_err().to_string();
    assert!(error.contains("swarm service scale shop_web=N"), "{error}");
}

#[tokio::test]
async fn members_get_the_network_of_a_replaced_vpn_container() {
    let machines = Machines::start().await;
    machines.import(NODES, "shell:1", Path::new("/bin/true"), "", "[]").await;
    machines.swarm(DEPLOY, VPN).await.unwrap();
    let mut killed = String::new();
    for _ in 0..2 {
        let find = async || {
            for docker in machines.engines.iter().map(|engine| engine.docker()) {
                let id = docker.run_successfully(&["ps", "--quiet", "--filter=name=shop_vpn"]).await.unwrap();
                if !id.is_empty() && id != killed {
                    return Ok((docker, id));
                }
            }
            Err("no container".to_owned())
        };
        let (docker, id) = wait_until("a new VPN container runs", LATER, find).await.unwrap();
        wait_for_page(&machines, "8081/hostname", &id).await;
        wait_for_page(&machines, "8082/state", "tunnel").await;
        wait_for_page(&machines, "8083/first", "192.0.2.1:99").await;
        docker.run_successfully(&["kill", &id]).await.unwrap();
        killed = id;
    }
}

/// The response of Redis has no length. With HTTP/1.0, nginx closes the connection after it.
async fn page(machines: &Machines, port_and_path: &str) -> String {
    let host = machines.cluster.nodes[0].addr().ip();
    machines
        .shell(
            0,
            &format!(
                "curl -sS --http1.0 --http0.9 --noproxy '*' --max-time 60 http://{host}:{port_and_path}"
            ),
        )
        .await
}

async fn wait_for_page(machines: &Machines, port_and_path: &str, part: &str) {
    let check = async || match page(machines, port_and_path).await {
        found if found.contains(part) => Ok(()),
        found => Err(found),
    };
    wait_until(&format!("{port_and_path} contains {part}"), LATER, check).await.unwrap();
}
