//! Tests of `/secrets` and `/configs`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost};
use super::work::{create_service, spec, update_service, url_encoded};

fn served() -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    (TestApi::new(FakeHost::manager(&cluster)), cluster)
}

/// Creates a secret or config with the data `hunter2` and returns its ID.
async fn create_payload(api: &TestApi, kinds: &str, name: &str) -> String {
    let body = json!({"Name": name, "Labels": {"a": "1"}, "Data": "aHVudGVyMg=="}).to_string();
    let answer = api.post(&format!("/v1.41/{kinds}/create"), &body).await;
    assert_eq!(answer.status, 201, "{}", answer.text);
    answer.json()["ID"].as_str().expect("the response contains an ID").into()
}

#[tokio::test]
async fn payloads_have_docker_format_without_data_of_secrets() {
    let (api, _) = served();
    for (kinds, shown) in [("secrets", None), ("configs", Some("aHVudGVyMg=="))] {
        let id = create_payload(&api, kinds, "key").await;
        let mut document = json!({
            "ID": id, "Version": {"Index": 3 + u64::from(shown.is_some())},
            "CreatedAt": "2026-11-20T08:00:00Z", "UpdatedAt": "2026-11-20T08:00:00Z",
            "Spec": {"Name": "key", "Labels": {"a": "1"}}, "VersionNumber": 1,
        });
        if let Some(data) = shown {
            document["Spec"]["Data"] = json!(data);
        }
        for name in [id.as_str(), "key", &id[..10]] {
            let answer = api.get(&format!("/v1.41/{kinds}/{name}")).await;
            assert_eq!((answer.status, answer.json()), (200, document.clone()), "{name}");
        }
        assert_eq!(api.get(&format!("/{kinds}")).await.json(), json!([document]));
    }
}

#[tokio::test]
async fn secrets_are_filtered() {
    let (api, _) = served();
    let id = create_payload(&api, "secrets", "web.key").await;
    create_payload(&api, "secrets", "web.cert").await;
    create_payload(&api, "configs", "web.conf").await;
    let other = json!({"Name": "db", "Data": "eA=="}).to_string();
    assert_eq!(api.post("/secrets/create", &other).await.status, 201);
    #[rustfmt::skip]
    let cases = [ // filters, expected names
        (json!({}),                            vec!["db", "web.cert", "web.key"]),
        (json!({"name": ["web"]}),             vec!["web.cert", "web.key"]),
        (json!({"name": {"db": true, "web.k": true}}), vec!["db", "web.key"]),
        (json!({"names": ["web"]}),            vec![]),
        (json!({"names": ["web.key", "db"]}),  vec!["db", "web.key"]),
        (json!({"id": [&id[..12]]}),           vec!["web.key"]),
        (json!({"label": ["a"]}),              vec!["web.cert", "web.key"]),
        (json!({"selector": ["a in (2,3)"]}),  vec![]),
        (json!({"label": ["a=2"]}),            vec![]),
    ];
    for (filters, names) in cases {
        let list = api.get(&format!("/secrets?filters={}", url_encoded(&filters.to_string()))).await.json();
        let mut found: Vec<&str> = list
            .as_array()
            .expect("the response is a list")
            .iter()
            .filter_map(|one| one["Spec"]["Name"].as_str())
            .collect();
        found.sort();
        assert_eq!(found, names, "{filters}");
    }
    let unknown = api.get("/secrets?filters=%7B%22driver%22%3A%5B%5D%7D").await.error();
    assert_eq!(unknown, (400, "invalid filter 'driver'".into()));
}

