//! Tests of name resolution: which records each client gets for the same services and endpoints.

mod hostnames;

use model::object::NodeId;
use model::object::ports::{PortProtocol, PublishMode};
use model::wire::mesh::{EndpointState, MeshPolicy};
use proptest::prelude::*;

use super::*;

const FRONT: NetworkId = NetworkId(1);
const BACK: NetworkId = NetworkId(2);
const OTHER: NetworkId = NetworkId(3);

fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn network_name(network: NetworkId) -> String {
    match network {
        FRONT => "front".into(),
        BACK => "Back".into(),
        other => format!("net{}", other.0),
    }
}

/// Attaches a service to a network. An empty `vip` means no virtual IP.
fn on(network: NetworkId, vip: &str, aliases: &[&str]) -> RoutedServiceNetwork {
    RoutedServiceNetwork {
        network,
        network_name: network_name(network),
        vip: (!vip.is_empty()).then(|| address(vip)),
        aliases: aliases.iter().map(|alias| (*alias).into()).collect(),
    }
}

fn service(id: u128, name: &str, networks: Vec<RoutedServiceNetwork>) -> RoutedService {
    RoutedService {
        id: ServiceId(id),
        name: name.into(),
        mode: EndpointMode::Vip,
        ports: Vec::new(),
        networks,
        policy: MeshPolicy::default(),
        force_update: 0,
    }
}

fn endpoint(task: u128, service: u128, slot: TaskSlot, addresses: &[(NetworkId, &str)]) -> RoutedEndpoint {
    RoutedEndpoint {
        task: TaskId(task),
        service: ServiceId(service),
        slot,
        node: NodeId(1),
        addresses: addresses.iter().map(|(network, text)| (*network, address(text))).collect(),
        state: EndpointState::Serving,
        hostname: String::new(),
        version: 0,
        primary_since: None,
    }
}

fn asker(networks: &[NetworkId]) -> DnsClient {
    DnsClient { networks: networks.into(), ..DnsClient::default() }
}

fn of_stack(networks: &[NetworkId], stack: &str) -> DnsClient {
    DnsClient { stack: Some(stack.into()), ..asker(networks) }
}

fn known(services: Vec<RoutedService>, endpoints: Vec<RoutedEndpoint>) -> Vec<Arc<KnownService>> {
    let of = |service: RoutedService| {
        let own = endpoints.iter().filter(|endpoint| endpoint.service == service.id);
        let mut endpoints: Vec<RoutedEndpoint> = own.cloned().collect();
        endpoints.sort_by_key(|endpoint| endpoint.task);
        Arc::new(KnownService { service, endpoints })
    };
    services.into_iter().map(of).collect()
}

fn zone(services: Vec<RoutedService>, endpoints: Vec<RoutedEndpoint>) -> Zone {
    let mut zone = Zone::default();
    zone.add_services(known(services, endpoints).iter());
    zone
}

/// Returns a copy of the zone after `change` modified one of its services. If `change` returns `false`, the service is
/// removed.
fn with(zone: &Zone, id: u128, change: impl FnOnce(&mut KnownService) -> bool) -> Zone {
    let mut next = zone.clone();
    let mut known = KnownService::clone(&zone.services[&ServiceId(id)]);
    let is_kept = change(&mut known);
    next.set(ServiceId(id), is_kept.then(|| Arc::new(known)).as_ref());
    next
}

fn port(name: &str, protocol: PortProtocol, target: u16) -> PortConfig {
    PortConfig { name: name.into(), protocol, target, published: 8000 + target, mode: PublishMode::Ingress }
}

