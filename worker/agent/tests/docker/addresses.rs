//! Tests the cluster addresses of containers: when programs see them, and how the node reaches these programs.

use std::net::{Ipv4Addr, SocketAddr};

use agent::runtime::{ClusterAddress, TaskSetup};
use model::object::NetworkId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::support::{DockerTestNode, SOON, shell};

/// Records the addresses of the interface and of the hostname. Then starts servers that print the addresses of their
/// connection: port 80 on all addresses, and the ports from 81 on one address each.
const SCRIPT: &str = r#"
own=$(ip -4 -o address show eth0 | awk '{ print $4 }')
echo $own $(grep $HOSTNAME /etc/hosts) >/tmp/first
mkdir /tmp/cgi-bin
cat >/tmp/cgi-bin/show <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
netstat -tn | awk '/ESTABLISHED/ { print $5, $4 }' | sed 's/:[0-9]*//g'
END
chmod +x /tmp/cgi-bin/show
port=80
for address in 0.0.0.0 $own; do
  httpd -p ${address%/*}:$port -h /tmp
  port=$((port + 1))
done
exec sleep 1000
"#;

#[tokio::test]
async fn container_has_its_cluster_addresses_from_its_first_command() {
    let node = DockerTestNode::new();
    node.without_names();
    let own = |address: &str, subnet: &str| ClusterAddress {
        address: address.parse().unwrap(),
        subnets: vec![subnet.parse().unwrap()],
    };
    let addresses = vec![own("10.0.1.5", "10.0.1.0/24"), own("198.19.2.5", "198.19.2.0/24")];
    let task = TaskSetup { addresses, ..node.task_on(NetworkId(1), shell(SCRIPT)) };
    node.run(&task).await;
    let bridge = node.runtime.addresses(task.task).await.unwrap().addresses[0];
    let gateway = node.bridge.borrow().clone().unwrap().address;
    let wait = "until netstat -tln | grep -q :83; do sleep 0.05; done";
    let first = node.inside(&task, &format!("timeout 30 sh -c '{wait}'; cat /tmp/first")).await;
    let first: Vec<&str> = first.split([' ', '/']).collect();
    assert_eq!(first[..5], ["10.0.1.5", "24", "198.19.2.5", "24", &bridge.to_string()]);
    assert_eq!(first[6], "10.0.1.5", "the address of the hostname");

    #[rustfmt::skip]
    let cases = [ // source on the node, port, source and destination that the server sees
        ([241, 0, 1, 9],  80, "10.0.1.9 10.0.1.5".to_owned()),
        ([241, 19, 2, 9], 80, "198.19.2.9 198.19.2.5".to_owned()),
        ([241, 19, 2, 9], 81, "198.19.2.9 10.0.1.5".to_owned()),
        ([0, 0, 0, 0],    82, format!("{gateway} 198.19.2.5")),
        ([241, 0, 1, 9],  83, format!("10.0.1.9 {bridge}")),
    ];
    for (source, port, expected) in cases {
        let mut seen = String::new();
        let request = async {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::from(source), 0).into())?;
            let mut stream = socket.connect(SocketAddr::new(bridge, port)).await?;
            stream.write_all(b"GET /cgi-bin/show HTTP/1.0\r\n\r\n").await?;
            stream.read_to_string(&mut seen).await
        };
        timeout(SOON, request).await.unwrap().unwrap();
        assert!(seen.lines().any(|line| line == expected), "{source:?} to port {port}: {seen}");
    }
}
