//! Fixed addresses: which requests are rejected, and how addresses move between the services of a stack.

use model::policy::fixed_address::FIXED_ADDRESS_LABEL;

use super::*;

/// Returns a request in which `shop_web` and `shop_db` have these values of the label, unless they are empty.
fn with_addresses(web: &str, db: &str) -> Value {
    let mut services = [service("shop_web", "nginx:1"), service("shop_db", "redis:7")];
    for (service, value) in services.iter_mut().zip([web, db]).filter(|(_, value)| !value.is_empty()) {
        service["Spec"]["Labels"][FIXED_ADDRESS_LABEL] = value.into();
    }
    let mut request = request("YQ==", &services);
    request["Networks"][0]["IPAM"] = json!({"Config": [{"Subnet": "10.1.0.0/24"}]});
    request
}

fn set_virtual_ip(stack: &StackFixture, name: &str, address: std::net::IpAddr) {
    let network = stack.store.snapshot().network_by_name("shop_net").expect("the network exists").id;
    stack.edit_service(name, |service| service.virtual_ips = vec![(network, address)]);
}

#[test]
fn unusable_fixed_addresses_are_rejected() {
    #[rustfmt::skip]
    let cases = [ // addresses of `shop_web` and `shop_db`, replicas of `shop_web`, part of the error
        ("web",               "",         1, "invalid label swarm.ipv4-address=web"),
        ("10.2.0.2",          "",         1, "is in no subnet of the service's networks"),
        ("10.1.0.1",          "",         1, "is the gateway"),
        ("10.1.0.2,10.1.0.3", "",         1, "several fixed addresses on network shop_net"),
        ("10.1.0.2",          "10.1.0.2", 1, "already in use by service shop_"),
        ("10.1.0.9",          "",         1, "already in use by service shop_db"), // its automatic address
        ("10.1.0.2",          "",         2, "Use one replica"),
    ];
    let mut stack = StackFixture::new();
    stack.deploy(with_addresses("", "")).expect("valid request");
    set_virtual_ip(&stack, "shop_db", [10, 1, 0, 9].into());
    for (web, db, replicas, expected) in cases {
        let mut request = with_addresses(web, db);
        request["Services"][0]["Spec"]["Mode"] = json!({"Replicated": {"Replicas": replicas}});
        let error = stack.deploy(request).expect_err(web).message;
        assert!(error.contains(expected), "{web} {db}: {error}");
    }
}

#[test]
fn fixed_addresses_can_move_to_another_service_in_one_deployment() {
    let mut stack = StackFixture::new();
    for (web, db) in [("10.1.0.2", "10.1.0.3"), ("10.1.0.3", "10.1.0.2"), ("", "10.1.0.3"), ("10.1.0.3", "")]
    {
        stack.deploy(with_addresses(web, db)).unwrap_or_else(|error| panic!("{web} {db}: {}", error.message));
        for name in ["shop_web", "shop_db"] {
            for &address in &stack.service(name).spec().policy().fixed_addresses {
                set_virtual_ip(&stack, name, address);
            }
        }
    }
}
