//! A service belongs either to admins with privileged settings, or to operators, and never changes its side.

use cluster_state::store::{ObjectWrite, ProposedChange};
use model::object::AccessRole::{self, Admin, Operator};
use model::object::{Task, TaskId, TaskSlot, TaskState};
use serde_json::{Value, json};

use super::roles::{RoleFixture, service, volume};
use crate::access::privileges::authorize_connection;

async fn refusal(fixture: &RoleFixture, role: AccessRole, request: &str, body: Value) -> String {
    fixture.send(role, request, &body).await.expect_err("the request is refused").message
}

#[tokio::test]
async fn an_operator_cannot_replace_a_privileged_spec_with_a_harmless_one() {
    let fixture = RoleFixture::new();
    fixture.admin("POST services/create", service("agent", json!({"Privileged": true}))).await;
    let harmless = |image: &str| service("agent", json!({"Image": image}));
    let update = "POST services/agent/update";
    assert!(refusal(&fixture, Operator, update, harmless("a")).await.contains("had privileged settings"));
    // The old tasks can still run, and a failure of the update would restore their spec.
    fixture.admin(update, harmless("a")).await;
    assert!(refusal(&fixture, Operator, update, harmless("b")).await.contains("had privileged settings"));
}

#[tokio::test]
async fn a_deployment_gives_no_privileges_to_the_service_of_an_operator() {
    let fixture = RoleFixture::new();
    let stack = |container| json!({"Services": [{"Spec": service("ops_agent", container)}]});
    fixture.send(Operator, "POST swarm/x/stacks/ops", &stack(json!({}))).await.expect("a plain stack");
    let refused =
        refusal(&fixture, Admin, "POST swarm/x/stacks/ops", stack(json!({"Privileged": true}))).await;
    assert!(refused.contains("swarm service rm ops_agent"), "{refused}");
}

#[tokio::test]
async fn an_operator_cannot_take_over_a_service_whose_old_tasks_have_a_privileged_volume() {
    let fixture = RoleFixture::new();
    let mounts = volume("hooks");
    fixture
        .admin("POST services/create", service("agent", json!({"Privileged": true, "Mounts": mounts})))
        .await;
    fixture.admin("POST services/create", service("helper", json!({"Mounts": mounts}))).await;
    let refused =
        refusal(&fixture, Operator, "POST services/helper/update", service("helper", json!({}))).await;
    assert!(refused.contains("volume hooks belongs to"), "{refused}");
}

#[tokio::test]
async fn the_program_or_the_secret_of_an_operator_makes_a_new_service_an_operators() {
    let fixture = RoleFixture::new();
    fixture
        .send(Operator, "POST services/create", &service("web", json!({})))
        .await
        .expect("a plain service");
    let secret = json!({"Name": "script", "Data": "eA=="});
    fixture.send(Operator, "POST secrets/create", &secret).await.expect("a new secret");
    fixture.admin("POST services/create?registryAuthFrom=web", service("like", json!({}))).await;
    fixture
        .admin("POST services/create", service("user", json!({"Secrets": [fixture.secret("script")]})))
        .await;
    for name in ["like", "user"] {
        assert!(fixture.cluster.service(name).controlled_by_operators, "{name}");
    }
}

#[tokio::test]
async fn an_operator_cannot_select_the_value_of_a_driver_with_labels() {
    let fixture = RoleFixture::new();
    let secret = |path: &str| json!({"Name": "key", "Driver": {"Name": "vault"}, "Labels": {"path": path}});
    fixture.admin("POST secrets/create", secret("a")).await;
    assert!(
        refusal(&fixture, Operator, "POST secrets/key/update", secret("b"))
            .await
            .contains("select its value")
    );
}

#[tokio::test]
async fn an_operator_cannot_clone_to_the_name_of_a_kept_privileged_volume() {
    let fixture = RoleFixture::new();
    let mounts = json!([{"Type": "volume", "Source": "keys", "Target": "/keys"}]);
    fixture
        .admin("POST services/create", service("agent", json!({"Privileged": true, "Mounts": mounts})))
        .await;
    fixture.record_copy("web", "own", 2, false);
    let clone = json!({"Name": "own", "NewName": "keys-replaced-20261120T030000Z"});
    let reason = refusal(&fixture, Operator, "POST swarm/x/volumes/clone", clone).await;
    assert!(reason.contains("needs the role admin"), "{reason}");
}

#[tokio::test]
async fn a_long_name_of_a_volume_needs_no_recursion() {
    let (fixture, name) = (RoleFixture::new(), format!("a{}", "-replaced-".repeat(12_500)));
    fixture.record_copy("web", &name, 2, false);
    fixture.send(Operator, "POST swarm/x/volumes/release", &json!({"Name": name})).await.expect("plain data");
}

#[tokio::test]
async fn an_operator_cannot_refresh_the_files_of_a_task_outside_of_the_sandbox() {
    let fixture = RoleFixture::new();
    fixture.admin("POST secrets/create", json!({"Name": "script", "Data": "eA=="})).await;
    let mut secret = fixture.secret("script").expect("the secret exists");
    secret["Refresh"] = "SIGHUP".into();
    let web = |image: &str| service("web", json!({"Image": image, "Secrets": [secret]}));
    fixture.admin("POST services/create", web("a")).await;
    let (rotate, value) = ("POST swarm/x/secrets/script/rotate", json!({"Data": "eQ=="}));
    assert!(refusal(&fixture, Operator, rotate, value.clone()).await.contains("while they run"));

    let task =
        Task::new(TaskId(1), fixture.cluster.service("web").id, TaskSlot::Number(1), 1, TaskState::Running);
    fixture.cluster.apply(vec![ProposedChange::Task(ObjectWrite::create(task))]).expect("a new task");
    fixture.send(Operator, "POST services/web/update", &web("b")).await.expect("a plain service");
    assert!(refusal(&fixture, Operator, rotate, value.clone()).await.contains("while they run"));

    let mut task = Task::clone(fixture.tables().tasks.get(TaskId(1)).expect("the task exists"));
    task.status.state = TaskState::Shutdown;
    fixture.cluster.apply(vec![ProposedChange::Task(ObjectWrite::update(task))]).expect("no conflict");
    fixture.send(Operator, rotate, &value).await.expect("all tasks are in the sandbox");
}