#[tokio::test]
async fn invalid_payloads_have_docker_messages() {
    let (api, cluster) = served();
    create_payload(&api, "secrets", "key").await;
    let post = async |path: &str, body: serde_json::Value| api.post(path, &body.to_string()).await.error();
    let again = post("/secrets/create", json!({"Name": "key", "Data": "eA=="})).await;
    assert_eq!(again, (409, "secret key already exists".into()));
    let empty = post("/configs/create", json!({"Name": "c"})).await;
    assert_eq!(empty, (400, "config data must be larger than 0 and less than 1024000 bytes".into()));
    let text = post("/secrets/create", json!({"Name": "s", "Data": "hunter2!"})).await;
    assert_eq!(text, (400, "invalid data of a secret: illegal base64 data at input byte 7".into()));
    assert_eq!(api.get("/configs/key").await.error(), (404, "config key not found".into()));
    assert_eq!(
        api.send("DELETE", "/secrets/nobody", "").await.error(),
        (404, "secret nobody not found".into())
    );

    let version = api.get("/secrets/key").await.json()["Version"]["Index"].clone();
    let change = async |query: &str, body: serde_json::Value| {
        api.post(&format!("/secrets/key/update{query}"), &body.to_string()).await
    };
    let only = (400, "only updates to Labels are allowed".to_string());
    let at = format!("?version={version}");
    assert_eq!(change(&at, json!({"Name": "key", "Data": "eA=="})).await.error(), only);
    assert_eq!(change(&at, json!({"Name": "other"})).await.error(), only);
    let (status, sentence) = change("", json!({"Name": "key"})).await.error();
    assert!(status == 400 && sentence.starts_with("invalid secret version '': "), "{sentence}");
    let labels = json!({"Name": "key", "Labels": {"b": "2"}, "Data": "aHVudGVyMg=="});
    // Writes of other clients to other objects do not cause an error.
    cluster.conflicts.store(2, Ordering::Relaxed);
    assert_eq!(change(&at, labels.clone()).await.status, 200);
    assert_eq!(change(&at, labels).await.error(), (500, "update out of sequence".into()));
    assert_eq!(api.get("/secrets/key").await.json()["Spec"], json!({"Name": "key", "Labels": {"b": "2"}}));
}

