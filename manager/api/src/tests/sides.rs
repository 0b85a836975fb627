//! A stack belongs either to the admins or to the sandbox, and nothing crosses its boundary unless an admin has shared it.

use model::object::AccessRole::{self, Admin, Operator};
use model::object::{TaskSlot, TaskState};
use serde_json::{Value, json};
use store::{ObjectWrite, ProposedChange};

use super::roles::{RoleFixture, in_stack, service, volume};
use crate::access::sandbox::check_entry;

pub(super) const CREATE: &str = "POST services/create";

/// Sends the requests. The last field of each is a part of its error, or empty if it must succeed.
pub(super) async fn expect<const STEPS: usize>(
    fixture: &RoleFixture,
    steps: [(AccessRole, &str, Value, &str); STEPS],
) {
    for (role, request, body, part) in steps {
        let error =
            fixture.send(role, request, &body).await.err().map(|error| error.message).unwrap_or_default();
        assert!(
            error.contains(part) && error.is_empty() == part.is_empty(),
            "{role} {request} {body}: {error}"
        );
    }
}

pub(super) fn plain(name: &str) -> Value {
    service(name, json!({}))
}

fn privileged(name: &str) -> Value {
    service(name, json!({"Privileged": true}))
}

fn mounting(name: &str, source: &str) -> Value {
    service(name, json!({"Mounts": volume(source)}))
}

pub(super) fn labelled(mut spec: Value, label: &str, value: &str) -> Value {
    spec["Labels"][label] = value.into();
    spec
}

pub(super) fn on_network(mut spec: Value, network: &str) -> Value {
    spec["TaskTemplate"]["Networks"] = json!([{"Target": network}]);
    spec
}

pub(super) fn network(name: &str) -> Value {
    in_stack(json!({"Name": name, "Driver": "overlay"}))
}

fn secret(name: &str) -> Value {
    json!({"Name": name, "Data": "eA=="})
}

pub(super) fn stack(spec: Value) -> Value {
    json!({"Services": [{"Spec": spec}]})
}