#[tokio::test]
async fn an_operator_cannot_enter_a_network_of_admins_through_a_port() {
    let fixture = RoleFixture::new();
    for (name, access, is_allowed) in [("private", "deny", false), ("public", "allow", true)] {
        let network = json!({"Name": name, "Driver": "overlay", "Labels": {"swarm.operators": access}});
        fixture.admin("POST networks/create", network).await;
        let mut proxy = service(name, json!({}));
        proxy["TaskTemplate"]["Networks"] = json!([{"Target": name}]);
        fixture.admin("POST services/create", proxy).await;
        let task = Task::new(
            TaskId(1),
            fixture.cluster.service(name).id,
            TaskSlot::Number(1),
            1,
            TaskState::Running,
        );
        assert_eq!(authorize_connection(Operator, &fixture.tables(), &task).is_ok(), is_allowed, "{name}");
    }
}

#[tokio::test]
async fn an_operator_cannot_publish_the_ports_of_routes() {
    let fixture = RoleFixture::new();
    fixture.admin("POST swarm/x/http", json!({"HttpPort": 8000})).await;
    let mut spec = service("web", json!({}));
    spec["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8000}]});
    assert!(refusal(&fixture, Operator, "POST services/create", spec).await.contains("Swarm uses this port"));
}

#[tokio::test]
async fn a_variable_that_the_engine_would_quote_to_viewers_is_refused() {
    let spec = service("web", json!({"Env": ["KEY=hunter2\0"]}));
    let refused = refusal(&RoleFixture::new(), Admin, "POST services/create", spec).await;
    assert!(refused.contains("null character") && !refused.contains("hunter2"), "{refused}");
}

fn member(name: &str, container: Value) -> Value {
    let mut spec = service(name, container);
    spec["Labels"] = json!({"swarm.with": "main"});
    spec
}

#[tokio::test]
async fn a_group_never_contains_both_sides() {
    let (privileged, plain) = (json!({"Privileged": true}), json!({}));
    let cases = [
        [(Admin, service("main", privileged.clone())), (Operator, member("a", plain.clone()))],
        [(Admin, member("a", privileged.clone())), (Operator, service("main", plain.clone()))],
        [(Admin, member("a", privileged)), (Operator, member("b", plain))],
    ];
    for [one, other] in &cases {
        for (first, second) in [(one, other), (other, one)] {
            let fixture = RoleFixture::new();
            fixture
                .send(first.0, "POST services/create", &first.1)
                .await
                .expect("the first service of a group");
            let refused = refusal(&fixture, second.0, "POST services/create", second.1.clone()).await;
            assert!(refused.contains("cannot be in a group"), "{refused}");
        }
    }
}

#[tokio::test]
async fn members_count_as_users_of_the_networks_of_their_group() {
    let on_network = |mut spec: Value| {
        spec["TaskTemplate"]["Networks"] = json!([{"Target": "back"}]);
        spec
    };
    let (privileged, plain) = (json!({"Privileged": true}), json!({}));
    let cases = [
        [(Admin, on_network(service("a", privileged.clone()))), (Operator, member("b", plain.clone()))],
        [(Admin, member("a", privileged)), (Operator, on_network(service("b", plain)))],
    ];
    for [one, other] in &cases {
        for (first, second) in [(one, other), (other, one)] {
            let fixture = RoleFixture::new();
            fixture.admin("POST networks/create", json!({"Name": "back", "Driver": "overlay"})).await;
            fixture.admin("POST services/create", on_network(service("main", json!({})))).await;
            fixture
                .send(first.0, "POST services/create", &first.1)
                .await
                .expect("only one side uses the network");
            let refused = refusal(&fixture, second.0, "POST services/create", second.1.clone()).await;
            assert!(refused.contains("network back cannot connect"), "{refused}");
        }
    }
}

#[tokio::test]
async fn only_admins_raise_a_priority_above_the_default() {
    let fixture = RoleFixture::new();
    fixture.admin("POST services/create", service("web", json!({}))).await;
    let steps = [
        (Operator, "-5", true),
        (Operator, "1", false),
        (Admin, "9", true),
        (Operator, "9", true),
        (Operator, "10", false),
    ];
    for (role, priority, is_allowed) in steps {
        let mut spec = service("web", json!({}));
        spec["Labels"] = json!({"swarm.priority": priority});
        assert_eq!(
            fixture.send(role, "POST services/web/update", &spec).await.is_ok(),
            is_allowed,
            "{priority}"
        );
    }
}

#[tokio::test]
async fn all_volumes_of_a_privileged_group_belong_to_admins() {
    let with_volume = json!({"Mounts": volume("hooks")});
    let (main, helper) =
        (service("main", json!({"Privileged": true})), member("helper", with_volume.clone()));
    for order in [[&main, &helper], [&helper, &main]] {
        let fixture = RoleFixture::new();
        for spec in order {
            fixture.admin("POST services/create", spec.clone()).await;
        }
        let thief = service("thief", with_volume.clone());
        let refused = refusal(&fixture, Operator, "POST services/create", thief).await;
        assert!(refused.contains("volume hooks belongs to"), "{refused}");
    }
}
