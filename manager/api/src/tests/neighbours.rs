//! What an operator must leave to other stacks, and what remains of a stack's history when it enters the sandbox.

use model::object::AccessRole::{Admin, Operator};
use model::policy::fixed_address::FIXED_ADDRESS_LABEL;
use serde_json::{Value, json};

use super::roles::{RoleFixture, service};
use super::sides::{CREATE, expect, labelled, network, on_network, plain, stack};

fn with_subnet(name: &str, subnet: &str) -> Value {
    let mut spec = network(name);
    spec["IPAM"] = json!({"Config": [{"Subnet": subnet}]});
    spec
}

#[tokio::test]
async fn an_operator_takes_no_addresses_from_others() {
    let fixture = RoleFixture::new();
    fixture.admin("POST networks/create", with_subnet("front", "10.9.0.0/24")).await;
    fixture.share("shop", "network=front").await;
    let fixed =
        |network, address| labelled(on_network(plain("shop_web"), network), FIXED_ADDRESS_LABEL, address);
    #[rustfmt::skip]
    let steps = [
        (Operator, "POST networks/create", with_subnet("shop_net", "10.128.0.0/10"), "too few addresses"),
        (Operator, "POST networks/create", with_subnet("shop_net", "10.128.0.0/16"), ""),
        (Operator, CREATE, fixed("front", "10.9.0.50"), "other stacks use the network"),
        (Operator, CREATE, fixed("shop_net", "10.128.0.50"), ""),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn only_admins_reserve_the_name_of_an_image_outside_of_their_stack() {
    for (role, error) in [(Admin, "image=acme/store"), (Operator, "")] {
        let fixture = RoleFixture::new();
        let built = format!("acme/store:latest@sha256:{}", "1".repeat(64));
        let mut blog = stack(service("blog_web", json!({"Image": built})));
        blog["Release"] = json!({"BuiltImages": [built]});
        let steps = [
            (Operator, CREATE, plain("blog_first"), ""),
            (role, "POST swarm/x/stacks/blog", blog, ""),
            (Operator, CREATE, service("shop_web", json!({"Image": "acme/store"})), error),
            (Admin, "DELETE swarm/x/stacks/blog", Value::Null, ""),
            (Operator, CREATE, service("shop_other", json!({"Image": "acme/store"})), error),
        ];
        expect(&fixture, steps).await;
    }
}

#[tokio::test]
async fn a_service_without_the_label_is_removed_with_its_stack() {
    let fixture = RoleFixture::new();
    let mut spec = plain("shop_hidden");
    spec["Labels"] = json!({});
    expect(&fixture, [(Operator, CREATE, spec, ""), (Admin, "DELETE swarm/x/stacks/shop", Value::Null, "")])
        .await;
    assert!(fixture.tables().services.iter().all(|service| service.removed));
}

#[tokio::test]
async fn the_first_update_of_an_operator_is_rolled_back_inside_the_sandbox() {
    let fixture = RoleFixture::new();
    fixture.admin(CREATE, service("shop_web", json!({"Image": "web:1"}))).await;
    for (query, image) in [("", "web:2"), ("?rollback=previous", "web:1"), ("?rollback=previous", "web:2")] {
        let request = format!("POST services/shop_web/update{query}");
        expect(&fixture, [(Operator, &request, service("shop_web", json!({"Image": "web:2"})), "")]).await;
        let web = fixture.cluster.service("shop_web");
        assert_eq!(web.spec().task.container.image, image);
        assert!(web.is_spec_sandboxed(web.current.number));
    }
}

#[tokio::test]
async fn a_one_off_task_of_an_operator_restarts_no_service() {
    let fixture = RoleFixture::new();
    let database = service("app_db", json!({}));
    fixture.admin("POST services/create", database.clone()).await;
    let mut job = service("app_run", json!({}));
    job["Mode"] = json!({"ReplicatedJob": {}});
    let refusal = fixture.send(Operator, "POST services/create", &job).await.unwrap_err();
    assert!(refusal.to_string().contains("swarm service update --force app_db"), "{refusal}");
    fixture.send(Operator, "POST services/app_db/update", &database).await.unwrap();
    fixture.send(Operator, "POST services/create", &job).await.unwrap();
}

#[tokio::test]
async fn an_operator_leaves_dynamic_ports_to_others() {
    let with_ports = |name| {
        let mut spec = plain(name);
        spec["EndpointSpec"]["Ports"] = (1..=60).map(|port| json!({"TargetPort": port})).collect();
        spec
    };
    let steps =
        [(Operator, CREATE, with_ports("shop_a"), ""), (Operator, CREATE, with_ports("shop_b"), "100 ports")];
    expect(&RoleFixture::new(), steps).await;
}
