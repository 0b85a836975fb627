//! Tests the node's own network for containers on cluster networks: which connections it allows, and when it exists.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::process::Command;

use agent::runtime::{RunError, TaskSetup};
use model::object::container::ContainerSpec;
use model::object::resources::{Requirements, ResourceLimits};
use model::object::{NetworkId, TaskSpec};
use tokio::time::timeout;

use crate::page;
use crate::support::{DockerTestNode, SOON, shell};

const NETWORK: NetworkId = NetworkId(1);

fn node() -> DockerTestNode {
    let node = DockerTestNode::new();
    node.without_names();
    node
}

fn sleeper(node: &DockerTestNode) -> TaskSetup {
    node.task_on(NETWORK, ContainerSpec::default())
}

/// Waits until the node reports that the bridge exists, or that it does not exist.
async fn wait_for_bridge(node: &DockerTestNode, there: bool) {
    let mut bridge = node.bridge.clone();
    let told = timeout(SOON, bridge.wait_for(|bridge| bridge.is_some() == there)).await;
    assert!(told.is_ok_and(|told| told.is_ok()), "expected the bridge to exist: {there}");
}

/// Disables the engine's rules that isolate the containers of a bridge, as if the engine had created none. The rules
/// apply again when this value is dropped.
pub struct DisabledEngineRules(Vec<String>);

impl DisabledEngineRules {
    /// Disables the rules for packets that match these options of `iptables`. Returns `None` if this test is not allowed
    /// to change firewall rules.
    pub fn matching(options: &[&str]) -> Option<Self> {
        let packets: Vec<String> = options.iter().map(ToString::to_string).collect();
        accept("-I", &packets).then_some(Self(packets))
    }
}

impl Drop for DisabledEngineRules {
    fn drop(&mut self) {
        accept("-D", &self.0);
    }
}

fn has_own_rule(node: &DockerTestNode) -> bool {
    let table = format!("swarm-{}", node.id);
    Command::new("nft")
        .args(["list", "table", "bridge", &table])
        .output()
        .is_ok_and(|output| output.status.success())
}

/// Returns `true` if the chains in which ufw drops packets accept the connections from and to the mesh.
fn passes_firewall(interface: &str) -> bool {
    let rules = Command::new("iptables").args(["--wait", "--list-rules"]).output().unwrap().stdout;
    let rules = String::from_utf8_lossy(&rules);
    rules.contains(&format!("INPUT -i {interface} -m conntrack --ctstate DNAT -j ACCEPT"))
        && rules.contains(&format!("OUTPUT -o {interface} -j ACCEPT"))
}

fn accept(action: &str, packets: &[String]) -> bool {
    let mut command = Command::new("iptables");
    command.args(["-w", action, "FORWARD"]).args(packets).args(["-j", "ACCEPT"]);
    command.status().is_ok_and(|status| status.success())
}

#[tokio::test]
async fn containers_reach_node_but_not_each_other() {
    let elsewhere = node();
    let node = node();
    let serves = node.task_on(NETWORK, shell("echo hello >/tmp/index.html; exec httpd -f -p 8000 -h /tmp"));
    node.run(&serves).await;
    let address = node.runtime.addresses(serves.task).await.unwrap().addresses[0];
    assert_eq!(node.names.task_at(address), Some(serves.task));
    let to = SocketAddr::new(address, 8000);
    let page = tokio::task::spawn_blocking(move || page(to)).await.unwrap();
    assert!(page.ends_with("hello\n"), "the node must reach the container: {page}");

    // Listen at the node's address on the bridge, as the routing mesh does.
    let own = node.bridge.borrow().clone().unwrap();
    let listener = TcpListener::bind((own.address, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let _ = stream.and_then(|mut stream| stream.write_all(b"node\n")); // the assertion below fails without it
        }
    });
    let ask_node = format!("nc -w 10 {} {port} </dev/null", own.address);
    let ask_task = |seconds| {
        let request = "printf 'GET /index.html HTTP/1.0\\r\\n\\r\\n'";
        format!("{request} | nc -w {seconds} {address} 8000 2>&1 | grep -e hello || echo nobody")
    };
    assert_eq!(node.inside(&serves, &ask_task(10)).await, "hello", "a container must reach itself");
    // The task responds to itself at once, so a second is enough to show that others cannot reach it.
    let ask_neighbour = ask_task(1);
    let neighbour = sleeper(&node);
    node.run(&neighbour).await;
    assert_eq!(node.inside(&neighbour, &ask_node).await, "node");
    assert_eq!(node.inside(&neighbour, &ask_neighbour).await, "nobody");
    // Containers without a cluster network and containers of another daemon on the same engine cannot reach the task,
    // either. The engine disables its rules for a moment when it creates a network, so the node's own must be sufficient.
    let _unruled = ["-i", "-o"].map(|direction| DisabledEngineRules::matching(&[direction, &own.interface]));
    let (alone, other) = (node.task(ContainerSpec::default()), sleeper(&elsewhere));
    node.run(&alone).await;
    assert_eq!(node.inside(&alone, &ask_neighbour).await, "nobody");
    elsewhere.run(&other).await;
    assert_eq!(elsewhere.inside(&other, &ask_neighbour).await, "nobody");
    let address = node.runtime.addresses(alone.task).await.unwrap().addresses[0];
    assert_eq!(node.names.task_at(address), None, "only addresses on the bridge are served");
}

