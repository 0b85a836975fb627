//! Tests of `/services`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use model::object::service::{UpdateState, UpdateStatus};
use model::object::{NodeId, NodeRole, NodeState, ServiceMode, TaskSlot, TaskState};
use serde_json::{Value, json};

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost, NOW, id_of};
use super::work::{create_service, spec, update_service, url_encoded};
use crate::audit::user_name;

const NO_RUNTIME: &str = "service web: its tasks fit on no node: missing runtime on 2 nodes (docker)";

fn served() -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    (TestApi::new(FakeHost::manager(&cluster)), cluster)
}

#[tokio::test]
async fn service_is_shown_in_docker_format() {
    let (api, cluster) = served();
    let sent = json!({
        "Name": "web", "Labels": {},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "nginx:1", "TTY": false, "ReadOnly": false, "Init": false, "DNSConfig": {}, "Isolation": "default"},
            "Resources": {"Limits": {}, "Reservations": {}},
            "Placement": {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]}, "ForceUpdate": 0, "Runtime": "container",
        },
        "Mode": {"Replicated": {"Replicas": 2}},
        "EndpointSpec": {"Mode": "vip", "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]},
    });
    let id = create_service(&api, &sent).await;
    let answer = api.get("/v1.41/services/web").await;
    assert_eq!((answer.status, answer.header("content-type")), (200, "application/json"));
    assert_eq!(
        answer.json(),
        json!({
            "ID": id, "Version": {"Index": 4}, "CreatedAt": "2026-11-20T08:00:00Z", "UpdatedAt": "2026-11-20T08:00:00Z",
            "Spec": sent, "Endpoint": {"Spec": sent["EndpointSpec"]}, "SpecNumber": 1,
        })
    );
    let with_defaults = api.get("/services/web?insertDefaults=true").await.json();
    assert_eq!(with_defaults["Spec"]["UpdateConfig"]["Monitor"], 5_000_000_000u64);
    assert_eq!(with_defaults["Spec"]["TaskTemplate"]["RestartPolicy"]["Condition"], "any");
    assert_eq!(cluster.service("WEB").name(), "web", "service names are not case-sensitive");
}

#[tokio::test]
async fn services_are_found_by_id_name_and_id_prefix() {
    let (api, _) = served();
    let id = create_service(&api, &spec("web", "nginx")).await;
    for name in [id.as_str(), "web", "WEB", &id[..12]] {
        assert_eq!(api.get(&format!("/services/{name}")).await.json()["ID"], id, "{name}");
    }
    for name in ["nobody", "we", "zzzzz", "UPPER-1"] {
        assert_eq!(
            api.get(&format!("/services/{name}")).await.error(),
            (404, format!("service {name} not found"))
        );
    }
}