/// Creates four services: `web` with virtual IPs on two networks and two tasks, `DB` without a virtual IP, the global
/// service `agent`, and `hidden` on a network of its own.
fn shop() -> Zone {
    let web = RoutedService {
        ports: vec![port("http", PortProtocol::Tcp, 80), port("", PortProtocol::Udp, 53)],
        ..service(1, "web", vec![on(FRONT, "10.0.1.2", &["www"]), on(BACK, "10.0.2.2", &["api.internal"])])
    };
    let db = RoutedService { mode: EndpointMode::Dnsrr, ..service(2, "DB", vec![on(BACK, "", &["store"])]) };
    let agent = service(3, "agent", vec![on(BACK, "fd00::3", &[])]);
    let hidden = service(4, "hidden", vec![on(OTHER, "10.0.3.2", &["web", "front", "ghost"])]);
    let mut gone = endpoint(15, 2, TaskSlot::Number(3), &[(BACK, "10.0.2.15")]);
    gone.state = EndpointState::Leaving;
    let endpoints = vec![
        endpoint(11, 1, TaskSlot::Number(1), &[(FRONT, "10.0.1.11"), (BACK, "10.0.2.11")]),
        endpoint(12, 1, TaskSlot::Number(2), &[(FRONT, "10.0.1.12"), (BACK, "10.0.2.12")]),
        endpoint(13, 2, TaskSlot::Number(1), &[(BACK, "10.0.2.13")]),
        endpoint(14, 2, TaskSlot::Number(2), &[(BACK, "10.0.2.14"), (BACK, "fd00::14")]),
        gone,
        endpoint(16, 3, TaskSlot::Node(NodeId(9)), &[(BACK, "fd00::16")]),
        endpoint(17, 4, TaskSlot::Number(1), &[(OTHER, "10.0.3.17")]),
    ];
    zone(vec![web, db, agent, hidden], endpoints)
}

/// Formats an answer as text, with sorted records: `10.0.0.1 10.0.0.2`, `80=web`, or a word if there are no records.
fn answer_text(answer: NameAnswer) -> String {
    match answer {
        NameAnswer::Found(mut data) => {
            data.sort();
            let text = |data: RecordData| match data {
                RecordData::Address(address) => address.to_string(),
                RecordData::Port { number, target } => format!("{number}={target}"),
                RecordData::Name(name) => name,
            };
            data.into_iter().map(text).collect::<Vec<_>>().join(" ")
        }
        NameAnswer::NoRecords => "nothing".into(),
        NameAnswer::NoSuchName => "no name".into(),
        NameAnswer::External => "elsewhere".into(),
    }
}