#[tokio::test]
async fn payload_version_is_kept_and_only_shown_if_a_client_set_it() {
    let (api, cluster) = served();
    let id = create_payload(&api, "secrets", "key").await;
    let reference = json!({"SecretID": id, "SecretName": "key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292}});
    let mut web = spec("web", "nginx");
    web["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([reference]);
    create_service(&api, &web).await;
    let path = "/TaskTemplate/ContainerSpec/Secrets/0";
    let shown = async || {
        let shown = api.get("/services/web").await.json();
        shown["Spec"].pointer(path).expect("the service uses the secret").clone()
    };
    assert_eq!(shown().await, reference);
    let versions = || {
        cluster
            .service("web")
            .spec()
            .task
            .container
            .references()
            .map(|(_, its)| its.version)
            .collect::<Vec<_>>()
    };
    assert_eq!(versions(), [1]);
    let changed = update_service(&api, "web", "", |spec| {
        spec.pointer_mut(path).expect("the service uses the secret")["Refresh"] = json!("SIGHUP");
    })
    .await;
    assert_eq!(changed.status, 200, "{}", changed.text);
    // Docker's clients send the spec back without the fields that only this API has.
    let sent_back = update_service(&api, "web", "", |spec| {
        spec["Labels"] = json!({"a": "b"});
        *spec.pointer_mut(path).expect("the service uses the secret") = reference.clone();
    })
    .await;
    assert_eq!(sent_back.status, 200, "{}", sent_back.text);
    assert_eq!((shown().await.get("Version"), &shown().await["Refresh"]), (None, &json!("SIGHUP")));
    let mut other = spec("other", "nginx");
    let mut with_version = reference.clone();
    with_version["Version"] = json!(1);
    other["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([with_version]);
    create_service(&api, &other).await;
    assert_eq!(api.get("/services/other").await.json()["Spec"].pointer(path), Some(&with_version));
    assert_eq!(api.send("DELETE", "/services/other", "").await.status, 200);

    let used = api.send("DELETE", "/secrets/key", "").await.error();
    assert_eq!(used, (400, "secret 'key' is in use by the following service: web".into()));
    assert_eq!(
        update_service(&api, "web", "", |spec| *spec
            .pointer_mut("/TaskTemplate/ContainerSpec/Secrets")
            .expect("the service has secrets") = json!([]))
        .await
        .status,
        200
    );
    let removed = api.send("DELETE", "/secrets/key", "").await;
    assert_eq!((removed.status, removed.text.as_str()), (204, ""));
    assert_eq!(cluster.store.snapshot().payloads.len(), 0);
    let back = update_service(&api, "web", "&rollback=previous", |_| ()).await.error();
    assert_eq!(
        back,
        (400, "secret not found: key".into()),
        "the previous spec still uses the removed secret"
    );
    web["Name"] = json!("other");
    let missing = api.post("/services/create", &web.to_string()).await.error();
    assert_eq!(missing, (400, "secret not found: key".into()));
}

#[tokio::test]
async fn payload_changes_cause_events() {
    let (api, _) = served();
    create_payload(&api, "secrets", "key").await;
    let version = api.get("/secrets/key").await.json()["Version"]["Index"].clone();
    let labels = json!({"Name": "key", "Labels": {}}).to_string();
    assert_eq!(api.post(&format!("/secrets/key/update?version={version}"), &labels).await.status, 200);
    create_payload(&api, "configs", "conf").await;
    assert_eq!(api.send("DELETE", "/secrets/key", "").await.status, 204);
    let response = api.get("/events?since=1&until=1795161600").await;
    let filter = url_encoded(r#"{"type":["config"]}"#);
    let configs = api.get(&format!("/events?since=1&until=1795161600&filters={filter}")).await;
    let words = |text: &str| -> Vec<String> {
        let events =
            text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("valid event"));
        let ours = events.filter(|event| event["Type"] == "secret" || event["Type"] == "config");
        ours.map(|event| format!("{} {} {}", event["Type"], event["Action"], event["Actor"]["Attributes"]))
            .collect()
    };
    assert_eq!(
        words(&response.text),
        [
            r#""secret" "create" {"name":"key"}"#,
            r#""secret" "update" {"name":"key"}"#,
            r#""config" "create" {"name":"conf"}"#,
            r#""secret" "remove" {"name":"key"}"#,
        ]
    );
    assert_eq!(words(&configs.text), [r#""config" "create" {"name":"conf"}"#]);
}

#[tokio::test]
async fn secret_rotation_updates_services_and_is_in_the_history() {
    let (api, cluster) = served();
    let id = create_payload(&api, "secrets", "key").await;
    let mut web = spec("web", "nginx");
    web["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([{"SecretID": id, "SecretName": "key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292}}]);
    let service = create_service(&api, &web).await;
    cluster.conflicts.store(1, Ordering::Relaxed);
    let rotated = api.post("/swarm/x/secrets/key/rotate", r#"{"Data":"aHVudGVyMw=="}"#).await;
    assert_eq!(rotated.json(), json!({"Version": 2, "Services": [{"ID": service, "Name": "web"}]}));
    let shown = api.get("/services/web").await.json();
    assert_eq!(cluster.service("web").spec().task.container.secrets[0].version, 2);
    let specs = api.get("/swarm/x/services/web/history").await.json();
    let changes = specs[0]["Changes"].to_string();
    assert!(changes.contains("Version"), "{changes}");
    assert_eq!(shown["UpdateStatus"]["State"], "updating");
    assert_eq!(cluster.payload("key").newest().data.reveal(), b"hunter3");
    assert_eq!(api.get("/secrets/key").await.json()["VersionNumber"], 2);
    let history = api.get("/v1.41/swarm/x/secrets/key/history").await.json();
    let at = "2026-11-20T08:00:00Z";
    assert_eq!(
        history,
        json!([
            {"Number": 2, "CreatedAt": at, "Newest": true, "Bytes": 7, "Services": ["web"], "Tasks": 0},
            {"Number": 1, "CreatedAt": at, "Newest": false, "Bytes": 7, "Services": [], "Tasks": 0},
        ])
    );
    let events = api.get("/events?since=1&until=1795161600").await.text;
    assert!(events.contains(r#""version.new":"2""#) && !events.contains("aHVudGVy"), "{events}");
    let nobody = api.post("/swarm/x/configs/key/rotate", r#"{"Data":"eA=="}"#).await.error();
    assert_eq!(nobody, (404, "config key not found".into()));
    let empty = api.post("/swarm/x/secrets/key/rotate", "{}").await.error();
    assert_eq!(empty, (400, "secret data must be larger than 0 and less than 512000 bytes".into()));
}
