//! The entry of a cluster, as a client on another host sees it. `examples` tests the programs in `deploy/`, and `speed`
//! compares the time of a move with keepalived.

mod examples;
mod speed;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::netns::{self, NetworkHosts};
use nix::sched::{CloneFlags, setns};
use serde_json::json;

use super::mesh::{TARGET, web_service};
use super::reboot::expect_output;

const NODES: usize = 3;
/// The host after those of the nodes.
const CLIENT: usize = NODES;
const ENTRY: &str = "10.77.0.200";
const PORT: u16 = 8080;
const PAGE: &str = "GET / HTTP/1.0\r\nHost: web.test\r\n\r\n";
const HEALTH: &str = "GET /.well-known/swarm/health HTTP/1.0\r\n\r\n";
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(3);

#[tokio::test]
async fn clients_reach_the_cluster_after_a_drain_and_a_power_failure() {
    let hosts = netns::hosts(NODES + 1);
    let nodes = hosts.options().into_iter().take(NODES).map(|node| node.with_argument("--engine=none"));
    let mut cluster = TestCluster::with_slow_failure_detection(1, nodes.collect()).await.unwrap();
    // Only clients behind a load balancer may use the route.
    let labels = json!({
        "swarm.http.host": "web.test", "swarm.http.port": TARGET.to_string(), "swarm.http.tls": "off",
        "swarm.http.allow": "192.0.2.7",
    });
    cluster.client(0).create_service(&web_service(3, PORT).with("Labels", labels)).await.unwrap();
    expect_output(&cluster, &["entry", "--address", "10.77.0.2"], "it belongs to node").await;
    for (address, fault) in [("10.77.0.4", "another machine uses it"), ("10.78.0.4", "in no subnet")] {
        configure(&cluster, json!({ "Addresses": address })).await;
        expect_output(&cluster, &["entry"], fault).await;
    }

    let program = cluster.nodes[0].folder().join("entry");
    fs::write(&program, "#!/bin/sh\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    for index in 1..NODES {
        let label = format!("swarm.entry.target=t{index}");
        expect_output(
            &cluster,
            &["node", "update", "--label-add", &label, cluster.id(index)],
            cluster.id(index),
        )
        .await;
    }
    let has_ipv6 = Path::new("/proc/net/if_inet6").exists();
    let addresses = &[ENTRY, "fd77::200"][..1 + usize::from(has_ipv6)];
    let request = json!({ "Addresses": addresses.join(","), "Program": program });
    configure(&cluster, request).await;
    let first = wait_for_entry(&cluster, &hosts, addresses, &[1, 2]).await;
    let second = 3 - first;

    expect_output(&cluster, &["http", "--trusted-proxies", "10.77.0.0/24"], "10.77.0.0/24").await;
    let proxied = format!("PROXY TCP4 192.0.2.7 {ENTRY} 40000 80\r\n{PAGE}");
    let drained = hosts.addr(first).ip().to_string();
    expect_status(&cluster, &hosts, (CLIENT, ENTRY), &proxied, "200").await;
    expect_status(&cluster, &hosts, (CLIENT, ENTRY), PAGE, "403").await;
    // The range contains the addresses from which tasks connect.
    expect_status(&cluster, &hosts, (0, ENTRY), &proxied, "400").await;
    expect_status(&cluster, &hosts, (first, &drained), &proxied, "400").await;
    expect_status(&cluster, &hosts, (CLIENT, &drained), HEALTH, "200").await;

    expect_output(
        &cluster,
        &["node", "update", "--availability", "drain", cluster.id(first)],
        cluster.id(first),
    )
    .await;
    wait_for_entry(&cluster, &hosts, addresses, &[second]).await;
    expect_status(&cluster, &hosts, (CLIENT, &drained), HEALTH, "503").await;
    let published = format!("Published: t{second}\n");
    expect_output(&cluster, &["entry"], &published).await;

    hosts.unplug(second).unwrap();
    cluster.nodes[second].kill();
    expect_output(&cluster, &["entry"], &format!("Published: t{first}\n")).await;
    for address in addresses {
        expect_status(&cluster, &hosts, (CLIENT, address), HEALTH, "503").await;
    }

    configure(&cluster, json!({ "Addresses": "" })).await;
    let removed = async || if has_address(&hosts, first, ENTRY) { Err("present".into()) } else { Ok(()) };
    cluster.wait_until("the address is removed", SOON, removed).await.unwrap();
    assert!(has_address(&hosts, first, &drained));
}

