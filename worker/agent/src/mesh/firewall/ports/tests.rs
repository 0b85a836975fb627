//! Tests the probe with real firewalls, each in a network namespace of its own.

use super::*;

#[tokio::test]
#[ignore = "needs root"]
async fn ports_that_any_firewall_drops_or_rejects_are_closed() {
    // Only the thread of this test and the programs that it starts use the new namespace.
    unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
    let firewall = "table inet other { chain input { type filter hook input priority 10; policy drop;
            tcp dport 80 accept; udp dport 53 accept; tcp dport 81 reject; }; }";
    nft::apply(firewall).await.unwrap();
    let port = |(protocol, port)| PublishedPort { protocol, port, address: None };
    use PortProtocol::{Tcp, Udp};
    let ports = [(Tcp, 80), (Tcp, 81), (Tcp, 53), (Udp, 53), (Udp, 80)].map(port).into();
    let (mut probe, any) = (PortProbe::create(NodeId(1)).await.unwrap(), Ipv4Addr::UNSPECIFIED.into());
    assert_eq!(closed(&mut probe, any, &ports).await, [(Tcp, 53), (Tcp, 81), (Udp, 80)].map(port));
    nft::apply(&nft::delete_table("inet", "other")).await.unwrap();
    assert_eq!(closed(&mut probe, any, &ports).await, []);
}

#[tokio::test]
#[ignore = "needs root"]
async fn rules_before_the_routing_and_for_forwarded_ports_apply() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    let bridge = "link add engine type veth peer name container\nlink set container up\nlink set engine up
            address add 172.17.0.1/16 dev engine";
    ip(Command::new("ip"), bridge).await.unwrap();
    let firewall = "table ip other {
            chain raw { type filter hook prerouting priority -300; tcp dport 80 drop; }
            chain engine { type nat hook prerouting priority -100; tcp dport { 82, 83 } dnat to 172.17.0.2:8000; }
            chain user { type filter hook forward priority 0; meta l4proto tcp ct original proto-dst 82 drop; }
        }";
    nft::apply(firewall).await.unwrap();
    let port = |port| PublishedPort { protocol: PortProtocol::Tcp, port, address: None };
    let mut probe = PortProbe::create(NodeId(1)).await.unwrap();
    let found = probe.closed_ports(Ipv4Addr::UNSPECIFIED.into(), &[80, 81, 82, 83].map(port).into()).await;
    assert_eq!(
        found.unwrap(),
        [(port(80), BlockedPacket::First), (port(82), BlockedPacket::Forwarded)].into()
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn rules_for_the_interface_of_the_default_route_apply() {
    enter_node_with_uplink().await;
    let firewall = "table inet other { chain input { type filter hook input priority 0;
            iifname eth0 tcp dport 80 drop; iifname != eth0 tcp dport 81 drop; }; }";
    nft::apply(firewall).await.unwrap();
    let port = |port| PublishedPort { protocol: PortProtocol::Tcp, port, address: None };
    let ports = [80, 81].map(port).into();
    let mut probe = PortProbe::create(NodeId(1)).await.unwrap();
    for (rp_filter, expected) in [("2", 80), ("1", 81), ("0", 80)] {
        for interface in ["all", "eth0"] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter"), rp_filter).unwrap();
        }
        let found = closed(&mut probe, Ipv4Addr::UNSPECIFIED.into(), &ports).await;
        assert_eq!(found, [port(expected)], "rp_filter {rp_filter}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn allow_lists_and_rules_for_responses_and_devices_apply() {
    enter_node_with_uplink().await;
    let listener = std::net::TcpListener::bind("0.0.0.0:80").unwrap();
    let port = PublishedPort { protocol: PortProtocol::Tcp, port: 80, address: None };
    let mut probe = PortProbe::create(NodeId(1)).await.unwrap();
    #[rustfmt::skip]
    let cases = [ // family, hook, rules, the port is closed
        ("inet",   "input",               "ip saddr 198.51.100.0/24 tcp dport 80 accept; drop",  false),
        ("inet",   "input",               "ip saddr != 198.51.100.7 tcp dport 80 drop",          false),
        ("inet",   "input",               "iifname router tcp dport 80 accept; drop",            false),
        ("inet",   "input",               "iifname ens3 tcp dport 80 accept; drop",              true),
        ("inet",   "input",               "ip saddr 192.0.2.3 accept; drop",                     true),
        ("inet",   "input",               "ip saddr . tcp dport { 192.0.2.3 . 80 } accept; drop", false),
        ("inet",   "input",               "ct state new tcp dport 80 accept; drop",              true),
        ("inet",   "output",              "tcp sport 80 drop",                                   true),
        ("inet",   "output",              "oifname eth0 tcp sport 80 drop",                      true),
        ("inet",   "output",              "oifname != eth0 tcp sport 80 drop",                   false),
        ("inet",   "output",              "ct state established accept; drop",                   false),
        ("inet",   "output",              "oifname eth0 accept; drop",                           false),
        ("netdev", "ingress device eth0", "tcp dport 80 drop",                                   true),
    ];
    for (family, hook, rules, is_closed) in cases {
        let chain = format!("chain rules {{ type filter hook {hook} priority 0; {rules}; }}");
        nft::apply(&format!("flush ruleset\ntable {family} other {{ {chain}; }}")).await.unwrap();
        probe.restricted.clear();
        let found = closed(&mut probe, [192, 0, 2, 2].into(), &[port].into()).await;
        assert_eq!(found == [port], is_closed, "{hook}: {rules}");
    }
    listener.set_nonblocking(true).unwrap();
    listener.accept().expect_err("the probe completes no connection");
}