#[test]
fn names_resolve_to_the_expected_records() {
    let zone = shop();
    let node = NodeId(9);
    let task = |id| TaskId(id).to_string();
    let (front, back, both) = (asker(&[FRONT]), asker(&[BACK]), asker(&[BACK, FRONT]));
    use QueryKind::*;
    #[rustfmt::skip]
    let cases = [ // client, name, type, expected answer
        (&front, "web".to_string(), A, "10.0.1.2"),
        (&back,  "web".into(), A, "10.0.2.2"),
        (&both,  "web".into(), A, "10.0.2.2"),
        (&both,  "web.front".into(), A, "10.0.1.2"),
        (&both,  "web.back".into(), A, "10.0.2.2"),
        (&both,  "web.net3".into(), A, "elsewhere"),
        (&front, "web".into(), Aaaa, "nothing"),
        (&front, "web".into(), Other, "nothing"),
        (&front, "web".into(), Delegation, "nothing"),
        (&front, "tasks.web".into(), A, "10.0.1.11 10.0.1.12"),
        (&both,  "tasks.web.front".into(), A, "10.0.1.11 10.0.1.12"),
        (&back,  "2.web".into(), A, "10.0.2.12"),
        (&both,  "2.web.front".into(), A, "10.0.1.12"),
        (&back,  "7.web".into(), A, "no name"),
        (&back,  "07.web".into(), A, "elsewhere"),
        (&back,  "02.web".into(), A, "elsewhere"),
        (&back,  "two.web".into(), A, "elsewhere"),
        (&back,  format!("web.1.{}", task(11)), A, "10.0.2.11"),
        (&back,  format!("web.1.{}", task(99)), A, "no name"),
        (&back,  format!("nope.1.{}", task(11)), A, "elsewhere"),
        // Aliases, including an alias with a dot, and the tasks of a service that is addressed by its alias.
        (&front, "www".into(), A, "10.0.1.2"),
        (&back,  "www".into(), A, "no name"),
        (&back,  "api.internal".into(), A, "10.0.2.2"),
        (&front, "api.internal".into(), A, "elsewhere"),
        (&both,  "www.back".into(), A, "elsewhere"),
        (&back,  "tasks.api.internal".into(), A, "10.0.2.11 10.0.2.12"),
        (&back,  "1.store".into(), A, "10.0.2.13"),
        // A service without a virtual IP resolves to its ready tasks, separately for IPv4 and IPv6.
        (&back,  "db".into(), A, "10.0.2.13 10.0.2.14"),
        (&back,  "db".into(), Aaaa, "fd00::14"),
        (&back,  "store.back".into(), A, "10.0.2.13 10.0.2.14"),
        (&back,  "3.db".into(), A, "no name"),
        // The slot of a global service is the node ID.
        (&back,  "agent".into(), Aaaa, "fd00::3"),
        (&back,  "agent".into(), A, "nothing"),
        (&back,  "tasks.agent".into(), Aaaa, "fd00::16"),
        (&back,  format!("{node}.agent"), Aaaa, "fd00::16"),
        // SRV records for ports.
        (&back,  "web".into(), Srv, "53=web 80=web"),
        (&back,  "_http._tcp.web".into(), Srv, "80=web"),
        (&both,  "_http._tcp.web.front".into(), Srv, "80=web.front"),
        (&back,  "_80._tcp.web".into(), Srv, "80=web"),
        (&back,  "_53._udp.web".into(), Srv, "53=web"),
        (&back,  "_http._udp.web".into(), Srv, "nothing"),
        (&back,  "_http._tcp.web".into(), A, "nothing"),
        (&back,  "_http._tcp.ghost".into(), Srv, "elsewhere"),
        (&back,  "tasks.web".into(), Srv, "53=1.web 53=2.web 80=1.web 80=2.web"),
        (&back,  "2.web".into(), Srv, "53=2.web 80=2.web"),
        (&back,  "db".into(), Srv, "nothing"),
        // Reverse lookups of addresses.
        (&back,  "2.2.0.10.in-addr.arpa".into(), Ptr, "web.Back"),
        (&back,  "13.2.0.10.in-addr.arpa".into(), Ptr, "1.DB.Back"),
        (&back,  "13.2.0.10.in-addr.arpa".into(), A, "nothing"),
        (&back,  "15.2.0.10.in-addr.arpa".into(), Ptr, "elsewhere"),
        (&back,  "6.1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa".into(), Ptr, "0000000000000000000000009.agent.Back"),
        (&back,  "0.10.in-addr.arpa".into(), Ptr, "elsewhere"),
        (&back,  "+.1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa".into(), Ptr, "elsewhere"),
        (&back,  "web".into(), Ptr, "nothing"),
        // Names that match no service.
        (&back,  "nope".into(), A, "no name"),
        (&back,  "nope".into(), Delegation, "elsewhere"),
        (&back,  "".into(), Other, "elsewhere"),
        (&back,  "example.com".into(), A, "elsewhere"),
        (&back,  "tasks.nope".into(), A, "elsewhere"),
        (&back,  "..".into(), A, "elsewhere"),
    ];
    for (asker, name, wanted, expected) in cases {
        let told = answer_text(zone.answer(asker, &name, wanted, 0));
        assert_eq!(told, expected, "{name} {wanted:?} for {:?}", asker.networks);
    }
}