/// In contrast to the command, does not wait for the result.
async fn configure(cluster: &TestCluster, request: serde_json::Value) {
    let accepted = cluster.wait_until("the settings are accepted", SOON, async || {
        let response =
            cluster.client(0).post("/swarm/x/entry", &request).await.map_err(|error| error.to_string())?;
        if response.is_ok() { Ok(()) } else { Err(response.message()) }
    });
    accepted.await.unwrap();
}

/// Waits until one of the `candidates` has all addresses, and responds at them over TCP and UDP. Returns this node.
async fn wait_for_entry(
    cluster: &TestCluster,
    hosts: &NetworkHosts,
    addresses: &[&str],
    candidates: &[usize],
) -> usize {
    let reached = cluster.wait_until("the entry addresses work", SOON, async || {
        let holders = |address| Vec::from_iter((0..NODES).filter(|node| has_address(hosts, *node, address)));
        let found: Vec<_> = addresses.iter().copied().map(holders).collect();
        let holder = candidates.iter().find(|node| found.iter().all(|holders| *holders == [**node]));
        let holder = *holder.ok_or(format!("holders: {found:?}"))?;
        for address in addresses {
            let door = SocketAddr::new(address.parse().unwrap(), PORT);
            on_host(hosts, CLIENT, move || exchange(door, "GET / HTTP/1.1\r\nConnection: close\r\n\r\n"))?;
            on_host(hosts, CLIENT, move || {
                let socket = UdpSocket::bind(if door.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
                socket.set_read_timeout(Some(ATTEMPT_TIME_MAX))?;
                socket.connect(door)?;
                socket.send(b"hello")?;
                socket.recv(&mut [0; 100])
            })?;
        }
        Ok(holder)
    });
    reached.await.unwrap()
}

async fn expect_status(
    cluster: &TestCluster,
    hosts: &NetworkHosts,
    (from, to): (usize, &str),
    request: &str,
    status: &str,
) {
    let door = SocketAddr::new(to.parse::<IpAddr>().unwrap(), 80);
    let responded = cluster.wait_until(request, SOON, async || {
        let response = on_host(hosts, from, || exchange(door, request))?;
        if response.split(' ').nth(1) == Some(status) { Ok(()) } else { Err(response) }
    });
    responded.await.unwrap();
}

fn exchange(door: SocketAddr, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&door, ATTEMPT_TIME_MAX)?;
    stream.set_read_timeout(Some(ATTEMPT_TIME_MAX))?;
    stream.write_all(request.as_bytes())?;
    let mut start = [0; 12];
    stream.read_exact(&mut start)?;
    Ok(String::from_utf8_lossy(&start).into())
}

fn has_address(hosts: &NetworkHosts, host: usize, address: &str) -> bool {
    !hosts.command(host, "ip").args(["address", "show", "to", address]).output().unwrap().stdout.is_empty()
}

/// Runs a function in the network of a host.
fn on_host<T: Send>(
    hosts: &NetworkHosts,
    host: usize,
    run: impl FnOnce() -> io::Result<T> + Send,
) -> Result<T, String> {
    let network = File::open(format!("/run/netns/{}", hosts.namespace(host))).unwrap();
    let result = std::thread::scope(|scope| {
        scope
            .spawn(|| setns(network, CloneFlags::CLONE_NEWNET).map_err(io::Error::from).and_then(|()| run()))
            .join()
    });
    result.unwrap().map_err(|error| error.to_string())
}