#[tokio::test]
#[ignore = "needs root"]
async fn lost_responses_of_datagrams_and_of_containers_are_found() {
    enter_node_with_uplink().await;
    let container = add_container().await;
    let engine = "table ip engine { chain engine { type nat hook prerouting priority -100;
            tcp dport 82 dnat to 172.17.0.2:8000; }; }";
    let port = |protocol, port| PublishedPort { protocol, port, address: None };
    let [forwarded, datagrams] = [port(PortProtocol::Tcp, 82), port(PortProtocol::Udp, 53)];
    let mut probe = PortProbe::create(NodeId(1)).await.unwrap();
    #[rustfmt::skip]
    let cases = [ // hook, rules, closed port
        ("forward", "tcp dport 8000 accept; drop",                              Some(forwarded)),
        ("forward", "ct state established accept; tcp dport 8000 accept; drop", None),
        ("forward", "ip daddr 169.254.0.0/16 drop",                             None),
        ("output",  "udp sport 53 drop",                                        Some(datagrams)),
        ("output",  "ct state established accept; drop",                        None),
    ];
    for (hook, rules, expected) in cases {
        let chain = format!("chain rules {{ type filter hook {hook} priority 0; {rules}; }}");
        nft::apply(&format!("flush ruleset\n{engine}\ntable inet other {{ {chain}; }}")).await.unwrap();
        let found = probe.closed_ports([192, 0, 2, 2].into(), &[forwarded, datagrams].into()).await.unwrap();
        assert_eq!(
            found,
            ClosedPorts::from_iter(expected.map(|port| (port, BlockedPacket::Later))),
            "{rules}"
        );
    }
    container.accept().expect_err("the probe completes no connection");
}

#[tokio::test]
#[ignore = "needs root"]
async fn rules_for_output_apply_to_each_port_of_a_container() {
    enter_node_with_uplink().await;
    let container = add_container().await;
    let ports = [80, 8000].map(|port| SocketAddrV4::new([172, 17, 0, 2].into(), port));
    let find = || crate::mesh::firewall::tasks::find_unreachable(&ports.into());
    assert_eq!(find(), None);
    let firewall = "table inet other { chain output { type filter hook output priority 0; policy drop;
            ct state new tcp dport 80 accept; }; }";
    nft::apply(firewall).await.unwrap();
    assert_eq!(find(), Some(ports[1]));
    container.accept().expect_err("the test completes no connection");
}

async fn closed(
    probe: &mut PortProbe,
    address: IpAddr,
    ports: &BTreeSet<PublishedPort>,
) -> Vec<PublishedPort> {
    probe.closed_ports(address, ports).await.unwrap().into_keys().collect()
}

/// Creates a network namespace behind this node, and returns its listener at 172.17.0.2:8000.
async fn add_container() -> std::net::TcpListener {
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    let creating = in_own_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        Ok((File::open("/proc/thread-self/ns/net")?, std::net::TcpListener::bind("0.0.0.0:8000")?))
    });
    let (namespace, listener) = creating.await.unwrap();
    let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd());
    let of_node = format!(
        "link add engine up type veth peer name eth0 netns {path}\naddress add 172.17.0.1/16 dev engine"
    );
    ip(Command::new("ip"), &of_node).await.unwrap();
    let mut inside = Command::new("nsenter");
    inside.args([&format!("--net={path}"), "ip"]);
    let of_container =
        "address add 172.17.0.2/16 dev eth0\nlink set eth0 up\nroute add default via 172.17.0.1";
    ip(inside, of_container).await.unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

async fn enter_node_with_uplink() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
    let uplink = "link add eth0 type veth peer name router\nlink set router up\nlink set eth0 up
            address add 192.0.2.2/24 dev eth0\nroute add default via 192.0.2.1";
    ip(Command::new("ip"), uplink).await.unwrap();
}