#[tokio::test]
async fn containers_are_isolated_without_the_rule_of_the_engine() {
    let node = node();
    let server = node.task_on(NETWORK, shell("echo hello >/tmp/index.html; exec httpd -f -p 8000 -h /tmp"));
    let neighbour = sleeper(&node);
    node.run(&server).await;
    node.run(&neighbour).await;
    assert!(has_own_rule(&node), "this test needs the kernel module nft_meta_bridge");
    let own = node.bridge.borrow().clone().unwrap();
    let _unruled = DisabledEngineRules::matching(&["-i", &own.interface, "-o", &own.interface])
        .expect("the engine has a rule");
    let address = node.runtime.addresses(server.task).await.unwrap().addresses[0];
    tokio::task::spawn_blocking(move || page(SocketAddr::new(address, 8000))).await.unwrap();
    let on_node = TcpListener::bind((own.address, 0)).unwrap();
    let connects = async |to: SocketAddr, seconds: u32| {
        let line = format!("nc -w {seconds} {} {} -e true && echo yes || echo no", to.ip(), to.port());
        node.inside(&neighbour, &line).await.ends_with("yes")
    };
    assert!(connects(on_node.local_addr().unwrap(), 10).await);
    assert!(!connects(SocketAddr::new(address, 8000), 1).await);
}

#[tokio::test]
async fn network_exists_as_long_as_its_containers() {
    let node = node();
    let name = format!("zz-swarm-{}", node.id);
    let tasks = [(); 4].map(|()| sleeper(&node));
    // All containers are created at the same time, but they share one network.
    let prepared = futures_util::future::join_all(tasks.iter().map(|task| node.prepare(task))).await;
    assert!(prepared.iter().all(Result::is_ok), "{prepared:?}");
    assert_eq!(node.networks(), [name.as_str()]);
    let bridge = node.bridge.borrow().clone().unwrap();
    assert!(bridge.interface.starts_with("sw"), "{bridge:?}");
    let interface = bridge.interface.clone();
    assert!(passes_firewall(&interface));

    // A restarted daemon finds the existing network.
    let again = node.again();
    wait_for_bridge(&again, true).await;
    assert_eq!(*again.bridge.borrow(), Some(bridge));
    again.tasks.token().cancel();

    // Another program removes the network, which engines permit while no container is running.
    node.docker(&["network", "rm", &name]);
    let late = sleeper(&node);
    node.run(&late).await;
    assert_eq!(node.networks(), [name.as_str()]);

    for task in &tasks {
        node.runtime.remove(task.task).await.unwrap();
        assert_eq!(node.networks(), [name.as_str()], "other containers still need the network");
    }
    node.runtime.remove(late.task).await.unwrap();
    assert!(node.networks().is_empty() && node.bridge.borrow().is_none());
    assert!(!passes_firewall(&interface));
}

#[tokio::test]
async fn network_is_removed_if_container_creation_fails() {
    let node = node();
    let scarce = ResourceLimits { memory_bytes: 4096, ..ResourceLimits::default() };
    let refused = node.task_of(TaskSpec {
        resources: Requirements { limits: scarce, ..Requirements::default() },
        ..TaskSpec::clone(&sleeper(&node).spec)
    });
    assert!(matches!(node.prepare(&refused).await, Err(RunError::Fatal(_))));
    assert!(node.networks().is_empty() && node.bridge.borrow().is_none());

    // The last container is removed while another one is created. In either order, the new container must have a
    // network.
    let mut last = sleeper(&node);
    node.prepare(&last).await.unwrap();
    for _ in 0..10 {
        let next = sleeper(&node);
        let (removed, prepared) = tokio::join!(node.runtime.remove(last.task), node.prepare(&next));
        removed.and(prepared).unwrap();
        node.runtime.start(&next).await.unwrap();
        last = next;
    }

    // A restarted daemon removes the unused network that the killed daemon has left.
    let id = node.docker(&["ps", "-q", "--filter", &format!("name={}", last.name)]);
    node.tasks.token().cancel();
    node.docker(&["rm", "-fv", &id]);
    assert_eq!(node.networks().len(), 1);
    let again = node.again();
    let gone = async {
        while !again.networks().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    timeout(SOON, gone).await.expect("the unused network must be removed");
}
