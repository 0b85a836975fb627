//! Tests the text of the kernel rules. The tests of `redirect` check their effect.

use super::*;

fn containers(outside: Option<&[[u8; 4]]>) -> ContainerRules {
    ContainerRules {
        interface: "swarm0".into(),
        node: [172, 18, 0, 1].into(),
        subnet: Some("172.18.0.0/16".parse().unwrap()),
        networks: ["10.0.1.0/24", "10.0.3.0/24", "fd00::/64"].map(|text| text.parse().unwrap()).into(),
        members: [(["10.0.1.0/24".parse().unwrap()].into(), [[172, 18, 0, 2].into()].into())].into(),
        port: 30_000,
        outside: outside.map(|addresses| addresses.iter().map(|address| Ipv4Addr::from(*address)).collect()),
        pings: vec![ping_group([172, 18, 0, 2])],
        mesh_users: [0].into(),
        late_responses: None,
    }
}

fn ping_group(caller: [u8; 4]) -> PingGroup {
    PingGroup { callers: [caller.into()].into(), targets: [[10, 0, 1, 5].into()].into() }
}

fn processes() -> ProcessRules {
    let process = |task: u8, is_served: bool| RedirectedProcess {
        group: ControlGroup { path: format!("unified/swarm/t{task}"), level: 2 },
        address: Ipv4Addr::new(127, 130, 0, task),
        port: 30_000 + u16::from(task),
        has_dns_server: is_served,
        outside: is_served,
    };
    ProcessRules {
        networks: ["10.0.1.0/24".parse().unwrap()].into(),
        processes: vec![process(1, true), process(2, false)],
        resolvers: [Ipv4Addr::new(127, 0, 0, 53)].into(),
        pings: vec![ping_group([127, 130, 0, 1])],
    }
}

#[test]
fn container_connections_to_networks_reach_only_the_mesh() {
    let expected = r#"table inet t {
 set networks { type ipv4_addr; flags interval; elements = { 10.0.1.0/24, 10.0.3.0/24 }; }
 chain only_mesh {
  socket transparent 0 reject
  icmp type echo-request reject
 }
 set ping0 { type ipv4_addr; elements = { 10.0.1.5, 172.18.0.2 }; }
 set open { type ipv4_addr . ipv4_addr . inet_service; flags dynamic,timeout; timeout 1s; }
 set heartbeat { type nf_proto; flags dynamic,timeout; timeout 5s; elements = { ipv4 }; }
 chain redirected {
  tcp flags & (syn | ack) == syn ip saddr . ip daddr . tcp dport != @open meta nfproto @heartbeat meta mark set 0x53000001
 }
 chain other_network {
  ip saddr { 172.18.0.2 } ip daddr != { 10.0.1.0/24 } accept
 }
 chain select { type filter hook prerouting priority -160; policy accept;
  ct state != new accept
  iifname "swarm0" ip daddr @networks jump other_network
  iifname "swarm0" ip daddr @networks goto redirected
  iifname "swarm0" ip daddr 172.18.0.0/16 ip daddr != 172.18.0.1 goto redirected
 }
 chain to_mesh { type nat hook prerouting priority -110; policy accept;
  iifname "swarm0" meta mark 0x53000002 update @open { ip saddr . ip daddr . tcp dport }
  iifname "swarm0" meta mark 0x53000003 meta l4proto tcp redirect to :9
  iifname "swarm0" ip daddr @networks jump other_network
  iifname "swarm0" ip daddr @networks meta l4proto { tcp, udp } redirect to :30000
  iifname "swarm0" ip daddr 172.18.0.0/16 ip daddr != 172.18.0.1 meta l4proto { tcp, udp } redirect to :30000
  iifname "swarm0" ip daddr 172.18.0.1 meta l4proto { tcp, udp } th dport 53 redirect to :1053
  iifname "swarm0" icmp type echo-request ip saddr { 172.18.0.2 } ip daddr @ping0 redirect
 }
 chain to_node { type filter hook input priority -10; policy accept;
  iifname != "swarm0" accept
  ct direction reply accept
  iifname "swarm0" meta mark 0x53000004 reject with icmpx type host-unreachable
  icmp type echo-request ip saddr { 172.18.0.2 } ct original ip daddr @ping0 accept
  ip daddr 172.18.0.1 meta l4proto { tcp, udp } th dport 1053 goto only_mesh
  ct original ip daddr @networks goto only_mesh
  ct original ip daddr 172.18.0.0/16 ct original ip daddr != 172.18.0.1 goto only_mesh
 }
 chain outside { type filter hook forward priority -10; policy accept;
  iifname != "swarm0" accept
  oifname "swarm0" drop
  ct state established,related accept
  iifname "swarm0" ip daddr @networks jump other_network
  ip daddr @networks reject
 }
 chain as_task { type filter hook output priority -10; policy accept;
  oifname "swarm0" ip saddr 241.0.0.0/8 meta skuid != { 0 } reject
  ip daddr 172.18.0.1 udp dport 9 meta skuid 0 update @heartbeat { meta nfproto } drop
 }
 chain from_mesh { type nat hook postrouting priority 90; policy accept;
  oifname "swarm0" ip saddr 241.0.0.0/8 snat ip to ip saddr
 }
}
"#;
    assert_eq!(define_container_table("t", &containers(None)), expected);
}