/// Neither a name, network, alias, task, port nor address reveals a service that shares no network with the client.
#[test]
fn a_service_of_other_networks_does_not_exist() {
    let zone = shop();
    let without = with(&zone, 4, |_| false);
    #[rustfmt::skip]
    let names = [
        "hidden", "hidden.net3", "ghost", "ghost.net3", "tasks.hidden", "1.hidden", "1.hidden.net3", "_80._tcp.hidden",
        "web", "front", "web.net3", "tasks.web", "17.3.0.10.in-addr.arpa", "2.3.0.10.in-addr.arpa",
        "hidden.1.000000000000000000000000h", "web.1.000000000000000000000000h",
    ];
    for networks in [&[][..], &[FRONT], &[BACK], &[FRONT, BACK], &[NetworkId(99)]] {
        for name in names {
            for wanted in [QueryKind::A, QueryKind::Aaaa, QueryKind::Srv, QueryKind::Ptr, QueryKind::Other] {
                let asker = asker(networks);
                let answer = zone.answer(&asker, name, wanted, 0);
                assert_eq!(answer, without.answer(&asker, name, wanted, 0), "{name} {wanted:?} {networks:?}");
            }
        }
    }
    assert_eq!(answer_text(zone.answer(&asker(&[OTHER]), "hidden", QueryKind::A, 0)), "10.0.3.2");
    assert_eq!(answer_text(zone.answer(&asker(&[OTHER]), "db", QueryKind::A, 0)), "no name");
    assert_eq!(answer_text(zone.answer(&asker(&[OTHER]), "db.back", QueryKind::A, 0)), "elsewhere");
    assert_eq!(
        answer_text(zone.answer(&asker(&[OTHER]), "13.2.0.10.in-addr.arpa", QueryKind::Ptr, 0)),
        "elsewhere"
    );
}

#[test]
fn a_stacks_own_services_come_first_then_names_then_aliases() {
    let zone = zone(
        vec![
            service(1, "shop_db", vec![on(FRONT, "10.0.0.1", &["data"])]),
            service(2, "blog_db", vec![on(FRONT, "10.0.0.2", &["data"])]),
            service(3, "db", vec![on(FRONT, "10.0.0.3", &[])]),
            service(4, "thief", vec![on(FRONT, "10.0.0.4", &["db", "data"])]),
        ],
        Vec::new(),
    );
    let (shop, blog, nobody) = (of_stack(&[FRONT], "Shop"), of_stack(&[FRONT], "blog"), asker(&[FRONT]));
    #[rustfmt::skip]
    let cases = [
        (&shop,   "db",       "10.0.0.1"),
        (&blog,   "db",       "10.0.0.2"),
        (&nobody, "db",       "10.0.0.3"),
        (&shop,   "db.front", "10.0.0.1"),
        (&shop,   "blog_db",  "10.0.0.2"),
        (&shop,   "shop_db",  "10.0.0.1"),
        (&shop,   "data",     "10.0.0.1"),
        (&nobody, "data",     "10.0.0.1 10.0.0.2 10.0.0.4"),
        (&shop,   "thief",    "10.0.0.4"),
    ];
    for (asker, name, expected) in cases {
        assert_eq!(
            answer_text(zone.answer(asker, name, QueryKind::A, 0)),
            expected,
            "{name} for {:?}",
            asker.stack
        );
    }
    // A client of the same stack still needs a shared network.
    assert_eq!(answer_text(zone.answer(&of_stack(&[BACK], "shop"), "db", QueryKind::A, 0)), "no name");
}

#[test]
fn each_answer_begins_with_another_task() {
    let zone = shop();
    let first = |seed| match zone.answer(&asker(&[BACK]), "tasks.web", QueryKind::A, seed) {
        NameAnswer::Found(data) => data[0].clone(),
        other => panic!("{other:?}"),
    };
    assert_ne!(first(0), first(1));
    assert_eq!(first(0), first(2));
    assert_eq!(first(u64::MAX), first(1));
}

#[test]
fn number_of_records_is_limited() {
    let many = DNS_ANSWER_RECORDS_MAX as u32 + 50;
    for (serving, records) in [(many, DNS_ANSWER_RECORDS_MAX), (40, 40)] {
        let endpoints = (0..many).map(|number| RoutedEndpoint {
            addresses: vec![(FRONT, IpAddr::V4((0x0a00_0000 + number).into()))],
            state: if number < serving { EndpointState::Serving } else { EndpointState::Leaving },
            ..endpoint(number.into(), 1, TaskSlot::Number(number.into()), &[])
        });
        let zone = zone(vec![service(1, "web", vec![on(FRONT, "", &[])])], endpoints.collect());
        let answer = zone.answer(&asker(&[FRONT]), "web", QueryKind::A, 45);
        let NameAnswer::Found(data) = answer else { panic!("{answer:?}") };
        assert_eq!(data.len(), records, "{serving} tasks are ready");
    }
}

