//! The sandbox of operators, and what no container can do.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::process::Command;

use agent::runtime::docker::container_processes;
use agent::runtime::{RunError, TaskSetup};
use model::object::container::{ContainerExtensions, ContainerSpec, Mount, MountKind};
use model::object::ports::{PortConfig, PublishMode};
use model::object::sandbox::TaskSandbox;
use model::object::{NetworkId, TaskSpec};
use traffic::bridges::is_container_address;

use crate::support::{DockerTestNode, shell};

fn node() -> DockerTestNode {
    let node = DockerTestNode::new();
    node.without_names();
    node
}

fn sandboxed(node: &DockerTestNode, container: ContainerSpec) -> TaskSetup {
    // Even a volume of the stack must not be a path of the node.
    let adopted_volumes = vec![format!("swarm-tests-path-{}", node.id)];
    let shared_volumes = vec!["swarm-tests-permitted-*".parse().unwrap()];
    let sandbox =
        TaskSandbox { stack: "shop".into(), shared_volumes, adopted_volumes, may_reach_metadata: false };
    TaskSetup { sandbox: Some(sandbox.into()), ..node.task(container) }
}

#[tokio::test]
async fn containers_of_operators_create_no_devices_and_reach_no_neighbours() {
    let node = node();
    let server = node.task(shell("echo hello >/tmp/index.html; exec httpd -f -p 8000 -h /tmp"));
    node.run(&server).await;
    let address = node.runtime.addresses(server.task).await.unwrap().addresses[0];
    // The engine removes its rules for a moment whenever it creates a network.
    let server_address = address.to_string();
    let _disabled = ["-s", "-d"]
        .map(|side| crate::bridge::DisabledEngineRules::matching(&[side, &server_address]).unwrap());
    let attempts = format!(
        "exec 2>/dev/null; mknod /tmp/disk b 7 0 && echo device; ping -c 1 127.0.0.1 >/dev/null && echo raw; \
         printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {address} 8000 | grep hello; true"
    );
    let permitted =
        ContainerSpec { capabilities_add: vec!["cap_net_raw".into()], ..ContainerSpec::default() };
    let cases = [
        (node.task(ContainerSpec::default()), "device\nraw\nhello"),
        (sandboxed(&node, ContainerSpec::default()), ""),
        (sandboxed(&node, permitted), "raw"),
    ];
    for (task, expected) in cases {
        node.run(&task).await;
        assert_eq!(node.inside(&task, &attempts).await, expected);
    }
}

/// A container in the engine's default network has the role of the cloud. Its second link disappears with it.
#[tokio::test]
async fn containers_of_operators_only_reach_dns_at_the_metadata_service() {
    const ADDRESS: &str = "169.254.77.2";
    let node = node();
    let cloud = node.task(shell("echo token >/tmp/index.html; httpd -p 53 -h /tmp; exec httpd -f -h /tmp"));
    node.run(&cloud).await;
    let container = node.docker(&["inspect", "--format", "{{.Id}}", &cloud.name]);
    let process = container_processes(container.trim(), None)[0];
    let connect = format!(
        "ip link add cloud{process} type veth peer name cloud netns {process}
         ip address add 169.254.77.1/30 dev cloud{process}
         ip link set cloud{process} up
         nsenter -t {process} -n sh -ec 'ip address add {ADDRESS}/30 dev cloud; ip link set cloud up
           ip route replace default via 169.254.77.1'"
    );
    assert!(Command::new("sh").args(["-ec", &connect]).status().unwrap().success());

    let first_command = shell(&format!(
        "for port in 80 53; do printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {ADDRESS} $port | grep -q token && echo $port; \
         done >/tmp/ports; mv /tmp/ports /tmp/reached; exec sleep 600"
    ));
    let blocked = || sandboxed(&node, first_command.clone());
    // The node only finds this container after its start.
    let extra = ContainerExtensions { cgroup_parent: "/".into(), ..ContainerExtensions::default() };
    let cases = [
        (blocked(), "53"),
        (node.task_on(NetworkId(1), first_command.clone()), "80\n53"),
        (
            TaskSetup {
                sandbox: Some(TaskSandbox { may_reach_metadata: true, ..TaskSandbox::default() }.into()),
                ..blocked()
            },
            "80\n53",
        ),
        (sandboxed(&node, ContainerSpec { extra, ..first_command.clone() }), "53"),
    ];
    for (task, expected) in cases {
        node.run(&task).await;
        assert_eq!(
            node.inside(&task, "until cat /tmp/reached 2>/dev/null; do sleep 0.1; done").await,
            expected
        );
    }
}