#[tokio::test]
async fn service_without_a_name_gets_a_random_one() {
    let (api, _) = served();
    let first = create_service(&api, &spec("", "nginx")).await;
    let second = create_service(&api, &json!({"TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}})).await;
    let mut names = Vec::new();
    for id in [first, second] {
        let service = api.get(&format!("/services/{id}")).await.json();
        names.push(service["Spec"]["Name"].as_str().expect("the service has a name").to_string());
    }
    assert!(names.iter().all(|name| name.contains('_')), "{names:?}");
}

#[tokio::test]
async fn service_names_and_ports_are_unique() {
    let (api, _) = served();
    let mut web = spec("web", "nginx");
    web["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 80}]});
    let answer = api.post("/services/create", &web.to_string()).await;
    assert_eq!(answer.status, 201);
    assert_eq!(answer.json()["Warnings"], json!([NO_RUNTIME]));
    let id = answer.json()["ID"].as_str().expect("the response contains an ID").to_string();
    let again = api.post("/services/create", &spec("Web", "nginx").to_string()).await.error();
    assert_eq!(again, (409, "name conflicts with an existing object: service Web already exists".into()));
    let mut other = web.clone();
    other["Name"] = json!("other");
    let taken = api.post("/services/create", &other.to_string()).await.error();
    assert_eq!(
        taken,
        (400, format!("port '80' is already in use by service 'web' ({id}) as an ingress port"))
    );
    // An update of the service keeps its ports. After the service is removed, another service can use them.
    assert_eq!(update_service(&api, "web", "", |spec| spec["Labels"] = json!({"a": "b"})).await.status, 200);
    assert_eq!(api.send("DELETE", "/services/web", "").await.status, 200);
    create_service(&api, &other).await;
}

#[tokio::test]
async fn errors_have_a_kind_and_the_grpc_codes_of_docker() {
    let (api, _) = served();
    create_service(&api, &spec("web", "nginx")).await;
    let web = spec("web", "nginx").to_string();
    let member = "is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal";
    let condition =
        json!({"TaskTemplate": {"ContainerSpec": {}, "RestartPolicy": {"Condition": "x"}}}).to_string();
    #[rustfmt::skip]
    let cases = [ // method, path, body, kind, message
        ("POST",   "/services/create",        web.as_str(), "name-conflict", "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service web already exists".to_owned()),
        ("POST",   "/services/web/update?version=1", &web,  "out-of-sequence", "rpc error: code = Unknown desc = update out of sequence".into()),
        ("POST",   "/services/create",  r#"{"Name":"a b","TaskTemplate":{"ContainerSpec":{"Image":"nginx"}}}"#,
                                                            "", "rpc error: code = InvalidArgument desc = name must be valid as a DNS name component".into()),
        ("DELETE", "/nodes/host-1",           "",           "", format!("rpc error: code = FailedPrecondition desc = node {} {member}", NodeId(id_of(1)))),
        // These errors have no gRPC code, because the node that receives the request reports them.
        ("GET",    "/services/nobody",        "",           "", "service nobody not found".into()),
        ("POST",   "/services/create",        &condition,   "", r#"invalid RestartCondition: "x""#.into()),
    ];
    for (method, path, body, kind, message) in cases {
        let answer = api.send(method, path, body).await;
        let mut expected = json!({"message": message});
        if !kind.is_empty() {
            expected["Kind"] = kind.into();
        }
        assert_eq!(answer.json(), expected, "{method} {path}");
    }
}

#[tokio::test]
async fn service_update_replaces_the_spec_if_the_version_matches() {
    let (api, cluster) = served();
    create_service(&api, &spec("web", "nginx:1")).await;
    let answer = update_service(&api, "web", "&registryAuthFrom=spec", |spec| {
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("nginx:2");
        spec["Mode"]["Replicated"]["Replicas"] = json!(5);
    })
    .await;
    assert_eq!((answer.status, answer.json()), (200, json!({"Warnings": [NO_RUNTIME]})));
    let shown = api.get("/services/web").await.json();
    assert_eq!(shown["Spec"]["Mode"], json!({"Replicated": {"Replicas": 5}}));
    assert_eq!(shown["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]["Image"], "nginx:1");
    assert_eq!((&shown["SpecNumber"], shown.get("UpdateStatus")), (&json!(2), None));

    let body = shown["Spec"].to_string();
    let post = async |query: &str| api.post(&format!("/services/web/update{query}"), &body).await.error();
    assert_eq!(post("?version=1").await, (500, "update out of sequence".into()));
    let (status, sentence) = post("").await;
    assert!(status == 400 && sentence.starts_with("invalid service version '': "), "{sentence}");
    let refused = update_service(&api, "web", "", |spec| spec["Name"] = json!("other")).await.error();
    assert_eq!(refused, (501, "renaming services is not supported".into()));
    let refused = update_service(&api, "web", "", |spec| spec["Mode"] = json!({"Global": {}})).await.error();
    assert_eq!(refused, (501, "service mode change is not allowed".into()));
    let refused = update_service(&api, "web", "&rollback=x", |_| ()).await.error();
    assert_eq!(refused, (400, "unrecognized rollback option x".into()));
    let refused = update_service(&api, "web", "&registryAuthFrom=x", |_| ()).await.error();
    assert_eq!(refused, (400, "unsupported registryAuthFrom value".into()));
    // An update with an identical spec also creates a new spec number.
    assert_eq!(update_service(&api, "web", "", |_| ()).await.status, 200);
    assert_eq!(cluster.service("web").current.number, 3);
    assert_eq!(
        api.post("/services/nobody/update?version=1", &body).await.error(),
        (404, "service nobody not found".into())
    );
}

#[tokio::test]
async fn outdated_leader_uses_the_current_state() {
    let (api, cluster) = served();
    let nothing = cluster.store.snapshot();
    create_service(&api, &spec("web", "nginx")).await;
    let first = cluster.store.snapshot();
    update_service(&api, "web", "", |spec| spec["Labels"] = json!({"a": "b"})).await;

    *cluster.outdated.lock().unwrap() = Some(nothing.clone());
    let status = update_service(&api, "web", "", |spec| spec["Labels"] = json!({"a": "c"})).await.status;
    assert_eq!(
        (status, cluster.service("web").current.number),
        (200, 3),
        "the service exists in the current state"
    );
    let again = api.post("/services/create", &spec("web", "nginx").to_string()).await.error();
    assert_eq!(again.0, 409, "{}", again.1);
    assert_eq!(api.post("/services/create", &spec("my-db", "redis").to_string()).await.status, 201);

    // The outdated manager has this version, but the cluster has a newer one.
    let version = first.version.0;
    *cluster.outdated.lock().unwrap() = Some(first);
    let stale = {
        let target = format!("/services/web/update?version={version}");
        api.post(&target, &spec("web", "nginx").to_string()).await
    };
    assert_eq!(stale.error(), (500, "update out of sequence".into()));
    assert_eq!(api.send("DELETE", "/services/my-db", "").await.status, 200);
    *cluster.outdated.lock().unwrap() = None;
    // Unlike `db`, this name cannot be the beginning of the random ID of another service.
    assert_eq!(api.get("/services/my-db").await.status, 404);
}

#[tokio::test]
async fn service_update_is_retried_after_conflicts() {
    let (api, cluster) = served();
    create_service(&api, &spec("web", "nginx")).await;
    cluster.conflicts.store(2, Ordering::Relaxed);
    let status = update_service(&api, "web", "", |spec| spec["Labels"] = json!({"a": "b"})).await.status;
    assert_eq!((status, cluster.service("web").current.number), (200, 2));
}

#[tokio::test]
async fn rollback_can_restore_any_stored_spec() {
    let (api, cluster) = served();
    let id = create_service(&api, &spec("web", "nginx:1")).await;
    let none = update_service(&api, "web", "&rollback=previous", |_| ()).await.error();
    assert_eq!(none, (400, format!("service {id} does not have a previous spec")));
    for image in ["nginx:2", "nginx:3"] {
        update_service(&api, "web", "", |spec| spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!(image))
            .await;
    }
    let image = || cluster.service("web").spec().task.container.image.clone();
    assert_eq!(update_service(&api, "web", "&rollback=previous", |_| ()).await.status, 200);
    assert_eq!(image(), "nginx:2");
    let shown = api.get("/services/web").await.json();
    assert_eq!(shown["UpdateStatus"]["State"], "rollback_started");
    assert_eq!(shown["UpdateStatus"]["Message"], "manually requested rollback");
    // A second rollback restores the spec from before the first one.
    update_service(&api, "web", "&rollback=previous", |_| ()).await;
    assert_eq!(image(), "nginx:3");
    assert_eq!(update_service(&api, "web", "&rollback=1", |_| ()).await.status, 200);
    assert_eq!((image().as_str(), cluster.service("web").current.number), ("nginx:1", 1));
    let missing = update_service(&api, "web", "&rollback=7", |_| ()).await.error();
    assert_eq!(missing, (400, format!("service {id} has no earlier spec 7; available specs: 2, 3")));
    let same = update_service(&api, "web", "&rollback=1", |_| ()).await.error();
    assert_eq!(same, (400, format!("service {id} already uses spec 1")));

    let history = api.get("/swarm/x/services/web/history").await.json();
    let rows: Vec<_> = history
        .as_array()
        .expect("the response is a list")
        .iter()
        .map(|row| {
            (
                row["Number"].as_u64(),
                row["Current"].as_bool(),
                row["Previous"].as_bool(),
                row["Author"].as_str(),
                row["Changes"][0].as_str(),
            )
        })
        .collect();
    let author = &*user_name(nix::unistd::getuid().as_raw());
    #[rustfmt::skip]
    assert_eq!(rows, [
        (Some(3), Some(false), Some(true),  Some(author), Some("Image nginx:2 -> nginx:3")),
        (Some(2), Some(false), Some(false), Some(author), Some("Image nginx:1 -> nginx:2")),
        (Some(1), Some(true),  Some(false), Some(author), None),
    ]);
}

#[tokio::test]
async fn update_without_a_number_keeps_the_replicas_of_automatic_scaling() {
    let (api, _cluster) = served();
    let mut web = spec("web", "nginx");
    web["Labels"] = json!({"swarm.scale": "1..10"});
    web["Mode"] = json!({"Replicated": {"Replicas": 8}});
    create_service(&api, &web).await;
    for (sent, expected) in [(json!({}), 8), (json!({"Replicas": 1}), 1)] {
        update_service(&api, "web", "", |spec| spec["Mode"]["Replicated"] = sent).await;
        let shown = api.get("/services/web").await.json();
        assert_eq!(shown["Spec"]["Mode"]["Replicated"]["Replicas"], expected);
    }
}

#[tokio::test]
async fn job_runs_again_after_each_update() {
    let (api, cluster) = served();
    let mut job = spec("job", "alpine");
    job["Mode"] = json!({"ReplicatedJob": {"MaxConcurrent": 2}});
    create_service(&api, &job).await;
    let shown = api.get("/services/job").await.json();
    assert_eq!(shown["Spec"]["Mode"]["ReplicatedJob"], json!({"MaxConcurrent": 2, "TotalCompletions": 2}));
    assert_eq!(shown["JobStatus"]["JobIteration"]["Index"], 0);
    update_service(&api, "job", "", |_| ()).await;
    assert_eq!(cluster.service("job").job.expect("the service is a job").iteration, 1);
    update_service(&api, "job", "&rollback=previous", |_| ()).await;
    assert_eq!(cluster.service("job").job.expect("the service is a job").iteration, 2);
}

#[tokio::test]
async fn removed_service_is_hidden_and_its_name_is_available() {
    let (api, cluster) = served();
    let id = create_service(&api, &spec("web", "nginx")).await;
    cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    let answer = api.send("DELETE", "/services/web", "").await;
    assert_eq!((answer.status, answer.text.as_str()), (200, ""));
    assert!(cluster.service_by_id(&id).expect("the service exists until its tasks have stopped").removed);
    for target in [format!("/services/{id}"), "/services/web".into(), format!("/services/{}", &id[..10])] {
        assert_eq!(api.get(&target).await.status, 404, "{target}");
    }
    assert_eq!(api.get("/services").await.json(), json!([]));
    assert_eq!(api.send("DELETE", "/services/web", "").await.error(), (404, "service web not found".into()));
    // Clients can still list the tasks by the service ID while the tasks stop.
    let tasks = api
        .get(&format!("/tasks?filters={}", url_encoded(&format!(r#"{{"service":["{id}"]}}"#))))
        .await
        .json();
    assert_eq!(tasks.as_array().expect("the response is a list").len(), 1);
    create_service(&api, &spec("web", "nginx")).await;
}

#[tokio::test]
async fn services_are_filtered() {
    let (api, cluster) = served();
    let mut web = spec("web", "nginx");
    web["Labels"] = json!({"zone": "a"});
    let id = create_service(&api, &web).await;
    let mut all = spec("all", "nginx");
    all["Mode"] = json!({"Global": {}});
    create_service(&api, &all).await;
    let mut worker = spec("worker", "");
    worker["TaskTemplate"] = json!({"ContainerSpec": {"Command": ["/bin/true"]}, "Runtime": "process"});
    create_service(&api, &worker).await;
    #[rustfmt::skip]
    let cases = [ // filters, expected names
        ("{}".to_string(),                             "all web worker"),
        (r#"{"name":["w"]}"#.into(),                   "web worker"),
        (r#"{"name":{"web":true}}"#.into(),            "web"),
        (r#"{"mode":["global"]}"#.into(),              "all"),
        (r#"{"mode":["replicated-job"]}"#.into(),      ""),
        (r#"{"selector":["zone in (a,b)"]}"#.into(),   "web"),
        (r#"{"label":["zone=a"]}"#.into(),             "web"),
        (r#"{"label":["zone=b"]}"#.into(),             ""),
        (r#"{"runtime":["process"]}"#.into(),          "worker"),
        (format!(r#"{{"id":["{}"]}}"#, &id[..20]),     "web"),
    ];
    for (filters, expected) in cases {
        let services = api.get(&format!("/services?filters={}", url_encoded(&filters))).await.json();
        let mut names: Vec<&str> = services
            .as_array()
            .expect("the response is a list")
            .iter()
            .map(|service| service["Spec"]["Name"].as_str().expect("the service has a name"))
            .collect();
        names.sort_unstable();
        assert_eq!(names.join(" "), expected, "{filters}");
    }
    for (filters, sentence) in
        [(r#"{"x":["a"]}"#, "invalid filter 'x'"), (r#"{"mode":["x"]}"#, "Invalid mode filter: 'x'")]
    {
        let answer = api.get(&format!("/services?filters={}", url_encoded(filters))).await;
        assert_eq!(answer.error(), (400, sentence.into()));
    }
    cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    cluster.task("web", 2, TaskSlot::Number(2), Some(2), TaskState::Failed);
    // The node of this task is down, so its last known state does not count.
    cluster.add(3, NodeRole::Worker, "host-3", NodeState::Down);
    cluster.task("web", 3, TaskSlot::Number(1), Some(3), TaskState::Running);
    let services = api
        .get(&format!("/services?status=true&filters={}", url_encoded(r#"{"name":["web"]}"#)))
        .await
        .json();
    assert_eq!(
        services[0]["ServiceStatus"],
        json!({"RunningTasks": 1, "DesiredTasks": 1, "CompletedTasks": 0})
    );
}

#[tokio::test]
async fn registry_credentials_are_kept_and_never_shown() {
    let (api, cluster) = served();
    let post = async |target: &str, body: String, auth: &str| {
        let request = Request::builder()
            .method("POST")
            .uri(target)
            .header("host", "x")
            .header("X-Registry-Auth", auth)
            .body(Full::new(Bytes::from(body)))
            .expect("valid request");
        api.exchange(request).await
    };
    let auth = |name: &str| {
        cluster.service(name).spec().task.registry_auth.as_ref().map(|secret| secret.reveal().to_string())
    };
    assert_eq!(post("/services/create", spec("web", "nginx").to_string(), "c2VjcmV0").await.status, 201);
    assert_eq!(auth("web").as_deref(), Some("c2VjcmV0"));
    assert!(!api.get("/services/web").await.text.contains("c2VjcmV0"));
    // An update without credentials keeps the existing ones. `registryAuthFrom=previous-spec` restores those of the
    // previous spec.
    update_service(&api, "web", "", |_| ()).await;
    assert_eq!(auth("web").as_deref(), Some("c2VjcmV0"));
    let version = cluster.service("web").meta.version;
    let body = spec("web", "nginx").to_string();
    post(&format!("/services/web/update?version={version}"), body, "bmV3").await;
    assert_eq!(auth("web").as_deref(), Some("bmV3"));
    update_service(&api, "web", "&registryAuthFrom=previous-spec", |_| ()).await;
    assert_eq!(auth("web").as_deref(), Some("c2VjcmV0"));
    assert_eq!(post("/services/create", spec("other", "nginx").to_string(), "e30=").await.status, 201);
    assert_eq!(auth("other"), None);
    // A new service can get the credentials of another one.
    let like_web = "/services/create?registryAuthFrom=web";
    assert_eq!(post(like_web, spec("run-web", "nginx").to_string(), "").await.status, 201);
    assert_eq!(auth("run-web").as_deref(), Some("c2VjcmV0"));
    assert_eq!(post(like_web, spec("run-2", "nginx").to_string(), "bmV3").await.status, 201);
    assert_eq!(auth("run-2").as_deref(), Some("bmV3"));
    let unknown = "/services/create?registryAuthFrom=gone";
    assert_eq!(post(unknown, spec("run-3", "nginx").to_string(), "").await.status, 404);
    // No other registry receives the credentials.
    let elsewhere = "reg.example.com/nginx";
    assert_eq!(post(like_web, spec("run-4", elsewhere).to_string(), "").await.status, 201);
    assert_eq!(auth("run-4"), None);
    let move_image = |spec: &mut Value| spec["TaskTemplate"]["ContainerSpec"]["Image"] = elsewhere.into();
    assert_eq!(update_service(&api, "web", "", move_image).await.status, 200);
    assert_eq!(auth("web"), None);
}

#[tokio::test]
async fn service_update_clears_the_previous_update_status() {
    let (api, cluster) = served();
    create_service(&api, &spec("web", "nginx")).await;
    cluster.change_service("web", |service| {
        let message = "update paused due to failure or early termination of task x";
        service.update = Some(UpdateStatus::new(UpdateState::Paused, message, NOW));
    });
    assert_eq!(api.get("/services/web").await.json()["UpdateStatus"]["State"], "paused");
    let explained = api.get("/swarm/x/services/web/explain").await.json();
    assert_eq!(explained["UpdateStatus"]["State"], "paused", "{explained}");
    update_service(&api, "web", "", |_| ()).await;
    assert_eq!(cluster.service("web").update, None);
}

#[tokio::test]
async fn rebalance_requests_are_counted() {
    let (api, cluster) = served();
    create_service(&api, &spec("web", "nginx")).await;
    assert_eq!(api.post("/swarm/x/services/web/rebalance", "").await.status, 200);
    assert_eq!(cluster.service("web").rebalance_requests, 1);
}

#[tokio::test]
async fn updates_are_paused_and_resumed() {
    let (api, cluster) = served();
    create_service(&api, &spec("web", "nginx")).await;
    let post = async |action: &str| api.post(&format!("/swarm/x/services/web/{action}"), "").await;
    let state = || cluster.service("web").update.as_ref().map(|update| update.state);
    assert_eq!(post("pause").await.error(), (409, "service web has no update in progress".into()));
    assert_eq!(post("resume").await.error(), (409, "service web has no paused update".into()));
    cluster.change_service("web", |service| {
        service.update = Some(UpdateStatus::new(UpdateState::Updating, "update in progress", NOW));
    });
    assert_eq!(post("pause").await.status, 200);
    assert_eq!(state(), Some(UpdateState::Paused));
    let (status, message) = post("pause").await.error();
    assert!(status == 409 && message.ends_with("`swarm rollout resume web`"), "{message}");
    assert_eq!(post("resume").await.status, 200);
    assert_eq!(state(), Some(UpdateState::Updating));
    assert_eq!(api.post("/swarm/x/services/none/pause", "").await.status, 404);
}

#[tokio::test]
async fn predefined_networks_can_be_used() {
    let (api, _) = served();
    for name in ["host", "none", "bridge"] {
        let network = api.get(&format!("/v1.41/networks/{name}?scope=swarm")).await.json();
        assert_eq!((&network["Name"], &network["Scope"]), (&json!(name), &json!("swarm")));
        let mut web = spec(&format!("web-{name}"), "nginx");
        web["TaskTemplate"]["Networks"] = json!([{"Target": network["Id"]}]);
        create_service(&api, &web).await;
    }
    let missing = api.get("/networks/mine?scope=swarm").await.error();
    assert_eq!(missing, (404, "network mine not found".into()));
    // The Docker Engine answers requests for other scopes, and this node has no engine.
    assert_eq!(api.get("/networks/host").await.status, 501);
    assert_eq!(api.get("/distribution/nginx/json").await.status, 501);
}

#[tokio::test]
async fn services_are_unavailable_outside_a_cluster() {
    let api = TestApi::new(FakeHost::outside_cluster());
    let create = api.post("/services/create", &spec("web", "nginx").to_string()).await;
    for answer in [
        create,
        api.get("/services").await,
        api.get("/tasks").await,
        api.get("/services/x/logs?stdout=1").await,
    ] {
        assert_eq!(answer.status, 503, "{}", answer.text);
    }
}

#[tokio::test]
async fn service_modes_have_docker_defaults() {
    let (api, cluster) = served();
    #[rustfmt::skip]
    let cases = [
        (json!(null),                                             ServiceMode::Replicated { replicas: 1 }),
        (json!({"Replicated": {}}),                               ServiceMode::Replicated { replicas: 1 }),
        (json!({"Replicated": {"Replicas": 0}}),                  ServiceMode::Replicated { replicas: 0 }),
        (json!({"Global": {}}),                                   ServiceMode::Global),
        (json!({"ReplicatedJob": {}}),                            ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 }),
        (json!({"ReplicatedJob": {"TotalCompletions": 5}}),       ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 5 }),
        (json!({"GlobalJob": {}}),                                ServiceMode::GlobalJob),
    ];
    for (index, (mode, expected)) in cases.into_iter().enumerate() {
        let mut spec = spec(&format!("s{index}"), "nginx");
        spec["Mode"] = mode.clone();
        create_service(&api, &spec).await;
        assert_eq!(cluster.service(&format!("s{index}")).spec().mode, expected, "{mode}");
    }
}