#[test]
fn names_follow_the_mesh() {
    let back = asker(&[BACK]);
    let ask = |zone: &Zone, name: &str| answer_text(zone.answer(&back, name, QueryKind::A, 0));
    let reverse = |zone: &Zone, last: u8| {
        answer_text(zone.answer(&back, &format!("{last}.2.0.10.in-addr.arpa"), QueryKind::Ptr, 0))
    };
    // Change the name, virtual IP and alias of a service, but not its tasks.
    let zone = with(&shop(), 1, |known| {
        known.service = service(1, "site", vec![on(BACK, "10.0.2.99", &["new"])]);
        true
    });
    for (name, expected) in [
        ("web", "no name"),
        ("api.internal", "elsewhere"),
        ("site", "10.0.2.99"),
        ("new", "10.0.2.99"),
        ("tasks.site", "10.0.2.11 10.0.2.12"),
    ] {
        assert_eq!(ask(&zone, name), expected, "{name}");
    }
    assert_eq!((reverse(&zone, 2), reverse(&zone, 99)), ("elsewhere".into(), "site.Back".into()));
    assert_eq!(reverse(&zone, 11), "1.site.Back");
    // One task is about to stop. In another service, one task gets another address and one ends.
    let zone = with(&zone, 1, |known| {
        known.endpoints[0].state = EndpointState::Leaving;
        true
    });
    assert_eq!((ask(&zone, "tasks.site"), reverse(&zone, 11)), ("10.0.2.12".into(), "elsewhere".into()));
    let zone = with(&zone, 2, |known| {
        known.endpoints[0].addresses = vec![(BACK, address("10.0.2.113"))];
        known.endpoints.truncate(1);
        true
    });
    assert_eq!(ask(&zone, "db"), "10.0.2.113");
    let reversed = [13, 113, 14].map(|last| reverse(&zone, last));
    assert_eq!(reversed, ["elsewhere", "1.DB.Back", "elsewhere"]);
    // After its last task has ended, a service name still exists, but has no records.
    let zone = with(&zone, 2, |known| {
        known.endpoints.clear();
        true
    });
    assert_eq!(ask(&zone, "db"), "nothing");
    assert_eq!(ask(&with(&zone, 2, |_| false), "db"), "no name");
}

/// Generates services with a small choice of names and networks, so that conflicts are likely.
fn some_zone() -> impl Strategy<Value = (Vec<RoutedService>, Vec<RoutedEndpoint>)> {
    let name = prop::sample::select(vec!["web", "db", "s_web", "s_db", "net1", "tasks", "x"]);
    let alias = prop::sample::select(vec!["web", "db", "x", "a.b", "1", "web.net1"]);
    let attachments =
        prop::collection::btree_map(1..4_u128, (any::<bool>(), prop::collection::vec(alias, 0..3)), 0..4);
    let one = (name, any::<bool>(), attachments, prop::collection::vec((1..4_u64, any::<bool>()), 0..4));
    prop::collection::vec(one, 0..6).prop_map(|services| {
        let (mut made, mut endpoints) = (Vec::new(), Vec::new());
        for (number, (name, is_vip, attachments, tasks)) in services.into_iter().enumerate() {
            let id = number as u128 + 1;
            // The second octet of each address is the number of its network.
            let networks: Vec<RoutedServiceNetwork> = attachments
                .iter()
                .map(|(network, (has_vip, aliases))| RoutedServiceNetwork {
                    vip: has_vip.then(|| address(&format!("10.{network}.{id}.1"))),
                    network_name: format!("net{network}"),
                    ..on(NetworkId(*network), "", aliases)
                })
                .collect();
            for (place, (slot, leaving)) in tasks.into_iter().enumerate() {
                let task = id * 100 + place as u128;
                let addresses = attachments.keys().map(|network| {
                    (NetworkId(*network), address(&format!("10.{network}.{id}.{}", place + 2)))
                });
                let addresses = addresses.collect();
                endpoints.push(RoutedEndpoint {
                    addresses,
                    hostname: ["", "a", "web", "b.a"][(number + place) % 4].into(),
                    state: if leaving { EndpointState::Leaving } else { EndpointState::Serving },
                    ..endpoint(task, id, TaskSlot::Number(slot), &[])
                });
            }
            let mode = if is_vip { EndpointMode::Vip } else { EndpointMode::Dnsrr };
            made.push(RoutedService {
                mode,
                ports: vec![port("p", PortProtocol::Tcp, id as u16)],
                ..service(id, name, networks)
            });
        }
        (made, endpoints)
    })
}