#[tokio::test]
async fn a_task_cannot_select_another_container_as_its_dns_server() {
    let node = node();
    for task in [node.task(ContainerSpec::default()), node.task_on(NetworkId(1), ContainerSpec::default())] {
        node.run(&task).await;
        assert!(is_container_address(node.runtime.addresses(task.task).await.unwrap().addresses[0]));
    }
    let gateway = node.bridge.borrow().clone().unwrap().address;
    assert!(!is_container_address(gateway) && !is_container_address([192, 0, 2, 1].into()));
}

#[tokio::test]
async fn a_container_can_only_send_with_its_own_address() {
    let node = node();
    let spec = ContainerSpec { capabilities_add: vec!["NET_ADMIN".into()], ..ContainerSpec::default() };
    assert_own_address(&node, node.task_on(NetworkId(1), spec.clone())).await;
    // The node only finds this container after its start.
    let extra = ContainerExtensions { cgroup_parent: "/".into(), ..ContainerExtensions::default() };
    assert_own_address(&node, sandboxed(&node, ContainerSpec { extra, ..spec })).await;
}

async fn assert_own_address(node: &DockerTestNode, task: TaskSetup) {
    node.run(&task).await;
    let IpAddr::V4(gateway) = node.bridge.borrow().clone().unwrap().address else {
        panic!("no IPv4 address")
    };
    let listener = TcpListener::bind((gateway, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        while let Ok((mut stream, client)) = listener.accept() {
            let _ = write!(stream, "{}", client.ip()); // the assertions below fail without it
        }
    });
    let ask = |seconds| format!("nc -w {seconds} {gateway} {port} </dev/null 2>/dev/null; true");
    let own = node.runtime.addresses(task.task).await.unwrap().addresses[0];
    assert_eq!(node.inside(&task, &ask(30)).await, own.to_string());

    let forged = Ipv4Addr::from(u32::from(gateway) + 100);
    node.inside(
        &task,
        &format!("ip address add {forged} dev eth0 && ip route add {gateway} dev eth0 src {forged}"),
    )
    .await;
    assert_eq!(node.inside(&task, &ask(2)).await, "");
}

#[tokio::test]
async fn containers_of_operators_mount_no_paths_of_the_node_and_no_data_of_other_containers() {
    let node = node();
    let [path, foreign, permitted, own] =
        ["path", "foreign", "permitted", "own"].map(|name| format!("swarm-tests-{name}-{}", node.id));
    let create = ["volume", "create", "-o", "type=none", "-o", "o=bind", "-o", "device=/usr/share/doc"];
    node.docker(&[&create[..], &[&path]].concat());
    node.docker(&[&create[..], &[&permitted]].concat());
    node.docker(&["volume", "create", &foreign]);
    let mut refused = Vec::new();
    for source in [&path, &foreign, &permitted, &own, &own].map(String::clone) {
        let mount = Mount {
            kind: MountKind::Volume,
            source,
            target: "/v".into(),
            read_only: true,
            ..Mount::default()
        };
        let task = sandboxed(&node, ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() });
        refused.push(
            matches!(node.prepare(&task).await, Err(RunError::Fatal(error)) if error.contains("has not created it")),
        );
        node.runtime.remove(task.task).await.unwrap();
    }
    node.docker(&["volume", "rm", &path, &foreign, &permitted, &own]);
    assert_eq!(refused, [true, true, false, false, false]);
}

#[tokio::test]
async fn a_container_does_not_take_the_port_of_a_program_that_restarts() {
    let node = node();
    let program = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    let published = program.local_addr().unwrap().port();
    let port = PortConfig { target: 80, published, mode: PublishMode::Host, ..PortConfig::default() };
    let service = node.task(ContainerSpec::default()).service;
    let start = async |force_update| {
        let task = node.task_of(TaskSpec { force_update, ..TaskSpec::default() });
        let task = TaskSetup { service, ports: vec![port.clone()], ..task };
        node.prepare(&task).await.unwrap();
        node.runtime.start(&task).await
    };
    assert!(start(0).await.is_err());
    drop(program);
    assert!(matches!(start(0).await, Err(RunError::Fatal(error)) if error.contains("--force")));
    start(1).await.unwrap();
}