#[test]
fn containers_of_internal_networks_reach_neither_the_outside_nor_the_node() {
    #[rustfmt::skip]
    let cases: [(&[[u8; 4]], &str); 2] = [ // containers that may connect to the outside, expected rule
        (&[], ""),
        (&[[172, 18, 0, 2], [172, 18, 0, 3]], "  ip saddr { 172.18.0.2, 172.18.0.3 } accept\n"),
    ];
    for (outside, accepted) in cases {
        let text = define_container_table("t", &containers(Some(outside)));
        for end in [
            format!("goto only_mesh\n{accepted}  socket transparent 1 accept\n  drop\n }}\n"),
            format!("ip daddr @networks reject\n{accepted}  drop\n }}\n"),
        ] {
            assert!(text.contains(&end), "{text}");
        }
    }
}

#[test]
fn process_connections_to_networks_reach_only_the_mesh() {
    let expected = r#"table inet t {
 set networks { type ipv4_addr; flags interval; elements = { 10.0.1.0/24 }; }
 chain only_mesh {
  socket transparent 0 reject
  icmp type echo-request reject
 }
 set ping0 { type ipv4_addr; elements = { 10.0.1.5 }; }
 chain to_mesh { type nat hook output priority -110; policy accept;
  socket cgroupv2 level 2 "unified/swarm/t1" ip daddr @networks meta l4proto { tcp, udp } dnat ip to 127.130.0.1:30001
  socket cgroupv2 level 2 "unified/swarm/t1" icmp type echo-request ip daddr @ping0 dnat ip to 127.130.0.1
  socket cgroupv2 level 2 "unified/swarm/t1" ip daddr { 127.0.0.53 } meta l4proto { tcp, udp } th dport 53 dnat ip to 127.130.0.1:1053
  socket cgroupv2 level 2 "unified/swarm/t2" ip daddr @networks meta l4proto { tcp, udp } dnat ip to 127.130.0.2:30002
 }
 chain to_node { type filter hook input priority -10; policy accept;
  iifname != "lo" accept
  ct direction reply accept
  ip daddr 127.130.0.1 icmp type echo-request ct original ip daddr @ping0 accept
  ip daddr 127.130.0.1 ct original ip daddr @networks goto only_mesh
  ip daddr 127.130.0.1 meta l4proto { tcp, udp } th dport 1053 goto only_mesh
  ip daddr 127.130.0.2 ct original ip daddr @networks goto only_mesh
 }
 chain outside { type filter hook output priority 0; policy accept;
  socket cgroupv2 level 2 "unified/swarm/t1" ip daddr @networks reject
  socket cgroupv2 level 2 "unified/swarm/t1" ip saddr 241.0.0.0/8 reject
  socket cgroupv2 level 2 "unified/swarm/t2" ip daddr @networks reject
  socket cgroupv2 level 2 "unified/swarm/t2" ip saddr 241.0.0.0/8 reject
  socket cgroupv2 level 2 "unified/swarm/t2" ct state new fib daddr type != local reject
 }
}
"#;
    assert_eq!(define_process_table("t", &processes()), expected);
}

#[test]
fn networks_without_ipv4_are_valid() {
    let ipv6 = ContainerRules { networks: ["fd00::/64".parse().unwrap()].into(), ..containers(None) };
    let text = define_container_table("t", &ipv6);
    assert!(text.contains(" set networks { type ipv4_addr; flags interval; }\n"), "{text}");
}

#[test]
fn subnet_inside_of_another_is_left_out() {
    let networks = ["10.50.0.0/24", "10.50.0.0/23"].map(|subnet| subnet.parse().unwrap()).into();
    let text = define_container_table("t", &ContainerRules { networks, ..containers(None) });
    assert!(text.contains("flags interval; elements = { 10.50.0.0/23 }; }"), "{text}");
}
