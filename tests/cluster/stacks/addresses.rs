//! Settings of a Compose file that only a real container shows: fixed addresses on three machines, `pid` and `runtime`.
//!
//! Not here: which addresses are rejected (`cli/swarm/src/stack/convert`, `manager/api/src/stack`).

use std::path::Path;
use std::time::Duration;

use harness::wait::wait_until;

use super::machines::{Machines, NODES};

const LATER: Duration = Duration::from_secs(180);

/// The servers only listen on their fixed address. It is the first one that the cluster would otherwise assign.
const FILE: &str = r#"
x-common: &common {image: "peer:1", stop_signal: KILL, command: [sleep, "100000"]}
services:
  any:
    <<: *common
    dns: 172.30.0.2
    runtime: io.containerd.runc.v2
    deploy: {mode: global}
  known:
    <<: *common
    dns: 172.30.0.2
    networks: {default: {ipv4_address: 172.30.0.200}}
    pid: host
    runtime: runc
    deploy: {placement: {constraints: [node.role == manager]}}
  resolver:
    <<: *common
    command: [sh, -c, "server dns 172.30.0.2 & SWARM_TASK_ADDRESS=172.30.0.2 server serve 80"]
    environment: {VERSION: node-INDEX}
    networks: {default: {ipv4_address: 172.30.0.2}}
    deploy: {placement: {constraints: [node.id == NODE]}, update_config: {order: start-first}}
networks:
  default: {ipam: {config: [{subnet: 172.30.0.0/24, ip_range: 172.30.0.0/25}]}}
"#;

/// Prints the address of the name `a.example`, once with a query over UDP and once over TCP.
const LOOKUPS: &str = r"
nslookup -type=a a.example | sed -n 's/^Address: //p'
{ printf '\0\33ID\1\0\0\1\0\0\0\0\0\0\1a\7example\0\0\1\0\1'; sleep 2; } | timeout 3 nc 127.0.0.11 53 | tail -c 4 |
  od -An -tu1 | xargs | tr ' ' .
";

#[tokio::test]
#[ignore = "long"]
async fn fixed_addresses_work_on_every_node_and_host_settings_are_applied() {
    let machines = Machines::start().await;
    machines.import(NODES, "peer:1", Path::new(env!("CARGO_BIN_EXE_mesh-peer")), "", "[]").await;
    let docker = async |node: usize, arguments: &[&str]| {
        machines.engines[node]
            .docker()
            .run_successfully(arguments)
            .await
            .map_err(|error| format!("{error:#}"))
    };
    let container = async |node, service: &str| {
        docker(node, &["ps", "--quiet", &format!("--filter=name=fixed_{service}")]).await.unwrap()
    };
    let run_in = async |node, service, script: &str| {
        docker(node, &["exec", &container(node, service).await, "sh", "-c", script]).await
    };

    // The second deployment moves the resolver to another node.
    for index in [1, 2] {
        let node = machines.cluster.id(index).to_string();
        let file = FILE.replace("INDEX", &index.to_string()).replace("NODE", &node);
        machines.swarm("stack deploy --resolve-image never -c - fixed", &file).await.unwrap();
        for (node, service) in (0..NODES).map(|node| (node, "any")).chain([(0, "known")]) {
            let own = run_in(node, service, "hostname -i").await.unwrap();
            assert_eq!(own == "172.30.0.200", service == "known", "{own}");
            let script =
                format!("for host in 172.30.0.2 resolver; do wget -qO- $host | cut -d' ' -f2; done{LOOKUPS}");
            // The resolver responds with the address of its client.
            let expected = format!("node-{index}\nnode-{index}\n{own}\n{own}");
            let works = async || match run_in(node, service, &script).await? {
                output if output == expected => Ok(()),
                output => Err(output),
            };
            wait_until(&format!("{service} on node {node} gets {expected}"), LATER, works).await.unwrap();
        }
    }
    let error = machines.swarm("service scale fixed_resolver=2", "").await.unwrap_err().to_string();
    assert!(error.contains("a fixed address belongs to one task"), "{error}");

    // Each engine of the test is the first process of its own namespace.
    for (service, first, runtime) in [("known", "dockerd", "runc"), ("any", "sleep", "io.containerd.runc.v2")]
    {
        assert_eq!(run_in(0, service, "cat /proc/1/comm").await.unwrap(), first);
        let inspect = ["inspect", "--format={{.HostConfig.Runtime}}", &container(0, service).await];
        assert_eq!(docker(0, &inspect).await.unwrap(), runtime);
    }
}
