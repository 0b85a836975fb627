//! Tests of `/swarm/x/registries`, the cluster's credentials for image registries, and of requests for connections to
//! tasks.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use model::object::{AccessRole, NodeRole, NodeState, TaskSlot, TaskState};
use serde_json::{Value, json};

use super::client::{TestApi, read_until};
use super::engine::{FakeEngineSocket, send};
use super::fake::{FakeCluster, FakeHost};
use super::roles::{RoleFixture, service};
use super::work::{create_service, spec};

const PATH: &str = "/swarm/x/registries";

#[tokio::test]
async fn logins_are_stored_renewed_and_removed_without_showing_the_password() {
    let cluster = FakeCluster::new();
    let api = TestApi::new(FakeHost::manager(&cluster));
    let login = async |registry: &str, password: &str| {
        let body = json!({ "username": "me", "password": password, "serveraddress": registry });
        api.post(PATH, &body.to_string()).await
    };
    let stored = |registry: &str| {
        let login = cluster.settings().registry_logins.get(registry).cloned().expect("stored credentials");
        let auth = URL_SAFE.decode(login.auth.reveal()).expect("valid base64");
        (login.updated_at, serde_json::from_slice::<Value>(&auth).expect("valid JSON"))
    };
    let unchecked = json!({ "Registry": "docker.io", "Warnings": ["this manager has no Docker Engine"] });
    assert_eq!(login("", "hunter2").await.json(), unchecked);
    assert_eq!(
        login("https://reg.example.com:5000/v2/", "hunter2").await.json()["Registry"],
        "reg.example.com:5000"
    );
    let (first, auth) = stored("docker.io");
    let address = "https://index.docker.io/v1/";
    assert_eq!(auth, json!({ "username": "me", "password": "hunter2", "serveraddress": address }));
    assert_eq!(login("docker.io", "hunter3").await.status, 200);
    let (renewed, auth) = stored("docker.io");
    assert!(renewed > first && auth["password"] == "hunter3");

    let list = api.get(PATH).await;
    let hosts: Vec<Value> =
        list.json().as_array().expect("a list").iter().map(|one| one["Registry"].clone()).collect();
    assert_eq!(hosts, ["docker.io", "reg.example.com:5000"]);
    for text in [&list.text, &api.get("/swarm").await.text, &format!("{:?}", cluster.settings())] {
        let encoded = cluster.settings().registry_logins["docker.io"].auth.reveal().to_owned();
        assert!(!text.contains("hunter") && !text.contains(&encoded), "{text}");
    }
    assert_eq!(api.send("DELETE", &format!("{PATH}/reg.example.com:5000"), "").await.status, 204);
    let missing = api.send("DELETE", &format!("{PATH}/reg.example.com:5000"), "").await.error();
    assert_eq!(missing, (404, "the cluster has no credentials for reg.example.com:5000".into()));
    assert_eq!(login("a b", "x").await.error(), (400, "invalid registry 'a b': use HOST[:PORT]".into()));
    assert_eq!(login("", "").await.error(), (400, "a user name and a password are required".into()));
}

#[tokio::test]
async fn credentials_that_the_registry_rejects_are_not_stored() {
    let (cluster, engine) = (FakeCluster::new(), FakeEngineSocket::new());
    let api = TestApi::with_engine(FakeHost::manager(&cluster), engine.settings());
    let body = json!({ "Username": "me", "Password": "hunter2", "ServerAddress": "r.example" }).to_string();
    #[rustfmt::skip]
    let cases = [ // message of the engine, status of the response, text of the response, number of stored logins
        ("login attempt to https://r.example/v2/ failed with status: 401 Unauthorized", 400, "r.example rejected the user name or password", 0),
        ("dial tcp: lookup r.example: no such host", 200, r#""Warnings":["dial tcp: lookup"#, 1),
    ];
    for (message, status, text, logins) in cases {
        let respond = async {
            let mut asked = engine.next_forwarded().await;
            assert_eq!(asked.request_line(), "post /v1.41/auth http/1.1");
            let document = json!({ "message": message }).to_string();
            let length = document.len();
            let head = format!("HTTP/1.1 500 Internal Server Error\r\nContent-Length: {length}\r\n\r\n");
            asked.respond(&(head + &document)).await;
        };
        let (response, ()) = tokio::join!(api.post(PATH, &body), respond);
        assert!(response.status == status && response.text.contains(text), "{}", response.text);
        assert_eq!(cluster.settings().registry_logins.len(), logins);
    }
}

#[tokio::test]
async fn connections_to_tasks_are_refused_with_a_reason() {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let api = TestApi::new(FakeHost::manager(&cluster));
    create_service(&api, &spec("web", "nginx")).await;
    let connect = async |path: &str| {
        let upgrade = "Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 2\r\n\r\n{}";
        let mut client = send(&api, &format!("POST /swarm/x/{path} HTTP/1.1\r\nHost: x\r\n{upgrade}")).await;
        read_until(&mut client, "}\n").await
    };
    let plain = api.post("/swarm/x/services/web/connect?port=80", "{}").await;
    assert_eq!(plain.status, 400);
    let idle = connect("services/web/connect?port=80").await;
    cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    #[rustfmt::skip]
    let cases = [ // response, status, text
        (idle, 503, "cannot connect to port 80 of web: no task is running on an available node"),
        (connect("services/web/connect?port=80").await, 503, "gossip does not know the node"),
        (connect("tasks/web.1/connect?port=80").await,  503, "cannot connect to port 80 of web.1: web.1."),
        (connect("services/web/connect?port=0").await,  400, "invalid port '0'"),
        (connect("services/web/connect").await,         400, "invalid port ''"),
        (connect("services/a.b/connect?port=80").await, 404, "service a.b not found"),
        (connect("tasks/web.2/connect?port=80").await,  404, "task web.2 not found"),
    ];
    for (response, status, text) in cases {
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")) && response.contains(text),
            "{response}"
        );
    }
}

#[tokio::test]
async fn only_admins_add_a_private_registry() {
    let fixture = RoleFixture::new();
    let login = |registry: &str| json!({"ServerAddress": registry, "Username": "a", "Password": "b"});
    let using = |name: &str, registry: &str| service(name, json!({"Image": format!("{registry}/app")}));
    fixture.admin("POST swarm/x/registries", login("login.example")).await;
    fixture.admin("POST services/create", using("first", "used.example")).await;
    fixture.share("*", "registry=shared.example").await;
    #[rustfmt::skip]
    let cases = [ // registry, permitted
        ("ghcr.io", true), ("shared.example", true), ("login.example", false), ("used.example", false),
        ("127.0.0.1:2375", false), ("localhost", false), ("Evil", false), ("ghcr.io:80", false), ("used.example.org", false),
    ];
    for (index, (registry, is_permitted)) in cases.into_iter().enumerate() {
        let spec = using(&format!("shop_s{index}"), registry);
        for (request, body) in [
            (format!("GET distribution/{registry}/app/json"), Value::Null),
            (
                format!("POST swarm/x/stacks/k{index}"),
                json!({"Services": [{"Spec": using(&format!("k{index}_a"), registry)}]}),
            ),
            ("POST services/create".into(), spec),
        ] {
            let error = fixture.send(AccessRole::Operator, &request, &body).await.err();
            let is_refused =
                error.as_ref().is_some_and(|error| error.message.contains("does not own registry"));
            assert_eq!(is_refused, !is_permitted, "{request} {body}: {error:?}");
        }
    }
}
