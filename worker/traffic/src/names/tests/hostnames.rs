//! Tests the resolution of the hostnames of tasks.

use super::*;

#[test]
fn fixed_hostname_is_the_stable_address_for_other_services() {
    let mut web = service(1, "web", vec![on(BACK, "10.0.2.1", &[])]);
    web.policy.has_fixed_hostname = true;
    let task = endpoint(11, 1, TaskSlot::Number(1), &[(BACK, "10.0.2.11")]);
    let zone = zone(vec![web], vec![RoutedEndpoint { hostname: "left".into(), ..task }]);
    for (service, expected) in [(None, "10.0.2.1"), (Some(ServiceId(1)), "10.0.2.11")] {
        let client = DnsClient { service, ..asker(&[BACK]) };
        assert_eq!(answer_text(zone.answer(&client, "left", QueryKind::A, 0)), expected);
    }
}

#[test]
fn hostnames_resolve_and_tasks_of_one_service_find_each_other_before_they_are_ready() {
    use EndpointState::{Leaving, Serving, Starting};
    let member = |task: u128, service, slot, state| RoutedEndpoint {
        state,
        hostname: format!("db-{slot}"),
        ..endpoint(task, service, TaskSlot::Number(slot), &[(BACK, &format!("10.0.2.{task}"))])
    };
    let services = [(1, "shop_db"), (2, "blog_db"), (3, "db-4")];
    let zone = zone(
        services.map(|(id, name)| service(id, name, vec![on(BACK, &format!("10.0.2.{id}"), &[])])).into(),
        vec![
            member(11, 1, 1, Starting),
            member(12, 1, 2, Leaving),
            member(13, 1, 2, Starting),
            member(14, 1, 3, Serving),
            member(15, 1, 3, Starting),
            member(16, 1, 4, Serving),
            member(21, 2, 1, Serving),
        ],
    );
    let shop = of_stack(&[BACK], "shop");
    let own = DnsClient { service: Some(ServiceId(1)), ..shop.clone() };
    #[rustfmt::skip]
    let cases = [ // name, answer for a task of the same service, answer for another task of the stack
        ("1.db",       "10.0.2.11", "no name"),
        ("db-1",       "10.0.2.11", "no name"), // never the task of the other stack
        ("db-2.back",  "10.0.2.13", "no name"),
        ("db-3",       "10.0.2.14", "10.0.2.14"),
        ("3.db",       "10.0.2.14", "10.0.2.14"),
        ("db-4",       "10.0.2.3",  "10.0.2.3"), // a service has priority
        ("db-5",       "no name",   "no name"),
        ("db-3.front", "elsewhere", "elsewhere"),
        ("db",         "10.0.2.1",  "10.0.2.1"),
        ("tasks.db",   "10.0.2.11 10.0.2.13 10.0.2.14 10.0.2.15 10.0.2.16", "10.0.2.14 10.0.2.16"),
    ];
    let ask = |client, name| answer_text(zone.answer(client, name, QueryKind::A, 0));
    for (name, for_own, for_other) in cases {
        assert_eq!([ask(&own, name), ask(&shop, name)], [for_own, for_other], "{name}");
    }
    let outsider = asker(&[FRONT]);
    assert_eq!(answer_text(zone.answer(&outsider, "db-3", QueryKind::A, 0)), "no name");
    let reversed = |client| answer_text(zone.answer(client, "11.2.0.10.in-addr.arpa", QueryKind::Ptr, 0));
    assert_eq!([reversed(&own), reversed(&shop)], ["1.shop_db.Back", "elsewhere"]);
}