fn some_name() -> impl Strategy<Value = String> {
    let label = prop::sample::select(vec![
        "web", "db", "s_web", "net1", "net2", "net3", "tasks", "1", "2", "x", "a", "b", "_p", "_tcp", "10",
        "in-addr", "arpa", "",
    ]);
    let names = prop::collection::vec(label, 0..5).prop_map(|labels| labels.join("."));
    let reverse = (1..4, 1..7, 1..6).prop_map(|(a, b, c)| format!("{c}.{b}.{a}.10.in-addr.arpa"));
    prop_oneof![4 => names, 1 => reverse, 1 => "\\PC{0,20}"]
}

fn some_asker() -> impl Strategy<Value = DnsClient> {
    let networks = prop::sample::subsequence(vec![NetworkId(1), NetworkId(2), NetworkId(3)], 0..4);
    let stack = prop::option::of(prop::sample::select(vec!["s", "t"]));
    (networks, stack).prop_map(|(networks, stack)| DnsClient {
        networks,
        stack: stack.map(String::from),
        ..DnsClient::default()
    })
}

const KINDS: [QueryKind; 6] =
    [QueryKind::A, QueryKind::Aaaa, QueryKind::Srv, QueryKind::Ptr, QueryKind::Delegation, QueryKind::Other];

proptest! {
    /// The most important property: all addresses in an answer are on networks of the client, no answer contains a task
    /// that is about to stop, and services without a shared network do not influence the answer.
    #[test]
    fn no_answer_depends_on_networks_the_asker_is_not_on(
        (services, endpoints) in some_zone(), asker in some_asker(), name in some_name(), seed: u64,
    ) {
        let name = name.to_lowercase();
        let is_seen = |service: &RoutedService| {
            service.networks.iter().any(|attachment| asker.networks.contains(&attachment.network))
        };
        let mut seen: Vec<RoutedService> = services.iter().filter(|service| is_seen(service)).cloned().collect();
        for service in &mut seen {
            service.networks.retain(|attachment| asker.networks.contains(&attachment.network));
        }
        let mut theirs = endpoints.clone();
        theirs.retain(|endpoint| seen.iter().any(|service| service.id == endpoint.service));
        for endpoint in &mut theirs {
            endpoint.addresses.retain(|(network, _)| asker.networks.contains(network));
        }
        let leaving: Vec<IpAddr> = endpoints.iter().filter(|endpoint| !endpoint.is_serving())
            .flat_map(|endpoint| endpoint.addresses.iter().map(|(_, address)| *address)).collect();
        let (all, own) = (zone(services, endpoints), zone(seen, theirs));
        for wanted in KINDS {
            let answer = all.answer(&asker, &name, wanted, seed);
            prop_assert_eq!(&answer, &own.answer(&asker, &name, wanted, seed));
            let NameAnswer::Found(data) = answer else { continue };
            prop_assert!(!data.is_empty());
            for one in data {
                let RecordData::Address(IpAddr::V4(address)) = one else { continue };
                let network = NetworkId(address.octets()[1].into());
                prop_assert!(asker.networks.contains(&network), "{} of {:?}", address, network);
                prop_assert!(!leaving.contains(&IpAddr::V4(address)), "{} belongs to a leaving task", address);
            }
        }
    }

    /// The client can resolve every name that an SRV record contains.
    #[test]
    fn targets_can_be_asked_for((services, endpoints) in some_zone(), asker in some_asker(), name in some_name()) {
        let zone = zone(services, endpoints);
        let NameAnswer::Found(data) = zone.answer(&asker, &name.to_lowercase(), QueryKind::Srv, 0) else { return Ok(()) };
        for one in data {
            let RecordData::Port { target, .. } = one else { panic!("{one:?}") };
            let answer = zone.answer(&asker, &target, QueryKind::A, 0);
            prop_assert!(matches!(answer, NameAnswer::Found(_)), "{} of {}: {:?}", target, name, answer);
        }
    }

    /// The content of a zone only depends on the current services, not on earlier ones. Without services, all indexes
    /// are empty.
    #[test]
    fn what_was_before_leaves_nothing_behind(before in some_zone(), after in some_zone()) {
        let mut zone = zone(before.0, before.1);
        let now = known(after.0, after.1);
        for id in Vec::from_iter(zone.services.keys().copied()) {
            zone.set(id, now.iter().find(|known| known.service.id == id));
        }
        zone.add_services(now.iter());
        let mut fresh = Zone::default();
        fresh.add_services(now.iter());
        prop_assert_eq!(&zone.services, &fresh.services);
        prop_assert_eq!(&zone.by_name, &fresh.by_name);
        prop_assert_eq!(&zone.by_hostname, &fresh.by_hostname);
        prop_assert_eq!(&zone.by_address, &fresh.by_address);
        now.iter().for_each(|known| zone.set(known.service.id, None));
        prop_assert!(zone.services.is_empty() && zone.by_name.is_empty() && zone.by_address.is_empty());
    }
}

