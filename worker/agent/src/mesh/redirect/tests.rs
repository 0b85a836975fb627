//! Applies the rules for containers, and connects to the mesh and to other programs through them. A network namespace at
//! a bridge represents the container.

use std::future::pending;
use std::net::Ipv4Addr;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::timeout;
use traffic::{caller, marks};

use super::rules::{ContainerRules, PingGroup, define_container_table};
use crate::machine::packet_queue::{self, PacketQueue};
use crate::machine::{alias_route, nft};
use crate::runtime::dns_config::NODE_DNS_PORT;

/// Address of this machine at the container, and the address of the container. This range is reserved for tests.
const NODE: Ipv4Addr = Ipv4Addr::new(198, 18, 97, 1);
const CONTAINER: Ipv4Addr = Ipv4Addr::new(198, 18, 97, 2);
/// Address of a service on a cluster network.
const SERVICE: Ipv4Addr = Ipv4Addr::new(198, 19, 97, 5);
/// Address of a service on a network that only another container is on.
const HIDDEN: Ipv4Addr = Ipv4Addr::new(198, 19, 97, 6);

/// Name of the namespace, of the bridge, and of the table with the rules.
struct SimulatedContainer(String);

impl SimulatedContainer {
    async fn start() -> Result<Self, String> {
        let container = Self(format!("swt{}", nix::unistd::gettid()));
        let name = &container.0;
        run(&format!(
            "nft list tables && ip netns add {name} && ip link add {name} type bridge &&
             ip link add {name}p type veth peer name eth0 netns {name} && ip link set {name}p master {name} up &&
             ip address add {NODE}/30 dev {name} && ip link set {name} up &&
             ip -n {name} address add {CONTAINER}/30 dev eth0 && ip -n {name} link set eth0 up &&
             ip -n {name} route add default via {NODE}"
        ))
        .await?;
        Ok(container)
    }

    async fn apply(&self, port: u16, outside: &[Ipv4Addr]) {
        let of_others =
            PingGroup { callers: [Ipv4Addr::new(198, 18, 97, 3)].into(), targets: [HIDDEN].into() };
        let rules = ContainerRules {
            members: Default::default(),
            late_responses: nft::late_responses().await,
            interface: self.0.clone(),
            node: NODE,
            subnet: "198.18.97.0/30".parse().ok(),
            networks: ["198.19.97.0/24".parse().unwrap()].into(),
            port,
            outside: Some(outside.iter().copied().collect()),
            mesh_users: [0].into(),
            pings: vec![PingGroup { callers: [CONTAINER].into(), targets: [SERVICE].into() }, of_others],
        };
        nft::replace_tables(&define_container_table(&self.0, &rules)).await.unwrap();
    }

    async fn can_ping(&self, address: Ipv4Addr) -> bool {
        run(&format!("ip netns exec {} busybox ping -c 1 -W 1 {address}", self.0)).await.is_ok()
    }

    /// Connects to an address while `listener` accepts connections. Returns what the listener sends, `refused` if the
    /// connection is rejected, or `no response`.
    async fn connect(&self, address: Ipv4Addr, port: u16, listener: Option<&TcpListener>) -> String {
        let serve = async {
            let Some(listener) = listener else { return pending().await };
            loop {
                let (mut client, _) = listener.accept().await.unwrap();
                client.write_all(b"hello").await.unwrap();
            }
        };
        let client = format!("exec 3<>/dev/tcp/{address}/{port} && cat <&3");
        let client = format!("ip netns exec {} timeout 3 bash -c '{client}' || echo $?", self.0);
        let output = tokio::select! {
            output = run(&client) => output.unwrap(),
            () = serve => unreachable!("the listener accepts connections forever"),
        };
        match output.trim() {
            "1" => "refused".into(),
            "124" => "no response".into(),
            text => text.into(),
        }
    }
}

impl Drop for SimulatedContainer {
    fn drop(&mut self) {
        let name = &self.0;
        let script = format!("nft delete table inet {name}; ip netns delete {name}; ip link delete {name}");
        let _ = std::process::Command::new("sh").args(["-c", &script]).output();
    }
}

/// Returns `true` if a program of this user can send to the container with the alias of a task.
fn can_send_as_task(user: u32) -> bool {
    let send = move || {
        nix::unistd::setfsuid(user.into()); // only applies to this thread
        let socket = std::net::UdpSocket::bind((caller::alias(SERVICE), 0)).unwrap();
        socket.send_to(b"hello", (CONTAINER, 9)).is_ok()
    };
    std::thread::spawn(send).join().unwrap()
}

async fn run(script: &str) -> Result<String, String> {
    let output = Command::new("sh").args(["-c", script]).output().await.map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn container_reaches_only_sockets_of_the_mesh() {
    let container = SimulatedContainer::start().await.expect("root can create a network namespace");
    let mesh = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
    marks::mark(&mesh);
    let port = mesh.local_addr().unwrap().port();
    let program = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
    let other = program.local_addr().unwrap().port();

    container.apply(port, &[CONTAINER]).await;
    assert_eq!(container.connect(SERVICE, 80, Some(&mesh)).await, "hello");
    assert_eq!(container.connect(NODE, other, Some(&program)).await, "hello");
    let dns = TcpListener::bind((NODE, NODE_DNS_PORT)).await.unwrap();
    marks::mark(&dns);
    assert_eq!(container.connect(NODE, 53, Some(&dns)).await, "hello");
    // A container that is only on internal networks reaches the ports of the mesh, but no other ports of the node.
    container.apply(port, &[]).await;
    assert_eq!(container.connect(SERVICE, 80, Some(&mesh)).await, "hello");
    assert_eq!(container.connect(NODE, port, Some(&mesh)).await, "hello");
    assert_eq!(container.connect(NODE, other, Some(&program)).await, "no response");
    assert_eq!((container.can_ping(SERVICE).await, container.can_ping(HIDDEN).await), (true, false));

    alias_route::add_route(&container.0).await.unwrap();
    assert_eq!([0, 65_534].map(can_send_as_task), [true, false]);

    // The daemon was killed, and another program opens the port of the mesh.
    drop(mesh);
    assert_eq!(container.connect(SERVICE, 80, None).await, "refused");
    let program = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await.unwrap();
    assert_eq!(container.connect(SERVICE, 80, Some(&program)).await, "refused");
}

#[tokio::test]
#[ignore = "needs root"]
async fn held_packet_survives_a_change_of_the_rules() {
    // Other tests delete tables, which drops the held packets of their namespace.
    unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
    let container = SimulatedContainer::start().await.unwrap();
    let mesh = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
    marks::mark(&mesh);
    let port = mesh.local_addr().unwrap().port();
    let queue = PacketQueue::open(&container.0).unwrap();
    packet_queue::rule(&container.0).ensure().await.unwrap();
    container.apply(port, &[CONTAINER]).await;

    // A repeated packet gets no verdict, so the connection only succeeds if its first packet survives the change.
    let accept_first_packet = async {
        let held = timeout(Duration::from_secs(60), queue.next()).await.expect("the rules hold the packet");
        container.apply(port, &[]).await;
        queue.decide(held.id, Some(0));
    };
    let (response, ()) = tokio::join!(container.connect(SERVICE, 80, Some(&mesh)), accept_first_packet);
    assert_eq!(response, "hello");
}