#[tokio::test]
async fn an_operator_cannot_replace_a_privileged_spec_with_a_harmless_one() {
    let fixture = RoleFixture::new();
    #[rustfmt::skip]
    let steps = [
        (Admin,    CREATE, privileged("ops_agent"), ""),
        (Operator, "POST services/ops_agent/update", plain("ops_agent"), "not found"),
        (Admin,    "POST services/ops_agent/update", plain("ops_agent"), ""),
        (Operator, "POST swarm/x/stacks/ops", stack(plain("ops_agent")), "had privileged settings"),
        (Operator, "POST secrets/create", secret("ops_users"), "had privileged settings"),
        (Operator, "DELETE services/ops_agent", Value::Null, "not found"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn a_stack_of_an_operator_never_gets_privileges() {
    let fixture = RoleFixture::new();
    #[rustfmt::skip]
    let steps = [
        (Operator, "POST swarm/x/stacks/ops", stack(plain("ops_agent")), ""),
        (Admin,    "POST swarm/x/stacks/ops", stack(privileged("ops_agent")), "Deploy it in another stack"),
        (Admin,    CREATE, labelled(plain("ops_ci"), "swarm.access.stacks", "*"), "Deploy it in another stack"),
        (Operator, "DELETE swarm/x/stacks/ops", Value::Null, ""),
        (Admin,    CREATE, privileged("ops_other"), "Deploy it in another stack"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn an_operator_cannot_take_over_a_stack_that_is_connected_to_the_admins() {
    let fixture = RoleFixture::new();
    #[rustfmt::skip]
    let steps = [
        (Admin,    CREATE, mounting("a_helper", "hooks"), ""),
        (Operator, "POST services/a_helper/update", plain("a_helper"), "does not own volume hooks"),
        (Admin,    "POST networks/create", network("private"), ""),
        (Admin,    CREATE, on_network(plain("b_web"), "private"), ""),
        (Operator, "POST services/b_web/update", plain("b_web"), "does not own network private"),
        (Admin,    "POST networks/create", network("c_default"), ""),
        (Admin,    CREATE, on_network(privileged("ops_proxy"), "c_default"), ""),
        (Operator, CREATE, plain("c_web"), "outside of it uses the network c_default"),
    ];
    expect(&fixture, steps).await;
    fixture.share("ops", "network=c_default").await;
    fixture.record_copy("d_removed", "d_keys", 2, false);
    #[rustfmt::skip]
    let steps = [
        (Operator, CREATE, plain("c_web"), ""),
        (Operator, CREATE, plain("d_web"), "earlier services have used the volume d_keys"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn admins_use_nothing_of_an_operator_outside_of_the_sandbox() {
    let fixture = RoleFixture::new();
    #[rustfmt::skip]
    let steps = [
        (Operator, CREATE, plain("shop_web"), ""),
        (Operator, "POST secrets/create", secret("shop_script"), ""),
        (Operator, "POST networks/create", network("shop_back"), ""),
    ];
    expect(&fixture, steps).await;
    let route = labelled(
        labelled(privileged("ops_a"), "swarm.http.host", "a"),
        "swarm.http.auth",
        "secret:shop_script",
    );
    #[rustfmt::skip]
    let steps = [
        (Admin,    "POST services/create?registryAuthFrom=shop_web", plain("like"), "use shop_like instead"),
        (Admin,    CREATE, service("user", json!({"Secrets": [fixture.secret("shop_script")]})), "which operators can change"),
        (Admin,    CREATE, on_network(privileged("ops_a"), "shop_back"), "share ops network=shop_back"),
        (Admin,    CREATE, mounting("ops_a", "shop_data"), "share ops volume=shop_data"),
        (Admin,    CREATE, route, "share ops secret=shop_script"),
        (Admin,    CREATE, plain("shop_like"), ""),
    ];
    expect(&fixture, steps).await;
    assert!(fixture.cluster.service("shop_like").is_spec_sandboxed(1));
}

#[tokio::test]
async fn names_and_labels_do_not_change_the_owner() {
    let fixture = RoleFixture::new();
    let of = |stack: &str, name: &str| labelled(plain(name), "com.docker.stack.namespace", stack);
    #[rustfmt::skip]
    let steps = [
        (Operator, CREATE, plain("web"), "outside of your stacks"),
        (Operator, CREATE, of("shop", "blog_web"), "use shop_blog_web instead"),
        (Operator, CREATE, plain("shop_web"), ""),
        (Operator, CREATE, plain("SHOP_db"), "belongs to another stack"),
        (Operator, CREATE, of("shop_eu", "shop_eu_db"), "belongs to another stack"),
        (Admin,    CREATE, of("blog", "shop_db"), "belongs to another stack"),
        (Operator, "POST services/shop_web/update", of("blog", "shop_web"), "never changes"),
        (Admin,    "POST services/shop_web/update", of("blog", "shop_web"), "never changes"),
        (Admin,    CREATE, of("blog_eu", "blog_eu_db"), ""),
        (Operator, CREATE, plain("blog_web"), "no other services"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn an_operator_cannot_select_the_value_of_a_driver() {
    let fixture = RoleFixture::new();
    let secret = |path: &str| {
        in_stack(json!({"Name": "shop_key", "Driver": {"Name": "vault"}, "Labels": {"path": path}}))
    };
    #[rustfmt::skip]
    let steps = [
        (Operator, "POST secrets/create", secret("a"), "select its value"),
        (Admin,    "POST secrets/create", secret("a"), ""),
        (Operator, "POST secrets/shop_key/update", secret("b"), "select its value"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn an_operator_releases_its_volumes_but_clones_none() {
    let fixture = RoleFixture::new();
    #[rustfmt::skip]
    let steps = [
        (Operator, CREATE, plain("shop_web"), ""),
    ];
    expect(&fixture, steps).await;
    let long = format!("shop_a{}", "-replaced-".repeat(12_500));
    fixture.record_copy("shop_web", "shop_own", 2, false);
    fixture.record_copy("shop_web", &long, 2, false);
    #[rustfmt::skip]
    let steps = [
        (Operator, "POST swarm/x/volumes/clone", json!({"Name": "shop_own", "NewName": "keys-replaced-20261120T030000Z"}), "needs the role admin"),
        (Operator, "POST swarm/x/volumes/release", json!({"Name": long}), ""),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn a_shared_object_can_be_used_but_not_changed() {
    let fixture = RoleFixture::new();
    #[rustfmt::skip]
    let steps = [
        (Admin,    "POST secrets/create", secret("script"), ""),
        (Admin,    "POST networks/create", network("front"), ""),
        (Operator, CREATE, on_network(plain("shop_web"), "front"), "not found"),
    ];
    expect(&fixture, steps).await;
    fixture.share("shop", "secret=script").await;
    fixture.share("sh*", "network=front").await;
    #[rustfmt::skip]
    let steps = [
        (Operator, CREATE, on_network(service("shop_web", json!({"Secrets": [fixture.secret("script")]})), "front"), ""),
        (Operator, CREATE, on_network(plain("blog_web"), "front"), "does not own network front"),
        (Operator, "POST swarm/x/secrets/script/rotate", json!({"Data": "eQ=="}), "needs the role admin"),
        (Operator, "DELETE services/shop_web", Value::Null, ""),
        (Operator, "DELETE networks/front", Value::Null, "needs the role admin"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn tasks_outside_of_the_sandbox_are_replaced_and_receive_nothing_from_operators() {
    let fixture = RoleFixture::new();
    fixture.admin("POST secrets/create", in_stack(secret("shop_script"))).await;
    let mut file = fixture.secret("shop_script").expect("the secret exists");
    file["Refresh"] = "SIGHUP".into();
    fixture.admin(CREATE, service("shop_web", json!({"Secrets": [file]}))).await;
    let old = fixture.cluster.task("shop_web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    let (rotate, value) = ("POST swarm/x/secrets/shop_script/rotate", json!({"Data": "eQ=="}));
    #[rustfmt::skip]
    let steps = [
        (Operator, rotate, value.clone(), "while they run"),
        (Operator, CREATE, plain("shop_other"), ""),
        (Operator, rotate, value.clone(), "while they run"),
    ];
    expect(&fixture, steps).await;
    assert_eq!(fixture.cluster.service("shop_web").spec().task.force_update, 1);
    let new = model::object::Task { spec: 2, ..model::object::Task::clone(&old) };
    assert!(check_entry(Operator, &fixture.tables(), &old).is_err());
    assert!(check_entry(Operator, &fixture.tables(), &new).is_ok());
    fixture.cluster.change_task(old.id, |task| task.status.state = TaskState::Shutdown);
    fixture.send(Operator, rotate, &value).await.expect("all tasks are in the sandbox");
}

#[tokio::test]
async fn each_kind_of_reference_needs_a_share() {
    let fixture = RoleFixture::new();
    let built = format!("blog-web:latest@sha256:{}", "1".repeat(64));
    let image = |image: &str| service("shop_a", json!({"Image": image}));
    let mut blog = stack(service("blog_web", json!({"Image": built})));
    blog["Release"] = json!({"BuiltImages": [built]});
    let traefik =
        json!({"Labels": {"traefik.enable": "true", "traefik.http.routers.a.rule": "Host(`b.org`)"}});
    let mut port = plain("shop_a");
    port["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8000}]});
    #[rustfmt::skip]
    let steps = [
        (Admin,    "POST swarm/x/stacks/blog", blog, ""),
        (Operator, CREATE, port, "port=8000"),
        (Operator, CREATE, image("docker.io/library/blog-web"), "image=blog-web"),
        (Operator, CREATE, image("1111"), "image=1111"),
        (Operator, CREATE, image("127.0.0.1:5000/a"), "registry=127.0.0.1:5000"),
        (Operator, CREATE, labelled(plain("shop_a"), "swarm.http.host", "a.org"), "domain=a.org"),
        (Operator, CREATE, service("shop_a", traefik), "domain=b.org"),
        (Operator, CREATE, labelled(plain("shop_a"), "swarm.after", "blog_web"), "cannot refer to service"),
        (Operator, CREATE, mounting("shop_a", r#"{{"blog"}}_data"#), "'volume=*_data'"),
        (Operator, CREATE, mounting("shop_a", "{{.Service.Name}}-{{.Task.Slot}}"), ""),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn a_group_never_contains_both_sides() {
    let fixture = RoleFixture::new();
    let member = |mut spec: Value, main: &str| {
        spec["Labels"] = json!({"swarm.with": main, "swarm.with.share": "pid"});
        spec
    };
    #[rustfmt::skip]
    let steps = [
        (Admin,    CREATE, mounting("web", "hooks"), ""),
        (Admin,    CREATE, privileged("agent"), ""),
        (Operator, CREATE, member(plain("shop_guest"), "web"), "cannot refer to service web"),
        (Operator, CREATE, member(plain("shop_guest"), "agent"), "cannot refer to service agent"),
        (Operator, CREATE, member(plain("shop_guest"), "later"), "cannot refer to service later"),
        (Operator, CREATE, member(plain("shop_guest"), "shop_main"), ""),
        (Admin,    CREATE, member(privileged("a"), "shop_main"), "cannot refer to service shop_main"),
        (Admin,    CREATE, member(privileged("a"), "blog_main"), ""),
        (Operator, CREATE, plain("blog_main"), "outside of it uses the service blog_main"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn only_admins_raise_a_priority_above_the_default() {
    let fixture = RoleFixture::new();
    let (update, with) =
        ("POST services/shop_web/update", |priority| labelled(plain("shop_web"), "swarm.priority", priority));
    #[rustfmt::skip]
    let steps = [
        (Operator, CREATE, with("-5"), ""),
        (Operator, update, with("1"), "needs the role admin"),
        (Admin,    update, with("9"), ""),
        (Operator, update, with("9"), ""),
        (Operator, update, with("10"), "needs the role admin"),
    ];
    expect(&fixture, steps).await;
}

#[tokio::test]
async fn a_variable_that_the_engine_would_quote_to_viewers_is_refused() {
    let fixture = RoleFixture::new();
    let spec = service("web", json!({"Env": ["KEY=hunter2\0"]}));
    let refused = fixture.send(Admin, CREATE, &spec).await.expect_err("an invalid variable").message;
    assert!(refused.contains("null character") && !refused.contains("hunter2"), "{refused}");
}

#[tokio::test]
async fn a_stack_stays_with_the_admins_after_its_privileged_service_was_pruned() {
    let fixture = RoleFixture::new();
    fixture.admin("POST swarm/x/stacks/ops", stack(privileged("ops_agent"))).await;
    let id = fixture.cluster.service("ops_agent").id;
    fixture
        .admin("POST swarm/x/stacks/ops", json!({"Services": [{"Spec": plain("ops_web")}], "Prune": true}))
        .await;
    let read_at = fixture.tables().version;
    fixture
        .cluster
        .apply(vec![ProposedChange::Service(ObjectWrite::Remove { id, read_at })])
        .expect("no conflict");
    #[rustfmt::skip]
    let steps = [
        (Operator, "GET swarm/x/stacks/ops/history", Value::Null, "Nothing found"),
        (Operator, CREATE, plain("ops_other"), "had privileged settings"),
    ];
    expect(&fixture, steps).await;
}