#[test]
fn operators_cannot_take_the_names_that_a_privileged_service_uses() {
    let with_trust = |trust, service: RoutedService| RoutedService {
        policy: MeshPolicy { trust, ..MeshPolicy::default() },
        ..service
    };
    let aliases = ["db", "shop_db", "db.back", "example.com", "other", "blog_web"];
    let services = vec![
        with_trust(
            ServiceTrust::Privileged,
            service(1, "shop_app", vec![on(FRONT, "", &[]), on(BACK, "", &[])]),
        ),
        service(2, "shop_db", vec![on(BACK, "10.0.2.2", &["db"])]),
        with_trust(
            ServiceTrust::Sandboxed { stack: "evil".into() },
            service(3, "evil_web", vec![on(FRONT, "10.0.1.3", &aliases)]),
        ),
    ];
    let client = DnsClient { service: Some(ServiceId(1)), ..of_stack(&[FRONT, BACK], "shop") };
    let (zone, found) =
        (zone(services, Vec::new()), |text| NameAnswer::Found(vec![RecordData::Address(address(text))]));
    let expected = [
        found("10.0.2.2"),
        found("10.0.2.2"),
        found("10.0.2.2"),
        NameAnswer::External,
        found("10.0.1.3"),
        NameAnswer::NoSuchName,
    ];
    assert_eq!(aliases.map(|name| zone.answer(&client, name, QueryKind::A, 0)), expected);
}

#[test]
fn only_replica_resolves_its_service_to_its_own_address() {
    let member = |task, slot| endpoint(task, 1, TaskSlot::Number(slot), &[(BACK, &format!("10.0.2.{task}"))]);
    let leaving = RoutedEndpoint { state: EndpointState::Leaving, ..member(12, 2) };
    #[rustfmt::skip]
    let cases = [ // endpoints, container of the client, address of the service
        (vec![member(11, 1)],                Some(11), "10.0.2.11"),
        (vec![member(11, 1), member(12, 1)], Some(12), "10.0.2.12"),
        (vec![member(11, 1), leaving],       Some(11), "10.0.2.11"),
        (vec![member(11, 1), member(12, 2)], Some(11), "10.0.2.2"),
        (vec![member(11, 1)],                Some(99), "10.0.2.2"),
        (vec![member(11, 1)],                None,     "10.0.2.2"),
    ];
    for (endpoints, container, expected) in cases {
        let zone = zone(vec![service(1, "kafka", vec![on(BACK, "10.0.2.2", &[])])], endpoints);
        let client =
            DnsClient { service: Some(ServiceId(1)), container: container.map(TaskId), ..asker(&[BACK]) };
        let expected = NameAnswer::Found(vec![RecordData::Address(address(expected))]);
        assert_eq!(zone.answer(&client, "kafka", QueryKind::A, 0), expected, "{container:?}");
    }
}
