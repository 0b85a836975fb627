//! Measures how long clients get no response while the entry address moves, and compares this with keepalived.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::mesh_load::MeshLoad;
use harness::netns::{self, NetworkHosts};
use harness::run;
use tokio::time::{Instant, sleep};

use super::{CLIENT, ENTRY, NODES, PORT, has_address, on_host, wait_for_entry};
use crate::mesh::PEER;
use crate::mesh::web_service;
use crate::reboot::expect_output;

const OF_KEEPALIVED: &str = "10.77.0.201";
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Time limit of one attempt to connect. TCP only retries after a second, which would be too coarse for the measurement.
const CONNECT_WAIT: Duration = Duration::from_millis(50);

/// keepalived with its default settings, on one host.
struct Keepalived(Child);

#[tokio::test]
#[ignore = "measures times, and needs keepalived"]
async fn drain_loses_no_connection_and_a_power_failure_costs_three_seconds() {
    std::process::Command::new("keepalived").arg("--version").output().expect("this test needs keepalived");
    let hosts = netns::hosts(NODES + 1);
    let nodes = hosts.options().into_iter().take(NODES).map(|node| node.with_argument("--engine=none"));
    let mut cluster = TestCluster::with_options(NODES, nodes.collect()).await.unwrap();
    cluster.client(0).create_service(&web_service(3, PORT)).await.unwrap();
    expect_output(&cluster, &["entry", "--address", ENTRY], ENTRY).await;

    for victim_leads in [false, true] {
        let leader = cluster.leader(SOON).await.unwrap();
        let victim = if victim_leads { leader } else { (leader + 1) % NODES };
        let first = wait_for_entry(&cluster, &hosts, &[ENTRY], &[0, 1, 2]).await;
        let load = MeshLoad::start(hosts.command(CLIENT, PEER), (10, 0), &[door(ENTRY)]);
        // The drains bring the address to the victim, and move it at least once.
        for target in [(first + 1) % NODES, victim] {
            let others = || (0..NODES).filter(|node| *node != target);
            for availability in ["drain", "active"] {
                for id in others().map(|node| cluster.id(node)) {
                    expect_output(&cluster, &["node", "update", "--availability", availability, id], id)
                        .await;
                }
                wait_for_entry(&cluster, &hosts, &[ENTRY], &[target]).await;
            }
        }
        load.finish().await.unwrap().expect_no_failure();

        let mut keepalived: Vec<_> =
            (0..NODES).map(|host| Keepalived::start(&hosts, host, host == victim)).collect();
        let elected =
            async || has_address(&hosts, victim, OF_KEEPALIVED).then_some(()).ok_or("no".to_owned());
        cluster.wait_until("keepalived has selected the victim", SOON, elected).await.unwrap();
        let start = Instant::now();
        hosts.unplug(victim).unwrap();
        cluster.nodes[victim].kill();
        drop(keepalived.remove(victim));
        let mut silences = [(ENTRY, None), (OF_KEEPALIVED, None)];
        while silences.iter().any(|(_, silence)| silence.is_none()) {
            assert!(start.elapsed() < SOON, "{silences:?}");
            for (address, silence) in silences.iter_mut().filter(|(_, silence)| silence.is_none()) {
                let door = door(address);
                let connected = on_host(&hosts, CLIENT, || TcpStream::connect_timeout(&door, CONNECT_WAIT));
                *silence = connected.ok().map(|_| start.elapsed());
            }
            sleep(Duration::from_millis(5)).await;
        }
        let [swarm, other] = silences.map(|(_, silence)| silence.unwrap());
        eprintln!("power failure (of the leader: {victim_leads}): Swarm {swarm:.2?}, keepalived {other:.2?}");
        assert!(swarm <= SILENCE_MAX);

        drop(keepalived);
        for (host, address) in (0..NODES).map(|host| (host, OF_KEEPALIVED)).chain([(victim, ENTRY)]) {
            hosts.command(host, "ip").args(["address", "flush", "to", address]).status().unwrap();
        }
        hosts.plug(victim).unwrap();
        cluster.nodes[victim].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
        cluster.wait_for_running("web", 3, SOON).await.unwrap();
    }
}

fn door(address: &str) -> SocketAddr {
    SocketAddr::new(address.parse().unwrap(), PORT)
}

impl Keepalived {
    fn start(hosts: &NetworkHosts, host: usize, is_preferred: bool) -> Self {
        let (folder, priority) = (run::folder(), if is_preferred { 200 } else { 100 + host });
        let settings = format!(
            "vrrp_instance entry {{\n interface eth0\n virtual_router_id 1\n priority {priority}\n \
             virtual_ipaddress {{\n {OF_KEEPALIVED}\n }}\n}}\n"
        );
        fs::write(folder.join("settings"), settings).unwrap();
        // The end of the first process also ends the children in its namespace.
        let mut command = netns::enter(&hosts.namespace(host));
        command.args(["unshare", "--pid", "--fork", "--kill-child", "keepalived", "--dont-fork", "--vrrp"]);
        for (option, file) in [("--use-file", "settings"), ("--pid", "main.pid"), ("--vrrp_pid", "vrrp.pid")]
        {
            command.arg(option).arg(folder.join(file));
        }
        Self(command.stdin(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Keepalived {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
